//! What the masters report to each other beside the log, and what follows from all reports together.
//!
//! May use: `storage`.

pub(crate) mod apply_backlogs;
pub(crate) mod clock;
pub(crate) mod cluster_version;
pub(crate) mod disk_space;
pub(crate) mod examined_replicas;
pub(crate) mod hanging_disks;
pub(crate) mod safe_ids;
