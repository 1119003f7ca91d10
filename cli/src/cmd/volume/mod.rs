//! `gfs volume ..`: the directories that have a group of masters of their own.
//!
//! May use: `cluster`, `transfer`.

mod fill;
mod list;
mod remove_and_attach;

use anyhow::Result;

use crate::args::{TopSettings, Volume};
use crate::connection::session::run_connected;

pub(crate) async fn run(top: &TopSettings, command: Volume) -> Result<()> {
    match command {
        Volume::List(args) => run_connected(top, &args.settings, list::run, &args).await,
        Volume::Fill(args) => run_connected(top, &args.settings, fill::run, &args).await,
        Volume::Remove(args) => run_connected(top, &args.settings, remove_and_attach::remove, &args).await,
        Volume::Attach(args) => run_connected(top, &args.settings, remove_and_attach::attach, &args).await,
    }
}
