//! `gfs standby`: keeps copies of directories in a second cluster, and switches to them (decision 0115). It is made of snapshots,
//! the copy engine and the access file.
//!
//! May use: `access`, `sync`, `transfer`.

mod access;
mod aside;
#[cfg(test)]
pub(crate) mod fuzz;
mod place;
mod promote;
mod records;
mod retentions;
mod run;
mod send;
mod sources;
mod stamps;
mod status;
mod store;

use anyhow::Result;

use crate::args::{Standby, TopSettings};
use crate::connection::session::run_connected;

pub(crate) async fn run(top: &TopSettings, command: Standby) -> Result<()> {
    match command {
        Standby::Run(args) => Box::pin(run::run(top, &args)).await,
        Standby::Status(args) => Box::pin(run_connected(top, &args.settings, status::run, &args)).await,
        Standby::Promote(args) => Box::pin(run_connected(top, &args.settings, promote::run, &args)).await,
    }
}
