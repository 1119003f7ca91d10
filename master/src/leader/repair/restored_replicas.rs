//! Repairs replicas from data directories that were restored from an older copy. A grant to all members of a
//! chunk gives each member the longest content. Until then the restored replicas serve nothing.
//!
//! If the masters' own state was restored, chunks whose replicas have newer versions than the state get a new
//! grant as well, so that readers, chunkservers and masters agree on a version.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gfs_proto::Result;
use gfs_proto::id::ChunkHandle;
use gfs_state::incarnation;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::repairer::Repairer;
use crate::cluster::Reign;
use crate::leader::grants::options::GrantOptions;
use crate::leader::grants::start::Grants;
use crate::leader::leases::writers::is_file_writable;
use crate::leader::shared::context::Context;
use crate::leader::shared::single_flight::wait_for_outcome;

/// No further grant for restored replicas starts while this many grants other than repairs are under way.
/// It is below the limit for resuming abandoned grants, which would otherwise find no room.
const RUNNING_MAX: usize = 48;
/// For this long, a tick replaces each grant that succeeds by a new one.
const REFILL_TIME: Duration = Duration::from_millis(500);

/// Starts the next grants that are needed because a member's data directory or the masters' state was restored
/// from an older copy. Continues after the chunk in `compared`, and updates that position for the next call.
pub(crate) async fn start_grants_for_restored(
    context: &Context,
    grants: &Arc<Grants>,
    reign: &Reign,
    repairer: &Repairer,
    compared: &Mutex<ChunkHandle>,
) -> Result<()> {
    // `finish_restore` needs to see which chunks are newer than the state.
    if incarnation::is_restoring(&*context.log.view())? {
        return Ok(());
    }
    let deadline = Instant::now() + REFILL_TIME;
    let mut running = FuturesUnordered::new();
    while Instant::now() < deadline {
        let room = RUNNING_MAX.saturating_sub(repairer.count_other_grants());
        let from = *compared.lock();
        let next: Vec<_> =
            context.soft.with(|cluster, _, _| cluster.restored_chunks_after(from).take(room).collect());
        // A chunk's grant can keep failing while a member is silent. So the next tick continues with later chunks.
        let is_at_end = next.len() < room;
        *compared.lock() =
            if is_at_end { ChunkHandle::default() } else { next.last().copied().unwrap_or(from) };
        for handle in next.into_iter().filter(|handle| !grants.is_running(*handle)) {
            let chunk = context.chunk(handle)?;
            let writer = chunk.lease.is_some() && is_file_writable(&*context.log, &chunk);
            running.push(wait_for_outcome(grants.start_grant(reign, handle, GrantOptions::new(writer))?));
        }
        // A failure ends the tick, so that grants that fail at once cause no busy loop.
        if is_at_end || !matches!(timeout_at(deadline, running.next()).await, Ok(Some(Ok(())))) {
            break;
        }
    }
    Ok(())
}
