//! Adoption: a replica takes over reconciled content in new storage and switches to it in one step
//! (protocol.md, Grant 4).
//!
//! A replica keeps its content if it has applied the same mutations after the same adoption as the source.
//! Otherwise all content is fetched again, into a new file or a pack. Comparing checksums would not be enough: blocks of
//! records that end with their own CRC-32 can differ and still have the same CRC-32 (docs/develop/decisions/0022). The
//! switch is one log record. Guard *adopt_in_place*: the replica stays as it was until this record is written.
//!
//! Prefetched blocks are kept if their source vouches that it has not overwritten them.
//!
//! A damaged replica that has the content fetches only its bad blocks, and is written anew, too. If some blocks can't be
//! fetched (*gaps*), or the disk is full, it keeps its file instead, and only the fetched blocks are overwritten there.
//! So a block that is merely unreadable for now is never given up.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use gfs_proto::blocks::{BadBlocks, BlockSet};
use gfs_proto::fault;
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::size::BLOCK_BYTES;

use super::prefetch::Prefetched;
use super::replacement::Replacement;
use crate::store::disk::chunk::{Chunk, State};
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::formats::checksums;
use crate::store::formats::records::Record;
use crate::store::log::AppendOptions;
use crate::store::types::content::{Content, REQUESTS_MAX, ReplicaState};
use crate::store::types::error::{Error, Result};

/// The replica from which an adoption takes its content. Decides whether the bytes have to be fetched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// The content comes from this replica itself.
    Own,
    /// The content comes from a replica that had adopted this version, and then applied all mutations up to
    /// the content's serial.
    Adopted(ChunkVersion),
    /// It is unknown which replica the content comes from.
    Unknown,
}

/// What the primary knows about single blocks of the content.
#[derive(Clone, Default, Debug)]
pub(crate) struct KnownBlocks {
    /// The blocks that nobody can supply.
    pub(crate) gaps: BlockSet,
    /// The primary's offer, or 0, and the blocks that it has overwritten since.
    pub(crate) offer: u64,
    pub(crate) overwritten: BlockSet,
}

/// A running adoption. Dropping this value before the commit leaves the replica as it was.
pub struct Adoption {
    disk: Arc<Disk>,
    chunk: Arc<Chunk>,
    version: ChunkVersion,
    content: Content,
    /// Distinguishes this adoption from a newer one of the same chunk.
    number: u64,
    /// Whether the replica has the content already.
    already_has_content: bool,
    missing: BTreeSet<u32>,
    /// The blocks that nobody can supply.
    gaps: BlockSet,
    /// The blocks that were written to the replica's own file.
    patched: BlockSet,
    replacement: Option<Replacement>,
    is_prefetched: bool,
    committed: bool,
}

pub(crate) fn begin_adoption(
    disk: &Arc<Disk>,
    chunk: &Arc<Chunk>,
    version: ChunkVersion,
    content: Content,
    origin: Origin,
    known: &KnownBlocks,
    prefetched: Option<Prefetched>,
) -> Result<Adoption> {
    check_content(chunk.handle, &content, disk.options.chunk_bytes_max.raw())?;
    // Guard prefetch_of_other_offer: the primary knows only what was overwritten during its last offer. A longer file would keep bytes
    // past the end of the content.
    let mut prefetched = prefetched.filter(|it| {
        it.offer == known.offer && Arc::ptr_eq(&it.disk, disk) && (1..=content.length).contains(&it.length())
    });
    fault::at("store::adopt::begin");
    let mut state = chunk.state.lock();
    let handle = chunk.handle;
    let here = state.meta.version;
    if state.removed {
        return Err(Error::NoSuchChunk { handle });
    }
    if here != version {
        return Err(Error::VersionMismatch { handle, asked: version, here });
    }
    // Guard adopt_twice: a second adoption of the same version would undo the mutations applied after the first one.
    if state.meta.adopted == version {
        return Err(Error::AlreadyAdopted { handle, version });
    }
    let present = prefetched.as_ref().map_or(state.length(), Prefetched::length);
    // A replica that doesn't grow adopts also on an overfull disk: deleting its file may need this grant.
    if content.length > present {
        disk.check_space(u64::from(content.length - present))?;
    }
    disk.await_log_and_write_overlays(chunk, &mut state)?;
    state.adoption += 1;
    let own = &state.meta;
    let same = match origin {
        Origin::Own => true,
        // Replicas that adopted the same version, and then applied the same number of mutations, are equal
        // (promise P5), unless bytes were lost.
        Origin::Adopted(adopted) => {
            adopted == own.adopted && own.content.serial == content.serial && !own.partial
        }
        Origin::Unknown => false,
    };
    let mut adoption = Adoption {
        disk: disk.clone(),
        chunk: chunk.clone(),
        version,
        number: state.adoption,
        already_has_content: same,
        missing: BTreeSet::new(),
        gaps: known.gaps.iter().take_while(|block| (*block as usize) < content.block_crcs.len()).collect(),
        patched: BlockSet::default(),
        replacement: None,
        is_prefetched: false,
        committed: false,
        content,
    };
    let begun = match prefetched.as_mut().filter(|_| !same && !disk.packs.accepts(adoption.content.length)) {
        Some(prefetched) => {
            adoption.take_over(prefetched, &known.overwritten);
            Ok(())
        }
        None => adoption.choose_storage(&mut state),
    };
    // Unlock the chunk first: if `begun` is an error, the adoption is dropped, which locks the chunk again.
    drop(state);
    begun.map(|()| adoption)
}

pub(super) fn check_content(handle: ChunkHandle, content: &Content, limit: u32) -> Result<()> {
    let bad = |what| Err(Error::BadContent { handle, what });
    if content.length > limit {
        return bad(
            "the replica to be copied is longer than the chunk size: its metadata is damaged, or the sender has a bug",
        );
    }
    if content.block_crcs.len() != content.length.div_ceil(BLOCK_BYTES) as usize {
        return bad(
            "the number of checksums of the replica to be copied does not match its length: its metadata is damaged, or the sender has a bug",
        );
    }
    if content.requests.len() > REQUESTS_MAX {
        return bad(
            "the replica to be copied lists more recent writes than a chunk may have: its metadata is damaged, or the sender has a bug",
        );
    }
    if content.requests.end() > u64::from(content.length) {
        return bad(
            "the chunk's metadata lists a write that lies past the end of the chunk: the metadata is damaged, or gfs has a bug",
        );
    }
    Ok(())
}

impl Adoption {
    /// Whether the replica has the content already: the same mutations after the same adoption.
    pub fn already_has_content(&self) -> bool {
        self.already_has_content
    }

    /// Whether most blocks were fetched before the grant.
    pub(crate) fn is_prefetched(&self) -> bool {
        self.is_prefetched
    }

    /// Ranges of the content that are still to be fetched. They consist of whole blocks; only the content's
    /// last block may be shorter.
    pub fn missing_ranges(&self) -> Vec<Range<u32>> {
        let mut ranges: Vec<Range<u32>> = Vec::new();
        for block in &self.missing {
            let start = checksums::start_of(*block);
            let end = start + checksums::block_length(*block, self.content.length);
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        ranges
    }

    /// Accepts whole blocks and verifies them against the checksums of the content. The blocks may come in
    /// any order and more than once.
    /// Fails with [`Error::Corrupt`] if a checksum does not match, [`Error::OutOfRange`] if the data is not
    /// whole blocks of the content, [`Error::AdoptionOvertaken`], [`Error::DiskFull`] and errors of the disk.
    pub fn write(&mut self, offset: u32, data: &[u8]) -> Result<()> {
        let handle = self.chunk.handle;
        let end = self.content.length;
        for (index, piece) in (checksums::block_of(offset)..).zip(data.chunks(BLOCK_BYTES as usize)) {
            let whole = piece.len() == checksums::block_length(index, end) as usize;
            if !offset.is_multiple_of(BLOCK_BYTES) || !whole {
                let offset = u64::from(offset);
                let length = data.len() as u64;
                return Err(Error::OutOfRange { handle, offset, length, end: end.into() });
            }
            if crc32fast::hash(piece) != self.content.block_crcs[index as usize] {
                return Err(Error::Corrupt { handle, block: index });
            }
        }
        for (index, piece) in (checksums::block_of(offset)..).zip(data.chunks(BLOCK_BYTES as usize)) {
            if self.missing.contains(&index) {
                self.write_block(index, piece)?;
                self.missing.remove(&index);
            }
        }
        Ok(())
    }

    /// Switches the replica to the adopted content, durably. The replica is then no longer partial.
    /// Fails with [`Error::BadContent`] if blocks are missing, [`Error::AdoptionOvertaken`], and errors of the disk.
    pub fn commit(mut self) -> Result<ReplicaState> {
        let handle = self.chunk.handle;
        if !self.missing.is_empty() {
            return Err(Error::BadContent { handle, what: "some blocks of the replica were not copied" });
        }
        let disk = self.disk.clone();
        let chunk = self.chunk.clone();
        self.fill_gaps()?;
        let content = std::mem::take(&mut self.content);
        let options =
            self.replacement.as_ref().map_or_else(AppendOptions::with_sync, Replacement::append_options);
        let bytes = content.encoded_bytes() + SMALL_RECORD_BYTES + options.data.len();
        if let Some(replacement) = &self.replacement {
            fault::try_at("store::adopt::before_sync")
                .map_err(|error| disk.fail("syncing a chunk", &error))?;
            replacement.sync(&disk)?;
        }
        let mut permit = disk.log.reserve(bytes)?;
        let mut state = chunk.state.lock();
        self.check_not_overtaken(&state)?;
        let mut old = None;
        if let Some(replacement) = &self.replacement {
            old = disk.storage_of(&chunk, &state);
            replacement.install(&disk, &mut state);
        } else {
            drop(state);
            state = disk.sync_file(&chunk, chunk.state.lock())?;
            self.check_not_overtaken(&state)?;
        }
        fault::at("store::adopt::before_record");
        let bad = self.bad_blocks_after_commit();
        state.meta.adopt(self.version, content);
        disk.set_bad_blocks(&chunk, &mut state, bad);
        state.unsynced = false;
        state.restored = false;
        // Guard partial_forgotten: the replica stays partial until this record is written.
        let record = Record::Full { handle, meta: state.meta.clone() };
        let sequence = disk.log_record(&chunk, &mut state, &mut permit, &record, options);
        let summary = state.replica_state(handle);
        drop(state);
        self.committed = true;
        disk.log.wait_durable(sequence)?;
        fault::at("store::adopt::committed");
        disk.free_storage(old)?;
        Ok(summary)
    }

    /// Fails if the replica was deleted, got a new version, or began another adoption since this one began.
    fn check_not_overtaken(&self, state: &State) -> Result<()> {
        if state.removed || state.adoption != self.number || state.meta.version != self.version {
            return Err(Error::AdoptionOvertaken { handle: self.chunk.handle });
        }
        Ok(())
    }

    fn write_block(&mut self, index: u32, piece: &[u8]) -> Result<()> {
        let chunk = self.chunk.clone();
        let mut state = chunk.state.lock();
        self.check_not_overtaken(&state)?;
        let start = checksums::start_of(index);
        if let Some(replacement) = &mut self.replacement {
            return replacement.write(&self.disk, start, piece);
        }

        self.patched.insert(index);
        self.disk.write_file(&chunk, &mut state, start, piece)
    }

    /// Makes a prefetched file the new storage.
    fn take_over(&mut self, prefetched: &mut Prefetched, overwritten: &BlockSet) {
        let is_present = |block: u32, crc: &u32| {
            !overwritten.contains(block) && prefetched.block_crcs.get(block as usize) == Some(crc)
        };
        let blocks = (0..).zip(&self.content.block_crcs);
        let missing = blocks.filter(|(block, crc)| !is_present(*block, crc) && !self.gaps.contains(*block));
        self.missing = missing.map(|(block, _)| block).collect();
        self.replacement = prefetched.file.take();
        self.is_prefetched = true;
    }

    /// Decides where the content is written, and which blocks have to be fetched.
    fn choose_storage(&mut self, state: &mut State) -> Result<()> {
        let bad = self.disk.damaged.of(self.chunk.handle);
        let has_content =
            self.already_has_content && state.meta.content.block_crcs == self.content.block_crcs;
        let is_packed = state.meta.packed.is_some();
        let is_full = || matches!(self.disk.check_space(state.length().into()), Err(Error::DiskFull { .. }));
        // Guard gap_overwritten: the replica's own bytes of a gap may be the only ones.
        if has_content && (bad.is_empty() || !self.gaps.is_empty() || (!is_packed && is_full())) {
            self.missing = bad.iter().filter(|block| !self.gaps.contains(*block)).collect();
            self.gaps = BlockSet::default();
            return self.disk.truncate_to_length(&self.chunk, state);
        }
        let blocks = 0..self.content.length.div_ceil(BLOCK_BYTES);
        self.missing = blocks.filter(|block| !self.gaps.contains(*block)).collect();
        if state.length() == 0 && self.content.length == 0 {
            return self.disk.truncate_to_length(&self.chunk, state);
        }
        self.create_and_prefill_replacement(state)
    }

    /// Gives new storage zeros for the gaps. They don't match their checksums, so no reader gets them.
    fn fill_gaps(&mut self) -> Result<()> {
        for block in self.gaps.clone().iter() {
            self.write_block(block, &vec![0; checksums::block_length(block, self.content.length) as usize])?;
        }
        Ok(())
    }

    fn bad_blocks_after_commit(&self) -> BadBlocks {
        if self.replacement.is_some() {
            return BadBlocks { corrupt: self.gaps.clone(), ..BadBlocks::default() };
        }
        let mut bad = self.disk.damaged.of(self.chunk.handle);
        self.patched.iter().for_each(|block| bad.remove(block));
        bad
    }

    /// Creates the adoption's new storage. If the replica has the content already, copies its undamaged blocks
    /// there, so that only damaged ones have to be fetched.
    fn create_and_prefill_replacement(&mut self, state: &State) -> Result<()> {
        let Self { disk, chunk, content, .. } = self;
        let replacement = self.replacement.insert(Replacement::create(disk, chunk.handle, content.length)?);
        if !self.already_has_content {
            return Ok(());
        }
        let old = match disk.stored_bytes(chunk, state) {
            Ok(Some(old)) => old,
            Ok(None) => return Ok(()),
            // If the old file can't be opened, fetch all blocks. But if the only reason is too many open
            // files, let the caller try again later.
            Err(error) => return Error::busy_if_too_many_files(&error).map_or(Ok(()), Err),
        };
        let mut buffer = vec![0; BLOCK_BYTES as usize];
        for (index, crc) in (0..).zip(&content.block_crcs).filter(|(index, _)| !self.gaps.contains(*index)) {
            let bytes = &mut buffer[..checksums::block_length(index, content.length) as usize];
            let read = old.read_at(bytes, checksums::start_of(index));
            if read.is_ok_and(|read| read == bytes.len()) && crc32fast::hash(bytes) == *crc {
                replacement.write(disk, checksums::start_of(index), bytes)?;
                self.missing.remove(&index);
            }
        }
        Ok(())
    }
}

impl Drop for Adoption {
    fn drop(&mut self) {
        if self.committed {
            return;
        }
        let mut state = self.chunk.state.lock();
        let result = match &self.replacement {
            Some(replacement) => replacement.discard(&self.disk),
            // Cut off the bytes that this adoption has written past the chunk's end. If that fails, the next
            // adoption cuts them off; the replica takes no mutation until it has adopted.
            None if self.check_not_overtaken(&state).is_ok() => {
                self.disk.truncate_to_length(&self.chunk, &mut state)
            }
            None => Ok(()),
        };
        if let Err(error) = result {
            tracing::debug!(handle = %self.chunk.handle, %error, "could not delete the temporary copy of a replica");
        }
    }
}

impl std::fmt::Debug for Adoption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Adoption({} at {})", self.chunk.handle, self.version)
    }
}
