//! Corrections of what the library s3s reads and writes, where it differs from S3 or needs too much memory.
//!
//! May use: `auth`, `mapping`, `transfer`.

pub(crate) mod aws_chunked;
pub(crate) mod date_header;
pub(crate) mod requests;
pub(crate) mod responses;
pub(crate) mod xml_bodies;
