//! Checkpoints: write a disk's metadata as a table, so that the older part of the log can be reused.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use gfs_proto::work::Workers;

use crate::store::disk::chunk::Chunk;
use crate::store::disk::chunk_table::Slot;
use crate::store::disk::holes::Holes;
use crate::store::disk::state::{ChunksByHandle, Disk, put_back};
use crate::store::formats::records::{TableEntry, TableHeader};
use crate::store::formats::table::{TEMPORARY, TableWriter, Tables};
use crate::store::parallel::{SYNCS, for_each_in_parallel};
use crate::store::types::error::{Error, OPEN_FILES, Result};

/// A full table is written when the tables of changes together are longer than this, and longer than the last
/// full table.
const CHANGES_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CheckpointKind {
    /// The store stays open after the checkpoint.
    Periodic,
    /// The store is being closed: nothing follows in the log.
    Final,
}

/// Writes a table of the changed chunks, or of all chunks, and frees the part of the log that the table replaces.
///
/// Each chunk is captured at its own time, with the sequence of its newest record. A replay skips the records
/// that the table includes.
pub(crate) fn checkpoint(disk: &Arc<Disk>, kind: CheckpointKind) -> Result<()> {
    let mut tables = disk.tables.lock();
    disk.check_not_failed()?;
    // Read the log position before taking `dirty`, the set of changed chunks. The set then has the chunks of all
    // records before this position, because a chunk is added to it before its record is logged.
    let cut = disk.log.next_sequence();
    let dirty = std::mem::take(&mut *disk.dirty.lock());
    // A full table frees the inodes of all tables before it.
    let full = kind == CheckpointKind::Final
        || tables.changes_bytes > tables.full_bytes.max(CHANGES_BYTES_MIN)
        || disk.is_low_on_reserved_inodes();
    let bytes = write_table(disk, &tables, &dirty, Checkpoint { cut, full, kind }).inspect_err(|error| {
        // Remove the incomplete table, if there is one: it may use the last free space.
        disk.files.remove(&disk.directory.join(TEMPORARY)).unwrap_or_default();
        put_back(&disk.dirty, dirty);
        if matches!(error, Error::DiskFull { .. } | Error::Busy { what: OPEN_FILES } | Error::Io { .. }) {
            disk.log.fail_waiting_reservations(error.clone(), 0);
        }
    })?;
    tables.number += 1;
    if full {
        tables.full_bytes = bytes;
        tables.changes_bytes = 0;
    } else {
        tables.changes_bytes += bytes;
    }
    disk.table_bytes.store(tables.full_bytes + tables.changes_bytes, Ordering::Relaxed);
    disk.log.recycle_segments_before(cut);
    Ok(())
}

#[derive(Clone, Copy)]
struct Checkpoint {
    cut: u64,
    full: bool,
    kind: CheckpointKind,
}

fn write_table(
    disk: &Arc<Disk>,
    tables: &Tables,
    dirty: &ChunksByHandle,
    checkpoint: Checkpoint,
) -> Result<u64> {
    let failed = |error: io::Error| disk.handle_write_error("writing the table of chunks", &error);
    let mut writer = TableWriter::create(&*disk.files, &disk.directory).map_err(failed)?;
    let chunks =
        if checkpoint.full { disk.chunks.read().loaded() } else { dirty.values().cloned().collect() };
    presync_files_if_many(disk, &chunks);
    if checkpoint.full {
        let entry_if_idle = |handle, slot: Slot<'_>| match slot {
            Slot::Loaded(chunk) => Err(chunk.clone()),
            Slot::Idle(idle) => {
                let state = idle.unpack();
                Ok(TableEntry { handle, as_of: state.last_sequence, meta: Some(state.meta) })
            }
        };
        for entry in disk.pages(entry_if_idle).flatten() {
            let entry = entry.or_else(|loaded| sync_and_make_entry(disk, &loaded))?;
            if entry.meta.is_some() {
                writer.put(&entry).map_err(failed)?;
            }
        }
    } else {
        for chunk in chunks {
            writer.put(&sync_and_make_entry(disk, &chunk)?).map_err(failed)?;
        }
    }
    // Guard pack_synced_early: sync after the last entry, whose replica may be younger than this checkpoint.
    disk.sync_packs()?;
    let header = TableHeader {
        number: tables.number + 1,
        life: tables.life,
        log_from: checkpoint.cut,
        generation: disk.generation.load(Ordering::Relaxed),
        entries: 0,
        full: checkpoint.full,
        clean: checkpoint.kind == CheckpointKind::Final,
        boot_id: tables.boot_id.clone(),
    };
    // A sync in another thread may have failed since the table's entries were written. The table could then
    // describe lost bytes, so it must not replace the log.
    disk.check_not_failed()?;
    writer.finish(header).map_err(failed)
}

/// Number of files whose writeback is started at once, before the first of them is synced.
const WRITTEN_TOGETHER: usize = 256;

/// Syncs the files of many chunks in parallel. One at a time would take so long that the log could fill up. Errors
/// are not returned: a failed sync marks the disk as failed, which makes the checkpoint fail later.
///
/// Writeback is started for a whole group of files before the first one is synced, so that one commit of the
/// filesystem's journal serves many of them.
fn presync_files_if_many(disk: &Disk, chunks: &[Arc<Chunk>]) {
    if chunks.len() < SYNCS * SYNCS || matches!(disk.options.workers, Workers::Inline(_)) {
        return;
    }
    let sync = |chunk: &Arc<Chunk>| {
        drop(disk.sync_file(chunk, chunk.state.lock()));
        Ok::<_, std::convert::Infallible>(())
    };
    for some in chunks.chunks(WRITTEN_TOGETHER) {
        some.iter().for_each(|chunk| disk.start_writeback(chunk));
        let Ok(()) = for_each_in_parallel(some.iter(), SYNCS, sync);
    }
}

/// Makes the table entry of a chunk. Syncs the chunk's file first, so that the disk has everything that the
/// entry describes.
fn sync_and_make_entry(disk: &Disk, chunk: &Chunk) -> Result<TableEntry> {
    let mut state = chunk.state.lock();
    if state.removed {
        return Ok(TableEntry { handle: chunk.handle, as_of: state.last_sequence, meta: None });
    }
    disk.await_log_and_write_overlays(chunk, &mut state)?;
    // Guard hole_older_than_table: a recovery that begins with this entry doesn't know the holes.
    state.holes = Holes::default();
    let as_of = state.last_sequence;
    let mut meta = state.meta.clone();
    let mut state = disk.sync_file(chunk, state)?;
    if state.last_sequence == as_of {
        // All acknowledged data is on the disk now, so clear the flag. The next acknowledgement of unsynced data
        // sets it again, with a log record.
        state.meta.has_unsynced_acks = false;
        meta.has_unsynced_acks = false;
    }
    Ok(TableEntry { handle: chunk.handle, as_of, meta: Some(meta) })
}
