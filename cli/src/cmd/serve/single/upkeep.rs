//! The background work of `gfs single` on several drives, so that a failed or replaced drive needs no command.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::Gfs;
use gfs_proto::id::ServerId;

use super::directory::{self, S3_ADDRESS};
use super::drives::Drives;
use crate::exit::message_of;

/// As often as the image's health check, which fails only after three attempts.
const PERIOD: Duration = Duration::from_secs(5);

pub(super) struct Upkeep {
    fs: Gfs,
    /// The link of the image points to the first of these drives.
    paths: Vec<PathBuf>,
    chunkservers: Vec<String>,
}

impl Upkeep {
    pub(super) fn new(fs: Gfs, drives: &Drives) -> Self {
        Self {
            fs,
            paths: drives.directories().map(|directory| directory.path().to_owned()).collect(),
            chunkservers: drives.usable.iter().map(|drive| drive.chunkserver.advertise.clone()).collect(),
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        loop {
            if let Err(error) = self.forget_replaced_servers().await {
                tracing::debug!(error = message_of(&error), "can't list the chunkservers");
            }
            self.move_link_off_failed_drives().await;
            tokio::time::sleep(PERIOD).await;
        }
    }

    /// The chunkserver of a new drive has the address of the former one. The masters refuse to forget a server that an
    /// unreadable chunk needs.
    async fn forget_replaced_servers(&self) -> Result<()> {
        let servers = self.fs.admin().disk_free().await?;
        for former in &servers {
            if !former.alive
                && self.chunkservers.contains(&former.address)
                && servers.iter().any(|server| server.alive && server.address == former.address)
            {
                let server = ServerId::from_raw(former.id);
                match self.fs.admin().forget_server(server, false).await {
                    Ok(()) => tracing::info!(%server, "forgot the chunkserver of a replaced drive"),
                    Err(error) => tracing::debug!(%server, %error, "can't forget a replaced chunkserver yet"),
                }
            }
        }
        Ok(())
    }

    /// Never returns to a drive, because each read of one that hangs takes a thread.
    async fn move_link_off_failed_drives(&mut self) {
        while let [linked, next, ..] = &self.paths[..] {
            if let Ok(Ok(_)) = tokio::time::timeout(PERIOD, tokio::fs::read(linked.join(S3_ADDRESS))).await {
                return;
            }
            directory::point_link_to(next);
            self.paths.remove(0);
        }
    }
}
