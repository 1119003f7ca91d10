//! The replicated state on disk: one RocksDB without its own write-ahead log, because the operation log replaces it.
//!
//! ```text
//! state/CURRENT                  name of the live directory; replaced by a rename
//! state/live-7/                  the database
//! state/checkpoint-4711-6/       the newest checkpoint (log index, serial number); never opened for writing
//! state/building-8/ receive-9/   unfinished checkpoints: removed at start
//! ```
//! A crash loses the newest writes. Their entries are still in the log and are applied again.

mod checkpoint;
mod comparisons;
mod flush;
mod install;
mod row_cache;
mod server_rows;
mod shared_snapshot;
mod view;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use gfs_proto::files::{Open, none_if_absent, replace_file};
use gfs_proto::work::Workers;
use gfs_state::{Table, Writes};
use parking_lot::{Mutex, RwLock};
use rocksdb::{BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, DBCompressionType, Options, WriteBatch};

use super::activity::DiskActivity;
use super::codec::{self, LogIdRow, StoredMembershipRow};
use super::failure::damage_error;
use super::poison::Poison;
use super::table_check::check_tables;
use super::types::{LogId, SnapshotMeta, StoredMembership};
use crate::fault;

pub(crate) use checkpoint::{
    CheckpointFile, CheckpointHandle, FILES_MAX, check_file_name, delete_leftover_directories,
};
pub(crate) use checkpoint::{clean_up_and_open_checkpoint, open_checkpoint};
pub(crate) use comparisons::Comparisons;
pub use comparisons::SpoiledPlace;
use flush::BackgroundFlush;
use row_cache::RowCache;
use server_rows::CurrentServerRows;
use shared_snapshot::SharedSnapshot;
pub(crate) use view::DirectView;
pub use view::ReadView;

const LOG_TARGET: &str = "gfs_master::raft::storage::store";

/// Column family of the last applied entry and the membership.
const RAFT: &str = "raft";
const KEY_APPLIED: &[u8] = b"applied";
const KEY_MEMBERSHIP: &[u8] = b"membership";
const CURRENT: &str = "CURRENT";

/// Maximum total size of the write buffers.
const WRITE_BUFFERS_BYTES: usize = 64 << 20;

/// The write buffers are also flushed after this many log entries, because a start after a crash applies all
/// unflushed entries again. Small changes would take some hundred thousand entries to fill a buffer.
const FLUSH_ENTRIES: u64 = 50_000;

/// Size of the trash table's write buffer. Small, because the table is a queue: rows are deleted at its front,
/// so each read of the first row must skip all tombstones (deletion markers) in the buffer.
const TRASH_BUFFER_BYTES: usize = 8 << 20;
/// Tables in which reads may have to skip many tombstones: `Trash` (deleted files by date), `System` (sessions by
/// date) and `Name` (the names in each directory).
const STEPPED_OVER: [Table; 3] = [Table::Trash, Table::System, Table::Name];
/// The files of tables in [`STEPPED_OVER`] are compacted when `REMOVALS_MAX` of `WINDOW_ROWS` consecutive
/// rows are tombstones.
const WINDOW_ROWS: usize = 4096;
const REMOVALS_MAX: usize = 2048;
/// The write buffer of a table in [`STEPPED_OVER`] is flushed when one read steps over this many tombstones.
/// Otherwise a directory that once had a million names would slow down every command that reads it.
const READ_REMOVALS_MAX: u32 = 50_000;

/// Maximum size of the write-ahead log in simulations.
const SIMULATED_WAL_BYTES: u64 = 1 << 20;
/// Space preallocated for the manifest in simulations.
const SIMULATED_MANIFEST_BYTES: usize = 64 << 10;

/// The state's database and its checkpoints.
pub(crate) struct StateStore {
    dir: PathBuf,
    cache: Cache,
    workers: Workers,
    /// The current database. It is replaced when a checkpoint is installed, and the old one is closed when
    /// its last reader ends.
    live: RwLock<Arc<LiveDatabase>>,
    /// The snapshot that readers share. Code that needs both locks takes this one before `live`.
    snapshot: Mutex<Option<Arc<SharedSnapshot>>>,
    /// The last applied entry and the membership. Their changes may not be on the disk yet.
    applied: RwLock<(Option<LogId>, StoredMembership)>,
    checkpoint: Mutex<Option<CheckpointHandle>>,
    /// Held while a checkpoint is built or installed. That includes disk access, so take this lock only on
    /// threads that may block.
    building: Mutex<()>,
    serial: AtomicU64,
    flush: BackgroundFlush,
    pub comparisons: Comparisons,
    pub(crate) poison: Arc<Poison>,
    /// The batches of the state machine.
    pub(crate) activity: DiskActivity,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Compaction {
    /// Whenever RocksDB decides to, on its own threads.
    Automatic,
    /// Only when a checkpoint is built. Simulations use this, because they must be repeatable: masters send each other
    /// the files of a checkpoint, and automatic compaction would make these files depend on the timing of threads.
    AtCheckpoints,
}

impl Compaction {
    fn for_workers(workers: &Workers) -> Self {
        match workers {
            Workers::Threads => Self::Automatic,
            Workers::Inline(_) => Self::AtCheckpoints,
        }
    }
}

/// One directory with an open database.
pub(crate) struct LiveDatabase {
    pub(crate) db: DB,
    /// Only the state machine takes this lock.
    rows: Mutex<RowCache>,
    server_rows: CurrentServerRows,
    /// Declared after `db`, so that the database is closed before the directory is deleted.
    dir: DeletableDir,
}

impl LiveDatabase {
    fn new(db: DB, dir: DeletableDir) -> Self {
        Self { db, rows: Mutex::default(), server_rows: CurrentServerRows::default(), dir }
    }
}

pub(crate) struct DeletableDir {
    pub path: PathBuf,
    /// Whether to delete the directory on drop, because its content was replaced, or never finished.
    delete_on_drop: AtomicBool,
    /// Describes the directory's content in log messages.
    pub content: &'static str,
}

impl DeletableDir {
    pub(crate) fn kept(path: PathBuf, content: &'static str) -> Self {
        Self { path, delete_on_drop: AtomicBool::new(false), content }
    }

    pub(crate) fn temporary(path: PathBuf, content: &'static str) -> Self {
        Self { path, delete_on_drop: AtomicBool::new(true), content }
    }
}

impl Drop for DeletableDir {
    fn drop(&mut self) {
        if self.delete_on_drop.load(Ordering::Acquire)
            && let Err(error) = fs::remove_dir_all(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(target: LOG_TARGET, path = %self.path.display(), %error, "could not delete {}: the next start tries again", self.content);
        }
    }
}

fn column_family_names() -> impl Iterator<Item = &'static str> {
    Table::ALL.iter().map(|table| table.name()).chain([RAFT])
}

/// Makes a database preallocate less space in simulations. They open many small databases in memory, and
/// would spend nearly a fifth of their time on zeroing unused space. Stored data is the same.
pub(crate) fn preallocate_less_in_simulation(options: &mut Options, workers: &Workers) {
    if matches!(workers, Workers::Inline(_)) {
        options.set_max_total_wal_size(SIMULATED_WAL_BYTES);
        options.set_manifest_preallocation_size(SIMULATED_MANIFEST_BYTES);
        options.set_max_file_opening_threads(1);
    }
}

fn write_buffers_bytes() -> usize {
    gfs_proto::memory::part_of_limit(8, 4 << 20..=WRITE_BUFFERS_BYTES)
}

/// The size of one write buffer. When one is full, all are flushed together. An empty one already takes its Bloom filter, and a
/// block of memory, so both shrink with it.
fn set_write_buffer(options: &mut Options, bytes_max: usize) {
    let bytes = (write_buffers_bytes() / 2).min(bytes_max);
    options.set_write_buffer_size(bytes);
    options.set_arena_block_size(bytes / 32);
}

fn db_options(workers: &Workers) -> Options {
    let mut options = Options::default();
    preallocate_less_in_simulation(&mut options, workers);
    options.create_missing_column_families(true);
    // The changes of one entry reach the disk in all tables or in none.
    options.set_atomic_flush(true);
    options.set_db_write_buffer_size(write_buffers_bytes());
    options.set_max_open_files(512);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    options.set_log_level(rocksdb::LogLevel::Warn);
    options.set_bytes_per_sync(1 << 20);
    options.set_max_background_jobs(2);
    options
}

fn table_options(cache: &Cache, compaction: Compaction) -> io::Result<Options> {
    let mut block = BlockBasedOptions::default();
    block.set_block_cache(cache);
    block.set_bloom_filter(10.0, false);
    // Keep indexes and filters in the cache, so that the cache size also limits their memory.
    block.set_cache_index_and_filter_blocks(true);
    block.set_pin_l0_filter_and_index_blocks_in_cache(true);
    // The rows of a write batch are sorted, so let each insert into the memtable search from the position of the previous one.
    // The empty prefix gives each table a single hint. The `rocksdb` crate has no method for this option.
    let hint = "memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.0";
    let mut options = Options::default().get_options_from_string(hint).map_err(io::Error::other)?;
    options.set_block_based_table_factory(&block);
    options.set_compression_type(DBCompressionType::Lz4);
    set_write_buffer(&mut options, usize::MAX);
    // Most reads look for rows that are not in the write buffers. A Bloom filter finds that out faster than a search.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(0.05);
    options.set_disable_auto_compactions(compaction == Compaction::AtCheckpoints);
    Ok(options)
}

fn family_options(name: &str, cache: &Cache, compaction: Compaction) -> io::Result<Options> {
    let mut options = table_options(cache, compaction)?;
    if name == Table::Trash.name() {
        set_write_buffer(&mut options, TRASH_BUFFER_BYTES);
    }
    if STEPPED_OVER.map(Table::name).contains(&name) {
        options.add_compact_on_deletion_collector_factory(WINDOW_ROWS, REMOVALS_MAX, 0.0);
    }
    Ok(options)
}

/// `open` must be [`Open::Existing`] for a directory with a state. RocksDB takes a file that it can't reach for a missing
/// one, and would put an empty database in the place of the state.
fn open_db(path: &Path, open: Open, cache: &Cache, workers: &Workers) -> io::Result<DB> {
    let mut options = db_options(workers);
    options.create_if_missing(open == Open::Create);
    let compaction = Compaction::for_workers(workers);
    let family = |name| Ok(ColumnFamilyDescriptor::new(name, family_options(name, cache, compaction)?));
    let families = column_family_names().map(family).collect::<io::Result<Vec<_>>>()?;
    let db = DB::open_cf_descriptors(&options, path, families).map_err(io::Error::other)?;
    if compaction == Compaction::Automatic {
        let most = READ_REMOVALS_MAX.to_string();
        for table in STEPPED_OVER {
            // Set the option by its name, because the `rocksdb` crate has no method for it.
            let option = [("memtable_op_scan_flush_trigger", most.as_str())];
            db.set_options_cf(column_family(&db, table.name())?, &option).map_err(io::Error::other)?;
        }
    }
    Ok(db)
}

/// Looks up a column family. Fails only if the database is damaged.
pub(crate) fn column_family<'a>(db: &'a DB, name: &str) -> io::Result<&'a rocksdb::ColumnFamily> {
    db.cf_handle(name)
        .ok_or_else(|| damage_error(format!("the database is damaged: it lacks the column family {name}")))
}

/// The last applied entry and the membership that a database contains.
fn load_applied(db: &DB) -> io::Result<(Option<LogId>, StoredMembership)> {
    let applied = codec::load_row::<LogIdRow>(db, RAFT, KEY_APPLIED)?.map(LogId::from);
    let membership =
        codec::load_row(db, RAFT, KEY_MEMBERSHIP)?.map(StoredMembershipRow::into_stored_membership);
    Ok((applied, membership.transpose()?.unwrap_or_default()))
}

/// The live directory that `CURRENT` names; `None` if there is no state yet. A damaged `CURRENT` is an error: if it
/// counted as missing, the master would start with an empty state and delete the old one as unfinished.
pub(crate) fn current_live_directory(dir: &Path) -> io::Result<Option<String>> {
    let pointer = dir.join(CURRENT);
    let Some(name) = none_if_absent(&pointer, fs::read_to_string(&pointer))? else { return Ok(None) };
    // Accept only names that this module creates. A damaged file could contain an empty name, which would
    // mean the parent directory.
    let serial = name.strip_prefix("live-").and_then(|serial| serial.parse::<u64>().ok());
    let is_ours = serial.is_some_and(|serial| name == format!("live-{serial}"));
    let database = dir.join(&name).join(CURRENT);
    if is_ours && none_if_absent(&database, fs::metadata(&database))?.is_some_and(|file| file.is_file()) {
        return Ok(Some(name));
    }
    let dir = dir.display();
    Err(damage_error(format!(
        "{dir}/CURRENT is damaged: it names the database directory {name:?}, which does not exist"
    )))
}

/// Syncs a directory, which makes its names durable.
pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    super::failure::sync_file(&File::open(path)?)
}

impl StateStore {
    /// Opens or creates the state in `dir`, and deletes unfinished checkpoints and states.
    pub(crate) fn open(dir: &Path, block_cache_bytes: usize, workers: &Workers) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        // Don't use RocksDB's LRU cache: it is divided into many small shards. The Bloom filter of a database file with
        // a million rows is too large for one shard, so every read would load the filter from the disk.
        let cache = Cache::new_hyper_clock_cache(block_cache_bytes, 0);
        let current = current_live_directory(dir)?;
        let (checkpoint, serial) = clean_up_and_open_checkpoint(dir, current.as_deref())?;
        let open = if current.is_some() { Open::Existing } else { Open::Create };
        let name = current.unwrap_or_else(|| format!("live-{serial}"));
        let path = dir.join(&name);
        let db = open_db(&path, open, &cache, workers)?;
        replace_file(&dir.join(CURRENT), name.as_bytes())?;
        let applied = load_applied(&db)?;
        Ok(Self {
            dir: dir.to_owned(),
            cache,
            workers: workers.clone(),
            live: RwLock::new(Arc::new(LiveDatabase::new(db, DeletableDir::kept(path, "an old state")))),
            snapshot: Mutex::default(),
            applied: RwLock::new(applied),
            checkpoint: Mutex::new(checkpoint),
            building: Mutex::new(()),
            serial: AtomicU64::new(serial + 1),
            flush: BackgroundFlush::default(),
            comparisons: Comparisons::default(),
            poison: Arc::default(),
            activity: DiskActivity::default(),
        })
    }

    pub(crate) fn check_tables(&self) -> io::Result<()> {
        check_tables(&self.live_database().db)
    }

    pub(crate) fn workers(&self) -> &Workers {
        &self.workers
    }

    pub(crate) fn live_database(&self) -> Arc<LiveDatabase> {
        self.live.read().clone()
    }

    pub(crate) fn view(&self) -> ReadView {
        let mut shared = self.snapshot.lock();
        let live = self.live_database();
        shared.take_if(|snapshot| !snapshot.is_newest_of(&live));
        let snapshot = shared.get_or_insert_with(|| Arc::new(SharedSnapshot::new(live)));
        ReadView::new(snapshot.clone(), self.poison.clone())
    }

    /// Called after each change, because a snapshot keeps overwritten rows and a replaced database from being deleted.
    fn release_snapshot(&self) {
        *self.snapshot.lock() = None;
    }

    pub(crate) fn last_applied(&self) -> (Option<LogId>, StoredMembership) {
        self.applied.read().clone()
    }

    /// Whether a checkpoint is being built or installed.
    pub(crate) fn is_building(&self) -> bool {
        self.building.is_locked()
    }

    pub(crate) fn checkpoint(&self) -> Option<CheckpointHandle> {
        self.checkpoint.lock().clone()
    }

    /// Writes the changes of some entries, up to `last`, atomically.
    pub(crate) fn write(
        &self,
        writes: &Writes,
        last: LogId,
        membership: Option<StoredMembership>,
    ) -> io::Result<()> {
        // Don't write after a failed read: the changes may be based on wrong data.
        self.poison.check()?;
        let live = self.live_database();
        let mut batch = WriteBatch::default();
        for (table, key, value) in writes.iter() {
            let table = column_family(&live.db, table.name())?;
            match value {
                Some(value) => batch.put_cf(table, key, value),
                None => batch.delete_cf(table, key),
            }
        }
        let raft = column_family(&live.db, RAFT)?;
        batch.put_cf(raft, KEY_APPLIED, codec::to_disk(&LogIdRow::from(&last)));
        if let Some(membership) = &membership {
            batch.put_cf(raft, KEY_MEMBERSHIP, codec::to_disk(&StoredMembershipRow::from(membership)));
        }
        self.poison.record_if_error(fault::try_at("raft::state::before_write"))?;
        self.poison
            .record_if_error(live.server_rows.around_write(writes, || live.db.write_without_wal(batch)))?;
        live.rows.lock().update(writes);
        self.release_snapshot();
        fault::at("raft::state::written");
        let before = self.applied.read().0.map_or(0, |before| before.index);
        if before / FLUSH_ENTRIES != last.index / FLUSH_ENTRIES
            && Compaction::for_workers(&self.workers) == Compaction::Automatic
        {
            self.poison.record_if_error(self.flush.begin(live, self.poison.clone()))?;
        }
        let mut applied = self.applied.write();
        applied.0 = Some(last);
        if let Some(membership) = membership {
            applied.1 = membership;
        }
        Ok(())
    }

    fn next_serial(&self) -> u64 {
        self.serial.fetch_add(1, Ordering::Relaxed)
    }

    /// Builds a checkpoint of the applied state (GFS §2.6.3). Entries can be applied meanwhile.
    pub(crate) fn build_checkpoint(&self) -> io::Result<CheckpointHandle> {
        let _building = self.building.lock();
        let (path, meta) = self.write_checkpoint()?;
        fault::try_at("raft::checkpoint::before_rename")?;
        self.publish_checkpoint(&path, &meta)
    }

    /// Builds a checkpoint for a backup. It is not sent to other masters. Its directory is deleted when the
    /// last handle is dropped.
    pub(crate) fn checkpoint_for_backup(&self) -> io::Result<CheckpointHandle> {
        let _building = self.building.lock();
        let checkpoint = open_checkpoint(&self.write_checkpoint()?.0)?;
        checkpoint.delete_on_drop();
        Ok(checkpoint)
    }

    pub(crate) fn wait_for_compactions(&self) -> io::Result<()> {
        let options = rocksdb::WaitForCompactOptions::default();
        self.live_database().db.wait_for_compact(&options).map_err(io::Error::other)
    }

    /// Builds a checkpoint in a temporary directory. If a crash leaves it behind, the next start deletes it.
    fn write_checkpoint(&self) -> io::Result<(PathBuf, SnapshotMeta)> {
        fault::try_at("raft::checkpoint::before_build")?;
        let path = self.dir.join(format!("building-{}", self.next_serial()));
        let live = self.live_database();
        if Compaction::for_workers(&self.workers) == Compaction::AtCheckpoints {
            // This call reports no errors. If it fails, the checkpoint is still correct, but has more files.
            for name in column_family_names() {
                live.db.compact_range_cf(column_family(&live.db, name)?, None::<&[u8]>, None::<&[u8]>);
            }
        }
        // RocksDB flushes all changes first, so the state on the disk is at least as new as the checkpoint.
        let checkpoint = rocksdb::checkpoint::Checkpoint::new(&live.db).map_err(io::Error::other)?;
        checkpoint.create_checkpoint(&path).map_err(io::Error::other)?;
        let previous = self.checkpoint();
        let meta = checkpoint::sync_and_write_manifest(&path, previous.as_ref())?;
        Ok((path, meta))
    }

    /// Renames the directory of a finished checkpoint, and makes it the newest checkpoint.
    fn publish_checkpoint(&self, path: &Path, meta: &SnapshotMeta) -> io::Result<CheckpointHandle> {
        let index = super::log::next_index(meta.last_log_id);
        let name = self.dir.join(format!("checkpoint-{index}-{}", self.next_serial()));
        fs::rename(path, &name)?;
        fault::try_at("raft::checkpoint::renamed")?;
        sync_dir(&self.dir)?;
        let handle = open_checkpoint(&name)?;
        if let Some(old) = self.checkpoint.lock().replace(handle.clone()) {
            // The old checkpoint's directory is deleted when its last transfer ends.
            old.delete_on_drop();
        }
        Ok(handle)
    }

    /// Creates a directory for a checkpoint that the leader sends.
    pub(crate) fn create_receive_dir(&self) -> io::Result<PathBuf> {
        let path = self.dir.join(format!("receive-{}", self.next_serial()));
        fs::create_dir(&path)?;
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gfs_state::View;

    #[test]
    fn state_with_damaged_current_file_is_not_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let open = || StateStore::open(dir.path(), 1 << 20, &Workers::Threads);
        drop(open().unwrap());
        let pointer = dir.path().join(CURRENT);
        let name = fs::read_to_string(&pointer).unwrap();
        for damaged in ["", ".", "./", "live-", &format!("./{name}"), &format!("{name}/../{name}"), "live-9"]
        {
            fs::write(&pointer, damaged).unwrap();
            assert!(open().is_err(), "{damaged:?}");
            assert!(dir.path().join(&name).join(CURRENT).is_file(), "{damaged:?} deletes the state");
        }
        fs::write(&pointer, &name).unwrap();
        open().unwrap();
    }

    #[test]
    fn tombstones_are_compacted_away() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(&dir.path().join("state"), 1 << 20, &Workers::Threads).unwrap();
        let live = store.live_database();
        for table in STEPPED_OVER.map(Table::name) {
            let rows = column_family(&live.db, table).unwrap();
            let keys = || (0..10_000_u64).map(u64::to_be_bytes);
            keys().for_each(|key| live.db.put_cf(rows, key, b"row").unwrap());
            live.db.flush_cf(rows).unwrap();
            keys().for_each(|key| live.db.delete_cf(rows, key).unwrap());
            live.db.flush_cf(rows).unwrap();
            live.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
            let files = live.db.live_files().unwrap();
            let of_table = files.iter().filter(|file| file.column_family_name == table);
            assert_eq!(of_table.map(|file| file.num_deletions).sum::<u64>(), 0, "{table}");
        }
    }

    #[test]
    fn state_is_flushed_after_many_small_entries() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(&dir.path().join("state"), 1 << 20, &Workers::Threads).unwrap();
        let live = store.live_database();
        let files_after = |index| {
            store
                .write(&Writes::default(), LogId::new(crate::storage::types::LogLeader::new(1), index), None)
                .unwrap();
            store.flush.wait_until_begun();
            live.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
            live.db.live_files().unwrap().len()
        };
        assert_eq!([FLUSH_ENTRIES - 1, FLUSH_ENTRIES + 1, FLUSH_ENTRIES + 2].map(files_after), [0, 1, 1]);
    }

    #[test]
    fn reading_many_tombstones_flushes_the_buffer() {
        let dir = tempfile::tempdir().unwrap();
        let store = StateStore::open(&dir.path().join("state"), 1 << 20, &Workers::Threads).unwrap();
        let live = store.live_database();
        for table in STEPPED_OVER {
            let rows = column_family(&live.db, table.name()).unwrap();
            let change = |change: &dyn Fn(&mut WriteBatch, [u8; 4])| {
                let mut batch = WriteBatch::default();
                (0..=READ_REMOVALS_MAX).for_each(|key| change(&mut batch, key.to_be_bytes()));
                live.db.write_without_wal(batch).unwrap();
            };
            change(&|batch, key| batch.put_cf(rows, key, b"row"));
            change(&|batch, key| batch.delete_cf(rows, key));
            let removals = || {
                let in_buffer = "rocksdb.num-deletes-active-mem-table";
                live.db.property_int_value_cf(rows, in_buffer).unwrap().unwrap()
            };
            assert!(removals() > READ_REMOVALS_MAX.into());
            assert_eq!(store.view().scan(table, &[0], &[0xff], 1), []);
            // RocksDB notices the tombstones at the next write, and starts another buffer at the write after that.
            for _ in 0..2 {
                let mut next = WriteBatch::default();
                next.put_cf(rows, [0xff], b"row");
                live.db.write_without_wal(next).unwrap();
            }
            live.db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
            assert_eq!(removals(), 0, "{table:?}");
        }
    }
}
