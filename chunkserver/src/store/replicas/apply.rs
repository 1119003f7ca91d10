//! Applies mutations to the page cache and the log.
//!
//! | mutation | bytes go to | durable when |
//! |---|---|---|
//! | extends the chunk, synced, at most 64 KiB, all earlier mutations proven | the file's page cache and the log | the log is synced |
//! | extends the chunk, otherwise | the file | the file is synced, and then the log |
//! | fills more than one whole block of a hole, synced or deferred | the file | the file is synced, and then the log |
//! | overwrites existing bytes | the log, then the file (bytes past the old end go to the file at once, too) | the log is synced |
//!
//! This code runs on threads of the async runtime. It moves other tasks off the thread ([`blocking`]) only
//! where it waits for the disk. Writing a small record to the page cache is usually faster than moving them
//! (`crate::disk_calls`).
//!
//! *Proven* bytes survive a power cut: they are in a synced file or in the log. An overwrite reaches the file
//! only when its record is durable and all earlier mutations are proven, so that a crash leaves either old or
//! new bytes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gfs_proto::fault;
use gfs_proto::net::blocking;
use gfs_proto::pb::MutationKind;
use gfs_proto::size::BLOCK_BYTES;

use super::read::{self, ReadFrom};
use crate::store::disk::chunk::{Chunk, Overlay, State};
use crate::store::disk::early_sync::EarlySync;
use crate::store::disk::holes::{Holes, clear_blocks};
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::formats::checksums;
use crate::store::formats::records::{Change, Record};
use crate::store::log::{AppendOptions, LogPermit, SyncLevel};
use crate::store::types::content::{Durability, Mutation, REQUESTS_MAX};
use crate::store::types::error::{Error, Result};
use crate::store::types::request_ids::RequestStatus;
use crate::store::types::ticket::{Completion, Ticket};

/// Largest synced mutation whose data is written to the log and to the file. Larger data is written only to
/// the file, which is cheaper (decision 0011).
const LOGGED_BYTES_MAX: usize = 64 * 1024;
/// Ranges of this size are written to the disk as soon as they are full, so that the final sync has little to do.
const WRITEBACK_BYTES: u32 = 8 << 20;

/// Where the bytes of a mutation go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WritePath {
    /// The bytes go to the page cache and the log.
    Logged,
    /// The bytes go only to the file, which has to be synced to make them durable.
    Direct,
    /// Like `Direct`, into a hole.
    Fill,
    /// The bytes go to the log, and to the file later.
    Overwrite,
}

impl WritePath {
    fn is_only_in_file(self) -> bool {
        matches!(self, Self::Direct | Self::Fill)
    }
}

pub(crate) fn apply(disk: &Arc<Disk>, chunk: &Arc<Chunk>, mutation: &Mutation) -> Result<Ticket> {
    disk.check_writable()?;
    let limit = disk.options.chunk_bytes_max.raw();
    let mut path = choose_write_path(disk, chunk, &chunk.lock(), mutation);
    loop {
        // Reserve log space before locking the chunk. If the chunk changes meanwhile, the mutation may need
        // more log space: then reserve again.
        let mut permit = disk.log.reserve(log_bytes_needed(disk, mutation, path))?;
        let mut state = chunk.lock();
        let now = choose_write_path(disk, chunk, &state, mutation);
        if now != path && !now.is_only_in_file() {
            path = now;
            continue;
        }
        disk.check_not_failed()?;
        check_mutation(chunk, &state, mutation, limit)?;
        if state.meta.packed.is_some() {
            drop((state, permit));
            blocking(|| disk.unpack(chunk))?;
            continue;
        }
        fault::at("store::apply::begin");
        if now == WritePath::Overwrite && state.unsynced {
            state = blocking(|| sync_and_log(disk, chunk, state, &mut permit))?;
            // Check again, because the chunk was unlocked meanwhile.
            check_mutation(chunk, &state, mutation, limit)?;
        }
        return match now {
            WritePath::Overwrite => apply_overwrite(disk, chunk, &mut state, &mut permit, mutation),
            WritePath::Logged | WritePath::Direct | WritePath::Fill => {
                apply_without_overwriting(disk, chunk, &mut state, &mut permit, mutation, now)
            }
        };
    }
}

fn choose_write_path(disk: &Disk, chunk: &Chunk, state: &State, mutation: &Mutation) -> WritePath {
    if offset_of(state, mutation) < state.length() {
        if is_fill(disk, chunk, state, mutation) { WritePath::Fill } else { WritePath::Overwrite }
    } else if durability_of(mutation) == Durability::Synced
        && !state.unsynced
        && mutation.data.len() <= LOGGED_BYTES_MAX
    {
        WritePath::Logged
    } else {
        WritePath::Direct
    }
}

/// A shorter write needs one sync instead of two if it is logged. A replicated one must survive a power cut, as overwrites do.
fn is_fill(disk: &Disk, chunk: &Chunk, state: &State, mutation: &Mutation) -> bool {
    let Mutation { offset, ref data, durability, .. } = *mutation;
    let is_suitable = disk.allows_fills.load(Ordering::Relaxed)
        && durability != Durability::Replicated
        && data.len() > LOGGED_BYTES_MAX
        && data.len().is_multiple_of(BLOCK_BYTES as usize)
        && offset.is_multiple_of(BLOCK_BYTES);
    let length = u32::try_from(data.len()).ok().filter(|length| *length <= state.length() - offset);
    let Some(length) = length.filter(|_| is_suitable) else { return false };
    let blocks = checksums::blocks_in(offset, length);
    // Guard sent_and_overwritten: the zeros may be on their way to a reader.
    blocks.clone().all(|block| state.holes.contains(block))
        && !state.lent_blocks.overlaps(&blocks)
        && !disk.damaged.of(chunk.handle).overlaps(blocks)
}

fn durability_of(mutation: &Mutation) -> Durability {
    if mutation.kind == MutationKind::Sync { Durability::Synced } else { mutation.durability }
}

fn log_bytes_needed(disk: &Disk, mutation: &Mutation, path: WritePath) -> usize {
    let data = if path.is_only_in_file() { 0 } else { mutation.data.len() };
    // Assume a checksum for every block of a chunk: a record lists those of all changed blocks, including a hole
    // before the data. Also leave room for the extra record of a file sync, which an overwrite may need first.
    let blocks = disk.options.chunk_bytes_max.raw() / BLOCK_BYTES;
    data + 4 * blocks as usize + 3 * SMALL_RECORD_BYTES
}

/// Refuses anything but the next valid mutation. Changes nothing.
fn check_mutation(chunk: &Chunk, state: &State, mutation: &Mutation, limit: u32) -> Result<()> {
    let handle = chunk.handle;
    let meta = &state.meta;
    if state.removed {
        return Err(Error::NoSuchChunk { handle });
    }
    // Guard old_version_applied: only mutations of the stored version are applied, and only after the replica
    // has adopted this version.
    if mutation.version != meta.version {
        return Err(Error::VersionMismatch { handle, asked: mutation.version, here: meta.version });
    }
    if meta.adopted != meta.version || meta.partial {
        return Err(Error::NotAdopted { handle, version: meta.version });
    }
    // Guard gap_applied: mutations are applied in order without gaps. A replica that lacks a mutation must
    // not be extended (trap T39).
    let expected = meta.content.serial.next();
    if mutation.serial != expected {
        return Err(Error::Gap { handle, asked: mutation.serial, expected });
    }
    if let Some(request) = &mutation.request {
        if let RequestStatus::Known(outcome) = meta.content.requests.status(*request) {
            return Err(Error::DuplicateRequest { handle, offset: outcome.offset, length: outcome.length });
        }
        // A mutation adds one or two entries to the chunk's list of requests. A list that is longer than the maximum
        // would be refused when it is read from the disk.
        if meta.content.requests.len() + 2 > REQUESTS_MAX {
            return Err(Error::Busy {
                what: "the chunk takes no new writes for now, because its list of recent writes",
            });
        }
    }
    let appends = matches!(mutation.kind, MutationKind::Append | MutationKind::Seal);
    if appends && meta.content.sealed {
        return Err(Error::Sealed { handle });
    }
    let offset = offset_of(state, mutation);
    let end = u64::from(offset) + mutation.data.len() as u64;
    let limit = match mutation.kind {
        MutationKind::Write | MutationKind::Append => limit,
        MutationKind::Seal | MutationKind::Sync | MutationKind::Unspecified => state.length(),
    };
    if end > u64::from(limit) {
        let length = mutation.data.len() as u64;
        return Err(Error::OutOfRange { handle, offset: offset.into(), length, end: limit.into() });
    }
    Ok(())
}

fn offset_of(state: &State, mutation: &Mutation) -> u32 {
    // An empty write changes nothing, whatever its offset.
    let has_offset = mutation.kind == MutationKind::Write && !mutation.data.is_empty();
    if has_offset { mutation.offset } else { state.length() }
}

/// The record of a mutation, without the checksums.
fn build_change_record(chunk: &Chunk, state: &State, mutation: &Mutation) -> Change {
    let offset = offset_of(state, mutation);
    // `check_mutation` made sure that the length fits.
    let length = u32::try_from(mutation.data.len()).unwrap_or(0);
    Change {
        handle: chunk.handle,
        generation: state.meta.generation,
        serial: mutation.serial,
        commit_mark: state.meta.commit_mark,
        in_file: false,
        acked_unsynced: false,
        sealed: state.meta.content.sealed || mutation.kind == MutationKind::Seal,
        offset,
        length,
        chunk_length: state.length().max(offset.saturating_add(length)),
        first_block: checksums::block_of(state.length()),
        crcs: Vec::new(),
        request: mutation.request,
        first_unacked: mutation.first_unacked,
    }
}

/// Applies a mutation that adds bytes at the end, fills a hole, or changes only metadata.
fn apply_without_overwriting(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    state: &mut State,
    permit: &mut LogPermit<'_>,
    mutation: &Mutation,
    path: WritePath,
) -> Result<Ticket> {
    let mut change = build_change_record(chunk, state, mutation);
    if path == WritePath::Fill {
        fill_hole(disk, chunk, state, mutation, &mut change)?;
    } else if !mutation.data.is_empty() {
        extend_file(disk, chunk, state, mutation, &mut change)?;
    }
    let completion = Completion::default();
    let ticket = Ticket::new(change.offset, change.chunk_length, completion.clone());
    let durability = durability_of(mutation);
    change.in_file = path.is_only_in_file() && (!mutation.data.is_empty() || state.unsynced);
    state.unsynced |= change.in_file;
    change.acked_unsynced = durability == Durability::Replicated;
    if durability == Durability::Synced && change.in_file {
        apply_to_meta_and_log(disk, chunk, state, permit, change, AppendOptions::without_sync());
        state.sync_waiters.push(completion);
        if !std::mem::replace(&mut state.sync_queued, true) {
            disk.work.queue_sync(chunk.clone());
        }
        return Ok(ticket);
    }
    let first_promise = change.acked_unsynced && !state.meta.has_unsynced_acks;
    let sync_level = match durability {
        Durability::Synced => SyncLevel::Durable,
        // Guard power_cut_ignored: the first acknowledgement of unsynced data waits for a durable log record.
        // After a power cut, this record tells the replica that data may be missing.
        Durability::Replicated if first_promise || disk.log.durable_sequence() < state.promised_at => {
            SyncLevel::Durable
        }
        Durability::Replicated | Durability::Deferred => SyncLevel::Written,
    };
    let done = Box::new(move |result| completion.finish(result));
    let data = if path == WritePath::Logged { mutation.data.clone() } else { Bytes::new() };
    let options = AppendOptions { data, sync_level, done: Some(done) };
    let sequence = apply_to_meta_and_log(disk, chunk, state, permit, change, options);
    if first_promise {
        state.promised_at = sequence;
    }
    Ok(ticket)
}

/// Writes the bytes of a mutation at or past the end of the chunk, and adds their checksums to `change`.
fn extend_file(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    state: &mut State,
    mutation: &Mutation,
    change: &mut Change,
) -> Result<()> {
    check_last_block(disk, chunk, state)?;
    disk.reserve_space(mutation.data.len() as u64)?;
    let length = state.length();
    let hole = change.offset - length;
    (change.first_block, change.crcs) = if hole == 0 && length.is_multiple_of(BLOCK_BYTES) {
        (checksums::block_of(length), crcs_of_blocks(mutation))
    } else {
        checksums::crcs_after_append(&state.meta.content.block_crcs, length, hole, &mutation.data)
    };
    write_past_end(disk, chunk, state, change.offset, &mutation.data)?;
    fault::at("store::apply::file_written");
    // A chunk with holes has several streams, which keep the disk busy without early syncs.
    let early_sync = (mutation.durability == Durability::Deferred && state.holes.is_empty())
        .then(|| disk.work.early_syncs.lock().record_write(chunk.handle, mutation.data.len()));
    match early_sync {
        Some(EarlySync::Now) => disk.work.queue_early_sync(chunk.clone()),
        Some(EarlySync::Later) => {}
        Some(EarlySync::NotAlone) | None => start_writeback(disk, chunk, state, change.chunk_length),
    }
    Ok(())
}

/// Writes the bytes of a mutation into a hole, and adds their checksums to `change`.
fn fill_hole(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    state: &mut State,
    mutation: &Mutation,
    change: &mut Change,
) -> Result<()> {
    disk.reserve_space(change.length.into())?;
    let blocks = checksums::blocks_in(change.offset, change.length);
    (change.first_block, change.crcs) = (blocks.start, crcs_of_blocks(mutation));
    let writes = state.writes;
    let written = blocking(|| disk.write_file(chunk, state, change.offset, &mutation.data));
    if written.is_err() && state.writes > writes {
        // A part of the bytes may be in the file.
        let cleared = blocking(|| clear_blocks(&*disk.open_or_create_file(chunk, state)?, blocks));
        if cleared.is_err() {
            let data = Bytes::from(vec![0; mutation.data.len()]);
            state.lent_blocks.forbid_new_lending();
            state.overlays.push_front(Overlay { sequence: 0, offset: change.offset, data });
            state.holes = Holes::default();
            disk.work.queue_write_back(chunk.clone());
        }
    }
    written.inspect(|()| fault::at("store::apply::hole_filled"))
}

/// The checksums of a mutation that begins at the border of a block. The sender's also reveal damage to the bytes while they
/// waited in memory.
fn crcs_of_blocks(mutation: &Mutation) -> Vec<u32> {
    let blocks = mutation.data.chunks(BLOCK_BYTES as usize);
    if mutation.block_crcs.len() == blocks.len() {
        mutation.block_crcs.clone()
    } else {
        blocks.map(crc32fast::hash).collect()
    }
}

/// Refuses to extend a block that is known to be bad, or a file that is missing: the new bytes could not be read either.
fn check_last_block(disk: &Disk, chunk: &Arc<Chunk>, state: &mut State) -> Result<()> {
    let last = checksums::block_of(state.length().saturating_sub(1));
    let is_extended = !state.length().is_multiple_of(BLOCK_BYTES) || !state.created;
    if is_extended && disk.damaged.of(chunk.handle).contains(last) {
        blocking(|| read::read_locked_blocks(disk, chunk, state, last..last + 1, ReadFrom::Cache))?;
    }
    Ok(())
}

/// Writes bytes past the end of the chunk. If no log record covers these bytes yet, a recovery cuts them off.
fn write_past_end(disk: &Disk, chunk: &Chunk, state: &mut State, offset: u32, data: &[u8]) -> Result<()> {
    if data.len() <= LOGGED_BYTES_MAX {
        disk.quick.run(|| disk.write_file(chunk, state, offset, data))
    } else {
        blocking(|| disk.write_file(chunk, state, offset, data))
    }
}

fn apply_to_meta_and_log(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    state: &mut State,
    permit: &mut LogPermit<'_>,
    change: Change,
    options: AppendOptions,
) -> u64 {
    state.holes.apply(&change, state.meta.content.length);
    state.meta.apply(&change);
    disk.log_record(chunk, state, permit, &Record::Change(change), options)
}

/// Overwrites existing bytes, and may add some at the end.
fn apply_overwrite(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    state: &mut State,
    permit: &mut LogPermit<'_>,
    mutation: &Mutation,
) -> Result<Ticket> {
    let mut change = build_change_record(chunk, state, mutation);
    let added = change.chunk_length - state.length();
    disk.check_space(added.into())?;
    // Checkpoints fail while the file lacks a logged change, so take none that could not be written there.
    if state.created {
        disk.quick.run(|| disk.open_chunk_file(chunk, state))?;
        // A recovery writes logged bytes straight to the file.
        drop(disk.make_writable(chunk, state, change.offset)?);
    }
    change.first_block = checksums::block_of(change.offset);
    change.crcs = crcs_after_overwrite(disk, chunk, state, &change, &mutation.data)?;
    // Write the bytes past the old end to the file now, while the mutation can still be refused. After the
    // acknowledgement, the disk may have no space for them (trap T34).
    let (_, behind) = mutation.data.split_at(mutation.data.len() - added as usize);
    if !behind.is_empty() {
        disk.reserve_space(added.into())?;
        let length = state.length();
        write_past_end(disk, chunk, state, length, behind)?;
    }
    state.lent_blocks.forbid_new_lending();
    // Whatever `Durability` was requested, an overwrite is reported as done only when it and all earlier mutations
    // survive a power cut.
    let completion = Completion::default();
    let ticket = Ticket::new(change.offset, change.chunk_length, completion.clone());
    let (offset, length) = (change.offset, change.length);
    let work = disk.work.clone();
    let overwritten_chunk = chunk.clone();
    let done = Box::new(move |result: Result<()>| {
        if result.is_ok() {
            work.queue_write_back(overwritten_chunk);
        }
        completion.finish(result);
    });
    let options =
        AppendOptions { data: mutation.data.clone(), sync_level: SyncLevel::Durable, done: Some(done) };
    let sequence = apply_to_meta_and_log(disk, chunk, state, permit, change, options);
    state.overlays.push_back(Overlay { sequence, offset, data: mutation.data.clone() });
    mark_overwritten_blocks_good(disk, chunk, state, offset..offset + length);
    fault::at("store::apply::overwritten");
    Ok(ticket)
}

/// Counts the blocks that lie wholly within these overwritten bytes as good.
fn mark_overwritten_blocks_good(disk: &Disk, chunk: &Arc<Chunk>, state: &mut State, bytes: Range<u32>) {
    let before = disk.damaged.of(chunk.handle);
    let mut bad = before.clone();
    for block in before.iter() {
        let start = checksums::start_of(block);
        if bytes.contains(&start) && start + checksums::block_length(block, state.length()) <= bytes.end {
            bad.remove(block);
        }
    }
    if bad != before {
        disk.set_bad_blocks(chunk, state, bad);
    }
}

/// New checksums of the blocks that an overwrite touches. Blocks that it changes only in part are verified
/// first, so that no checksum is computed over damaged bytes (trap T35).
fn crcs_after_overwrite(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    state: &mut State,
    change: &Change,
    data: &[u8],
) -> Result<Vec<u32>> {
    let end = change.offset + change.length;
    let last = checksums::block_of(end - 1);
    let mut crcs = Vec::new();
    for index in change.first_block..=last {
        let start = checksums::start_of(index);
        let before = checksums::block_length(index, state.length());
        let after = checksums::block_length(index, change.chunk_length);
        let covered = change.offset <= start && end >= start + before;
        let mut bytes = if covered || before == 0 {
            Vec::new()
        } else {
            blocking(|| read::read_locked_blocks(disk, chunk, state, index..index + 1, ReadFrom::Cache))?
        };
        bytes.resize(after as usize, 0);
        checksums::copy_overlap(&mut bytes, start, data, change.offset);
        crcs.push(crc32fast::hash(&bytes));
    }
    Ok(crcs)
}

/// Syncs the file, so that the bytes of all applied mutations are durable, and logs the sync.
fn sync_and_log<'a>(
    disk: &Arc<Disk>,
    chunk: &'a Arc<Chunk>,
    state: parking_lot::MutexGuard<'a, State>,
    permit: &mut LogPermit<'_>,
) -> Result<parking_lot::MutexGuard<'a, State>> {
    let through = state.meta.content.serial;
    let adopted = state.meta.adopted;
    let mut state = disk.sync_file(chunk, state)?;
    if state.removed || state.meta.adopted != adopted || state.meta.content.serial != through {
        // Mutations of a chunk are applied one by one, so only a new grant can have changed the chunk meanwhile.
        return Err(Error::AdoptionOvertaken { handle: chunk.handle });
    }
    state.unsynced = false;
    state.meta.has_unsynced_acks = false;
    let record = Record::Synced { handle: chunk.handle, through, promised: false };
    disk.log_record(chunk, &mut state, permit, &record, AppendOptions::without_sync());
    Ok(state)
}

/// Starts writing ranges of [`WRITEBACK_BYTES`] to the disk, if this mutation has filled any.
fn start_writeback(disk: &Arc<Disk>, chunk: &Chunk, state: &mut State, end: u32) {
    let before = state.length() / WRITEBACK_BYTES;
    let after = end / WRITEBACK_BYTES;
    if before < after
        && let Ok(file) = disk.open_or_create_file(chunk, state)
    {
        let offset = before * WRITEBACK_BYTES;
        let end = after * WRITEBACK_BYTES;
        blocking(|| file.start_writeback(offset.into(), (end - offset).into()));
    }
}
