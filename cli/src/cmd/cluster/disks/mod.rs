//! `gfs disk ..` and `gfs scrub`
//!
//! May use: nothing beside it.

pub(crate) mod drain;
mod list;
pub(crate) mod scrub;
mod selection;
pub(crate) mod show;

use std::time::Duration;

use anyhow::Result;

use crate::args::{Disk, TopSettings};
use crate::connection::session::run_connected;

/// How often the progress of a drain or a scrub is looked up: once for each heartbeat.
const POLL_PERIOD: Duration = gfs_proto::time::HEARTBEAT_PERIOD;
/// Minimum time between two messages about the progress.
const PRINT_PERIOD: Duration = Duration::from_secs(10);

pub(crate) async fn run(top: &TopSettings, args: Disk) -> Result<()> {
    match args {
        Disk::List(args) => run_connected(top, &args.settings, list::run, &args).await,
        Disk::Drain(args) => run_connected(top, &args.settings, drain::run, &args).await,
        Disk::Undrain(args) => run_connected(top, &args.settings, drain::run_undrain, &args).await,
    }
}
