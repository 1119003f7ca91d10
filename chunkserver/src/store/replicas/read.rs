//! Reads chunks. Every byte is checked against its block's checksum (GFS §5.2), here or by the receiver.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use gfs_proto::page_cache::is_probably_cached;
use gfs_proto::size::{BLOCK_BYTES, block_pieces};

use crate::store::disk::chunk::{Chunk, LentBlocks, ReadSnapshot, State};
use crate::store::disk::state::{Disk, Storage};
use crate::store::files::File;
use crate::store::formats::checksums;
use crate::store::paths::pack_path;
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

pub(crate) fn read(disk: &Arc<Disk>, chunk: &Arc<Chunk>, offset: u32, length: u32) -> Result<VerifiedRead> {
    disk.check_not_failed()?;
    let snapshot = {
        let state = chunk.state.lock();
        check_range(chunk, &state, offset, length)?;
        if length == 0 {
            return Ok(VerifiedRead { data: Bytes::new(), crcs: Vec::new() });
        }
        take_read_snapshot(disk, chunk, &state, checksums::blocks_in(offset, length))?
    };
    let bytes = match read_and_verify(disk, chunk, &snapshot) {
        // A mutation may have changed the file since the chunk was unlocked. Read again with the lock held.
        Err(Error::Corrupt { .. }) => read_locked(disk, chunk, offset, length)?,
        other => other?,
    };
    let start = offset - checksums::start_of(checksums::block_of(offset));
    let data = Bytes::from(bytes).slice(start as usize..(start + length) as usize);
    let mut at = 0;
    let crcs = block_pieces(offset, length)
        .map(|piece| {
            let piece = &data[at..at + piece as usize];
            at += piece.len();
            crc32fast::hash(piece)
        })
        .collect();
    Ok(VerifiedRead { data, crcs })
}

/// Whether the blocks of a range can be read without waiting for a lock or the disk. Bytes beyond the end don't count.
pub(crate) fn is_in_memory(disk: &Disk, chunk: &Chunk, offset: u32, length: u32) -> bool {
    let Some(state) = chunk.state.try_lock() else { return false };
    let (path, start) = match disk.storage_of(chunk, &state) {
        Some(Storage::File(path)) => (path, 0),
        Some(Storage::Packed { place, .. }) => {
            (pack_path(&disk.directory, place.pack), u64::from(place.offset))
        }
        None => return false,
    };
    let from = u64::from(offset - offset % BLOCK_BYTES);
    let to = (u64::from(offset) + u64::from(length))
        .next_multiple_of(BLOCK_BYTES.into())
        .min(state.length().into());
    drop(state);
    let Some(file) = disk.open_files.try_find(&path) else { return false };
    file.descriptor().is_some_and(|file| is_probably_cached(file, start + from..start + to))
}

fn read_locked(disk: &Disk, chunk: &Arc<Chunk>, offset: u32, length: u32) -> Result<Vec<u8>> {
    let mut state = chunk.state.lock();
    check_range(chunk, &state, offset, length)?;
    let result = read_verified_blocks(disk, chunk, &state, checksums::blocks_in(offset, length));
    if matches!(result, Err(Error::Corrupt { .. })) {
        mark_corrupt(disk, chunk, &mut state);
    }
    result
}

/// Returns whole blocks for sending straight from the file. Fails if existing bytes of the chunk have been
/// overwritten. Appends don't make it fail, because they change no complete block.
pub(crate) fn file_range(disk: &Disk, chunk: &Chunk, offset: u32, length: u32) -> Result<FileRange> {
    disk.check_not_failed()?;
    let mut state = chunk.state.lock();
    check_range(chunk, &state, offset, length)?;
    let whole = offset.is_multiple_of(BLOCK_BYTES) && length.is_multiple_of(BLOCK_BYTES) && length > 0;
    // Guard sent_and_overwritten: after an overwrite, readers no longer get blocks straight from the file.
    // A place in a pack can become a hole while it is being sent.
    if !whole || state.meta.packed.is_some() || matches!(state.lent_blocks, LentBlocks::Over(_)) {
        return Err(Error::NotFromFile { handle: chunk.handle });
    }
    let blocks = checksums::blocks_in(offset, length);
    let snapshot = take_read_snapshot(disk, chunk, &state, blocks.clone())?;
    let file = snapshot.file.ok_or(Error::NotFromFile { handle: chunk.handle })?.file;
    state.lent_blocks.lend(blocks);
    Ok(FileRange { file, crcs: snapshot.crcs })
}

/// Marks a replica as corrupt. The mark is written to the log later.
pub(crate) fn mark_corrupt(disk: &Disk, chunk: &Arc<Chunk>, state: &mut State) {
    if !state.removed && !std::mem::replace(&mut state.meta.corrupt, true) {
        tracing::warn!(handle = %chunk.handle, disk = %disk.name(), "damaged block found, to be replaced from another replica: checksum mismatch");
        disk.unlogged_marks.lock().insert(chunk.handle, chunk.clone());
    }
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

/// Verified bytes of whole blocks of a locked chunk. The last block may be shorter.
pub(crate) fn read_verified_blocks(
    disk: &Disk,
    chunk: &Chunk,
    state: &State,
    blocks: Range<u32>,
) -> Result<Vec<u8>> {
    let snapshot = take_read_snapshot(disk, chunk, state, blocks)?;
    read_and_verify(disk, chunk, &snapshot)
}

fn take_read_snapshot(disk: &Disk, chunk: &Chunk, state: &State, blocks: Range<u32>) -> Result<ReadSnapshot> {
    let missing = || Error::Corrupt { handle: chunk.handle, block: blocks.start };
    // Failing to open the file counts as damage, unless the process has merely run out of file descriptors.
    let file = disk
        .stored_bytes(chunk, state)
        .map_err(|error| Error::busy_if_too_many_files(&error).unwrap_or_else(missing))?;
    let start = checksums::start_of(blocks.start);
    let length = state.length().min(checksums::start_of(blocks.end - 1) + BLOCK_BYTES);
    let crcs = state.meta.content.block_crcs.get(blocks.start as usize..blocks.end as usize);
    let overlaps = |offset: u32, bytes: usize| {
        u64::from(offset) < u64::from(length) && u64::from(offset) + bytes as u64 > u64::from(start)
    };
    let overlays = state.overlays.iter().filter(|overlay| overlaps(overlay.offset, overlay.data.len()));
    Ok(ReadSnapshot {
        file,
        length: length - start,
        first_block: blocks.start,
        crcs: crcs.ok_or_else(missing)?.to_vec(),
        overlays: overlays.map(|overlay| (overlay.offset, overlay.data.clone())).collect(),
    })
}

/// Reads bytes from the file, applies the overwrites that only the log has so far, and verifies the result. Needs
/// no lock of the chunk.
fn read_and_verify(disk: &Disk, chunk: &Chunk, snapshot: &ReadSnapshot) -> Result<Vec<u8>> {
    let mut bytes = vec![0; snapshot.length as usize];
    let start = checksums::start_of(snapshot.first_block);
    if let Some(file) = &snapshot.file {
        // If the file is too short, the missing bytes stay zero. Unless a logged overwrite supplies them, the
        // checksums reveal that.
        file.read_at(&mut bytes, start).map_err(|error| {
            tracing::warn!(disk = %disk.directory.display(), handle = %chunk.handle, %error, "read failed");
            Error::Corrupt { handle: chunk.handle, block: snapshot.first_block }
        })?;
    }
    for (offset, data) in &snapshot.overlays {
        checksums::copy_overlap(&mut bytes, start, data, *offset);
    }
    let mut pieces = (snapshot.first_block..).zip(bytes.chunks(BLOCK_BYTES as usize).zip(&snapshot.crcs));
    match pieces.find(|(_, (piece, crc))| crc32fast::hash(piece) != **crc) {
        Some((block, _)) => Err(Error::Corrupt { handle: chunk.handle, block }),
        None => Ok(bytes),
    }
}
