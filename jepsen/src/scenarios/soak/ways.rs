//! The ways to the files of the primary cluster: the SDK, two mounts and two gateways. All paths are below the bucket.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use gfs_client::fs::Gfs;
use tokio::sync::RwLock;

use crate::interfaces::{Gateway, ROOT};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Way {
    Sdk,
    Mount(usize),
    S3(usize),
}

impl Way {
    pub(super) const ALL: [Self; 5] = [Self::Sdk, Self::Mount(0), Self::Mount(1), Self::S3(0), Self::S3(1)];
}

/// A call through a mount or a gateway holds its lock for reading, and a restart for writing. So each call must succeed.
pub(super) struct Ways {
    pub(super) fs: Gfs,
    pub(super) mount_points: [RwLock<PathBuf>; 2],
    pub(super) gateways: [RwLock<Gateway>; 2],
}

impl Ways {
    /// Makes blocking calls with the local path of a file.
    pub(super) async fn on_mount<T: Send + 'static>(
        &self,
        mount: usize,
        path: &str,
        calls: impl FnOnce(PathBuf) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let point = self.mount_points[mount].read().await;
        let local = point.join(path);
        let result = tokio::task::spawn_blocking(|| calls(local)).await?;
        result.with_context(|| format!("{path} on mount-{}", mount + 1))
    }

    /// Reads a whole file, and compares each byte.
    pub(super) async fn verify(&self, way: Way, path: &str, expected: &[u8]) -> Result<()> {
        let read = async {
            let found: Bytes = match way {
                Way::Sdk => self.fs.read(absolute(path)).await?,
                Way::Mount(mount) => self.on_mount(mount, path, std::fs::read).await?.into(),
                Way::S3(gateway) => self.gateways[gateway].read().await.read(path).await?.into(),
            };
            compare(&found, expected)
        };
        read.await.with_context(|| format!("reading {path} through {way:?}"))
    }
}

/// The path in the cluster.
pub(super) fn absolute(path: &str) -> String {
    format!("{ROOT}/{path}")
}

pub(super) fn compare(found: &[u8], expected: &[u8]) -> Result<()> {
    ensure!(
        found == expected,
        "wrong content from offset {} on: it has {} bytes, and should have {}",
        found.iter().zip(expected).take_while(|(found, expected)| found == expected).count(),
        found.len(),
        expected.len()
    );
    Ok(())
}
