//! Verifies a stored shard, and tells the leader what it is. These calls wait for the disk.

use gfs_proto::{Error, Result, pb};

use super::messages::{parse_shard, summarize};
use crate::requests::coded_read::verify_shard;
use crate::requests::grant::{inspect_replica, with_place};
use crate::state::server::Chunkserver;

pub(super) fn inspect_shard(
    server: &Chunkserver,
    order: &pb::ReadDescriptionRequest,
) -> Result<pb::ReadDescriptionReply> {
    server.check_order_and_note_term(order.head.clone())?;
    let shard = parse_shard(order.handle, order.index)?;
    server.check_disk_responds(shard.stored())?;
    let description = match server.shard_description(shard) {
        Err(Error::NoSuchChunk { .. } | Error::Corrupt { .. } | Error::Unreadable { .. }) => None,
        read => Some(read?),
    };
    let to_verify = description.as_ref().filter(|_| order.verify);
    let is_corrupt = match to_verify.map(|description| verify_shard(server, description, shard.index())) {
        None | Some(Ok(()) | Err(Error::Unreadable { .. })) => false,
        Some(Err(Error::Corrupt { .. })) => true,
        Some(Err(error)) => return Err(error),
    };
    let inspect =
        pb::InspectReplicaRequest { head: order.head.clone(), handle: shard.stored().raw(), place: false };
    let mut state = inspect_replica(server, &inspect)?;
    state.corrupt |= is_corrupt;
    if let Some(description) = &description {
        state = with_place(state, &description.content().requests);
    }
    Ok(pb::ReadDescriptionReply { summary: description.as_deref().map(summarize), shard: Some(state) })
}
