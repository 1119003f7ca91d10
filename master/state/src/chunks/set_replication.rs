//! Applies a file's changed number of replicas to its chunks, in bounded steps.

use gfs_proto::id::{ChunkIndex, EntryId};

use super::copy_on_write;
use crate::change::Change;
use crate::lookup::read;
use crate::schema::command::PRECONDITIONS_LEVEL;
use crate::schema::format::{Entry, system};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::Table;

/// Maximum number of chunks that one command changes, so that no command holds up the log.
const CHUNKS_MAX: u32 = 1024;
/// Number of chunks that are updated by the same command that changes their file's replication. Few files have
/// more chunks, so most need no later step.
const FIRST_CHUNKS: u32 = 16;

/// Applies the new replication of a file to its first chunks, and records the chunk at which to continue.
pub(crate) fn start_replication_change(change: &mut Change<'_>, file: &Entry) -> Result<(), Rejected> {
    let next = set_chunk_goals(change, file, ChunkIndex::default(), FIRST_CHUNKS)?;
    change.put_or_remove_goal_progress(file.id, next);
    Ok(())
}

/// Continues with files whose new replication is not yet applied to all chunks. Changes at most `limit` chunks.
pub(crate) fn continue_replication_changes(change: &mut Change<'_>, limit: u32) -> Result<Applied, Rejected> {
    let mut left = limit.clamp(1, CHUNKS_MAX);
    loop {
        let rows = change.view().scan(Table::System, &[system::GOALS], &[system::GOALS + 1], 1);
        let Some((key, _)) = rows.first() else { return Ok(Applied::Stepped { more: false }) };
        if left == 0 {
            return Ok(Applied::Stepped { more: true });
        }
        let id = system::parse_goal_key(key).ok_or(Rejected::Damaged {})?;
        let from: ChunkIndex = read::row(change.view(), Table::System, key)?.ok_or(Rejected::Damaged {})?;
        let file = read::file_by_id(change.view(), id).map_err(|_| Rejected::Damaged {})?;
        let next = set_chunk_goals(change, &file, from, left)?;
        left -= next.map_or(file.chunk_count, ChunkIndex::raw).saturating_sub(from.raw()).clamp(1, left);
        change.put_or_remove_goal_progress(id, next);
    }
}

/// Applies the replication of a file to at most `limit` chunks. Returns the next chunk, if there is one.
fn set_chunk_goals(
    change: &mut Change<'_>,
    file: &Entry,
    from: ChunkIndex,
    limit: u32,
) -> Result<Option<ChunkIndex>, Rejected> {
    let until = from.raw().saturating_add(limit).min(file.chunk_count);
    for index in from.raw()..until {
        let handle = read::file_chunk(change.view(), file.id, ChunkIndex::from_raw(index))?;
        let mut chunk = read::chunk(change.view(), handle).map_err(|_| Rejected::Damaged {})?;
        // Another file that shares the chunk may want more replicas.
        let is_shared = chunk.references > 1
            || (change.level() >= PRECONDITIONS_LEVEL
                && copy_on_write::is_shared(change.view(), &chunk, file.id)?);
        let goal = if is_shared { chunk.goal.max(file.replication) } else { file.replication };
        if chunk.goal != goal {
            chunk.goal = goal;
            change.put_chunk(&chunk);
        }
    }
    Ok((until < file.chunk_count).then_some(ChunkIndex::from_raw(until)))
}

/// The first file whose new replication is not yet applied to all chunks.
pub fn next_file_with_pending_goal(view: &dyn crate::View) -> Result<Option<EntryId>, Rejected> {
    let rows = view.scan(Table::System, &[system::GOALS], &[system::GOALS + 1], 1);
    rows.first().map(|(key, _)| system::parse_goal_key(key).ok_or(Rejected::Damaged {})).transpose()
}
