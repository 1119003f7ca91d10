//! A copy on write or a truncation shares the file of its source through a hard link, and so copies nothing
//! (docs/develop/decisions/0081). A replica that is repaired or moved shares the file of a *relative*: a replica with which it
//! shares a file elsewhere.
//!
//! Each replica ends at its own length. Shared bytes never change: an overwrite copies the file first. The file's tail belongs
//! to the replica that is as long as the file, and appends first. Any other one copies the file before it appends.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::net::blocking;
use gfs_proto::size::BLOCK_BYTES;
use parking_lot::MutexGuard;

use crate::store::disk::chunk::{Chunk, LentBlocks, State};
use crate::store::disk::health::Intake;
use crate::store::disk::sharing::Sharing;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES};
use crate::store::files::File;
use crate::store::formats::records::Meta;
use crate::store::log::AppendOptions;
use crate::store::replicas::life_cycle;
use crate::store::replicas::read::{self, ReadFrom};
use crate::store::replicas::replacement::ReplacementFile;
use crate::store::{Content, Error, ReplicaState, Result, Store, VersionedChunk};

/// How long the first link on a disk waits for another thread that changes the format of a disk, which may hang.
const FORMAT_CHANGE_TIMEOUT: Duration = Duration::from_secs(2);

/// A new name of a replica's file, which no log record names yet.
pub(crate) struct Link {
    pub(super) generation: u64,
    pub(super) source: ChunkHandle,
    /// The source's length. These bytes of the file never change.
    pub(super) length: u32,
    pub(super) lent_blocks: LentBlocks,
}

impl Disk {
    pub(crate) fn is_shared(&self, file: &dyn File, state: &State) -> Result<bool> {
        if state.sharing == Sharing::Alone || !self.shared_files.may_exist.load(Ordering::SeqCst) {
            return Ok(false);
        }
        Ok(file.link_count().map_err(|error| self.handle_error("examining a chunk file", &error))? > 1)
    }

    /// Lets a locked replica write from `offset` on without harm to another one. An append must happen before the returned lock
    /// is released, and then makes the replica the owner of the tail.
    pub(crate) fn make_writable(
        &self,
        chunk: &Chunk,
        state: &mut State,
        offset: u32,
    ) -> Result<Option<MutexGuard<'_, u64>>> {
        let appends = offset >= state.length();
        if !state.created || !self.shared_files.may_exist.load(Ordering::SeqCst) {
            state.sharing = Sharing::Alone;
        }
        if state.sharing == Sharing::Alone || (state.sharing == Sharing::OwnsTail && appends) {
            return Ok(None);
        }
        blocking(|| {
            let file = self.open_chunk_file(chunk, state)?;
            let turn = self.shared_files.turn.lock();
            let has_more = file.len().map_err(|error| self.handle_error("examining a chunk file", &error))?
                > state.length().into();
            let is_shared = self.is_shared(&*file, state)?;
            if is_shared && appends && !has_more {
                return Ok(Some(turn));
            }
            let last_replaced = *turn;
            drop(turn);
            // Guard shared_bytes_changed: a power cut could also bring back a name that was just replaced.
            if is_shared {
                self.unshare_file(chunk, state)?;
            } else {
                self.sync_chunk_directory(last_replaced)?;
            }
            state.needs_truncation |= has_more;
            state.sharing = Sharing::Alone;
            Ok(None)
        })
    }
}

impl Store {
    /// Lets copies share files from now on. A disk gets the format for that with its first such copy.
    pub fn allow_links(&self) {
        self.inner.allows_links.store(true, Ordering::Relaxed);
    }

    /// Makes `target` with this content in the file of `source`, durably. `None` if its bytes have to be copied instead.
    pub(super) fn link(
        &self,
        source: VersionedChunk,
        target: VersionedChunk,
        content: &Content,
    ) -> Result<Option<ReplicaState>> {
        let (disk, chunk) = self.find_on_working_disk(source.handle)?;
        if self.find_disk(target.handle).is_some() {
            return Ok(None);
        }
        let Some(Link { generation, lent_blocks, .. }) =
            self.link_file(disk, &chunk, Some(source.version), target.handle)?
        else {
            return Ok(None);
        };
        let mut meta = Meta::empty(target.version, generation);
        meta.adopt(target.version, content.clone());

        let state = State { meta, created: true, lent_blocks, ..State::default() };
        let bytes = content.encoded_bytes() + SMALL_RECORD_BYTES;
        let added = disk.sync_chunk_directory(disk.count_name_change()).and_then(|()| {
            life_cycle::add_to_disk(disk, target.handle, state, bytes, AppendOptions::with_sync())
        });
        let Ok(Some((copy, sequence))) = added else {
            return disk.remove_file(&disk.path_of(target.handle, generation)).and(added).map(|_| None);
        };
        disk.log.wait_durable(sequence)?;
        disk.measure_now([source.handle, target.handle]);
        Ok(Some(copy.replica_state()))
    }

    /// New storage for a replica in the file of the longest of these relatives, which it also returns. `None` if no file can be
    /// shared. With `only`, the file must be on that disk.
    pub(crate) fn share_file_of_relative(
        &self,
        handle: ChunkHandle,
        relatives: &[ChunkHandle],
        only: Option<&Arc<Disk>>,
    ) -> Result<Option<(Arc<Disk>, ChunkHandle, ReplacementFile)>> {
        let on_disk = |relative: &ChunkHandle| {
            let disk = self.responsive_disks().find(|disk| disk.has_chunk(*relative))?;
            let names = [Some(*relative), disk.footprints.longest_in_file_of(*relative)];
            let states = names.into_iter().flatten().filter_map(|name| disk.replica_state_of(name));
            let longest =
                states.filter(|it| it.handle != handle && !it.partial).max_by_key(|it| it.length)?;
            only.is_none_or(|only| Arc::ptr_eq(only, disk)).then_some((disk, longest))
        };
        let longest = relatives.iter().filter_map(on_disk).max_by_key(|(_, relative)| relative.length);
        let Some((disk, chunk)) = longest.and_then(|(disk, it)| Some((disk, disk.chunk(it.handle)?))) else {
            return Ok(None);
        };
        let link = match self.link_file(disk, &chunk, None, handle) {
            Err(Error::Corrupt { .. } | Error::Unreadable { .. }) => None,
            link => link?,
        };
        let file = link.map(|link| ReplacementFile::in_shared_file(disk, handle, link)).transpose()?;
        Ok(file.map(|file| (disk.clone(), chunk.handle, file)))
    }

    /// Gives the file of a replica a name for another handle. `None` if that is not possible, or the replica lacks `version`.
    fn link_file(
        &self,
        disk: &Arc<Disk>,
        chunk: &Arc<Chunk>,
        version: Option<ChunkVersion>,
        handle: ChunkHandle,
    ) -> Result<Option<Link>> {
        let is_possible = disk.health.intake() == Intake::Open
            && has_own_file(&chunk.state.lock())
            && disk.damaged.of(chunk.handle).is_empty();
        if !is_possible || !self.raise_format_for_links(disk)? {
            return Ok(None);
        }
        let mut state = chunk.state.lock();
        disk.await_log_and_write_overlays(chunk, &mut state)?;
        if state.needs_truncation && has_own_file(&state) {
            disk.truncate_to_length(chunk, &mut state)?;
        }
        let mut state = disk.sync_file(chunk, state)?;
        let is_usable = match version {
            Some(version) => version == state.meta.version && state.is_at_rest(),
            // A relative may go on appending: the new replica compares the bytes that it shares, and syncs them itself.
            None => state.overlays.is_empty() && !state.needs_truncation,
        };
        if !has_own_file(&state) || !is_usable {
            return Ok(None);
        }
        // Appends continue the checksum of this block.
        let blocks = state.length().div_ceil(BLOCK_BYTES);
        read::read_locked_blocks(disk, chunk, &mut state, blocks - 1..blocks, ReadFrom::Cache)?;
        let generation = disk.next_generation();
        let linked = disk
            .files
            .link(&disk.path_of(chunk.handle, state.meta.generation), &disk.path_of(handle, generation));
        state.sharing = Sharing::Unknown;
        if let Err(error) = &linked {
            tracing::debug!(%handle, %error, "could not link a chunk's file: copying it");
            return Ok(None);
        }
        disk.footprints.measure_soon(chunk.handle);
        let lent_blocks = state.lent_blocks.share(0..blocks);
        Ok(Some(Link { generation, source: chunk.handle, length: state.length(), lent_blocks }))
    }

    /// Older releases refuse the directory afterwards. False if that has to wait.
    fn raise_format_for_links(&self, disk: &Arc<Disk>) -> Result<bool> {
        if disk.shared_files.may_exist.load(Ordering::SeqCst) {
            return Ok(true);
        }
        if !self.inner.allows_links.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let Some(_only_writer) = self.inner.identity_writer.try_lock_for(FORMAT_CHANGE_TIMEOUT) else {
            return Ok(false);
        };
        let own = self
            .inner
            .identities
            .lock()
            .iter()
            .position(|(index, _)| Arc::ptr_eq(&self.inner.disks[*index], disk));
        let Some(at) = own else { return Ok(false) };
        // The format with links includes packs, which a new disk may not have got yet.
        self.raise_format_for_packs(at)?;
        let mut identity = self.inner.identities.lock()[at].1.clone();
        identity.has_links = true;
        identity.save(&*disk.files, &disk.directory)?;
        self.inner.identities.lock()[at].1.has_links = true;
        disk.shared_files.may_exist.store(true, Ordering::SeqCst);
        Ok(true)
    }
}

fn has_own_file(state: &State) -> bool {
    !state.removed && state.created && state.meta.packed.is_none() && state.length() > 0
}
