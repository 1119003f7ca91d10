//! Replaces lost chunks with their later copies, after masters were restored from a backup.
//!
//! A truncation, or a write to a chunk that a snapshot shares, replaces the chunk with a copy. If that happened
//! after the backup, the restored masters know only the original, whose replicas may be deleted. The copy can be
//! found, because chunkservers store the file and index of each copy.

use std::collections::BTreeMap;

use futures::StreamExt;
use gfs_proto::Result;
use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId, ServerId};

use crate::cluster::{Reign, chunk_health};
use crate::leader::shared::chunkserver_calls::has_content;
use crate::leader::shared::context::Context;
use crate::plan::health::Health;
use crate::state::admin::checks::are_deletions_stopped;
use crate::state::chunks::truncate::TAIL_CHUNKS_MAX;
use crate::state::lookup::read;
use crate::state::schema::command::COPIES_LEVEL;
use crate::state::{Chunk, Command};

/// Maximum number of orphans that one step looks at.
const ORPHANS_MAX: usize = 10_000;
/// Maximum number of orphans that servers are asked about at the same time.
const ASKED_AT_ONCE: usize = 64;

/// An orphan that a truncation or a copy on write made, with the file and chunk index for which it was made.
struct OrphanedCopy {
    file: EntryId,
    index: ChunkIndex,
    handle: ChunkHandle,
    /// The servers with the newest whole replicas.
    members: Vec<ServerId>,
}

/// Replaces each lost chunk with the newest orphan that was copied for the same place in the file, if there is one.
pub(crate) async fn replace_lost_chunks(context: &Context, reign: &Reign) -> Result<()> {
    let Context { soft, log, .. } = context;
    let is_lost = soft.with(|cluster, _, _| !cluster.unreadable_chunks().is_empty());
    if !is_lost
        || are_deletions_stopped(&*log.view())
        || read::cluster_level(&*log.view())? < COPIES_LEVEL
        || !soft.has_all_reports()?
    {
        return Ok(());
    }
    let orphans =
        soft.with(|cluster, view, _| cluster.find_orphans(view, ChunkHandle::default(), ORPHANS_MAX))?;
    let ask = |(handle, servers)| inspect_orphan(context, reign, handle, servers);
    let copies: Vec<Option<OrphanedCopy>> =
        futures::stream::iter(orphans).map(ask).buffered(ASKED_AT_ONCE).collect().await;
    // Later copies have higher handles.
    let latest: BTreeMap<_, _> =
        copies.into_iter().flatten().map(|copy| ((copy.file, copy.index), copy)).collect();
    for copy in latest.into_values() {
        replace_if_lost(context, copy).await?;
    }
    Ok(())
}

/// Asks chunkservers about an orphan. `None` if the orphan was not copied from another chunk, or no replica is
/// whole.
async fn inspect_orphan(
    context: &Context,
    reign: &Reign,
    handle: ChunkHandle,
    servers: Vec<ServerId>,
) -> Option<OrphanedCopy> {
    let replies = context.servers.inspect_replicas(reign, handle, &servers).await;
    let answered =
        servers.into_iter().zip(replies).filter_map(|(server, replica)| Some((server, replica.ok()?)));
    let mut whole: Vec<_> =
        answered.filter(|(_, replica)| has_content(replica) && replica.file != 0).collect();
    let newest = whole.iter().map(|(_, replica)| replica.adopted).max()?;
    whole.retain(|(_, replica)| replica.adopted == newest);
    let (_, replica) = whole.first()?;
    Some(OrphanedCopy {
        file: EntryId::from_raw(replica.file),
        index: ChunkIndex::from_raw(replica.index),
        handle,
        members: whole.iter().map(|(server, _)| *server).collect(),
    })
}

/// Puts `copy` into its file, in place of the chunk at the same index, if that chunk is lost.
async fn replace_if_lost(context: &Context, copy: OrphanedCopy) -> Result<()> {
    let OrphanedCopy { file, index, handle, members } = copy;
    // The file may have been deleted, or made after the backup.
    let chunks =
        read::file_chunks(&*context.log.view(), file, index, TAIL_CHUNKS_MAX as usize).unwrap_or_default();
    let Some(((_, lost), later)) = chunks.split_first() else { return Ok(()) };
    if !is_lost(context, lost) {
        return Ok(());
    }
    let is_last = later.iter().all(|(_, chunk)| is_lost(context, chunk));
    let lost = lost.handle;
    let command = Command::ReplaceLost { file, index, lost, copy: handle, members, is_last };
    context.log.propose(command).await??;
    tracing::warn!(%file, %index, %lost, copy = %handle, "the masters' state is older than this chunk: using its later copy");
    Ok(())
}

fn is_lost(context: &Context, chunk: &Chunk) -> bool {
    context.soft.with(|cluster, view, now| {
        chunk_health(chunk, &cluster.known_replicas(chunk, view, now)) == Health::Lost
    })
}
