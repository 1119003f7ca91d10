//! Tests of commands that change files and directories.

pub(crate) mod append_lock;
pub(crate) mod conditions;
pub(crate) mod delegations;
pub(crate) mod file_times;
pub(crate) mod large_snapshot;
pub(crate) mod links;
pub(crate) mod names;
pub(crate) mod restorable;
pub(crate) mod search;
pub(crate) mod small_files;
pub(crate) mod snapshot;
mod snapshot_cut;
mod snapshot_ids;
pub(crate) mod trash;
