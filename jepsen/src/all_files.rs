//! Finds and reads all files of a cluster.

use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{File, Gfs, Kind};
use gfs_tests::Cluster;

pub(crate) async fn client(cluster: &Cluster) -> Result<Gfs> {
    Ok(cluster.connect().patience(Duration::from_secs(20)).await?)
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
