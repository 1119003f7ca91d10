//! Checks after a failure whether the cluster answers at all. If it doesn't, the command ends instead of
//! waiting for the time limit again with each further path.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gfs_client::fs::Gfs;
use gfs_proto::Environment;

/// Time for the leader to answer.
const MASTER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a chunkserver to accept a connection.
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of chunkservers to try.
const SERVERS_MAX: usize = 64;

pub(crate) async fn is_leader_reachable(fs: &Gfs) -> bool {
    tokio::time::timeout(MASTER_TIMEOUT, fs.attributes("/")).await.is_ok_and(|answer| answer.is_ok())
}

/// Whether the leader answers and this machine can connect to a chunkserver.
pub(crate) async fn are_servers_reachable(fs: &Gfs) -> bool {
    let Ok(Ok(servers)) = tokio::time::timeout(MASTER_TIMEOUT, fs.admin().disk_free()).await else {
        return false;
    };
    let net = Environment::real().net;
    let alive = servers.iter().filter(|server| server.alive).take(SERVERS_MAX);
    let tries = alive.map(|server| tokio::time::timeout(SERVER_TIMEOUT, net.connect(&server.address)));
    let tries: FuturesUnordered<_> = tries.collect();
    tries.any(async |connected| matches!(connected, Ok(Ok(_)))).await
}

/// [`is_leader_reachable`] as a callback, for commands that need only masters.
pub(crate) fn leader_probe(fs: &Gfs) -> impl AsyncFn() -> bool {
    async move || is_leader_reachable(fs).await
}

/// [`are_servers_reachable`] as a callback, for commands that also need chunkservers.
pub(crate) fn servers_probe(fs: &Gfs) -> impl AsyncFn() -> bool {
    async move || are_servers_reachable(fs).await
}
