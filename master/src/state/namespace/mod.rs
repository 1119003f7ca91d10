//! Commands that make, change, move, copy and delete files and directories.
//!
//! May use: `change`, `chunks`, `events`, `lookup`, `metadata`, `schema`.

pub(crate) mod append_lock;
pub(crate) mod cut_search;
pub(crate) mod delegated_directories;
pub(crate) mod entries;
pub(crate) mod held_files;
pub(crate) mod large_snapshot;
pub(crate) mod links;
pub(crate) mod object_lock;
pub(crate) mod returning;
pub(crate) mod set_attributes;
pub(crate) mod small_files;
pub(crate) mod snapshot;
pub(crate) mod snapshot_cut;
pub(crate) mod trash;
pub(crate) mod undelete;
pub(crate) mod version_commands;
pub(crate) mod versions;
