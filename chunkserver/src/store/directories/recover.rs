//! Recovery of a disk when it is opened, from its tables, its log and the page cache.
//!
//! After a crash, the log's records are replayed over the last checkpoint (the tables). A change is *pending* if
//! its bytes went only to the chunk's file and no record says that the file was synced. Pending changes are kept
//! as far as their checksums match; if only the process died, all match, since the page cache has survived. Later
//! bytes are cut off. Then everything is synced and a full table is written, which replaces the old log. After a
//! crash during the recovery, the next start repeats it.
//!
//! One error is no reason to give up a byte. If a file that needs the log can't be used, the recovery begins again. If that
//! file fails again while the tables and the log can be read, only its replica is flagged, to be verified later. If many
//! files do, the recovery fails, and the log stays for the next start.
//!
//! Damage in the log costs only the replicas whose records are lost. A file of the log that keeps failing to open counts as missing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gfs_proto::fault;
use gfs_proto::id::ChunkHandle;
use gfs_proto::size::BLOCK_BYTES;
use parking_lot::Mutex;

use super::chunk_file_names::ChunkFileNames;
use super::replayed_chunks::{ReplayedChunk, ReplayedChunks, SurvivedData};
use super::unreadable_log::replace_unreadable_segments;
use crate::store::disk::chunk::{LentBlocks, State};
use crate::store::disk::chunk_table::{ChunkTable, Slot};
use crate::store::disk::idle_chunk::IdleChunk;
use crate::store::disk::pack::list_packs;
use crate::store::files::{File, Files, Open};
use crate::store::formats::records::{COUNT_MAX, Change, Meta, Record, TableEntry, TableHeader};
use crate::store::formats::stamp_history::History;
use crate::store::formats::table::{self, LoadedTables, TableWriter, Tables};
use crate::store::log::segment::{Replay, Segment, Segments, segment_name, segment_path};
use crate::store::log::sizes::SegmentSizes;
use crate::store::parallel::{SYNCS, for_each_in_parallel};
use crate::store::paths::{KEPT_EXTENSION, chunk_directory, chunk_file_name, pack_directory, pack_path};
use crate::store::types::error::{Error, Result, is_device_error, is_disk_full, with_retries};

/// Maximum number of segments of a log, whichever release wrote it.
const SEGMENTS_MAX: usize = 100;
/// If more files fail, the fault is that of the disk.
const FAILED_FILES_MAX: usize = 8;

/// A recovered disk, before its threads start.
pub(crate) struct RecoveredDisk {
    pub(crate) chunks: ChunkTable,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) tables: Tables,
    pub(crate) next_sequence: u64,
    pub(crate) generation: u64,
    /// Whether acknowledged writes may be missing without a trace. The replicas in question have no commit mark.
    pub(crate) may_have_lost_writes: bool,
}

pub(crate) struct Recovery<'a> {
    pub(crate) files: &'a dyn Files,
    pub(crate) directory: &'a Path,
    pub(crate) segment_sizes: SegmentSizes,
    pub(crate) boot_id: String,
    /// Random id of the new log. It tells the log's records from those that earlier logs left in the same files.
    pub(crate) life: u64,
    /// Use only this thread, and go through the chunks in order.
    pub(crate) single_threaded: bool,
    /// Whether replicas may share files.
    pub(crate) has_links: bool,
    /// How many attempts each file has failed.
    pub(crate) failures: Mutex<BTreeMap<PathBuf, u32>>,
}

impl Recovery<'_> {
    /// Recovers a disk. A disk without tables is a new one.
    pub(crate) fn recover(&self) -> Result<RecoveredDisk> {
        loop {
            let before = self.failures.lock().clone();
            let recovered = self.attempt_recovery();
            let after = self.failures.lock();
            // A file fails at most twice, so this ends.
            if recovered.is_ok() || *after == before || after.len() > FAILED_FILES_MAX {
                return recovered;
            }
        }
    }

    /// Does something with a file of the log, or one that the log has changes for. `None` if the file is given up.
    fn with_needed_file<T>(
        &self,
        path: &Path,
        work: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<Option<T>> {
        match work() {
            Err(error) if is_device_error(&error) => {
                if self.is_given_up(path) {
                    tracing::warn!(path = %path.display(), %error, "recovering a file failed: its replicas count as damaged");
                    return Ok(None);
                }
                *self.failures.lock().entry(path.to_owned()).or_default() += 1;
                let advice = "start the server again when the disk works";
                Err(io::Error::new(error.kind(), format!("{}: {error}: {advice}", path.display())))
            }
            done => done.map(Some),
        }
    }

    fn is_given_up(&self, path: &Path) -> bool {
        self.failures.lock().get(path).is_some_and(|failures| *failures > 1)
    }

    fn attempt_recovery(&self) -> Result<RecoveredDisk> {
        let failed = |error| self.recovery_error(&error);
        let pack = |meta, last_sequence| IdleChunk::pack(&State { meta, last_sequence, ..State::default() });
        let loaded = table::load(self.files, self.directory, pack)?;
        let mut found = self.open_segments().map_err(failed)?;
        let header = loaded.as_ref().map(|loaded| loaded.header.clone());
        let mut replay = None;
        let mut chunks = ReplayedChunks::default();
        if let Some(LoadedTables { header, chunks: known }) = loaded {
            chunks.unchanged = known;
            if !header.clean {
                replay = Some(self.replay_log(&mut found, &header, &mut chunks)?);
            }
        }
        fault::try_at("store::recover::replayed").map_err(failed)?;
        // A power cut after a clean close loses nothing.
        let page_cache_survived =
            header.as_ref().is_none_or(|header| header.clean || header.boot_id == self.boot_id);
        let names = ChunkFileNames::list(self.files, self.directory).map_err(failed)?;
        let lacks_record = replay.as_ref().is_some_and(|replay| replay.lacks_record);
        let keeps_unused = lacks_record || replay.as_ref().is_some_and(|replay| replay.lacks_next_file);
        let generation = self
            .remove_unused_files(&chunks, &names, keeps_unused)
            .map_err(failed)?
            .max(header.as_ref().map_or(1, |header| header.generation));
        let may_have_lost_writes = replay
            .as_ref()
            .is_some_and(|replay| !replay.ends_clean || lacks_record || chunks.has_unsynced_acks());
        // The new table replaces the log, after which no later start could tell.
        if may_have_lost_writes {
            let mut history = History::load(self.files, self.directory)?;
            history.may_have_lost_writes = true;
            history.save(self.files, self.directory).map_err(failed)?;
        }
        let chunks =
            self.restore_chunk_files(chunks, replay.as_mut(), &names, page_cache_survived).map_err(failed)?;
        let beyond = replay.as_ref().map_or(1, |replay| replay.next_unused_sequence);
        let next_sequence = beyond.max(header.as_ref().map_or(1, |header| header.log_from)) + 1;
        let number = header.map_or(0, |header| header.number) + 1;
        let header = TableHeader {
            number,
            life: self.life,
            log_from: next_sequence,
            generation,
            entries: 0,
            full: true,
            clean: false,
            boot_id: self.boot_id.clone(),
        };
        fault::try_at("store::recover::before_table").map_err(failed)?;
        let full_bytes = self.write_full_table(header, &chunks).map_err(failed)?;
        let segments = self.reuse_or_replace_segments(&found).map_err(failed)?;
        let tables =
            Tables { number, life: self.life, boot_id: self.boot_id.clone(), full_bytes, changes_bytes: 0 };
        Ok(RecoveredDisk { chunks, segments, tables, next_sequence, generation, may_have_lost_writes })
    }

    fn recovery_error(&self, error: &io::Error) -> Error {
        Error::failed(self.directory, "recovering", error)
    }

    fn open_segments(&self) -> io::Result<Segments> {
        let names = self.files.list(self.directory)?;
        let mut segments = Segments::new();
        for index in (0..SEGMENTS_MAX).filter(|index| names.contains(&segment_name(*index))) {
            let path = segment_path(self.directory, index);
            match self.with_needed_file(&path, || with_retries(|| Segment::open(self.files, &path)))? {
                Some(segment) => drop(segments.insert(index, Arc::new(segment))),
                // The new log needs the name. If this fails too, no record has been given up yet.
                None => self.files.rename(&path, &path.with_extension(KEPT_EXTENSION))?,
            }
        }
        Ok(segments)
    }

    /// Returns the old segments that the new log can reuse: those before the first one that is missing or has another length.
    /// Removes the others. Makes a new segment if none can be reused.
    fn reuse_or_replace_segments(&self, found: &Segments) -> io::Result<Vec<Arc<Segment>>> {
        let reusable = |index| {
            found
                .get(&index)
                .filter(|segment| segment.bytes() == u64::from(self.segment_sizes.bytes_of(index)))
        };
        let mut kept: Vec<Arc<Segment>> = (0..SEGMENTS_MAX).map_while(reusable).cloned().collect();
        // Remove the last segment first, so that a crash leaves no gap in the names.
        for (index, _) in found.range(kept.len()..).rev() {
            self.files.remove(&segment_path(self.directory, *index))?;
        }
        if kept.is_empty() {
            let path = segment_path(self.directory, 0);
            kept.push(Arc::new(Segment::create(self.files, path, self.segment_sizes.bytes_of(0))?));
        }
        Ok(kept)
    }

    fn replay_log(
        &self,
        segments: &mut Segments,
        header: &TableHeader,
        chunks: &mut ReplayedChunks,
    ) -> Result<Replay> {
        let damaged =
            || Error::Damaged { disk: self.directory.display().to_string(), what: "the log".into() };
        let failed = |error| self.recovery_error(&error);
        let scan = |segments: &Segments| {
            Replay::scan(segments.clone(), self.segment_sizes, header.life, header.log_from)
        };
        let scanned = match scan(segments) {
            Err(error) if is_device_error(&error) => {
                replace_unreadable_segments(self.files, self.directory, segments, header.life)
                    .and_then(|()| scan(segments))
            }
            scanned => scanned,
        };
        let mut replay = scanned.map_err(failed)?;
        if let Some(sequence) = replay.first_lost {
            tracing::error!(disk = %self.directory.display(), sequence, "damaged log found: a replica may lack its last writes. \
                Other replicas repair it; check the disk, and run `gfs fsck`");
        } else if replay.lacks_record || !replay.ends_clean {
            tracing::warn!(disk = %self.directory.display(), "the log's end is unfinished, damaged or missing: \
                a chunk that has no other replica may lack its last writes");
        }
        // The records may be in the page cache only. Make them durable before changing or removing chunk files
        // because of them: otherwise a power cut could lose a record but keep its effect on the file
        // (guard logged_first).
        replay.make_durable()?;
        while let Some((sequence, bytes)) = replay.next_record().map_err(failed)? {
            let record = Record::decode(&mut &bytes[..]).ok_or_else(damaged)?;
            let follows_loss = replay.first_lost.is_some_and(|lost| lost < sequence);
            chunks.replay(sequence, record, follows_loss).ok_or_else(damaged)?;
        }
        Ok(replay)
    }

    /// Returns the next unused generation: the number in the name of a new chunk file. Unused files go before others are written,
    /// because there may be no other free space (trap T34).
    fn remove_unused_files(
        &self,
        chunks: &ReplayedChunks,
        names: &ChunkFileNames,
        keeps_unused: bool,
    ) -> io::Result<u64> {
        let try_discard = |path: &Path| {
            if !keeps_unused {
                return self.files.remove(path);
            }
            let kept = path.with_extension(KEPT_EXTENSION);
            tracing::warn!(path = %kept.display(), "keeping a file that the damaged log record may refer to: remove it if `gfs fsck` finds nothing lost");
            self.files.rename(path, &kept)
        };
        let discard = |path: &Path| match try_discard(path) {
            Err(error) if is_device_error(&error) => {
                tracing::warn!(path = %path.display(), %error, "removing an unused file failed: check the file system");
                Ok(())
            }
            discarded => discarded,
        };
        let mut packs = BTreeSet::new();
        let used = chunks.storage().map(|(handle, generation, place)| {
            packs.extend(place.map(|place| place.pack));
            (handle, generation)
        });
        let generation = names.discard_unused(used, self.directory, discard)?;
        for pack in list_packs(self.files, self.directory)? {
            // An unused pack may stay, so its number is not used again either.
            if pack <= COUNT_MAX && packs.insert(pack) {
                discard(&pack_path(self.directory, pack))?;
            }
        }
        Ok(generation.max(packs.last().map_or(0, |last| last + 1)))
    }

    /// Applies the log to the chunk files, and checks their lengths.
    fn restore_chunk_files(
        &self,
        mut chunks: ReplayedChunks,
        replay: Option<&mut Replay>,
        names: &ChunkFileNames,
        page_cache_survived: bool,
    ) -> io::Result<ChunkTable> {
        let mut survived = SurvivedData { page_cache: page_cache_survived, log: true, lacks_record: false };
        // Guard sent_and_overwritten: the kernel may still be sending blocks for the process that was killed.
        let is_all_lent = replay.is_some() && page_cache_survived;
        if let Some(replay) = replay {
            survived.lacks_record = replay.lacks_record;
            survived.log = replay.ends_clean && !survived.lacks_record;
            self.write_logged_data(&mut chunks.changed, replay)?;
        }
        self.sync_touched_packs(&chunks.changed)?;
        let (mut table, mut pack_lengths) = (ChunkTable::default(), BTreeMap::new());
        while let Some(mut page) = chunks.take_page() {
            for (handle, chunk) in &mut page {
                match chunk.meta.packed {
                    None => chunk.created = chunk.touched || names.contains(*handle, chunk.meta.generation),
                    Some(place) => {
                        let end = u64::from(place.offset) + u64::from(chunk.meta.content.length);
                        chunk.unreadable |= self
                            .pack_length(&mut pack_lengths, place.pack)?
                            .is_none_or(|length| length < end);
                    }
                }
            }
            // Syncing thousands of files one by one takes a rotating disk minutes, during which the server is down.
            let with_files = page.iter().filter(|(_, chunk)| chunk.created).count();
            let threads = if self.single_threaded || with_files < SYNCS * SYNCS { 1 } else { SYNCS };
            for_each_in_parallel(page.iter_mut(), threads, |(handle, chunk)| {
                self.recover_chunk_file(*handle, chunk, survived)
            })?;
            for (handle, ReplayedChunk { meta, created, .. }) in page {
                let lent_blocks = match is_all_lent && created {
                    true => LentBlocks::Lent(0..meta.content.length / BLOCK_BYTES),
                    false => LentBlocks::None,
                };
                table.insert_idle(handle, &State { meta, created, lent_blocks, ..State::default() });
            }
        }
        self.files.sync_directory(&chunk_directory(self.directory))?;
        Ok(table)
    }

    /// Syncs the packs that the log has written to.
    fn sync_touched_packs(&self, chunks: &BTreeMap<ChunkHandle, ReplayedChunk>) -> io::Result<()> {
        let touched = chunks.values().filter(|chunk| chunk.touched);
        let touched: BTreeSet<u64> = touched.filter_map(|chunk| Some(chunk.meta.packed?.pack)).collect();
        for pack in &touched {
            let path = pack_path(self.directory, *pack);
            self.with_needed_file(&path, || self.open_needed_file(&path, Open::Existing)?.sync_all())?;
        }
        if touched.is_empty() { Ok(()) } else { self.files.sync_directory(&pack_directory(self.directory)) }
    }

    /// `None` if the pack is missing.
    fn pack_length(&self, known: &mut BTreeMap<u64, Option<u64>>, pack: u64) -> io::Result<Option<u64>> {
        if let Some(length) = known.get(&pack) {
            return Ok(*length);
        }
        let length = self.open_chunk_file(&pack_path(self.directory, pack))?.and_then(|file| file.len().ok());
        known.insert(pack, length);
        Ok(length)
    }

    fn recover_chunk_file(
        &self,
        handle: ChunkHandle,
        chunk: &mut ReplayedChunk,
        survived: SurvivedData,
    ) -> io::Result<()> {
        if !chunk.created {
            chunk.keep_valid_changes(handle, None, survived)?;
            return chunk.cut_and_sync(None, self.has_links, survived);
        }
        let path = chunk_directory(self.directory).join(chunk_file_name(handle, chunk.meta.generation));
        let is_needed = chunk.touched || !chunk.pending.is_empty() || !chunk.holes.is_empty();
        let unneeded = if is_needed { None } else { self.open_chunk_file(&path)? };
        let recover = || {
            let file = if is_needed { Some(self.open_needed_file(&path, Open::Existing)?) } else { unneeded };
            chunk.unreadable |= file.is_none();
            chunk.keep_valid_changes(handle, file.as_deref(), survived)?;
            chunk.cut_and_sync(file.as_deref(), self.has_links, survived)
        };
        if self.with_needed_file(&path, recover)?.is_none() {
            chunk.keep_changes_unverified(survived);
        }
        Ok(())
    }

    /// Writes data from the log into the chunk files, in log order.
    fn write_logged_data(
        &self,
        chunks: &mut BTreeMap<ChunkHandle, ReplayedChunk>,
        replay: &mut Replay,
    ) -> io::Result<()> {
        let logged: BTreeSet<u64> =
            chunks.values_mut().flat_map(|chunk| std::mem::take(&mut chunk.logged)).collect();
        replay.rewind();
        while let Some((sequence, bytes)) = replay.next_record()? {
            if !logged.contains(&sequence) {
                continue;
            }
            let mut data = &bytes[..];
            let (handle, length, path, offset) = match Record::decode(&mut data) {
                Some(Record::Change(Change { handle, length, generation, offset, .. })) => {
                    let name = chunk_file_name(handle, generation);
                    (handle, length, chunk_directory(self.directory).join(name), offset)
                }
                Some(Record::Full { handle, meta: Meta { packed: Some(place), content, .. } }) => {
                    (handle, content.length, pack_path(self.directory, place.pack), place.offset)
                }
                Some(_) | None => continue,
            };
            let Some(chunk) = chunks.get_mut(&handle).filter(|_| data.len() == length as usize) else {
                continue;
            };
            let write = || self.open_needed_file(&path, Open::Create)?.write_at(data, offset.into());
            chunk.unreadable |= self.with_needed_file(&path, write)?.is_none();
            chunk.touched = true;
        }
        Ok(())
    }

    /// Opens a file that the log has changes for.
    fn open_needed_file(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        with_retries(|| self.files.open(path, how))
    }

    /// Opens a chunk's file. `None` if it can't be opened: then only this replica is affected, not the disk.
    fn open_chunk_file(&self, path: &Path) -> io::Result<Option<Arc<dyn File>>> {
        match self.files.open(path, Open::Existing) {
            // Too many open files, a full disk, or a wrong owner say nothing about the bytes of this file.
            Err(error)
                if Error::busy_if_too_many_files(&error).is_some()
                    || is_disk_full(&error)
                    || error.kind() == io::ErrorKind::PermissionDenied =>
            {
                Err(error)
            }
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "opening chunk file failed: trying again later");
                Ok(None)
            }
            Ok(file) => Ok(Some(file)),
        }
    }

    fn write_full_table(&self, header: TableHeader, chunks: &ChunkTable) -> io::Result<u64> {
        let mut writer = TableWriter::create(self.files, self.directory)?;
        for (handle, slot) in chunks.range(..) {
            let meta = match slot {
                Slot::Idle(idle) => idle.unpack().meta,
                Slot::Loaded(chunk) => chunk.state.lock().meta.clone(),
            };
            writer.put(&TableEntry { handle, as_of: header.log_from - 1, meta: Some(meta) })?;
        }
        writer.finish(header)
    }
}
