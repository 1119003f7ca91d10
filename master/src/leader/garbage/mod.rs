//! Finds and removes what nobody needs: stale and deleted replicas, and the files of killed writers.
//!
//! May use: `parts`, `self_check`, `shared`.

pub(crate) mod abandoned_files;
pub(crate) mod sweep;
pub(crate) mod trash_size;
