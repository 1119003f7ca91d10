//! Finds and reads all files of a cluster, in all its groups.

use std::time::Duration;

use anyhow::{Result, ensure};
use gfs_client::ClusterStatusReply;
use gfs_client::fs::{File, Gfs, Kind};
use gfs_tests::{Cluster, eventually};

pub(crate) async fn client(cluster: &Cluster) -> Result<Gfs> {
    Ok(cluster.connect().patience(Duration::from_secs(20)).await?)
}

/// Waits until the status of each group meets a condition, and returns them.
pub(crate) async fn wait_for_each_group(
    cluster: &Cluster,
    what: &str,
    timeout: Duration,
    holds: impl Fn(&ClusterStatusReply) -> bool,
) -> Result<Vec<ClusterStatusReply>> {
    eventually(what, timeout, async || {
        let mut all = Vec::new();
        for group in cluster.groups() {
            let status = cluster.status_of(&group).await?;
            ensure!(holds(&status), "{group}: {status:?}");
            all.push(status);
        }
        Ok(all)
    })
    .await
}

/// All files of the namespace.
pub(crate) async fn files(client: &Gfs) -> Result<Vec<File>> {
    let found = client.find("/").kind(Kind::File).await?;
    found.iter().map(|found| Ok(client.file_from_attributes(&found.attributes)?)).collect()
}

/// Reads all files, as a user would.
///
/// # Errors
/// A file can't be read.
pub(crate) async fn read_files(cluster: &Cluster) -> Result<()> {
    let client = client(cluster).await?;
    for file in files(&client).await? {
        file.read().await?;
    }
    Ok(())
}
