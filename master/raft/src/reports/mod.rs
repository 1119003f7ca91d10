//! What the masters report to each other beside the log, and what follows from all reports together.
//!
//! May use: `identity`, `storage`.

pub(crate) mod apply_backlogs;
pub mod clock;
pub mod cluster_version;
pub(crate) mod disk_space;
pub mod examined_replicas;
pub(crate) mod hanging_disks;
mod peer_reports;
pub(crate) mod safe_ids;
