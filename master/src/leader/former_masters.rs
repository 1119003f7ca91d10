//! Tells the masters of the group before a restore or recovery to stop. One that was only paused or cut off would go on
//! taking changes and giving out locks.

use std::time::Duration;

use gfs_proto::Result;
use gfs_raft::Node;
use gfs_state::incarnation;

use super::shared::context::Context;

pub(super) const FORMER_MASTERS_PERIOD: Duration = Duration::from_millis(500);
/// After this time, their addresses may belong to something else.
const TOLD_FOR: Duration = Duration::from_secs(30 * 24 * 3600);

pub(super) async fn stop_former_masters(context: &Context, node: &Node) -> Result<()> {
    let Some(incarnation) = incarnation::current(&*context.log.view())? else { return Ok(()) };
    // Guard rehearsal_stops_cluster: a group that no chunkserver talks to has taken over nothing.
    let has_taken_over = context.soft.with(|cluster, _, _| !cluster.servers.is_empty());
    if !has_taken_over || context.clock.wall().since(incarnation.began_at) > TOLD_FOR {
        return Ok(());
    }
    let members = node.membership();
    let former = incarnation
        .former
        .iter()
        .filter(|(_, address)| members.iter().all(|member| member.address != *address));
    futures::future::join_all(former.map(|(id, address)| async move {
if node.tell_replaced(*id, address).await.is_ok() {
tracing::warn!(master = %id, address, "a master from before the restore is still running: telling it to stop");
}
})).await;
    Ok(())
}
