//! Before a grant is confirmed, members that it leaves out must have stopped serving reads. The leader waits until
//! each has acknowledged the order to stop (an exclusion), or until its fence: the moment when the permission to
//! serve, which comes with each heartbeat answer, has expired.

use std::time::Duration;

use gfs_proto::fault;
use gfs_proto::id::ServerId;
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::time::Moment;
use gfs_state::{Chunk, PendingGrant};

use crate::cluster::{Reign, fence_end};
use crate::leader::shared::context::Context;
use crate::leader::shared::interfaces::SoftState;

/// Pause before repeating an exclusion that was not acknowledged; it doubles each time. The first pauses are short,
/// because the crash reporter of a killed server reports its end within milliseconds.
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Waits until every confirmed member that the pending grant leaves out has stopped serving the chunk.
/// `denied_since` is when this leader's heartbeat answers began to deny the chunk to these members.
// Guard no_fence_wait: without this wait an excluded server would go on answering reads with old bytes.
pub(crate) async fn wait_for_exclusions(
    context: &Context,
    reign: &Reign,
    chunk: &Chunk,
    pending: &PendingGrant,
    denied_since: Moment,
) {
    let Context { servers, soft, clock, .. } = context;
    let handle = chunk.handle;
    let exclude = |server: ServerId| async move {
        let mut backoff = ExponentialBackoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            // Compute the end of the fence in each round: it can move earlier if the server's end is reported.
            let end = soft.with(|cluster, _, _| fence_end(cluster.server(server), reign, denied_since));
            let left = end.since(clock.moment());
            if left.is_zero() {
                tracing::debug!(%handle, %server, "a silent server can't serve this chunk any more");
                return;
            }
            fault::reach("grant::before_exclude").await;
            // Guard named_once: the exclusion is repeated until the server acknowledges it. Meanwhile, every
            // heartbeat answer denies the chunk to the server.
            let exclusion = servers.exclude(reign, server, handle, pending.version);
            if let Ok(Ok(reply)) = tokio::time::timeout(left, exclusion).await
                && is_current_epoch(soft, server, reply.epoch)
            {
                tracing::debug!(%handle, %server, "exclusion acknowledged");
                return;
            }
            tokio::time::sleep(backoff.next_pause().min(end.since(clock.moment()))).await;
        }
    };
    let left_out = chunk.members.iter().filter(|server| !pending.members.contains(server));
    futures::future::join_all(left_out.copied().map(exclude)).await;
}

/// Guard exclusion_forgotten: a server's promise to stop serving a chunk counts only if made in its current epoch.
pub(super) fn is_current_epoch(soft: &SoftState, server: ServerId, epoch: u64) -> bool {
    soft.with(|cluster, _, _| cluster.server(server).is_some_and(|known| known.epoch.raw() == epoch))
}
