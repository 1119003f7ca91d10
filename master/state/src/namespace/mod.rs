//! Commands that make, change, move, copy and delete files and directories.
//!
//! May use: `change`, `chunks`, `events`, `lookup`, `metadata`, `schema`.

pub mod append_lock;
pub mod cut_search;
pub(crate) mod delegated_directories;
pub mod entries;
pub(crate) mod held_files;
pub mod large_snapshot;
pub mod links;
pub(crate) mod object_lock;
pub mod returning;
pub(crate) mod set_attributes;
pub mod small_files;
pub mod snapshot;
pub mod snapshot_cut;
pub mod trash;
pub mod undelete;
pub(crate) mod version_commands;
pub mod versions;
