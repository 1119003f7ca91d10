//! Finds and removes what nobody needs: stale and deleted replicas, the files of killed writers, the locks of ended sessions, and old events.
//!
//! May use: `parts`, `self_check`, `shared`.

pub(crate) mod abandoned_files;
pub(crate) mod ended_holders;
pub(crate) mod old_events;
pub(crate) mod sweep;
pub(crate) mod trash_size;
