//! How buckets and objects map to directories and files: their paths, the metadata that is stored with them, and
//! what S3 clients see of files that other programs have made.
//!
//! May use: `error`, `transfer`.

pub(crate) mod content_type;
pub(crate) mod empty_directories;
pub(crate) mod object_paths;
pub(crate) mod stored_metadata;
pub(crate) mod symlinks;
pub(crate) mod user_metadata;
pub(crate) mod versions;
pub(crate) mod volumes;
