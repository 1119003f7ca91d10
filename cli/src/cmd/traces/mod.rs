//! The commands that show where the time of operations went.
//!
//! May use: nothing beside it.

mod collector;
mod follow;
pub(crate) mod for_web_ui;
mod hanging_disks;
mod operation;
mod otlp;
mod report;
pub(crate) mod slow;
pub(crate) mod stats;
mod verdict;
