//! A chunkserver that is being stopped tells the leader that it no longer serves reads. Otherwise writes to its chunks
//! would wait until its permission to serve reads has expired (docs/develop/protocol.md, Fence).

use std::time::Duration;

use gfs_proto::pb;

use crate::state::server::Chunkserver;

/// How long the leader may take to answer. Without an answer, writes wait until this server's permission to serve reads
/// has expired, as after a crash.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Stops serving reads for good, and tells the leader. Mutations are still accepted until the process ends:
/// unlike reads, they don't depend on the leader's permission.
pub(crate) async fn announce_shutdown(server: &Chunkserver) {
    let epoch = server.end_for_shutdown();
    let leader = server.leader.client();
    let (Some(mut leader), Ok((cluster, us))) = (leader, server.identity()) else { return };
    let request = pb::LeaveRequest {
        cluster: cluster.to_string(),
        server: us.raw(),
        epoch: epoch.raw(),
        crashed: false,
    };
    match tokio::time::timeout(TIMEOUT, leader.leave(request)).await {
        Ok(Ok(_)) => tracing::debug!("told the leader that this server stops"),
        Ok(Err(error)) => tracing::debug!(%error, "could not tell the leader that this server stops"),
        Err(_) => tracing::debug!("could not tell the leader in time that this server stops"),
    }
}
