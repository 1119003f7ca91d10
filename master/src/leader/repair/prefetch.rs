//! Lets new members fetch a replica before their grant, which stops the chunk's writers (docs/develop/protocol.md, Prefetch).

use std::collections::BTreeSet;

use futures::future::join_all;
use gfs_plan::copy_limits::{PREFETCHED_BYTES_MIN, PlannedCopy};
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::{Error, Result, pb};
use gfs_state::Chunk;
use gfs_state::lookup::read;

use crate::cluster::Reign;
use crate::leader::shared::context::Context;

/// Whatever fails here, the grant fetches what is missing. So it does for servers of an older release.
pub(super) async fn prefetch(context: &Context, reign: &Reign, handle: ChunkHandle, copy: &PlannedCopy) {
    if let Err(error) = offer_and_fetch(context, reign, handle, copy).await {
        tracing::debug!(%handle, %error, "replica not copied before its grant");
    }
}

async fn offer_and_fetch(
    context: &Context,
    reign: &Reign,
    handle: ChunkHandle,
    copy: &PlannedCopy,
) -> Result<()> {
    if copy.to.is_empty() {
        return Ok(());
    }
    let chunk = context.chunk(handle)?;
    let (length, relatives) = context.soft.with(|cluster, _, _| {
        let relatives = cluster.servers.relatives_of(&chunk);
        let on_receivers: Vec<_> =
            copy.to.iter().map(|server| cluster.servers.replicas_among(*server, &relatives)).collect();
        (cluster.servers.chunk_length(&chunk), on_receivers)
    });
    // The leader doesn't know the length of a chunk that is being written.
    let is_small = length < PREFETCHED_BYTES_MIN && chunk.lease.is_none();
    if is_small || may_take_back_older_replica(context, &chunk)? {
        return Ok(());
    }
    let wants_hashes = relatives.iter().any(|relatives| !relatives.is_empty());
    let mut request = pb::OfferReplicaRequest { handle: handle.raw(), wants_hashes, ..Default::default() };
    for server in &copy.to {
        let row = read::server(&*context.log.view(), *server)?;
        request.reader_uuids.extend(row.map(|row| row.uuid.bytes().to_vec().into()));
    }
    let pb::OfferReplicaReply { offer, length, outline } =
        context.servers.offer_replica(reign, copy.from, request).await?;
    if length < PREFETCHED_BYTES_MIN {
        return Ok(());
    }
    let source = context.soft.describe_servers([copy.from].into_iter()).pop();
    let order =
        pb::PrefetchRequest { handle: handle.raw(), source, offer, length, outline, ..Default::default() };
    let fetched = join_all(copy.to.iter().zip(relatives).map(|(server, relatives)| {
        let relatives = relatives.into_iter().map(ChunkHandle::raw).collect();
        fetch_all(context, reign, *server, pb::PrefetchRequest { relatives, ..order.clone() })
    }));
    tokio::select! {
        biased;
        fetched = fetched => fetched.into_iter().collect(),
        () = reign.over.cancelled() => Err(Error::NotLeader { leader: None }),
        () = context.servers.wait_until_silent(copy.from) => Err(Error::unavailable("can't copy a chunk: the source chunkserver has stopped sending heartbeats")),
    }
}

/// The grant prefers such a replica to the planned server, and copies nothing.
fn may_take_back_older_replica(context: &Context, chunk: &Chunk) -> Result<bool> {
    let holders = context
        .soft
        .with(|cluster, _, now| cluster.non_members_with_whole_replica(chunk, &BTreeSet::new(), now));
    Ok(!holders.is_empty() && !read::older_points(&*context.log.view(), chunk.handle)?.is_empty())
}

/// Repeats the order for as long as the copy grows, which it can only do up to the size of a chunk.
async fn fetch_all(
    context: &Context,
    reign: &Reign,
    server: ServerId,
    order: pb::PrefetchRequest,
) -> Result<()> {
    let mut fetched = 0;
    loop {
        let copy_bytes_per_second = read::repair_rate(&*context.log.view())?;
        let order = pb::PrefetchRequest { copy_bytes_per_second, ..order.clone() };
        let reply = tokio::select! {
            biased;
            reply = context.servers.prefetch(reign, server, order) => reply?,
            () = context.servers.wait_until_silent(server) => return Err(Error::unavailable("can't copy a chunk: the target chunkserver has stopped sending heartbeats")),
        };
        if reply.complete || reply.length <= fetched {
            return Ok(());
        }
        fetched = reply.length;
    }
}
