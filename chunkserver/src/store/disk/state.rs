//! One disk: a directory with its log, its tables, its chunk files, and the threads that work for it.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use gfs_proto::fault;
use gfs_proto::id::ChunkHandle;
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::chunk::{Chunk, State, StoredBytes};
use super::damage::DamagedReplicas;
use super::free_space::Reservation;
use super::gradual_free::FreeQueue;
use super::health::Health;
use super::holes::Holes;
use super::open_files::OpenFiles;
use super::pack::Packs;
use super::watched_files::DiskCalls;
use super::work_queue::WorkQueue;
use crate::disk_calls::AdaptiveDiskCalls;
use crate::store::disk::chunk_table::ChunkTable;
use crate::store::disk::footprints::Footprints;
use crate::store::disk::sharing::{SharedFiles, Sharing};
use crate::store::files::{File, Files, Lock, Open, Space};
use crate::store::formats::checksums;
use crate::store::formats::records::{PackPlace, Record};
use crate::store::formats::stamp_history::History;
use crate::store::formats::table::Tables;
use crate::store::log::{AppendOptions, FirstFailure, Log, LogPermit};
use crate::store::paths::{chunk_directory, chunk_file_name, pack_path};
use crate::store::types::error::{Error, Result, is_device_error, is_disk_full};
use crate::store::types::options::Options;

/// Maximum size of a log record without its data and its lists (checksums, requests, clients).
pub(crate) const SMALL_RECORD_BYTES: usize = 256;

pub(crate) type ChunksByHandle = BTreeMap<ChunkHandle, Arc<Chunk>>;

/// Merges `taken` back into `list`, from which it was taken. If both have a chunk, the newer entry in `list` wins.
pub(crate) fn put_back(list: &Mutex<ChunksByHandle>, mut taken: ChunksByHandle) {
    let mut list = list.lock();
    taken.append(&mut list);
    *list = taken;
}

/// The space that a replica takes on its disk.
pub(crate) enum Storage {
    File(PathBuf),
    Packed { place: PackPlace, length: u32 },
}

pub(crate) struct Disk {
    pub(crate) directory: PathBuf,
    pub(crate) options: Options,
    pub(crate) files: Arc<dyn Files>,
    /// Watches `files`.
    pub(crate) calls: Arc<DiskCalls>,
    pub(crate) failure: FirstFailure,
    /// The disk can't be written. What its log and its tables record is lost when the store closes, so it takes no new content.
    pub(crate) is_read_only: bool,
    pub(crate) health: Health,
    pub(crate) damaged: DamagedReplicas,
    /// Set by an error of the device on the way to a write. The keeper then writes to the log, which stops a dead disk.
    pub(crate) wants_probe: AtomicBool,
    /// Whether writes into [`Holes`] may bypass the log.
    pub(crate) allows_fills: AtomicBool,
    /// The space at the last measurement, or why that has failed.
    pub(crate) last_space: Mutex<Result<Space, String>>,
    /// Whether the disk hangs: it completes no reads or writes although calls are waiting for it. Set in
    /// `hanging.rs`.
    pub(crate) hangs: AtomicBool,
    /// The disk was stopped because it hung for minutes.
    pub(crate) is_given_up: AtomicBool,
    /// Runs short disk calls of async tasks, and moves other tasks off the thread if the disk was slow lately.
    pub(crate) quick: AdaptiveDiskCalls,
    pub(crate) log: Log,
    pub(crate) work: Arc<WorkQueue>,
    /// The chunks by handle. Never wait for a chunk's lock while this is locked.
    pub(crate) chunks: RwLock<ChunkTable>,
    /// Chunks that changed since the last checkpoint.
    pub(crate) dirty: Mutex<ChunksByHandle>,
    /// Chunks whose commit mark or `corrupt` flag is not in the log yet.
    pub(crate) unlogged_marks: Mutex<ChunksByHandle>,
    /// Locked during a checkpoint, so that there is only one at a time.
    pub(crate) tables: Mutex<Tables>,
    pub(crate) generation: AtomicU64,
    pub(crate) open_files: OpenFiles,
    pub(crate) free_queue: FreeQueue,
    pub(crate) packs: Packs,
    pub(crate) shared_files: SharedFiles,
    pub(crate) footprints: Footprints,
    /// Whether the disk has the format that allows shards.
    pub(crate) has_shards: AtomicBool,
    /// How many of the latest new replicas this disk has got.
    pub(crate) recent_replicas: AtomicU64,
    /// Number of names added to the directory of chunks, and how many of them are durable.
    pub(crate) name_changes: AtomicU64,
    pub(crate) names_synced: Mutex<u64>,
    /// Size of the checkpoint files on this disk. Twice as much space is kept free for the next checkpoints.
    pub(crate) table_bytes: AtomicU64,
    /// Held while `replace_file_by_copy` copies a chunk's file, so that free space for one copy is enough. Has the
    /// chunks whose last copy has failed, and since when they do.
    pub(crate) renewing: Mutex<BTreeMap<ChunkHandle, tokio::time::Instant>>,
    /// Bytes that mutations may still write before the free space is checked again.
    pub(crate) space_granted: AtomicU64,
    /// Whether only the reserved inodes were free when the space was last reported.
    pub(crate) lacks_inodes: AtomicBool,
    /// Held while the history file is written.
    pub(crate) history: Mutex<History>,
    /// As in the history, whose lock may be held for long.
    pub(crate) may_have_lost_writes: AtomicBool,
    /// The log's next sequence number when the directory's stamp (the id that tells it from older copies) was last
    /// renewed. If the log is still at this number, no chunk has changed since, and no renewal is needed.
    pub(crate) stamped_at: AtomicU64,
    /// The lock of the directory, held until the store is closed.
    pub(crate) lock: Mutex<Option<Box<dyn Lock>>>,
}

impl Disk {
    /// The name of the disk in messages.
    pub(crate) fn name(&self) -> String {
        self.directory.display().to_string()
    }

    pub(crate) fn check_not_failed(&self) -> Result<()> {
        self.failure.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Guard applied_in_memory: call this before a replica gets bytes or a mutation.
    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.is_read_only {
            return Err(Error::Io {
                disk: self.name(),
                cause: "it is read-only: see `gfs disk list`".into(),
            });
        }
        Ok(())
    }

    /// Stops the disk for good. After a failed sync or write the disk may lack bytes that we count as
    /// written. The operation is never repeated: the kernel forgets the pages that it could not write, so a
    /// second sync would succeed although they are lost.
    pub(crate) fn fail(&self, doing: &str, cause: &io::Error) -> Error {
        let error = Error::failed(&self.directory, doing, cause);
        if self.failure.set(error.clone()).is_ok() {
            self.health.count_io_error(doing, cause);
            tracing::error!(disk = %self.directory.display(), %cause, doing, "disk stopped");
        }
        self.log.wake_all_waiters();
        self.failure.get().cloned().unwrap_or(error)
    }

    /// Handles an error of any call. It stops the disk only if a write or a sync has failed: after any other error the
    /// disk still has all that it had.
    pub(crate) fn handle_error(&self, doing: &str, cause: &io::Error) -> Error {
        if let Some(busy) = Error::busy_if_too_many_files(cause) {
            return busy;
        }
        if self.calls.may_have_lost_bytes() {
            return self.fail(doing, cause);
        }
        if self.health.count_io_error(doing, cause) {
            tracing::warn!(disk = %self.name(), %cause, doing, "disk operation failed: trying again later");
        }
        self.wants_probe.fetch_or(is_device_error(cause), Ordering::Relaxed);
        Error::Io { disk: self.name(), cause: format!("{doing}: {cause}") }
    }

    /// Like [`Self::handle_error`], for calls that need space. Don't use this for a sync of bytes that count as written:
    /// if that fails for lack of space, data is lost.
    pub(crate) fn handle_write_error(&self, doing: &str, cause: &io::Error) -> Error {
        if is_disk_full(cause) {
            return Error::DiskFull { disk: self.name() };
        }
        self.handle_error(doing, cause)
    }

    /// Counts a newly created or renamed chunk file. Pass the result to [`Self::sync_chunk_directory`] to make the
    /// file's name durable.
    pub(crate) fn count_name_change(&self) -> u64 {
        self.name_changes.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Returns an unused number for the name of a new chunk file.
    pub(crate) fn next_generation(&self) -> u64 {
        self.generation.fetch_add(1, Ordering::Relaxed)
    }

    /// Adds a record of a locked chunk to the log. Marks the chunk as dirty first, so that a checkpoint that
    /// starts after the record includes the chunk.
    pub(crate) fn log_record(
        &self,
        chunk: &Arc<Chunk>,
        state: &mut State,
        permit: &mut LogPermit<'_>,
        record: &Record,
        options: AppendOptions,
    ) -> u64 {
        self.dirty.lock().insert(chunk.handle, chunk.clone());
        let sequence = self.log.append(permit, record.encode(), options);
        assert!(sequence > state.last_sequence, "a replay relies on the order of a chunk's records");
        state.last_sequence = sequence;
        if matches!(record, Record::Full { .. }) {
            state.holes = Holes::default();
        }
        self.footprints.note_change(chunk.handle, state);
        sequence
    }

    pub(crate) fn path_of(&self, handle: ChunkHandle, generation: u64) -> PathBuf {
        chunk_directory(&self.directory).join(chunk_file_name(handle, generation))
    }

    /// Opens a chunk's file. If too many files are open, syncs and closes another one first.
    pub(crate) fn open_file(&self, path: &std::path::Path, how: Open) -> io::Result<Arc<dyn File>> {
        self.open_files.open(path, how, &|error| drop(self.fail("syncing a chunk", error)))
    }

    /// The file of a locked chunk, created if needed.
    pub(crate) fn open_or_create_file(&self, chunk: &Chunk, state: &mut State) -> io::Result<Arc<dyn File>> {
        assert!(state.meta.packed.is_none(), "a replica leaves its pack before it is written");
        let path = self.path_of(chunk.handle, state.meta.generation);
        if state.created {
            return self.open_file(&path, Open::Existing);
        }
        let file = self.open_file(&path, Open::Create)?;
        state.created = true;
        state.name_change = self.count_name_change();
        Ok(file)
    }

    /// Like [`Self::open_or_create_file`], with the errors of the store.
    pub(crate) fn open_chunk_file(&self, chunk: &Chunk, state: &mut State) -> Result<Arc<dyn File>> {
        let file = self.open_or_create_file(chunk, state);
        file.map_err(|error| self.handle_error("opening a chunk", &error))
    }

    /// The bytes of a locked chunk, if it has a file or a place in a pack.
    pub(crate) fn stored_bytes(&self, chunk: &Chunk, state: &State) -> io::Result<Option<StoredBytes>> {
        let Some((path, start)) = self.path_and_start(chunk, state) else { return Ok(None) };
        Ok(Some(StoredBytes::Open { file: self.open_file(&path, Open::Existing)?, start }))
    }

    /// The file with the bytes of a locked chunk, and the position of the first one.
    pub(crate) fn path_and_start(&self, chunk: &Chunk, state: &State) -> Option<(PathBuf, u32)> {
        self.storage_of(chunk, state).map(|storage| match storage {
            Storage::File(path) => (path, 0),
            Storage::Packed { place, .. } => (pack_path(&self.directory, place.pack), place.offset),
        })
    }

    /// Lets later reads see what the device has: the open file or its cached pages may still be the damaged ones.
    pub(crate) fn forget_cached_bytes(&self, chunk: &Chunk, state: &State) {
        let Some((path, start)) = self.path_and_start(chunk, state) else { return };
        self.open_files.close_if_synced(&path);
        if let Ok(file) = self.files.open(&path, Open::Existing) {
            file.start_writeback(start.into(), state.length().into());
        }
    }

    /// Uses the file of a replica again that was missing at the start, if it is back.
    pub(crate) fn look_for_missing_file(&self, chunk: &Chunk) {
        let mut state = chunk.state.lock();
        if !state.removed && self.storage_of(chunk, &state).is_none() {
            let path = self.path_of(chunk.handle, state.meta.generation);
            state.created = self.open_file(&path, Open::Existing).is_ok();
        }
    }

    pub(crate) fn storage_of(&self, chunk: &Chunk, state: &State) -> Option<Storage> {
        match state.meta.packed {
            Some(place) => Some(Storage::Packed { place, length: state.length() }),
            None => state.created.then(|| Storage::File(self.path_of(chunk.handle, state.meta.generation))),
        }
    }

    /// Frees a replica's old file or place in a pack. Call this only after the log record that deletes or moves the
    /// replica is durable.
    pub(crate) fn free_storage(&self, storage: Option<Storage>) -> Result<()> {
        match storage {
            None => Ok(()),
            Some(Storage::File(path)) => self.remove_file(&path),
            Some(Storage::Packed { place, length }) => self.free_place(place, length),
        }
    }

    /// Removes a file that nothing uses any more. If that fails and the disk goes on, the next start removes it.
    pub(crate) fn remove_file(&self, path: &std::path::Path) -> Result<()> {
        fault::at("store::file::before_remove");
        match self.open_files.remove(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                drop(self.handle_error("removing a chunk", &error));
                self.check_not_failed()
            }
            _ => Ok(()),
        }
    }

    /// Syncs a chunk's file, and its name if it is new. Unlocks the chunk meanwhile. On return, all writes
    /// made before the call are durable.
    pub(crate) fn sync_file<'a>(
        &self,
        chunk: &'a Chunk,
        mut state: MutexGuard<'a, State>,
    ) -> Result<MutexGuard<'a, State>> {
        if state.writes == state.writes_synced || !state.created || state.removed {
            return Ok(state);
        }
        let writes = state.writes;
        let generation = state.meta.generation;
        let name_change = state.name_change;
        let file = self.open_chunk_file(chunk, &mut state)?;
        drop(state);
        let turn = chunk.syncing.lock();
        // Guard failed_sync_repeated: never sync again after a failed sync. It would succeed, although bytes are
        // lost.
        self.check_not_failed()?;
        fault::try_at("store::file::before_sync")
            .and_then(|()| file.sync_data())
            .map_err(|error| self.fail("syncing a chunk", &error))?;
        drop(turn);
        fault::at("store::file::synced");
        self.sync_chunk_directory(name_change)?;
        let mut state = chunk.state.lock();
        if state.meta.generation == generation {
            state.writes_synced = state.writes_synced.max(writes);
        }
        Ok(state)
    }

    /// Asks the system to write a chunk's unsynced bytes to the disk soon. Does not wait: the next sync does,
    /// and reports errors.
    pub(crate) fn start_writeback(&self, chunk: &Chunk) {
        let state = chunk.state.lock();
        let path = self.path_of(chunk.handle, state.meta.generation);
        if let Some(file) = self.open_files.file_if_unsynced(&path) {
            // Pass the whole chunk: the file's wrapper (`TrackedFile`) writes back only the unsynced range.
            file.start_writeback(0, state.length().into());
        }
    }

    /// Makes names in the directory of chunks durable, up to the change with this number. One sync serves all
    /// waiting callers.
    pub(crate) fn sync_chunk_directory(&self, change: u64) -> Result<()> {
        let mut synced = self.names_synced.lock();
        if *synced >= change {
            return Ok(());
        }
        self.check_not_failed()?;
        let now = self.name_changes.load(Ordering::SeqCst);
        fault::try_at("store::names::before_sync")
            .and_then(|()| self.files.sync_directory(&chunk_directory(&self.directory)))
            .map_err(|error| self.handle_error("syncing a directory", &error))?;
        *synced = now;
        Ok(())
    }

    /// Writes bytes of a locked chunk to its file, into the page cache.
    pub(crate) fn write_file(
        &self,
        chunk: &Chunk,
        state: &mut State,
        offset: u32,
        data: &[u8],
    ) -> Result<()> {
        if data.is_empty() {
            return Ok(());
        }
        self.check_writable()?;
        if !state.created {
            self.check_inodes(Reservation::Replica)?;
        }
        let _tail = self.make_writable(chunk, state, offset)?;
        let failed = |error: io::Error| self.handle_write_error("writing a chunk", &error);
        let file =
            fault::try_at("store::file::before_write").and_then(|()| self.open_or_create_file(chunk, state));
        let file = file.map_err(failed)?;
        state.writes += 1;
        if state.needs_truncation {
            self.truncate_file(chunk, &*file, state.length())?;
            state.needs_truncation = false;
        }
        let written = file.write_at(data, offset.into()).map_err(failed);
        if matches!(written, Err(Error::DiskFull { .. })) {
            // Cut off the partly written bytes. Use the file that is already open, because opening it again may
            // fail.
            self.truncate_file(chunk, &*file, state.length())?;
        }
        if written.is_ok() && state.sharing == Sharing::Unknown {
            state.sharing = Sharing::OwnsTail;
        } else if written.is_err() && state.sharing == Sharing::OwnsTail {
            state.sharing = Sharing::Unknown;
        }
        written
    }

    /// Cuts off the bytes past the chunk's end, durably. A later write may leave a hole there, which has to
    /// read as zeros. If the file can't be opened now, that write does it: the replica stays a member meanwhile.
    pub(crate) fn truncate_to_length(&self, chunk: &Chunk, state: &mut State) -> Result<()> {
        if !state.created {
            return Ok(());
        }
        state.needs_truncation = true;
        let opened =
            self.open_chunk_file(chunk, state).and_then(|file| Ok((self.is_shared(&*file, state)?, file)));
        let file = match opened {
            Err(Error::Io { .. }) => return Ok(()),
            // Guard shared_file_cut: the bytes may be those of another replica.
            Ok((true, _)) => {
                (state.needs_truncation, state.sharing) = (false, Sharing::Unknown);
                return Ok(());
            }
            opened => opened?.1,
        };
        state.writes += 1;
        self.truncate_file(chunk, &*file, state.length())?;
        state.needs_truncation = false;
        Ok(())
    }

    pub(crate) fn truncate_file(&self, chunk: &Chunk, file: &dyn File, length: u32) -> Result<()> {
        let length = u64::from(length);
        let _turn = chunk.syncing.lock();
        let cut = || {
            if !file.len().is_ok_and(|found| found <= length) {
                file.set_len(length)?;
                file.sync_all()?;
            }
            Ok(())
        };
        cut().map_err(|error| self.fail("truncating a chunk", &error))
    }

    /// Writes a locked chunk's overlays (overwrites that only the log has so far) to its file, in order, as far as
    /// their log records are durable.
    pub(crate) fn write_back_durable_overlays(&self, chunk: &Chunk, state: &mut State) -> Result<()> {
        let durable = self.log.durable_sequence();
        while let Some(overlay) = state.overlays.front().filter(|overlay| overlay.sequence <= durable) {
            let offset = overlay.offset;
            let data = overlay.data.clone();
            // The data of a mutation fits in a chunk (`apply::check_mutation`).
            let blocks = checksums::blocks_in(offset, u32::try_from(data.len()).unwrap_or(u32::MAX));
            if state.lent_blocks.overlaps(&blocks) {
                self.replace_file_by_copy(chunk, state)?;
            }
            self.write_overlay(chunk, state, offset, &data)?;
            state.overlays.pop_front();
        }
        Ok(())
    }

    /// Writes the bytes of a logged overwrite to the chunk's file; `replicas/apply.rs` has reserved the space. If the
    /// disk is full nevertheless, or the file can't be opened, the log keeps the bytes and every checkpoint tries
    /// again.
    fn write_overlay(&self, chunk: &Chunk, state: &mut State, offset: u32, data: &Bytes) -> Result<()> {
        state.writes += 1;
        fault::try_at("store::settle::before_write")
            .and_then(|()| self.open_or_create_file(chunk, state))
            .and_then(|file| file.write_at(data, offset.into()))
            .map_err(|error| self.handle_write_error("writing a logged change to its chunk", &error))
    }

    /// Waits until the log records of a locked chunk's pending overwrites are durable, then writes these to its
    /// file.
    pub(crate) fn await_log_and_write_overlays(&self, chunk: &Chunk, state: &mut State) -> Result<()> {
        if let Some(last) = state.overlays.back() {
            self.log.wait_durable(last.sequence)?;
            self.write_back_durable_overlays(chunk, state)?;
        }
        Ok(())
    }
}
