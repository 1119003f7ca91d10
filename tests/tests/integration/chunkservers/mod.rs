//! Replicas and disks: repair, rebalancing, drains and bit rot.

pub(crate) mod bad_blocks;
pub(crate) mod balance;
pub(crate) mod bit_rot;
pub(crate) mod copied_directories;
pub(crate) mod disk_commands;
pub(crate) mod disks;
pub(crate) mod drains;
pub(crate) mod fsck;
pub(crate) mod healing;
pub(crate) mod read_only_disks;
pub(crate) mod slow_members;
pub(crate) mod space;
pub(crate) mod stops;

use gfs_client::fs::{Gfs, Result};
use gfs_client::{Chunk, ClusterStatusReply};
use gfs_tests::{Cluster, TIMEOUT};

/// The chunks of a file, with their replicas.
async fn chunks_of(fs: &Gfs, path: &str) -> Result<Vec<Chunk>> {
    fs.admin().chunks(&fs.open(path).await?).await
}

/// Waits until the leader shows a chunkserver, such as `s2`, as dead.
pub(crate) async fn until_dead(cluster: &Cluster, id: &str) {
    let is_dead = |status: &ClusterStatusReply| {
        status.servers.iter().any(|server| format!("s{}", server.id) == id && !server.alive)
    };
    cluster.wait_for_status("the chunkserver counts as dead", TIMEOUT, is_dead).await.unwrap();
}
