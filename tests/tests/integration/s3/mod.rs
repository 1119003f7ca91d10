//! The S3 gateway and `gfs single`.

pub(crate) mod clients;
pub(crate) mod copies;
pub(crate) mod keys;
pub(crate) mod large_objects;
pub(crate) mod lifecycles;
pub(crate) mod requests;
pub(crate) mod single;
pub(crate) mod versions;
