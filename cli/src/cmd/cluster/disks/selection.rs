//! Finds the disks that a command names.

use anyhow::Result;
use gfs_client::fs::Gfs;
use gfs_client::{Disk, ServerDisks};
use gfs_proto::id::ServerId;

use crate::exit::{self, error_with_advice};

/// The servers that are meant, each with only the disks that are meant.
pub(super) async fn select(
    fs: &Gfs,
    server: Option<u64>,
    directory: Option<&str>,
) -> Result<Vec<ServerDisks>> {
    let all = fs.admin().list_disks().await?;
    let Some(server) = server.map(ServerId::from_raw) else { return Ok(all) };
    let Some(mut found) = all.iter().find(|listed| listed.server == server).cloned() else {
        let known: Vec<String> = all.iter().map(|listed| listed.server.to_string()).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        let what = format!("chunkserver {server} (the cluster has {known}): not found");
        return Err(error_with_advice(exit::NOT_FOUND, what, "`gfs disk list` shows all disks"));
    };
    // The disks of a server that has never reported are unknown. The caller says that it is silent.
    if let Some(directory) = directory.filter(|_| found.alive || !found.disks.is_empty()) {
        let step = format!("`gfs disk list {server}` shows its disks");
        let disk = found.find(directory).map_err(|error| error_with_advice(exit::NOT_FOUND, error, step))?;
        found.disks = vec![disk.clone()];
    }
    Ok(vec![found])
}

/// A disk in a list that was fetched later, and whether its server is alive.
pub(super) fn find<'a>(
    all: &'a [ServerDisks],
    server: ServerId,
    directory: &str,
) -> (Option<&'a Disk>, bool) {
    let listed = all.iter().find(|listed| listed.server == server);
    (listed.and_then(|listed| listed.find(directory).ok()), listed.is_some_and(|listed| listed.alive))
}
