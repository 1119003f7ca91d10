//! The calls for operators: users, servers, backups, and the health of chunks.
//!
//! May use: `values`, `state`, `chunk`, `file`, `tree`.

pub(crate) mod access;
pub(crate) mod all_groups;
pub(crate) mod checks;
pub(crate) mod chunk_checks;
pub(crate) mod chunkservers;
pub(crate) mod cluster_status;
pub(crate) mod compare_replicas;
pub(crate) mod diagnosis;
pub(crate) mod masters_and_backup;
pub(crate) mod orphans;
pub(crate) mod overview;
pub(crate) mod traces;
