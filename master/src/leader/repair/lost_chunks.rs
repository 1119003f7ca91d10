//! Gives files the chunks that they got after the backup from which the masters were restored.
//!
//! Growth adds chunks to a file. A truncation, or a write to a chunk that a snapshot shares, replaces a chunk with a copy. The
//! restored masters know none of these, but chunkservers store the file and the index with each of them.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use gfs_plan::health::Health;
use gfs_plan::later_chunks::{self, KnownChunk, LaterChunk, Step};
use gfs_proto::Result;
use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId, ServerId};
use gfs_proto::size::REPLICATION_MAX;
use gfs_state::admin::checks::are_deletions_stopped;
use gfs_state::chunks::write_tracking;
use gfs_state::lookup::read;
use gfs_state::schema::command::COPIES_LEVEL;
use gfs_state::{Chunk, Command, Rejected, id_skip, incarnation};

use crate::cluster::{FENCE, Reign, chunk_health};
use crate::leader::grants::piece_survey::{PieceId, Survey};
use crate::leader::grants::restored_forms::survey_chunk;
use crate::leader::shared::chunkserver_calls::has_content;
use crate::leader::shared::context::Context;
use crate::leader::shared::interfaces::SoftState;

/// Number of orphans that are looked for at a time. Once clients use the cluster, a step looks at no more.
const ORPHANS_MAX: usize = 10_000;
/// Maximum number of chunks that servers are asked about, and of files that are changed, at the same time.
const AT_ONCE: usize = 64;

/// An orphan with the place for which it was made.
struct PlacedOrphan {
    file: EntryId,
    index: usize,
    chunk: LaterChunk,
    /// The servers with the newest whole replicas or shards.
    members: Vec<ServerId>,
}

impl SoftState {
    /// The orphans at or after a handle, at most `limit`, each with the servers that hold a replica.
    pub(crate) async fn find_orphans(
        &self,
        mut from: ChunkHandle,
        limit: usize,
    ) -> Result<Vec<(ChunkHandle, Vec<ServerId>)>> {
        let mut found = Vec::new();
        while found.len() < limit {
            let page = self.with(|cluster, view, _| cluster.orphan_page(view, from))?;
            found.extend(page.orphans);
            let Some(next) = page.next else { break };
            from = next;
            tokio::task::yield_now().await;
        }
        found.truncate(limit);
        Ok(found)
    }
}

/// Completes the files of a new incarnation, and then lets clients use them.
pub(crate) async fn finish_restore(context: &Context, reign: &Reign) -> Result<()> {
    if !incarnation::is_restoring(&*context.log.view())? || !context.soft.has_all_reports()? {
        return Ok(());
    }
    if !context.soft.with(|cluster, view, now| cluster.awaited_by_restore(view, now))?.is_empty() {
        return Ok(());
    }
    // Guard lock_after_restore: until a chunkserver has had an answer, it takes writes under leases and locks of the lost period.
    tokio::time::sleep(FENCE).await;
    watch_chunks_that_have_grown(context, reign).await?;
    if !are_deletions_stopped(&*context.log.view()) {
        adopt_orphans(context, reign, true).await?;
    }
    context.log.propose(Command::EndRestore {}).await??;
    tracing::info!("the restored files have their latest chunks: serving clients");
    Ok(())
}

/// Replaces lost chunks by later ones, from servers that come late or after masters were started on older copies of their data.
pub(crate) async fn replace_lost_chunks(context: &Context, reign: &Reign) -> Result<()> {
    let Context { soft, log, .. } = context;
    let is_lost = soft.with(|cluster, _, _| !cluster.counted.unreadable().is_empty());
    if !is_lost
        || are_deletions_stopped(&*log.view())
        || read::cluster_level(&*log.view())? < COPIES_LEVEL
        || incarnation::is_restoring(&*log.view())?
        || !soft.has_all_reports()?
    {
        return Ok(());
    }
    adopt_orphans(context, reign, false).await
}

/// A file may have grown in the lost period, although the backup takes its length for final.
async fn watch_chunks_that_have_grown(context: &Context, reign: &Reign) -> Result<()> {
    let chunk_bytes = u64::from(read::settings(&*context.log.view())?.chunk_bytes.raw());
    let check = |handle| async move {
        let chunk = context.chunk(handle)?;
        let Ok(file) = read::file_by_id(&*context.log.view(), chunk.file) else { return Ok(()) };
        let ending = write_tracking::chunks_from_recorded_end(&*context.log.view(), &file)?;
        let is_here =
            |index: &ChunkIndex| read::file_chunk(&*context.log.view(), file.id, *index) == Ok(handle);
        let Some(index) = ending.map(ChunkIndex::from_raw).rfind(is_here) else { return Ok(()) };
        // The chunk may have other servers and another form by now.
        let survey = survey_chunk(context, reign, &chunk).await?;
        let longest = survey.pieces.iter().map(|piece| u64::from(piece.state.length)).max();
        if longest.is_none_or(|length| Some(u64::from(index.raw()) * chunk_bytes + length) > file.length()) {
            // A locked file refuses this, and can't have grown.
            drop(context.log.propose(Command::ExpectWrites { file: file.id, index, handle }).await?);
        }
        Ok(())
    };
    let mut newer: BTreeSet<_> =
        context.soft.with(|cluster, _, _| cluster.restored_chunks_after(ChunkHandle::default()).collect());
    newer.extend(chunks_that_change_form(context)?);
    let checked: Vec<Result<()>> =
        futures::stream::iter(newer).map(check).buffer_unordered(AT_ONCE).collect().await;
    checked.into_iter().filter(|done| !matches!(done, Err(gfs_proto::Error::NoSuchChunk { .. }))).collect()
}

/// If the backup was taken while a writer turned a chunk back, the written replicas have a version that the state knows.
fn chunks_that_change_form(context: &Context) -> Result<Vec<ChunkHandle>> {
    let view = context.log.view();
    let (mut found, mut next) = (Vec::new(), Some(ChunkHandle::default()));
    while let Some(from) = next {
        let page = read::pending_grants(&*view, from, read::PAGE_ROWS_MAX)?;
        next = page.items.last().filter(|_| page.more).map(|last| ChunkHandle::from_raw(last.raw() + 1));
        let chunks = read::existing_chunks(&*view, &page.items)?;
        found.extend(chunks.iter().filter(|chunk| chunk.changes_form()).map(|chunk| chunk.handle));
    }
    Ok(found)
}

/// `is_untouched`: no client has used the restored files yet.
async fn adopt_orphans(context: &Context, reign: &Reign, is_untouched: bool) -> Result<()> {
    let mut by_file: BTreeMap<EntryId, BTreeMap<usize, PlacedOrphan>> = BTreeMap::new();
    let mut next = Some(ChunkHandle::default());
    while let Some(from) = next {
        let orphans = context.soft.find_orphans(from, ORPHANS_MAX).await?;
        let last = orphans.last().filter(|_| is_untouched && orphans.len() == ORPHANS_MAX);
        next = last.map(|(handle, _)| ChunkHandle::from_raw(handle.raw() + 1));
        let ask = |(handle, servers)| inspect_orphan(context, reign, handle, servers);
        let placed: Vec<Option<PlacedOrphan>> =
            futures::stream::iter(orphans).map(ask).buffered(AT_ONCE).collect().await;
        // Later chunks have higher handles.
        for orphan in placed.into_iter().flatten() {
            by_file.entry(orphan.file).or_default().insert(orphan.index, orphan);
        }
    }
    let complete = |(file, orphans)| complete_file(context, file, orphans, is_untouched);
    let completed: Vec<Result<()>> =
        futures::stream::iter(by_file).map(complete).buffer_unordered(AT_ONCE).collect().await;
    completed.into_iter().collect()
}

/// Asks chunkservers about an orphan. `None` if it has no place in a file of the backup, or neither a shard nor a whole replica.
async fn inspect_orphan(
    context: &Context,
    reign: &Reign,
    handle: ChunkHandle,
    servers: Vec<ServerId>,
) -> Option<PlacedOrphan> {
    // It is a newer replica of a chunk that the state has.
    if context.chunk(handle).is_ok() {
        return None;
    }
    let shards = context.soft.with(|cluster, _, _| cluster.shards_of(handle, &servers));
    let shards = shards.into_iter().map(|shard| PieceId { server: shard.server, index: Some(shard.index) });
    let asked: Vec<PieceId> =
        servers.into_iter().map(|server| PieceId { server, index: None }).chain(shards).collect();
    let mut survey = Survey::take(context, reign, handle, &asked).await;
    // Even too few shards take their place: the chunk then waits for the others, and the file shows no older content.
    survey.pieces.retain(|piece| piece.id.index.is_some() || has_content(&piece.state));
    let newest = survey.newest_content();
    let members: BTreeSet<ServerId> = survey.pieces_of(newest).map(|piece| piece.id.server).collect();
    let states = survey.pieces_of(newest).map(|piece| &piece.state);
    let replica =
        states.filter(|replica| replica.file != 0).max_by_key(|replica| replica.supersedes_below)?;
    let view = context.log.view();
    let chunk = LaterChunk {
        handle,
        supersedes_below: (replica.supersedes_below > 0)
            .then(|| ChunkHandle::from_raw(replica.supersedes_below)),
        is_full: replica.length >= read::settings(&*view).ok()?.chunk_bytes.raw(),
    };
    let file = read::file_by_id(&*view, EntryId::from_raw(replica.file)).ok()?.id;
    Some(PlacedOrphan {
        file,
        index: replica.index as usize,
        chunk,
        members: members.into_iter().take(REPLICATION_MAX as usize).collect(),
    })
}

async fn complete_file(
    context: &Context,
    file: EntryId,
    orphans: BTreeMap<usize, PlacedOrphan>,
    is_untouched: bool,
) -> Result<()> {
    let mut known = Vec::new();
    loop {
        let first = ChunkIndex::from_raw(u32::try_from(known.len()).unwrap_or(u32::MAX));
        // A file that was deleted meanwhile has no chunks, and the commands below are then refused.
        let page =
            read::file_chunks(&*context.log.view(), file, first, read::PAGE_ROWS_MAX).unwrap_or_default();
        known.extend(
            page.iter()
                .map(|(_, chunk)| KnownChunk { handle: chunk.handle, is_lost: is_lost(context, chunk) }),
        );
        if page.len() < read::PAGE_ROWS_MAX {
            break;
        }
    }
    let later = orphans.iter().map(|(index, orphan)| (*index, orphan.chunk)).collect();
    for Step { index, replaces, ends_file } in later_chunks::plan(&known, &later, is_untouched) {
        let PlacedOrphan { chunk, members, .. } = &orphans[&index];
        let (index, lost) =
            (ChunkIndex::from_raw(u32::try_from(index).unwrap_or(u32::MAX)), replaces.unwrap_or_default());
        let command = Command::ReplaceLost {
            file,
            index,
            lost,
            copy: chunk.handle,
            members: members.clone(),
            is_last: ends_file,
        };
        match context.log.propose(command).await? {
            Ok(_) => {
                tracing::warn!(%file, %index, %lost, copy = %chunk.handle, "the restored metadata is older than this chunk: using the chunk's newer copy")
            }
            Err(damaged @ Rejected::Damaged {}) => return Err(damaged.into()),
            // One file must not keep the whole cluster waiting.
            Err(refusal) => {
                tracing::warn!(%file, %index, %refusal, "can't attach a newer chunk to a restored file: the chunk stays an orphan");
                break;
            }
        }
    }
    Ok(())
}

fn is_lost(context: &Context, chunk: &Chunk) -> bool {
    context.soft.with(|cluster, view, now| {
        // Clients may have written it since the restore, so it waits for its servers.
        if id_skip::was_confirmed_before_skip(view, chunk) != Ok(true) {
            return false;
        }
        // Guard coded_looks_lost: if the form has changed since the backup, no member has the piece that the row names.
        let involves_shards =
            chunk.coded().is_some() || !cluster.shards_of(chunk.handle, &chunk.members).is_empty();
        if (involves_shards && cluster.has_any_piece(chunk)) || cluster.has_version_newer_than_state(chunk) {
            return false;
        }
        chunk_health(chunk, &cluster.known_replicas(chunk, view, now)) == Health::Lost
    })
}
