//! Commands that make, change, move, copy and delete files and directories.

pub(crate) mod append_lock;
pub mod claimed_directories;
pub(crate) mod entries;
pub mod held_files;
pub mod large_snapshot;
pub(crate) mod links;
pub(crate) mod set_attributes;
pub mod small_files;
pub mod snapshot;
pub(crate) mod trash;
