//! Opens files. [`File`](super::File) has the calls on an open file, and returns its streams.
//!
//! May use: `content`, `error`, `version`.

pub(super) mod locations;
pub(super) mod open;
pub(super) mod open_file;
pub(super) mod reader;
pub(super) mod salvage;
pub(super) mod seekable_reader;
pub(super) mod writer;
