//! The files that programs use: handles, reads, buffered writes, and saving them. An `inode` is one such file. Its
//! `visible_attributes` are the only source of what programs are told about it.
//!
//! May use: `attributes`, `caches`, `errno`, `groups`, `killed`, `memory_limit`, `options`, `unsaved_on_disk`.

pub(crate) mod deferred_create;
mod dirty_extents;
pub(crate) mod handles;
pub(crate) mod inode;
mod read_ahead;
pub(crate) mod visible_attributes;
mod write_buffer;
