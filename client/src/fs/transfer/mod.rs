//! The calls of [`Gfs`](super::Gfs) that store or fetch a whole file.
//!
//! May use: `content`, `error`, `file`, `version`.

pub(super) mod delegated_directory;
pub(super) mod download;
pub(super) mod draft;
pub(super) mod new_file;
pub(super) mod upload;
