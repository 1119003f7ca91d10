//! The chunks of this server on its disks: plain files, and packs of small ones. One log per disk holds their
//! checksums and all other metadata.
//! The store can be shared between threads, and uses no network. Its calls may wait for the disk, so async tasks call
//! it within `gfs_proto::net::blocking`, except for [`Store::apply`] and calls that only read memory.
//!
//! May use: `disk_calls`.

mod background;
mod directories;
mod disk;
pub(crate) mod files;
mod formats;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod listing;
mod log;
mod parallel;
mod paths;
mod replicas;
mod types;
mod upkeep;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gfs_proto::blocks::BadBlocks;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, ClusterId, RequestId, Serial, ServerId, Uuid};
use gfs_proto::random::Random;
use gfs_proto::time::UnixMs;
use parking_lot::Mutex;

pub use background::pack_compaction::{CompactionReport, PackTotals};
pub use background::relocate::Relocation;
pub use background::scrub::ScrubReport;
pub(crate) use directories::detach::{FILES_OF_DETACH, detach};
pub use directories::stamps::Directory;
pub(crate) use formats::identity::VOLUME_MASTERS_MAX;
pub(crate) use replicas::adopt::KnownBlocks;
pub use replicas::adopt::{Adoption, Origin};
pub use replicas::copy::{CopyOptions, VersionedChunk};
pub use replicas::deletions::Deletions;
pub(crate) use replicas::long_draft::PartialDraft;
pub(crate) use replicas::prefetch::Prefetched;
pub(crate) use replicas::read::ReadFrom;
pub use replicas::read::{FileRange, VerifiedRead};
pub(crate) use replicas::replacement::is_zero;
pub(crate) use replicas::stage::{PieceMeta, StagedPiece, SyncedPiece};
pub use types::content::{
    Content, DiskSpaceReport, Durability, Membership, Mutation, REQUESTS_MAX, ReplicaState,
};
pub use types::error::{Error, Result};
pub use types::options::Options;
pub(crate) use types::piece_kind::piece_kind;
pub(crate) use types::request_ids::FIRST_RESERVED_CLIENT;
pub use types::request_ids::Lineage;
pub use types::request_ids::{Outcome, RequestStatus, Requests};
pub use types::ticket::Ticket;
pub(crate) use upkeep::Condition;

use background::threads::DiskThreads;
use disk::chunk::Chunk;
use disk::health::Intake;
use disk::state::Disk;
use formats::identity::IdentityFile;
use replicas::life_cycle::EmptyReplicaKind;

/// Identity of this server, as stored in its directories.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// Chosen when the first directory is created. Registering with the same uuid gives the same server id.
    pub uuid: Uuid,
    /// The server's cluster and its id there, once it has registered.
    pub registered: Option<(ClusterId, ServerId)>,
    /// The cluster of the replicas. A new server knows it before it registers if it has a detached directory.
    pub cluster: Option<ClusterId>,
}

/// All chunks of this server. Clones share one store.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

struct Inner {
    disks: Vec<Arc<Disk>>,
    any_hangs: AtomicBool,
    /// Whether the cluster version allows replicas to share a file.
    allows_links: AtomicBool,
    /// Directories that could not be opened, and why.
    lost: Vec<DiskSpaceReport>,
    identities: Mutex<Vec<(usize, IdentityFile)>>,
    /// Held while identity files of a registered server are written, so that no write undoes another.
    identity_writer: Mutex<()>,
    threads: Mutex<Vec<(Arc<Disk>, DiskThreads)>>,
    /// The replica that was last chosen to move to another disk.
    relocated: Mutex<ChunkHandle>,
    /// Never held while a value is dropped, which waits for its disk.
    prefetched: Mutex<BTreeMap<ChunkHandle, Prefetched>>,
}

impl Store {
    /// Opens or creates the directories and recovers their content. If one directory of several can't be
    /// read, the store opens without its chunks ([`Store::disks`] gives the reason).
    /// Fails with [`Error::Locked`], [`Error::NewerFormat`], [`Error::WrongDirectory`] if a directory must not
    /// be used; [`Error::Damaged`] or [`Error::DiskFailed`] if no directory can be opened.
    pub fn open(
        directories: &[PathBuf],
        options: Options,
        files: Arc<dyn files::Files>,
        random: &dyn Random,
    ) -> Result<Self> {
        directories::open::open(directories, options, &files, random)
            .map(|inner| Self { inner: Arc::new(inner) })
    }
    /// Makes everything durable and closes the directories cleanly. Later calls fail. After an error, the next start
    /// recovers as after a crash.
    pub fn close(&self) -> Result<()> {
        let mut result = Ok(());
        self.drop_prefetched_if(|_| true);
        for (disk, threads) in std::mem::take(&mut *self.inner.threads.lock()) {
            if disk.is_hanging() {
                // Don't wait for the threads of a hanging disk. The next start recovers the disk as after a crash.
                result = result.and(disk.check_responds());
                continue;
            }
            threads.finish_and_stop(&disk);
            disk.log.stop();
            if let Err(error) = disk.save_health() {
                tracing::debug!(disk = %disk.name(), %error, "could not write the file `health`");
            }
            let closed =
                background::checkpoint::checkpoint(&disk, background::checkpoint::CheckpointKind::Final);
            *disk.lock.lock() = None;
            result = result.and(closed);
        }
        result
    }

    pub fn identity(&self) -> Identity {
        let identities = self.inner.identities.lock();
        let first = identities.first().map(|(_, identity)| identity);
        let none = Uuid::from_bytes([0; 16]);
        Identity {
            uuid: first.map_or(none, |identity| identity.uuid),
            registered: first.and_then(IdentityFile::registration),
            cluster: identities.iter().find_map(|(_, identity)| identity.cluster),
        }
    }
    /// Stores cluster and server id, durably.
    /// Fails with [`Error::WrongDirectory`] if other ids are stored already; errors of the disks.
    pub fn set_identity(&self, cluster: ClusterId, server: ServerId) -> Result<()> {
        let mut identities = self.inner.identities.lock();
        for (index, identity) in &*identities {
            if let Some(own) = identity.cluster.filter(|own| *own != cluster) {
                let reason = format!("this data directory belongs to another cluster, with the id {own}");
                return Err(Error::WrongDirectory { disk: self.inner.disks[*index].name(), reason });
            }
        }
        for (index, identity) in &mut *identities {
            let disk = &self.inner.disks[*index];
            match identity.registration() {
                Some(registered) if registered == (cluster, server) => {}
                Some((cluster, server)) => {
                    let reason = format!("belongs to server {server} of cluster {cluster}");
                    return Err(Error::WrongDirectory { disk: disk.name(), reason });
                }
                None => identity.register((cluster, server), &*disk.files, &disk.directory)?,
            }
        }
        Ok(())
    }
    /// Whether a working disk still has a format without packs.
    pub fn lacks_packs(&self) -> bool {
        self.responsive_disks().any(|disk| !disk.packs.is_allowed())
    }
    /// Lets small replicas share files from now on. Older releases refuse the directories afterwards. The server must
    /// have registered. If a disk fails, continues with the others and returns the first error.
    pub fn allow_packs(&self) -> Result<()> {
        let _only_writer = self.inner.identity_writer.lock();
        let count = self.inner.identities.lock().len();
        let mut result = Ok(());
        for at in 0..count {
            let disk = &self.inner.disks[self.inner.identities.lock()[at].0];
            if disk.check_not_failed().and(disk.check_responds()).is_ok() {
                result = result.and(self.raise_format_for_packs(at));
            }
        }
        result
    }

    /// `at` is a position in `identities`. The caller holds `identity_writer`.
    fn raise_format_for_packs(&self, at: usize) -> Result<()> {
        // Don't keep `identities` locked while a disk is written.
        let (index, mut identity) = self.inner.identities.lock()[at].clone();
        if identity.allows_packs {
            return Ok(());
        }
        let disk = &self.inner.disks[index];
        let made = disk.files.create_directory(&paths::pack_directory(&disk.directory));
        made.and_then(|()| disk.files.sync_directory(&disk.directory)).map_err(|error| {
            Error::failed(&disk.directory, "creating the directory for pack files of small chunks", &error)
        })?;
        identity.allows_packs = true;
        identity.save(&*disk.files, &disk.directory)?;
        self.inner.identities.lock()[at].1.allows_packs = true;
        disk.packs.allow();
        Ok(())
    }

    /// Lets writes into holes bypass the log from now on. An older release would not clear what a crash has left of them.
    pub fn allow_fills(&self) {
        self.inner.disks.iter().for_each(|disk| disk.allows_fills.store(true, Ordering::Relaxed));
    }

    pub fn disks(&self) -> Vec<DiskSpaceReport> {
        let disks = self.inner.disks.iter().map(|disk| disk.space_report());
        disks.chain(self.inner.lost.iter().cloned()).collect()
    }

    /// How many disks have stopped since the start. A disk whose free space can't be read does not count: its
    /// chunks are still served.
    pub fn failed_disk_count(&self) -> usize {
        self.inner.disks.len() - self.healthy_disks().count()
    }

    /// How many reads and writes the disk of a chunk has completed. `None` if that is unknown.
    pub fn completed_io_count(&self, handle: ChunkHandle) -> Option<u64> {
        let disk = self.find_disk(handle)?;
        disk.files.completed_io_count(&disk.directory)
    }

    pub fn state(&self, handle: ChunkHandle) -> Result<ReplicaState> {
        Ok(self.find_on_working_disk(handle)?.1.replica_state())
    }
    /// Everything about a replica's content except the bytes.
    pub fn content(&self, handle: ChunkHandle) -> Result<Content> {
        let (_, chunk) = self.find_on_working_disk(handle)?;
        Ok(chunk.state.lock().meta.content.clone())
    }

    /// Whether a request was applied to a chunk, and how many request id entries the chunk stores.
    pub fn request_status(&self, handle: ChunkHandle, request: RequestId) -> Result<(RequestStatus, usize)> {
        let (_, chunk) = self.find_on_working_disk(handle)?;
        let state = chunk.lock();
        let requests = &state.meta.content.requests;
        Ok((requests.status(request), requests.len()))
    }

    /// Makes an empty replica for the first grant of a chunk, durably. Its empty content counts as adopted.
    /// An existing replica at a lower version is emptied: it is from an earlier grant that was never
    /// confirmed, so it has no acknowledged content.
    /// Fails with [`Error::VersionMismatch`] if the stored version is higher; [`Error::DiskFull`] and errors of
    /// the disk.
    pub fn create(&self, handle: ChunkHandle, version: ChunkVersion) -> Result<ReplicaState> {
        self.create_with_lineage(handle, version, None)
    }

    /// Like [`Store::create`], and keeps with the replica for which file it was made.
    pub fn create_with_lineage(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        lineage: Option<Lineage>,
    ) -> Result<ReplicaState> {
        self.create_or_update_replica(
            handle,
            version,
            EmptyReplicaKind::Fresh(lineage),
            |disk, chunk, version| replicas::life_cycle::recreate_empty(disk, chunk, version, lineage),
        )
    }
    /// Makes a replica at the first version with the content of a new file. The content can be read as soon
    /// as the call returns, and is durable when the returned future (`Ticket`) completes.
    /// Fails with [`Error::VersionMismatch`] if there is a replica of this chunk; otherwise as [`Store::apply`].
    pub fn create_with_content(&self, handle: ChunkHandle, data: Bytes) -> Result<(ReplicaState, Ticket)> {
        replicas::draft::create_with_content(self.disk_for_draft(handle)?, handle, data)
    }
    fn disk_for_draft(&self, handle: ChunkHandle) -> Result<&Arc<Disk>> {
        if let Ok((_, chunk)) = self.find(handle) {
            let asked = ChunkVersion::NONE.next();
            let here = chunk.replica_state().version;
            return Err(Error::VersionMismatch { handle, asked, here });
        }
        self.disk_for_new_replica().inspect(|disk| disk.health.note_use())
    }
    /// Stores a higher version, durably (guard *version_not_durable*). Repeating the call changes nothing.
    /// Fails with [`Error::VersionMismatch`] if the stored version is higher; [`Error::NoSuchChunk`] if a base
    /// member has no replica; errors of the disk.
    pub fn store_version(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        membership: Membership,
    ) -> Result<ReplicaState> {
        let store = |disk: &_, chunk: &_, version| {
            replicas::life_cycle::store_version(disk, chunk, version, membership)
        };
        match membership {
            Membership::Base => self.find(handle).and_then(|(disk, chunk)| store(disk, &chunk, version)),
            Membership::Joiner => {
                self.create_or_update_replica(handle, version, EmptyReplicaKind::Partial, store)
            }
        }
    }
    /// Starts the adoption of reconciled content at the stored version. The replica keeps its content if it has
    /// applied the same mutations after the same adoption as the source.
    /// Fails with [`Error::VersionMismatch`], [`Error::AlreadyAdopted`] (guard *adopt_twice*),
    /// [`Error::BadContent`], [`Error::DiskFull`] and errors of the disk.
    pub fn begin_adoption(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        content: Content,
        origin: Origin,
    ) -> Result<Adoption> {
        self.begin_adoption_with(handle, version, content, origin, KnownBlocks::default())
    }
    /// Like [`Self::begin_adoption`], for a content of which not all blocks are to be fetched.
    pub(crate) fn begin_adoption_with(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        content: Content,
        origin: Origin,
        known: KnownBlocks,
    ) -> Result<Adoption> {
        let (disk, chunk) = self.find_on_working_disk(handle)?;
        let prefetched = self.take_prefetched(handle);
        replicas::adopt::begin_adoption(disk, &chunk, version, content, origin, &known, prefetched)
    }
    /// Copies a replica to a new handle, durably. The replica must not be mutated meanwhile. Repeating the
    /// call changes nothing.
    /// Fails with [`Error::VersionMismatch`], [`Error::NotAdopted`] if the source lacks that version; [`Error::Corrupt`] and
    /// [`Error::Unreadable`] if a block to copy is bad, and not one of the lost blocks; [`Error::OutOfRange`] if the copy would be longer than a chunk; [`Error::DiskFull`].
    pub fn copy(
        &self,
        source: VersionedChunk,
        target: VersionedChunk,
        options: CopyOptions,
    ) -> Result<ReplicaState> {
        replicas::copy::copy(self, source, target, options)
    }
    /// Removes a replica, durably, if its stored version is at most `version_max`. Returns whether it was removed.
    pub fn delete(&self, handle: ChunkHandle, version_max: ChunkVersion) -> Result<bool> {
        self.find(handle)
            .map_or(Ok(false), |(disk, chunk)| replicas::life_cycle::delete(disk, &chunk, version_max))
    }

    /// Applies the next mutation. Its data can be read as soon as the call returns, and is durable when the
    /// ticket completes.
    /// Fails with [`Error::VersionMismatch`], [`Error::NotAdopted`], [`Error::Gap`], [`Error::DuplicateRequest`],
    /// [`Error::Sealed`], [`Error::OutOfRange`], [`Error::Corrupt`] if a block that the mutation changes in part does
    /// not verify, [`Error::Busy`], [`Error::DiskFull`] and errors of the disk.
    pub fn apply(&self, handle: ChunkHandle, mutation: &Mutation) -> Result<Ticket> {
        let (disk, chunk) = self.find(handle)?;
        disk.health.note_use();
        replicas::apply::apply(disk, &chunk, mutation)
    }
    /// Reads and verifies bytes below the chunk's length. The caller makes sure that they are committed.
    /// Fails with [`Error::OutOfRange`], [`Error::Corrupt`] and [`Error::Unreadable`] (the block is then
    /// recorded as bad), [`Error::NoSuchChunk`], errors of the disk.
    pub fn read(&self, handle: ChunkHandle, offset: u32, length: u32) -> Result<VerifiedRead> {
        let (disk, chunk) = self.find(handle)?;
        disk.health.note_use();
        replicas::read::read(disk, &chunk, offset, length)
    }
    /// Whether [`Store::read`] will probably not wait for the disk.
    pub fn is_in_memory(&self, handle: ChunkHandle, offset: u32, length: u32) -> bool {
        self.find(handle)
            .is_ok_and(|(disk, chunk)| replicas::read::is_in_memory(disk, &chunk, offset, length))
    }
    /// Whether [`Store::file_range`] will probably wait for nothing if the range ends here.
    pub(crate) fn has_open_file_up_to(&self, handle: ChunkHandle, end: u32) -> bool {
        self.find(handle).is_ok_and(|(disk, chunk)| replicas::read::has_open_file_up_to(disk, &chunk, end))
    }
    /// Whole blocks below the chunk's length, to be sent from the file. `offset` and `length` are multiples
    /// of the block size.
    /// Fails with [`Error::NotFromFile`] if some of the bytes are not in the file yet: use [`Store::read`].
    /// Other errors as for [`Store::read`].
    pub fn file_range(&self, handle: ChunkHandle, offset: u32, length: u32) -> Result<FileRange> {
        let (disk, chunk) = self.find(handle)?;
        disk.health.note_use();
        replicas::read::file_range(disk, &chunk, offset, length)
    }

    /// Records that the adopted content and all mutations up to `serial` are committed. The mark is written
    /// lazily and never lowered.
    /// Fails with [`Error::NoSuchChunk`], [`Error::VersionMismatch`] if another version was adopted.
    pub fn set_commit_mark(&self, handle: ChunkHandle, version: ChunkVersion, serial: Serial) -> Result<()> {
        let (disk, chunk) = self.find(handle)?;
        let mut state = chunk.state.lock();
        let here = state.meta.adopted;
        if here != version {
            return Err(Error::VersionMismatch { handle, asked: version, here });
        }
        let serial = serial.min(state.meta.content.serial);
        if Some(serial) > state.meta.commit_mark {
            state.meta.commit_mark = Some(serial);
            disk.unlogged_marks.lock().insert(handle, chunk.clone());
        }
        Ok(())
    }
    /// Forgets the requests of expired sessions on all working disks. Returns the chunks that had such requests. If a
    /// disk fails, continues with the others and returns the first error.
    pub fn forget_requests(&self, clients: &[ClientId]) -> Result<BTreeSet<ChunkHandle>> {
        let mut changed = BTreeSet::new();
        let mut result = Ok(());
        for disk in self.responsive_disks() {
            result = result.and(replicas::forget_sessions::forget_requests(disk, clients, &mut changed));
        }
        result.map(|()| changed)
    }
    /// Verifies a whole replica on the device, and returns its bad blocks.
    pub fn verify(&self, handle: ChunkHandle) -> Result<Vec<u32>> {
        Ok(self.find_bad_blocks(handle, ReadFrom::Device)?.iter().collect())
    }
    pub(crate) fn find_bad_blocks(&self, handle: ChunkHandle, from: ReadFrom) -> Result<BadBlocks> {
        let (disk, chunk) = self.find(handle)?;
        replicas::verify::verify(disk, &chunk, from)
    }
    /// Verifies about `bytes` more bytes, at most up to the end of each disk's pass. A chunk counts as a block more than it has.
    pub fn scrub(&self, bytes: u64) -> Result<ScrubReport> {
        let mut report = ScrubReport::default();
        for disk in self.responsive_disks() {
            background::scrub::scrub(disk, bytes, UnixMs::default(), &mut report)?;
        }
        Ok(report)
    }

    /// Copies a replica from the fullest disk to the emptiest one. `None` if the disks are equally full, or
    /// if no replica is found that can move now.
    pub fn copy_one_to_emptiest_disk(&self) -> Result<Option<Relocation>> {
        // A disk that is being emptied takes no part: it looks like one without any space.
        let state = |disk: &Arc<Disk>| match disk.health.intake() {
            Intake::Open => disk.space_report(),
            Intake::LastResort | Intake::Closed => DiskSpaceReport::default(),
        };
        let states: Vec<DiskSpaceReport> = self.inner.disks.iter().map(state).collect();
        let Some((from, to)) = background::relocate::fullest_and_emptiest_if_uneven(&states) else {
            return Ok(None);
        };
        let after = *self.inner.relocated.lock();
        let next: Vec<ChunkHandle> =
            self.inner.disks[from].chunks.read().handles_around(after).take(RELOCATE_TRIES).collect();
        for handle in next {
            *self.inner.relocated.lock() = handle;
            // Moving one replica of a shared file frees nothing.
            if self.inner.disks[from].footprint_of(handle).is_some_and(|it| it.shared_file != 0) {
                continue;
            }
            match self.copy_to_disk(handle, to) {
                // The replica was removed meanwhile, or has a pending grant: try the next one.
                Err(Error::NoSuchChunk { .. }) | Ok(None) => {}
                copied => return copied,
            }
        }
        Ok(None)
    }

    pub(crate) fn copy_to_disk(&self, handle: ChunkHandle, to: usize) -> Result<Option<Relocation>> {
        let (from, chunk) = self.find(handle)?;
        match self.inner.disks.get(to).filter(|to| !Arc::ptr_eq(from, to)) {
            Some(to) => background::relocate::copy_to_disk(self, from, to, &chunk),
            None => Ok(None),
        }
    }

    fn healthy_disks(&self) -> impl Iterator<Item = &Arc<Disk>> {
        self.inner.disks.iter().filter(|disk| disk.check_not_failed().is_ok())
    }

    fn find_disk(&self, handle: ChunkHandle) -> Option<&Arc<Disk>> {
        // Prefer a working disk: the chunk may have been made again after its first disk failed.
        self.healthy_disks().chain(&self.inner.disks).find(|disk| disk.has_chunk(handle))
    }

    fn find(&self, handle: ChunkHandle) -> Result<(&Arc<Disk>, Arc<Chunk>)> {
        let mut disks = self.healthy_disks().chain(&self.inner.disks);
        disks.find_map(|disk| Some((disk, disk.chunk(handle)?))).ok_or(Error::NoSuchChunk { handle })
    }

    fn find_on_working_disk(&self, handle: ChunkHandle) -> Result<(&Arc<Disk>, Arc<Chunk>)> {
        self.find(handle).and_then(|(disk, chunk)| disk.check_not_failed().map(|()| (disk, chunk)))
    }

    /// The disk for a new replica. Disks get shares by their free space: if a new one got all, it would also get all the load.
    /// One that is stuck in a call comes after those that are not, and is not asked for its space. A slow one comes after
    /// the quick ones.
    fn disk_for_new_replica(&self) -> Result<&Arc<Disk>> {
        let has_choice = self.inner.disks.len() > 1;
        let sync_times = self.responsive_disks().map(|disk| disk.calls.sync_us.load(Ordering::Relaxed));
        let fastest_us = sync_times.min().unwrap_or_default();
        let rank = |disk: &&Arc<Disk>| {
            let is_stuck = has_choice && disk.calls.stuck_call(STUCK).is_some();
            let space = if has_choice && !is_stuck { disk.space_report() } else { disk.last_space_report() };
            let claim = space.free_bytes / (1 + disk.recent_replicas.load(Ordering::Relaxed));
            let is_slow = disk.calls.has_slow_syncs(fastest_us);
            (space.free_bytes > 0, std::cmp::Reverse(disk.health.intake()), !is_stuck, !is_slow, claim)
        };
        let open = self.responsive_disks().filter(|disk| disk.health.intake() != Intake::Closed);
        open.max_by_key(rank).inspect(|disk| self.count_new_replica(disk)).ok_or_else(|| {
            match self.healthy_disks().min_by_key(|disk| !disk.is_hanging()) {
                Some(disk) if disk.is_hanging() => Error::DiskHangs { disk: disk.name() },
                Some(disk) => Error::Io { disk: disk.name(), cause: "it is being drained".into() },
                None => Error::Closed,
            }
        })
    }

    fn count_new_replica(&self, disk: &Disk) {
        if disk.recent_replicas.fetch_add(1, Ordering::Relaxed) >= RECENT_REPLICAS_MAX {
            self.inner.disks.iter().for_each(|disk| disk.recent_replicas.store(0, Ordering::Relaxed));
        }
    }

    /// If a replica exists, calls `again` with it. Otherwise makes an empty one.
    fn create_or_update_replica(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        empty: EmptyReplicaKind,
        again: impl Fn(&Arc<Disk>, &Arc<Chunk>, ChunkVersion) -> Result<ReplicaState>,
    ) -> Result<ReplicaState> {
        for _ in 0..MAKE_TRIES {
            if let Ok((disk, chunk)) = self.find_on_working_disk(handle) {
                match again(disk, &chunk, version) {
                    // The replica was deleted after `find`: try again.
                    Err(Error::NoSuchChunk { .. }) => continue,
                    other => return other,
                }
            }
            let prefetched_on = self.inner.prefetched.lock().get(&handle).map(|it| it.disk.clone());
            let takes_replicas = |disk: &Arc<Disk>| {
                disk.check_responds().and_then(|()| disk.check_not_failed()).is_ok()
                    && disk.health.intake() != Intake::Closed
            };
            let disk = prefetched_on
                .filter(takes_replicas)
                .map_or_else(|| self.disk_for_new_replica().cloned(), Ok)?;
            if let Some(made) = replicas::life_cycle::create_empty(&disk, handle, version, empty)? {
                return Ok(made);
            }
        }
        Err(Error::Busy { what: "the chunk" })
    }
}

/// Maximum number of replicas that are checked to find one that can move to another disk.
const RELOCATE_TRIES: usize = 100;
/// The shares of the disks are counted anew when one has got this many replicas.
const RECENT_REPLICAS_MAX: u64 = 64;
/// New replicas avoid a disk while one of its calls has taken this long.
const STUCK: Duration = Duration::from_millis(500);
/// How many times creating a replica is tried, if other calls create and delete the same chunk meanwhile.
const MAKE_TRIES: usize = 16;

impl Drop for Inner {
    /// Ends the threads and leaves the directories as after a crash. Only [`Store::close`] closes them cleanly.
    fn drop(&mut self) {
        for (disk, threads) in std::mem::take(&mut *self.threads.lock()) {
            threads.stop(&disk);
            disk.log.stop();
            *disk.lock.lock() = None;
        }
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Store")
    }
}
