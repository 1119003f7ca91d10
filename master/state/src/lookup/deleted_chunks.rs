//! Finds the chunks that only deleted files have. A chunk's row names one of its files, so the others that share it
//! after a snapshot are looked for in the trash.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId};

use super::file_versions;
use super::read::{self, NameFilter};
use crate::schema::format;
use crate::{Chunk, Entry, Rejected, Table, View};

/// Maximum number of rows that one search of the trash reads.
const ROWS_MAX: usize = 10_000;

fn is_deleted(view: &dyn View, entry: &Entry) -> bool {
    read::path_of_entry(view, entry) == Ok(None) && file_versions::is_kept(view, entry) == Ok(false)
}

/// Whether a chunk belongs to one file only, and that is deleted.
pub fn is_only_in_trash(view: &dyn View, handle: ChunkHandle) -> bool {
    read::chunk(view, handle).is_ok_and(|chunk| {
        chunk.references == 1 && read::entry(view, chunk.file).is_ok_and(|file| is_deleted(view, &file))
    })
}

/// Those of `chunks` whose files are all deleted. In a large trash, it may miss chunks that are or were shared.
pub fn only_in_trash(view: &dyn View, chunks: &[Chunk]) -> BTreeSet<ChunkHandle> {
    let may_be =
        |chunk: &&Chunk| read::entry(view, chunk.file).ok().is_none_or(|file| is_deleted(view, &file));
    let mut references: BTreeMap<ChunkHandle, u32> = chunks
        .iter()
        .filter(may_be)
        .map(|chunk| (chunk.handle, if is_only_in_trash(view, chunk.handle) { 0 } else { chunk.references }))
        .collect();
    if references.values().any(|left| *left > 0) {
        // A row that can't be read leaves references, so the chunk counts as needed.
        subtract_deleted_files(view, &mut references).unwrap_or_default();
    }
    references.into_iter().filter(|(_, left)| *left == 0).map(|(handle, _)| handle).collect()
}

fn subtract_deleted_files(
    view: &dyn View,
    references: &mut BTreeMap<ChunkHandle, u32>,
) -> Result<(), Rejected> {
    let mut waiting: Vec<EntryId> =
        read::trash(view, None, ROWS_MAX)?.items.iter().map(|row| row.entry).collect();
    let mut rows_left = ROWS_MAX.saturating_sub(waiting.len());
    // A file with hard links is met once for each of them.
    let mut seen = BTreeSet::new();
    while let Some(id) = waiting.pop() {
        let entry = read::entry(view, id)?;
        if !seen.insert(id) || !is_deleted(view, &entry) {
            continue;
        }
        if entry.is_directory() {
            let (from, until) = NameFilter::default().key_range(id);
            for (_, child) in view.scan(Table::Name, &from, &until, rows_left) {
                waiting.push(read::decode_value(&child)?);
                rows_left -= 1;
            }
        } else {
            let (from, until) =
                (format::file_chunk_key(id, ChunkIndex::default()), format::file_chunks_end_key(id));
            for (_, handle) in view.scan(Table::FileChunk, &from, &until, rows_left) {
                references
                    .entry(read::decode_value(&handle)?)
                    .and_modify(|left| *left = left.saturating_sub(1));
                rows_left -= 1;
            }
        }
    }
    Ok(())
}
