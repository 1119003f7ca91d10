//! The settings of buckets, such as their lifecycles: how they are stored, changed and cached.
//!
//! Each setting is an extended attribute of the file `/.gfs/buckets/ID`, where `ID` is that of the bucket's directory.
//! So settings follow a directory that is renamed or restored from the trash, and neither a snapshot of it nor a later
//! directory of the same name inherits them. Only administrators and gateways can use these files.
//!
//! May use: `error`, `lifecycle`, `mapping`, `notification_rules`, `policy`.

pub(crate) mod cache;
pub(crate) mod cors_rules;
pub(crate) mod encryption;
pub(crate) mod fields;
pub(crate) mod files;

pub use fields::{Settings, SettingsError};
pub use files::{bucket_ids, change, read, stored_names};
