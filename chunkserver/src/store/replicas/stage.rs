//! Stores a shard or a decoded replica outside any grant. The piece is written to storage that no log record names, and
//! then appears with one record. So it is never partial, and an older piece with its handle is never emptied first.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use gfs_proto::blocks::BadBlocks;
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::size::BLOCK_BYTES;

use super::life_cycle;
use super::replacement::Replacement;
use crate::store::disk::chunk::{Chunk, State, StoredBytes};
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::formats::checksums;
use crate::store::formats::records::Meta;
use crate::store::{Content, Error, ReplicaState, Requests, Result, Store};

/// A piece that is being written. Dropping this value before the commit frees its space.
pub(crate) struct StagedPiece {
    store: Store,
    disk: Arc<Disk>,
    handle: ChunkHandle,
    length: u32,
    /// Of the blocks that are written so far.
    block_crcs: Vec<u32>,
    target: Target,
    is_installed: bool,
}

enum Target {
    New(Replacement),
    /// No disk has room for a second file, so the bad blocks of this shard are overwritten where they are.
    Damaged {
        chunk: Arc<Chunk>,
        generation: u64,
    },
}

impl Target {
    fn in_place(old: &Arc<Chunk>, length: u32) -> Option<Self> {
        let state = old.state.lock();
        let fits = old.handle.is_shard() && state.created && state.length() == length;
        fits.then(|| Self::Damaged { chunk: old.clone(), generation: state.meta.generation })
    }
}

/// What a piece has beside its bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct PieceMeta {
    pub(crate) version: ChunkVersion,
    pub(crate) adopted: ChunkVersion,
    pub(crate) requests: Requests,
    pub(crate) sealed: bool,
}

impl Store {
    /// Begins a piece of this length. It goes to the disk of the piece that it replaces, unless that disk is full.
    pub(crate) fn stage(&self, handle: ChunkHandle, length: u32) -> Result<StagedPiece> {
        let create_on_any_disk = || {
            let disk = self.disk_for_new_replica()?;
            self.create_target(disk, handle, length).map(|target| (disk, target))
        };
        let (disk, target) = match self.find_on_working_disk(handle) {
            Ok((disk, old)) => match self.create_target(disk, handle, length) {
                Err(full @ Error::DiskFull { .. }) => create_on_any_disk()
                    .ok()
                    .or_else(|| Some((disk, Target::in_place(&old, length)?)))
                    .ok_or(full)?,
                created => (disk, created?),
            },
            Err(_) => create_on_any_disk()?,
        };
        let (store, disk) = (self.clone(), disk.clone());
        Ok(StagedPiece { store, disk, handle, length, block_crcs: Vec::new(), target, is_installed: false })
    }

    fn create_target(&self, disk: &Arc<Disk>, handle: ChunkHandle, length: u32) -> Result<Target> {
        disk.check_responds()?;
        let limit = disk.options.chunk_bytes_max.raw();
        if length > limit {
            return Err(Error::OutOfRange { handle, offset: 0, length: length.into(), end: limit.into() });
        }
        self.raise_format_if_shard(disk, handle)?;
        Replacement::create(disk, handle, length).map(Target::New)
    }
}

impl StagedPiece {
    /// The number of bytes that are still to be appended.
    pub(crate) fn missing_bytes(&self) -> u32 {
        let blocks = u32::try_from(self.block_crcs.len()).unwrap_or(u32::MAX);
        self.length.saturating_sub(blocks.saturating_mul(BLOCK_BYTES))
    }

    /// Adds whole blocks; only the piece's last block may be shorter. They get new checksums, so the caller must prove
    /// them right before the commit.
    pub(crate) fn append(&mut self, data: &[u8]) -> Result<()> {
        let (offset, missing) = (self.length - self.missing_bytes(), self.missing_bytes() as usize);
        if data.len() > missing || (data.len() < missing && !data.len().is_multiple_of(BLOCK_BYTES as usize))
        {
            return Err(Error::BadContent {
                handle: self.handle,
                what: "the received data is not made of whole blocks, or is longer than expected",
            });
        }
        let crcs: Vec<u32> = data.chunks(BLOCK_BYTES as usize).map(crc32fast::hash).collect();
        match &mut self.target {
            Target::New(_) if data.is_empty() => {}
            Target::New(replacement) => {
                replacement.write(&self.disk, offset, data)?;
                // Start writing now: one large burst at the final sync would delay the clients' syncs.
                replacement.start_writeback(offset, data.len());
                // A writer may wait for a decoded replica, but never for a shard.
                if !self.handle.is_shard() {
                    replacement.sync_early_if_due(&self.disk, self.handle, data.len());
                }
            }
            Target::Damaged { chunk, generation } => {
                let mut state = chunk.state.lock();
                check_same_file(chunk, &state, *generation)?;
                if !state.meta.content.block_crcs[self.block_crcs.len()..].starts_with(&crcs) {
                    return Err(Error::DiskFull { disk: self.disk.name() });
                }
                let bad = self.disk.damaged.of(self.handle);
                let blocks = (checksums::block_of(offset)..).zip(data.chunks(BLOCK_BYTES as usize));
                for (block, bytes) in blocks.filter(|(block, _)| bad.contains(*block)) {
                    self.disk.write_file(chunk, &mut state, checksums::start_of(block), bytes)?;
                }
            }
        }
        self.block_crcs.extend(crcs);
        Ok(())
    }

    /// Makes the bytes durable. This takes long, so it is apart from the commit, for which the caller holds a lock.
    pub(crate) fn sync(self) -> Result<SyncedPiece> {
        if self.missing_bytes() > 0 {
            return Err(Error::BadContent { handle: self.handle, what: "some blocks were not copied" });
        }
        match &self.target {
            Target::New(replacement) => replacement.sync(&self.disk)?,
            Target::Damaged { chunk, .. } => drop(self.disk.sync_file(chunk, chunk.state.lock())?),
        }
        Ok(SyncedPiece(self))
    }
}

/// A piece whose bytes are all on the disk.
pub(crate) struct SyncedPiece(StagedPiece);

impl SyncedPiece {
    /// Reads whole blocks of the piece back from the device.
    pub(crate) fn verify(&self, range: Range<u32>) -> Result<()> {
        let StagedPiece { disk, handle, block_crcs, target, .. } = &self.0;
        let place = match target {
            Target::New(Replacement::File(file)) => Some((file.path.clone(), 0)),
            // Its bytes reach the device with the log record.
            Target::New(Replacement::Packed { .. }) => None,
            Target::Damaged { chunk, .. } => disk.path_and_start(chunk, &chunk.state.lock()),
        };
        let Some((path, start)) = place else { return Ok(()) };
        let stored = StoredBytes::Device { files: disk.files.clone(), path, start };
        let failed = |error: io::Error| disk.handle_error("reading a new shard", &error);
        let mut bytes = vec![0; range.len()];
        let read = stored.read_at(&mut bytes, range.start).map_err(failed)?;
        let mut crcs = bytes[..read].chunks(BLOCK_BYTES as usize).map(crc32fast::hash);
        for block in checksums::blocks_in(range.start, range.end - range.start) {
            if crcs.next() != Some(block_crcs[block as usize]) {
                disk.health.count_checksum_error(format!("{handle}: checksum mismatch after writing: the disk returned other data than was written to it"), true);
                return Err(Error::Corrupt { handle: *handle, block });
            }
        }
        Ok(())
    }

    /// Adds the piece, or lets it replace the one with its handle, durably. The caller must prevent other changes of
    /// this handle meanwhile.
    /// Fails with [`Error::VersionMismatch`] if the stored version is higher, [`Error::AdoptionOvertaken`], and errors of
    /// the disk.
    pub(crate) fn commit(mut self, piece: PieceMeta) -> Result<ReplicaState> {
        let StagedPiece { store, disk, handle, length, block_crcs, target, is_installed } = &mut self.0;
        let (PieceMeta { version, adopted, requests, sealed }, handle) = (piece, *handle);
        let replacement = match &*target {
            Target::New(replacement) => replacement,
            Target::Damaged { chunk, generation } => {
                let mut state = chunk.state.lock();
                check_same_file(chunk, &state, *generation)?;
                disk.set_bad_blocks(chunk, &mut state, BadBlocks::default());
                drop(state);
                return store.adopt_own_shard(handle, version);
            }
        };
        let block_crcs = std::mem::take(block_crcs);
        let content = Content { length: *length, block_crcs, requests, sealed, ..Content::default() };
        let options = replacement.append_options();
        let bytes = content.encoded_bytes() + SMALL_RECORD_BYTES + options.data.len();
        let meta = Meta { version, adopted, commit_mark: Some(content.serial), content, ..Meta::default() };
        let old = store.find_on_working_disk(handle).ok();
        if let Some((old_disk, chunk)) = &old {
            let mut permit = disk.log.reserve(bytes)?;
            let state = chunk.state.lock();
            if state.removed {
                return Err(Error::AdoptionOvertaken { handle });
            }
            if state.meta.version > version {
                return Err(Error::VersionMismatch { handle, asked: version, here: state.meta.version });
            }
            if Arc::ptr_eq(old_disk, disk) {
                *is_installed = true;
                return life_cycle::replace_content(disk, chunk, state, &mut permit, meta, Some(replacement));
            }
        }
        let mut state = State { meta, ..State::default() };
        replacement.install(disk, &mut state);
        let added = life_cycle::add_to_disk(disk, handle, state, bytes, options)?;
        let (chunk, sequence) = added.ok_or(Error::AdoptionOvertaken { handle })?;
        *is_installed = true;
        disk.log.wait_durable(sequence)?;
        // After a crash or a disk failure at this point, the next start keeps the better of the two pieces.
        if let Some((old_disk, old)) = old
            && let Err(error) = life_cycle::delete(old_disk, &old, version)
            && old_disk.check_not_failed().is_ok()
            && old_disk.has_chunk(handle)
        {
            // The old piece can't be deleted. Remove the new one, so that only one disk has this handle.
            return life_cycle::delete(disk, &chunk, version).and(Err(error));
        }
        Ok(chunk.replica_state())
    }
}

fn check_same_file(chunk: &Chunk, state: &State, generation: u64) -> Result<()> {
    let is_same = !state.removed && state.meta.generation == generation;
    if is_same { Ok(()) } else { Err(Error::AdoptionOvertaken { handle: chunk.handle }) }
}

impl Drop for StagedPiece {
    fn drop(&mut self) {
        if let (Target::New(replacement), false) = (&self.target, self.is_installed)
            && let Err(error) = gfs_proto::net::blocking(|| replacement.discard(&self.disk))
        {
            tracing::debug!(handle = %self.handle, %error, "could not remove an unused piece: the next start removes it");
        }
    }
}
