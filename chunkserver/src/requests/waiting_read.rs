//! Holds a read at the end of a chunk until the next commit. This only delays the read, which is then checked like any other.

use gfs_proto::coding::ShardHandle;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial};
use gfs_proto::link::Peer;
use gfs_proto::pb;
use tokio::sync::oneshot;

use super::read::ASK_TIMEOUT;
use crate::replica::ChunkPosition;
use crate::state::chunk::State;
use crate::state::server::Chunkserver;
use crate::state::upkeep::mark_committed;

enum Awaited {
    /// The next commit at the primary, or the next mutation at a secondary.
    Mutation(oneshot::Receiver<()>),
    /// This secondary has new bytes, and only the primary learns when they are committed.
    Primary(Peer, ChunkVersion),
}

/// Waits until more than `length` bytes are committed, or the chunk is sealed or gets a new grant. The caller limits
/// the time.
pub(crate) async fn until_longer_than(server: &Chunkserver, handle: ChunkHandle, length: u32) {
    if let Some(shard) = server.serving_shards(handle).pop() {
        if let Some(woken) = subscribe_at_shard(server, shard, length) {
            woken.await.ok();
        }
        return;
    }
    let Some(chunk) = server.find_chunk(handle) else { return };
    while let Some(awaited) = chunk.with_state_inline(|state| subscribe_unless_longer(state, length)) {
        match awaited {
            Awaited::Mutation(woken) => {
                if woken.await.is_err() {
                    return;
                }
            }
            Awaited::Primary(primary, version) => {
                let meta = pb::CommittedMeta { waits_beyond: Some(length) };
                let answer = server.links.ask_committed_or_wait(&primary, handle, version, meta, ASK_TIMEOUT);
                if let Ok(answer) = answer.await {
                    mark_committed(server, handle, version, Serial::from_raw(answer.serial));
                }
                return;
            }
        }
    }
}

/// A coded chunk grows only after it is turned back into replicas, which wakes the waiters of its shards.
fn subscribe_at_shard(
    server: &Chunkserver,
    shard: ShardHandle,
    length: u32,
) -> Option<oneshot::Receiver<()>> {
    let description = server.shared.descriptions.last_read(shard)?;
    if description.content().length > length || description.content().sealed {
        return None;
    }
    server.find_chunk(shard.stored())?.with_state_inline(|state| {
        state.replica.as_ref()?.check_validated(&server.fence(), server.now()).ok()?;
        Some(state.commit_waiters.subscribe(Serial::default().next()))
    })
}

fn subscribe_unless_longer(state: &mut State, length: u32) -> Option<Awaited> {
    let ends_wait = |position: &ChunkPosition| position.length > length || position.sealed;
    let replica = state.replica.as_ref()?;
    let committed = replica.progress().committed_position().filter(|position| !ends_wait(position))?;
    let applied = replica.progress().applied_position();
    Some(if replica.primary().is_some() {
        Awaited::Mutation(state.commit_waiters.subscribe(committed.serial.next()))
    } else if ends_wait(&applied) {
        Awaited::Primary(replica.other_primary()?.clone(), replica.summary().version)
    } else {
        Awaited::Mutation(state.turn_waiters.subscribe(applied.serial.next()))
    })
}
