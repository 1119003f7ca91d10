//! An operator who makes a volume, uses it and removes it, again and again at one path, while faults happen.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{Gfs, Volume, VolumeState};
use gfs_proto::Environment;
use tokio::time::sleep;

use crate::hosts::Servers;
use crate::startup::{TIMEOUT, persist_for};

/// How long a step may take after the last fault.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// One file is stored as a draft, and the other needs a grant.
const FILE_BYTES: [usize; 2] = [1_000, 1_200_000];
/// Longest time for which the master of a removed volume goes on deleting replicas.
const SWEEP_MS_MAX: u64 = 3_000;

/// Takes one volume from its start to the end of its master. An error is a fault of the cluster.
pub(crate) async fn make_and_remove(
    servers: &Servers,
    environment: &Environment,
    group: usize,
    last_number: &mut u32,
) -> Result<()> {
    let path = &servers.plan.path_of(group);
    let timeout = servers.plan.time + STEP_TIMEOUT;
    let connect =
        async || Ok(Gfs::connect(servers.masters()).environment(environment).patience(TIMEOUT).await?);
    let client = persist_for(timeout, connect).await.context("no connection")?;
    servers.set_wanted(group, true);
    let serving = async || {
        // A master that can't reach the leader may still list the last volume at this path.
        let volume = find_volume(&client, path).await?.filter(|volume| volume.number > *last_number);
        volume.filter(|volume| volume.state == VolumeState::Serving).context("it is not listed as serving")
    };
    let volume = persist_for(timeout, serving).await.context("it does not start")?;
    *last_number = volume.number;
    for bytes in FILE_BYTES {
        let file = &format!("{path}/{bytes}");
        let mut content = volume.cluster.to_string().into_bytes().repeat(bytes / 32 + 1);
        content.truncate(bytes);
        let write = async || Ok(client.write(file, content.clone()).await?);
        let written = persist_for(timeout, write).await.context("it takes no file")?;
        ensure!(written.volume() == volume.number, "{file} is in the group {}", written.volume());
        let read = persist_for(timeout, async || Ok(client.read(file).await?)).await;
        ensure!(read.context("it has lost a file")?[..] == content[..], "{file} has changed");
    }
    persist_for(timeout, async || empty_and_remove(&client, path).await)
        .await
        .context("it can't be removed")?;
    let exists = persist_for(timeout, async || Ok(client.exists(path).await?)).await;
    ensure!(!exists.context("its path can't be looked up")?, "its directory outlives it");
    sleep(Duration::from_millis(environment.random.below(SWEEP_MS_MAX))).await;
    servers.set_wanted(group, false);
    Ok(())
}

async fn find_volume(client: &Gfs, path: &str) -> Result<Option<Volume>> {
    Ok(client.admin().volumes().await?.into_iter().find(|volume| volume.path == path))
}

/// Can be repeated after an attempt whose outcome is unknown.
async fn empty_and_remove(client: &Gfs, path: &str) -> Result<()> {
    // A master that can't reach the leader sends the list that it has, so the list alone proves no removal.
    if find_volume(client, path).await?.is_none() && !client.exists(path).await? {
        return Ok(());
    }
    for entry in client.list(path).await? {
        client.remove(format!("{path}/{}", entry.name)).forever().await?;
    }
    for trashed in client.trash(path).await? {
        client.remove_from_trash(trashed.entry.id).await?;
    }
    Ok(client.admin().remove_volume(path, false).await?)
}
