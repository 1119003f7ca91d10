//! The commands that watch a cluster's overview for a long time.
//!
//! May use: `cluster`.

mod changes;
mod known_findings;
pub(crate) mod notify;
mod overview_source;
mod screen;
pub(crate) mod top;
