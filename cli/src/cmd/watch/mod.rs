//! The commands that watch a cluster's overview for a long time.
//!
//! May use: `cluster`.

mod changes;
pub(crate) mod notify;
mod overview_source;
mod reported_checks;
mod screen;
pub(crate) mod top;
