//! The operations of the S3 API. Each checks its parameters, uses the storage, and builds the answer. `dispatch`
//! lists them all.
//!
//! May use: `auth`, `config`, `error`, `lifecycle`, `mapping`, `s3s_fixes`, `settings`, `storage`, `transfer`.

mod bucket_settings;
mod buckets;
mod copy_object;
mod delete_objects;
pub(crate) mod dispatch;
pub(crate) mod get_object;
mod lifecycle;
pub(crate) mod list_objects;
pub(crate) mod multipart;
pub(crate) mod object_attributes;
pub(crate) mod put_object;
pub(crate) mod tagging;
