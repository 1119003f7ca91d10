//! Reads chunks. Every byte is checked against its block's checksum (GFS §5.2), here or by the receiver. A block that
//! fails is recorded as bad, and the replica's other blocks stay readable.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use gfs_proto::blocks::BadBlocks;
use gfs_proto::buffer;
use gfs_proto::page_cache::is_probably_cached;
use gfs_proto::size::{BLOCK_BYTES, block_pieces};

use crate::store::disk::chunk::{Chunk, LentBlocks, ReadSnapshot, State, StoredBytes};
use crate::store::disk::damage::unreadable_up_to;
use crate::store::disk::state::Disk;
use crate::store::files::File;
use crate::store::formats::checksums;
use crate::store::types::error::{Error, Result};

#[derive(Clone, Debug)]
pub struct VerifiedRead {
    pub data: Bytes,
    /// CRC-32 of each piece between block borders ([`gfs_proto::size::block_pieces`]).
    pub crcs: Vec<u32>,
}

/// Whole blocks of a chunk, sent from the page cache without verification: the receiver verifies them.
#[derive(Clone)]
pub struct FileRange {
    /// The chunk's file. It can be read even after the chunk is deleted or replaced.
    pub file: Arc<dyn File>,
    /// CRC-32 of each block.
    pub crcs: Vec<u32>,
}

/// Where bytes are read from. Only the device can show that a bad block is good again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadFrom {
    Cache,
    Device,
}

/// Why blocks could not be returned.
enum Failure {
    Mismatch,
    Io(io::Error),
}

pub(crate) fn read(disk: &Arc<Disk>, chunk: &Arc<Chunk>, offset: u32, length: u32) -> Result<VerifiedRead> {
    let blocks = read_blocks_of(disk, chunk, offset, length, ReadFrom::Cache)?;
    if length == 0 {
        return Ok(blocks);
    }
    let start = offset - checksums::start_of(checksums::block_of(offset));
    let data = blocks.data.slice(start as usize..(start + length) as usize);
    let mut at = 0;
    let crcs = block_pieces(offset, length)
        .zip(blocks.crcs)
        .map(|(piece, block_crc)| {
            let piece = &data[at..at + piece as usize];
            at += piece.len();
            if piece.len() == BLOCK_BYTES as usize { block_crc } else { crc32fast::hash(piece) }
        })
        .collect();
    Ok(VerifiedRead { data, crcs })
}

/// Verified bytes of the whole blocks that a range touches. Good blocks are read without the chunk's lock.
pub(crate) fn read_blocks_of(
    disk: &Disk,
    chunk: &Arc<Chunk>,
    offset: u32,
    length: u32,
    from: ReadFrom,
) -> Result<VerifiedRead> {
    disk.check_not_failed()?;
    let mut state = chunk.state.lock();
    check_range(chunk, &state, offset, length)?;
    if length == 0 {
        return Ok(VerifiedRead { data: Bytes::new(), crcs: Vec::new() });
    }
    let blocks = checksums::blocks_in(offset, length);
    if !disk.damaged.of(chunk.handle).overlaps(blocks.clone()) {
        let file = open_or_mark_unreadable(disk, chunk, &mut state, from, blocks.start)?;
        let snapshot = take_read_snapshot(file, &state, blocks.clone());
        drop(state);
        match read_and_verify(&snapshot) {
            Ok(bytes) => return Ok(VerifiedRead { data: buffer::freeze(bytes), crcs: snapshot.crcs }),
            Err(Failure::Io(cause)) => Error::busy_if_too_many_files(&cause).map_or(Ok(()), Err)?,
            Err(Failure::Mismatch) => {}
        }
        // A mutation may have changed the file since the chunk was unlocked. Read again with the lock held.
        state = chunk.state.lock();
        check_range(chunk, &state, offset, length)?;
    }
    let bytes = read_locked_blocks(disk, chunk, &mut state, blocks.clone(), from)?;
    let crcs = state.meta.content.block_crcs[blocks.start as usize..blocks.end as usize].to_vec();
    Ok(VerifiedRead { data: bytes.into(), crcs })
}

/// Whether the blocks of a range can be read without waiting for a lock or the disk. Bytes beyond the end don't count.
pub(crate) fn is_in_memory(disk: &Disk, chunk: &Chunk, offset: u32, length: u32) -> bool {
    let Some(state) = chunk.state.try_lock() else { return false };
    let Some((path, start)) = disk.path_and_start(chunk, &state) else { return false };
    let start = u64::from(start);
    let from = u64::from(offset - offset % BLOCK_BYTES);
    let to = (u64::from(offset) + u64::from(length))
        .next_multiple_of(BLOCK_BYTES.into())
        .min(state.length().into());
    drop(state);
    let Some(file) = disk.open_files.try_find(&path) else { return false };
    file.descriptor().is_some_and(|file| is_probably_cached(file, start + from..start + to))
}

pub(crate) fn has_open_file_up_to(disk: &Disk, chunk: &Chunk, end: u32) -> bool {
    let state = chunk.state.try_lock().filter(|state| end <= state.length());
    let place = state.and_then(|state| disk.path_and_start(chunk, &state));
    place.is_some_and(|(path, _)| disk.open_files.try_find(&path).is_some())
}

/// Returns whole blocks for sending straight from the file. Fails if existing bytes of the chunk have been
/// overwritten. Appends don't make it fail, because they change no complete block.
pub(crate) fn file_range(disk: &Disk, chunk: &Arc<Chunk>, offset: u32, length: u32) -> Result<FileRange> {
    disk.check_not_failed()?;
    let mut state = chunk.state.lock();
    check_range(chunk, &state, offset, length)?;
    let whole = offset.is_multiple_of(BLOCK_BYTES) && length.is_multiple_of(BLOCK_BYTES) && length > 0;
    let not_from_file = Error::NotFromFile { handle: chunk.handle };
    // Guard sent_and_overwritten: after an overwrite, readers no longer get blocks straight from the file.
    // A place in a pack can become a hole while it is being sent.
    if !whole || state.meta.packed.is_some() || matches!(state.lent_blocks, LentBlocks::Over(_)) {
        return Err(not_from_file);
    }
    let blocks = checksums::blocks_in(offset, length);
    // An error in the middle of an answer would end the connection.
    if disk.damaged.of(chunk.handle).overlaps(blocks.clone()) {
        return Err(not_from_file);
    }
    let file = open_or_mark_unreadable(disk, chunk, &mut state, ReadFrom::Cache, blocks.start)?;
    let snapshot = take_read_snapshot(file, &state, blocks.clone());
    let Some(StoredBytes::Open { file, .. }) = snapshot.file else { return Err(not_from_file) };
    state.lent_blocks.lend(blocks);
    Ok(FileRange { file, crcs: snapshot.crcs })
}

fn check_range(chunk: &Chunk, state: &State, offset: u32, length: u32) -> Result<()> {
    let handle = chunk.handle;
    if state.removed {
        return Err(Error::NoSuchChunk { handle });
    }
    let offset = u64::from(offset);
    let length = u64::from(length);
    let end = u64::from(state.length());
    if offset + length > end {
        return Err(Error::OutOfRange { handle, offset, length, end });
    }
    Ok(())
}

/// Verified bytes of whole blocks of a locked chunk. The last block may be shorter. Reads them one by one and records
/// all that are bad. Fails with the error of the first.
pub(crate) fn read_locked_blocks(
    disk: &Disk,
    chunk: &Arc<Chunk>,
    state: &mut State,
    blocks: Range<u32>,
    from: ReadFrom,
) -> Result<Vec<u8>> {
    let handle = chunk.handle;
    let file = open_or_mark_unreadable(disk, chunk, state, from, blocks.start)?;
    let before = disk.damaged.of(handle);
    let mut bad = before.clone();
    let mut all = Ok(Vec::new());
    for block in blocks {
        match read_and_verify(&take_read_snapshot(file.clone(), state, block..block + 1)) {
            Ok(bytes) => {
                if from == ReadFrom::Device && !disk.damaged.has_wrong_hash(handle) {
                    bad.remove(block);
                }
                all.iter_mut().for_each(|all| all.extend_from_slice(&bytes));
            }
            // The file may come back, unlike the bytes that a mismatch has lost.
            Err(Failure::Mismatch) if file.is_none() => {
                let path = disk.path_of(handle, state.meta.generation);
                let cause = io::Error::new(io::ErrorKind::NotFound, format!("{} is missing", path.display()));
                all = all.and(Err(record_failure(disk, chunk, block, &Failure::Io(cause), &mut bad)));
            }
            Err(failure) => all = all.and(Err(record_failure(disk, chunk, block, &failure, &mut bad))),
        }
    }
    if before.corrupt.iter().any(|block| !bad.contains(block)) {
        disk.forget_cached_bytes(chunk, state);
    }
    disk.set_bad_blocks(chunk, state, bad);
    all
}

/// Adds a block to `bad`, and counts it for the disk's health if it is new.
fn record_failure(disk: &Disk, chunk: &Chunk, block: u32, failure: &Failure, bad: &mut BadBlocks) -> Error {
    let handle = chunk.handle;
    match failure {
        Failure::Mismatch => {
            let is_first = bad.corrupt.is_empty();
            bad.unreadable.remove(block);
            if bad.corrupt.insert(block) {
                disk.health
                    .count_checksum_error(format!("{handle}: checksum mismatch in block {block}"), is_first);
            }
            if is_first {
                let source = if handle.is_shard() { "other shards" } else { "another replica" };
                tracing::warn!(%handle, block, disk = %disk.name(), "damaged block found, to be replaced from {source}: checksum mismatch");
            }
            Error::Corrupt { handle, block }
        }
        // Guard error_is_damage: an error says nothing about the bytes.
        Failure::Io(cause) => Error::busy_if_too_many_files(cause).unwrap_or_else(|| {
            if !bad.contains(block) {
                count_read_error(disk, chunk, cause, bad.is_empty());
                bad.unreadable.insert(block);
            }
            Error::Unreadable { handle, block, cause: cause.to_string() }
        }),
    }
}

fn count_read_error(disk: &Disk, chunk: &Chunk, cause: &io::Error, is_first: bool) {
    let handle = chunk.handle;
    if disk.health.count_io_error(&format!("reading {handle}"), cause) && is_first {
        tracing::warn!(%handle, disk = %disk.name(), error = %cause, "read failed: trying again later");
    }
}

/// If the file can't be opened, all blocks are unreadable. The error names `block`.
fn open_or_mark_unreadable(
    disk: &Disk,
    chunk: &Arc<Chunk>,
    state: &mut State,
    from: ReadFrom,
    block: u32,
) -> Result<Option<StoredBytes>> {
    if from == ReadFrom::Device {
        let files = disk.files.clone();
        return Ok(disk.path_and_start(chunk, state).map(|(path, start)| StoredBytes::Device {
            files,
            path,
            start,
        }));
    }
    disk.stored_bytes(chunk, state).map_err(|cause| {
        Error::busy_if_too_many_files(&cause).unwrap_or_else(|| {
            let (known, mut bad) = (disk.damaged.of(chunk.handle), unreadable_up_to(state.length()));
            if !known.contains(block) {
                count_read_error(disk, chunk, &cause, known.is_empty());
            }
            known.corrupt.iter().for_each(|block| bad.remove(block));
            disk.set_bad_blocks(chunk, state, BadBlocks { corrupt: known.corrupt, ..bad });
            Error::Unreadable { handle: chunk.handle, block, cause: cause.to_string() }
        })
    })
}

/// The blocks must be within the chunk.
fn take_read_snapshot(file: Option<StoredBytes>, state: &State, blocks: Range<u32>) -> ReadSnapshot {
    let start = checksums::start_of(blocks.start);
    let length = state.length().min(checksums::start_of(blocks.end - 1) + BLOCK_BYTES);
    let crcs = state.meta.content.block_crcs.get(blocks.start as usize..blocks.end as usize);
    let overlaps = |offset: u32, bytes: usize| {
        u64::from(offset) < u64::from(length) && u64::from(offset) + bytes as u64 > u64::from(start)
    };
    let overlays = state.overlays.iter().filter(|overlay| overlaps(overlay.offset, overlay.data.len()));
    ReadSnapshot {
        file,
        length: length - start,
        first_block: blocks.start,
        crcs: crcs.unwrap_or_default().to_vec(),
        overlays: overlays.map(|overlay| (overlay.offset, overlay.data.clone())).collect(),
    }
}

/// Reads bytes from the file, applies the overwrites that only the log has so far, and verifies the result. Needs
/// no lock of the chunk.
fn read_and_verify(snapshot: &ReadSnapshot) -> Result<BytesMut, Failure> {
    let mut bytes = buffer::with_capacity(snapshot.length as usize);
    bytes.resize(snapshot.length as usize, 0);
    let start = checksums::start_of(snapshot.first_block);
    if let Some(file) = &snapshot.file {
        // If the file is too short, the missing bytes stay zero. Unless a logged overwrite supplies them, the
        // checksums reveal that.
        file.read_at(&mut bytes, start).map_err(Failure::Io)?;
    }
    for (offset, data) in &snapshot.overlays {
        checksums::copy_overlap(&mut bytes, start, data, *offset);
    }
    let crcs = bytes.chunks(BLOCK_BYTES as usize).map(crc32fast::hash);
    if crcs.eq(snapshot.crcs.iter().copied()) { Ok(bytes) } else { Err(Failure::Mismatch) }
}
