//! Moves the content of objects between clients and files, with checksums and within a limit of memory.
//!
//! May use: `error`, `metrics`.

pub(crate) mod checksums;
pub(crate) mod download;
pub(crate) mod draft;
pub(crate) mod memory_pool;
pub(crate) mod upload;
