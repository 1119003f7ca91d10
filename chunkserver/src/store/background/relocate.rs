//! Moves replicas from one disk of this server to another, so that a new disk fills and a full one gets room.
//!
//! The replica's content is first copied to the new disk. Then the new disk logs the whole replica, and after that
//! the old disk logs its removal. After a crash in between, both disks have the replica, and the next start
//! removes one of the two (see `directories/open.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gfs_proto::blocks::BadBlocks;
use gfs_proto::id::ChunkHandle;
use gfs_proto::size::BLOCK_BYTES;

use crate::store::Store;
use crate::store::disk::chunk::{Chunk, State};
use crate::store::disk::free_space::INODES_RESERVED;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::files::Open;
use crate::store::formats::records::Meta;
use crate::store::replicas::replacement::Replacement;
use crate::store::replicas::{life_cycle, read};
use crate::store::types::content::DiskSpaceReport;
use crate::store::types::error::{Error, Result};

/// Bytes copied at a time.
const PIECE_BYTES: u32 = 1 << 20;
/// Maximum number of shared files that a disk remembers while it is emptied.
const MOVING_FILES_MAX: usize = 100_000;
/// Disks count as equally full if their free fractions differ by less than 1 / `EVEN_PARTS`.
const EVEN_PARTS: u64 = 10;

/// A copy of a replica on another disk of the same server. The server uses the copy only after
/// [`Relocation::finish`]. Dropping this value earlier removes the copy.
pub struct Relocation {
    from: Arc<Disk>,
    to: Arc<Disk>,
    chunk: Arc<Chunk>,
    /// The metadata of the replica when it was copied.
    meta: Meta,
    bad: BadBlocks,
    copy: Replacement,
    is_used: bool,
}

/// The indexes of the disk to move replicas from, and of the disk to move them to. `None` if all disks are
/// equally full.
pub(crate) fn fullest_and_emptiest_if_uneven(disks: &[DiskSpaceReport]) -> Option<(usize, usize)> {
    let usable =
        || disks.iter().enumerate().filter(|(_, disk)| disk.failure.is_none() && disk.total_bytes > 0);
    // The free part of a disk, in millionths.
    let free = |disk: &DiskSpaceReport| {
        u128::from(disk.free_bytes) * 1_000_000 / u128::from(disk.total_bytes.max(1))
    };
    let (from, fullest) = usable().filter(|(_, disk)| disk.chunks > 0).min_by_key(|(_, disk)| free(disk))?;
    // A disk that got a few inodes back would lose them again, and replicas would move to and fro.
    let has_inodes = |disk: &DiskSpaceReport| disk.free_inodes.is_none_or(|free| free >= INODES_RESERVED);
    let (to, emptiest) = usable().filter(|(_, disk)| has_inodes(disk)).max_by_key(|(_, disk)| free(disk))?;
    (free(emptiest) > free(fullest) + u128::from(1_000_000 / EVEN_PARTS)).then_some((from, to))
}

/// Whether a replica may move to another disk: it has all mutations, no grant is under way, and its file has all its data.
/// On a read-only disk, a grant may be waiting for the move.
fn can_move(from: &Disk, state: &State) -> bool {
    let Meta { version, adopted, partial, .. } = state.meta;
    let is_whole = (adopted == version || from.is_read_only) && !partial && !state.restored;
    let is_stored = state.created || state.meta.packed.is_some() || state.length() == 0;
    !state.removed && is_whole && is_stored && state.overlays.is_empty() && state.sync_waiters.is_empty()
}

/// Copies a replica to another disk. Corrupt blocks go along as they are, and all others are verified. `None` if it can't move
/// now, as while a block is unreadable: that may come back.
pub(crate) fn copy_to_disk(
    store: &Store,
    from: &Arc<Disk>,
    to: &Arc<Disk>,
    chunk: &Arc<Chunk>,
) -> Result<Option<Relocation>> {
    let bad = from.damaged.of(chunk.handle);
    let meta = {
        let state = chunk.state.lock();
        if !can_move(from, &state) || !bad.unreadable.is_empty() {
            return Ok(None);
        }
        state.meta.clone()
    };
    let length = meta.content.length;
    let (to, copy) = begin_copy(store, from, to, chunk.handle, &meta)?;
    let to = &to;
    let piece_bytes = if bad.is_empty() { PIECE_BYTES } else { BLOCK_BYTES };
    let mut relocation = Relocation {
        from: from.clone(),
        to: to.clone(),
        chunk: chunk.clone(),
        meta,
        bad,
        copy,
        is_used: false,
    };
    for at in (0..length).step_by(piece_bytes as usize) {
        let piece = piece_bytes.min(length - at);
        let data = match read::read(from, chunk, at, piece) {
            // The replica was truncated or removed meanwhile.
            Err(Error::OutOfRange { .. } | Error::NoSuchChunk { .. }) => return Ok(None),
            Err(Error::Corrupt { block, .. }) if relocation.bad.corrupt.contains(block) => {
                read_unverified(from, chunk, at, piece)?
            }
            read => read?.data,
        };
        relocation.copy.write(to, at, &data)?;
    }
    relocation.copy.sync(to)?;
    Ok(Some(relocation))
}

/// Chooses the storage of a copy. The replicas of a shared file go to one disk, and share a file there, too.
fn begin_copy(
    store: &Store,
    from: &Arc<Disk>,
    to: &Arc<Disk>,
    handle: ChunkHandle,
    meta: &Meta,
) -> Result<(Arc<Disk>, Replacement)> {
    let length = meta.content.length;
    let may_share = meta.packed.is_none() && from.shared_files.may_exist.load(Ordering::SeqCst);
    let file = may_share.then(|| from.files.open(&from.path_of(handle, meta.generation), Open::Existing));
    let names =
        file.and_then(|file| file.and_then(|file| Ok((file.inode_number()?, file.link_count()?))).ok());
    let mut relative = None;
    if let Some((inode, links)) = names {
        let mut moved = from.shared_files.moved.lock();
        let earlier = moved.remove(&inode).filter(|(_, earlier)| !from.has_chunk(*earlier));
        relative = earlier.map(|(_, earlier)| earlier);
        if links > 1 && moved.len() < MOVING_FILES_MAX {
            moved.insert(inode, earlier.unwrap_or_default().max((length, handle)));
        }
    }
    if let Some((disk, _, file)) = store.share_file_of_relative(handle, relative.as_slice(), None)? {
        return Ok((disk, Replacement::File(file)));
    }
    store.raise_format_if_shard(to, handle)?;
    Ok((to.clone(), Replacement::create(to, handle, length)?))
}

fn read_unverified(disk: &Disk, chunk: &Chunk, offset: u32, length: u32) -> Result<Bytes> {
    let mut bytes = vec![0; length as usize];
    let stored = disk.stored_bytes(chunk, &chunk.state.lock());
    let read = stored.and_then(|stored| stored.map_or(Ok(0), |stored| stored.read_at(&mut bytes, offset)));
    read.map_err(|error| disk.handle_error("reading a chunk", &error))?;
    Ok(bytes.into())
}

impl Relocation {
    pub fn handle(&self) -> ChunkHandle {
        self.chunk.handle
    }
    pub fn length(&self) -> u32 {
        self.meta.content.length
    }

    /// Switches durably to the copy and deletes the original. Returns false if the replica has changed since it was
    /// copied. The caller must prevent reads and changes during this call. After an error, the replica stays on its old
    /// disk.
    pub fn finish(mut self) -> Result<bool> {
        let meta = {
            let state = self.chunk.state.lock();
            let is_same = |now: &Meta| {
                (now.version, now.adopted, now.content.serial, now.content.length)
                    == (self.meta.version, self.meta.adopted, self.meta.content.serial, self.length())
            };
            if !can_move(&self.from, &state)
                || !is_same(&state.meta)
                || self.from.damaged.of(self.chunk.handle) != self.bad
            {
                return Ok(false);
            }
            // The copy is durable with its record, so a power cut can't undo acknowledged mutations.
            Meta { has_unsynced_acks: false, ..state.meta.clone() }
        };
        // Guard damaged_log_wins: the doubt about the replica's last mutations goes with it.
        let has_doubts = |disk: &Disk| disk.may_have_lost_writes.load(Ordering::SeqCst);
        if meta.commit_mark.is_none() && has_doubts(&self.from) && !has_doubts(&self.to) {
            self.to.change_and_save_history(&[], |history| history.may_have_lost_writes = true)?;
            self.to.may_have_lost_writes.store(true, Ordering::SeqCst);
        }
        let version = meta.version;
        let options = self.copy.append_options();
        let bytes = meta.content.encoded_bytes() + SMALL_RECORD_BYTES + options.data.len();
        let mut state = State { meta, ..State::default() };
        self.copy.install(&self.to, &mut state);
        let added = life_cycle::add_to_disk(&self.to, self.chunk.handle, state, bytes, options)?;
        let Some((moved, sequence)) = added else { return Ok(false) };
        let mut state = moved.state.lock();
        self.to.set_bad_blocks(&moved, &mut state, self.bad.clone());
        self.to.damaged.set_wrong_hash(moved.handle, self.from.damaged.has_wrong_hash(moved.handle));
        drop(state);
        self.is_used = true;
        self.to.log.wait_durable(sequence)?;
        // Guard relocated_first: the old disk deletes its replica only after the copy on the new disk is durable.
        life_cycle::delete(&self.from, &self.chunk, version)
    }
}

impl Drop for Relocation {
    fn drop(&mut self) {
        if !self.is_used
            && let Err(error) = self.copy.discard(&self.to)
        {
            let handle = self.chunk.handle;
            tracing::debug!(%handle, %error, "could not remove an unused copy: the next start removes it");
        }
    }
}
