//! Keeps the only member that is left from overruling intact replicas on servers that may return (docs/develop/protocol.md, Failures).

use gfs_proto::id::{ChunkIndex, ServerId};
use gfs_proto::{Error, Result, pb};
use gfs_state::chunks::write_tracking;
use gfs_state::lookup::read;
use gfs_state::{Chunk, Rejected, View};

use crate::cluster::Reign;
use crate::leader::shared::context::Context;

/// Refuses a grant for a former primary with writes that it has not acknowledged. It serves readers without one.
// Guard lone_member_publishes: the grant would make those writes readable, and the replicas that lack them stale.
pub(super) async fn check_no_write_is_published(
    context: &Context,
    reign: &Reign,
    chunk: &Chunk,
    member: ServerId,
) -> Result<()> {
    let wanted = chunk.goal.min(read::min_replicas(&*context.log.view())?);
    if chunk.members.len() < 2
        || wanted < 2
        || !write_tracking::expects_writes(&*context.log.view(), chunk.handle, chunk.file)?
    {
        return Ok(());
    }
    match context.servers.inspect_replica(reign, member, chunk.handle).await {
        Ok(replica) if replica.committed_serial.is_some_and(|committed| committed < replica.serial) => {
            Err(Error::NotEnoughServers { wanted, alive: 1 })
        }
        // The grant finds out what else is wrong with the member.
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Whether the damaged end of a server's log may have had a record that the chunk needs.
pub(super) fn may_lack_writes(view: &dyn View, chunk: &Chunk, reply: &pb::StoreVersionReply) -> Result<bool> {
    // Nothing was written after a version that is not confirmed.
    let Some(length) = reply.doubted_length.filter(|_| reply.adopted <= chunk.confirmed.raw()) else {
        return Ok(false);
    };
    if reply.adopted < chunk.confirmed.raw()
        || write_tracking::expects_writes(view, chunk.handle, chunk.file)?
    {
        return Ok(true);
    }
    // The writer of a new file ends the watch of its chunks at once, with the file's length.
    Ok(!chunk.history.was_shared && Some(u64::from(length)) < length_by_file(view, chunk)?)
}

/// The length of a chunk if its file has no holes. `None` if the file is gone.
fn length_by_file(view: &dyn View, chunk: &Chunk) -> Result<Option<u64>> {
    let file = match read::file_by_id(view, chunk.file) {
        Err(Rejected::NoSuchEntry { .. }) => return Ok(None),
        file => file?,
    };
    let chunk_bytes = u64::from(read::settings(view)?.chunk_bytes.raw());
    let Some(last) = file.chunk_count.checked_sub(1) else { return Ok(None) };
    if read::file_chunk(view, file.id, ChunkIndex::from_raw(last))? != chunk.handle {
        return Ok(Some(chunk_bytes));
    }
    Ok(file.length().map(|length| length.saturating_sub(u64::from(last) * chunk_bytes)))
}
