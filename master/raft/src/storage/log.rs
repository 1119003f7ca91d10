//! The operation log on disk: one RocksDB, one writer thread, group commit (GFS §2.6.3).
//!
//! All changes of the log go through one queue and one write-ahead log, in the order in which openraft made them.
//! If a vote and an append reached the disk in another order, acknowledged entries could be lost.

mod read;
mod size;
mod tail;
mod torn_writes;
mod write;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use gfs_proto::files::none_if_absent;
use gfs_proto::net::blocking;
use gfs_proto::work::Workers;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use parking_lot::{Mutex, RwLock};
use rocksdb::{
    BlockBasedOptions, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, IteratorMode, Options,
};
use tokio::sync::{mpsc, oneshot};

use super::activity::DiskActivity;
use super::codec::{self, EntryRow, LogIdRow, VoteRow};
use super::failure::{StoreFailure, damaged_log_error};
use super::poison::Poison;
use super::store::{column_family, preallocate_less_in_simulation};
use super::table_check::check_tables;
use super::types::{Entry, LogId, TypeConfig, Vote};
use crate::fault;
use size::LogSize;
use tail::LogTail;
use write::LogCommand;

pub(crate) use read::LogReader;
pub(crate) use tail::next_index;

const LOG_TARGET: &str = "gfs_master::raft::storage::log";

/// Column family of the entries: index (8 bytes, big-endian) to entry.
const ENTRIES: &str = "log";
/// Column family of the vote, the log's owner (a master), and the ids of the last purged and committed entries.
const META: &str = "meta";
const KEY_VOTE: &[u8] = b"vote";
const KEY_PURGED: &[u8] = b"last_purged";
const KEY_COMMITTED: &[u8] = b"committed";
const KEY_OWNER: &[u8] = b"owner";
/// Without this file RocksDB treats a directory as empty.
const CURRENT: &str = "CURRENT";

/// Size of one write buffer. RocksDB uses at most three.
const WRITE_BUFFER_BYTES: usize = 32 << 20;
/// Maximum total size of the write-ahead log files. Above it, RocksDB flushes the data that the oldest file holds.
/// Without it they would reach RocksDB's default limit of 1.3 GiB, more than masters keep free (decision 0025): a
/// file is kept until the votes in it are flushed, and the rare votes take months to fill their write buffer.
const WAL_BYTES_MAX: u64 = 96 << 20;
/// Size of the cache for entries read from the disk. It is small, because only lagging members need old entries.
const BLOCK_CACHE_BYTES: usize = 8 << 20;
/// Maximum number of commands queued for the writer; openraft waits when the queue is full.
const QUEUE_MAX: usize = 4096;

pub(crate) struct LogStore {
    shared: Arc<SharedLog>,
    writer: Writer,
    first_entry_delay: Option<FirstEntryDelay>,
}

/// How long the log holds back the first entry of each term in which its own master leads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstEntryDelay {
    pub(crate) own_id: u64,
    pub length: std::time::Duration,
}

/// The queue of the writer thread. Dropping the `Writer` waits until all queued commands are written: RocksDB
/// aborts a process that exits while a database is in use.
#[derive(Debug)]
struct Writer {
    /// `None` only while the store is being dropped.
    queue: Option<mpsc::Sender<LogCommand>>,
    /// `None` in simulations: there a task writes the log, and ends with the runtime.
    thread: Option<JoinHandle<()>>,
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.queue = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!(target: LOG_TARGET, "the log's writer panicked");
        }
    }
}

/// State shared by the writer thread, the readers and the store.
pub(crate) struct SharedLog {
    db: DB,
    /// Dropped after `db`. A weak reference to the log itself is dead already while RocksDB still closes its files.
    pub(crate) while_open: Arc<()>,
    /// The log's first and last index and its newest entries, including those not yet on the disk. Locked
    /// briefly; the only disk access under the lock is opening a RocksDB iterator.
    tail: RwLock<LogTail>,
    /// The vote on the disk, set after the sync.
    vote: Mutex<Option<Vote>>,
    /// The newest vote, durable or not.
    newest_vote: Mutex<Option<Vote>>,
    /// The last committed entry. It is written with the next batch, without a sync of its own. If a crash leaves an
    /// older value on the disk, some entries are merely applied later after the restart.
    committed: Mutex<Option<LogId>>,
    pub(crate) poison: Arc<Poison>,
    /// The batches of the writer.
    pub(crate) activity: DiskActivity,
    /// The beginning and the end of the last sync that was slow.
    slow_sync: Mutex<Option<std::ops::Range<tokio::time::Instant>>>,
    /// Additional duration of each sync. Tests set it to simulate a slow disk.
    pub(crate) sync_takes: Mutex<std::time::Duration>,
    /// RocksDB's options, through which its statistics are read.
    #[cfg(test)]
    options: Options,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum IfMissing {
    /// This is the first start: create the log.
    Create,
    /// The member has started before, so its votes and acknowledged entries are lost: refuse to open.
    Refuse,
}

fn lost_log_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::NotFound,
        "the log is lost: this master has run before, but its Raft log is missing or empty",
    )
}

/// Whether the error is that of a log that is lost, and not an `ENOENT` of the system, which may pass.
pub(crate) fn is_lost_log(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound && error.raw_os_error().is_none()
}

fn check_log_exists(dir: &Path) -> io::Result<()> {
    let path = dir.join(CURRENT);
    none_if_absent(&path, std::fs::metadata(&path))?.map(drop).ok_or_else(lost_log_error)
}

fn db_options(if_missing: IfMissing) -> Options {
    let mut options = Options::default();
    options.create_if_missing(if_missing == IfMissing::Create);
    options.create_missing_column_families(if_missing == IfMissing::Create);
    // RocksDB's default mode silently drops synced entries after a flipped bit. The mode below refuses to open the log
    // instead. `storage/log/torn_writes.rs` finds the damage that this mode overlooks, and repairs the log after
    // power cuts.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    options.set_use_fsync(false);
    options.set_max_open_files(256);
    options.set_keep_log_file_num(4);
    options.set_max_log_file_size(4 << 20);
    options.set_log_level(rocksdb::LogLevel::Warn);
    #[cfg(test)]
    options.enable_statistics();
    options
}

fn synced_write() -> rocksdb::WriteOptions {
    let mut options = rocksdb::WriteOptions::default();
    options.set_sync(true);
    options
}

fn table_options() -> Options {
    let mut block = BlockBasedOptions::default();
    block.set_block_cache(&rocksdb::Cache::new_lru_cache(BLOCK_CACHE_BYTES));
    let mut options = Options::default();
    options.set_block_based_table_factory(&block);
    options.set_write_buffer_size(gfs_proto::memory::part_of_limit(16, 2 << 20..=WRITE_BUFFER_BYTES));
    options.set_max_write_buffer_number(3);
    options.set_compression_type(DBCompressionType::Lz4);
    options
}

/// Checks the database's write-ahead log, then opens the database. If a power cut has torn the last write, that
/// write is cut off: it was not synced, so it was not acknowledged.
fn open_db(dir: &Path, options: &Options) -> io::Result<DB> {
    torn_writes::check_and_repair(dir)?;
    let families = [ENTRIES, META].map(|name| ColumnFamilyDescriptor::new(name, table_options()));
    DB::open_cf_descriptors(options, dir, families).map_err(|error| {
        let is_damaged = StoreFailure::of(error.as_ref()) == StoreFailure::Damage;
        if is_damaged { damaged_log_error(error) } else { io::Error::other(error) }
    })
}

impl LogStore {
    pub(crate) fn check_tables(&self) -> io::Result<()> {
        check_tables(&self.shared.db)
    }

    /// Opens or creates the log in `dir`. A log of another owner is refused. A thread writes the log; in
    /// simulations, a task does.
    pub(crate) fn open(dir: &Path, owner: &str, workers: &Workers) -> io::Result<Self> {
        Self::open_with(IfMissing::Create, dir, owner, workers)
    }

    /// Opens the log of a member that has started before. Fails with [`io::ErrorKind::NotFound`] if the log is lost.
    pub(crate) fn reopen(dir: &Path, owner: &str, workers: &Workers) -> io::Result<Self> {
        // Check this before RocksDB opens the directory. If a volume is not mounted, RocksDB would leave
        // files in its mount point.
        check_log_exists(dir)?;
        Self::open_with(IfMissing::Refuse, dir, owner, workers)
    }

    /// Durably gives the log in `dir` a new owner and a new vote. The master must be stopped.
    pub(crate) fn set_owner_and_vote(dir: &Path, owner: &str, vote: &Vote) -> io::Result<()> {
        let db = open_db(dir, &db_options(IfMissing::Create))?;
        let mut batch = rocksdb::WriteBatch::default();
        batch.put_cf(column_family(&db, META)?, KEY_OWNER, owner);
        batch.put_cf(column_family(&db, META)?, KEY_VOTE, codec::to_disk(&VoteRow::from(vote)));
        db.write_opt(batch, &synced_write()).map_err(io::Error::other)
    }

    /// The owner of the log in `dir`. Fails with [`io::ErrorKind::NotFound`] if there is no log.
    pub(crate) fn owner(dir: &Path) -> io::Result<String> {
        check_log_exists(dir)?;
        let db = open_db(dir, &db_options(IfMissing::Refuse))?;
        let owner = db.get_cf(column_family(&db, META)?, KEY_OWNER).map_err(io::Error::other)?;
        String::from_utf8(owner.ok_or_else(lost_log_error)?).map_err(|_| {
            codec::invalid_data("the Raft log's record of which master it belongs to is not valid UTF-8")
        })
    }

    fn open_with(if_missing: IfMissing, dir: &Path, owner: &str, workers: &Workers) -> io::Result<Self> {
        let mut options = db_options(if_missing);
        preallocate_less_in_simulation(&mut options, workers);
        let db = open_db(dir, &options)?;
        check_or_store_owner(&db, owner, if_missing)?;
        let (vote, committed, tail) = load_vote_and_tail(&db)?;
        let shared = Arc::new(SharedLog {
            db,
            while_open: Arc::default(),
            tail: RwLock::new(tail),
            vote: Mutex::new(vote),
            newest_vote: Mutex::new(vote),
            committed: Mutex::new(committed),
            poison: Arc::default(),
            activity: DiskActivity::default(),
            slow_sync: Mutex::default(),
            sync_takes: Mutex::default(),
            #[cfg(test)]
            options,
        });
        let (queue, commands) = mpsc::channel(QUEUE_MAX);
        let writes = shared.clone();
        let thread = match workers {
            Workers::Threads => {
                let writer = std::thread::Builder::new().name("log-writer".into());
                Some(writer.spawn(move || write::run_writer(&writes, commands))?)
            }
            Workers::Inline(pace) => {
                tokio::spawn(write::run_writer_task(writes, commands, pace.clone()));
                None
            }
        };
        Ok(Self { shared, writer: Writer { queue: Some(queue), thread }, first_entry_delay: None })
    }

    pub(crate) fn delay_first_entries(&mut self, delay: FirstEntryDelay) {
        self.first_entry_delay = Some(delay);
    }

    /// Guard successor_does_not_wait: each term begins with a blank entry. Until that is in the leader's log, no master
    /// can commit anything in this term.
    async fn wait_if_own_term_begins(&self, entries: &[Entry]) {
        if let Some(delay) = self.first_entry_delay
            && entries.iter().any(|entry| matches!(entry.payload, openraft::EntryPayload::Blank))
            && self.shared.newest_vote.lock().is_some_and(|vote| vote.leader_id.voted_for == delay.own_id)
        {
            tokio::time::sleep(delay.length).await;
        }
    }

    /// Number of syncs of the database's write-ahead log.
    #[cfg(test)]
    pub(crate) fn syncs(&self) -> u64 {
        self.shared.options.get_ticker_count(rocksdb::statistics::Ticker::WalFileSynced)
    }

    /// The state that the store shares with its readers. Readers may outlive the store.
    pub(crate) fn shared(&self) -> &Arc<SharedLog> {
        &self.shared
    }

    async fn send(&self, command: LogCommand) -> io::Result<()> {
        let sent = match &self.writer.queue {
            Some(queue) => queue.send(command).await.is_ok(),
            None => false,
        };
        if sent { Ok(()) } else { Err(self.shared.poison.record_failure("the Raft log writer has stopped")) }
    }
}

impl SharedLog {
    /// Whether this vote is on the disk and is still the newest vote.
    pub(crate) fn is_newest_durable_vote(&self, vote: &Vote) -> bool {
        let durable = self.vote.lock().as_ref() == Some(vote);
        durable && self.newest_vote.lock().as_ref() == Some(vote)
    }
    /// Stops this master if these entries of the leader take the place of committed ones. That happens only if a majority has lost
    /// entries that their disks had synced. This log is then the last copy, and must stay as it is.
    // Guard committed_overwritten
    pub(crate) fn check_leader_has_committed_entries(
        &self,
        leader: &Vote,
        mut ids: impl Iterator<Item = LogId>,
    ) -> io::Result<()> {
        // A deposed leader may lack entries of an earlier term that its successor has committed. openraft refuses its message.
        if self.newest_vote.lock().is_some_and(|newest| newest.leader_id.term > leader.leader_id.term) {
            return Ok(());
        }
        let Some(committed) = *self.committed.lock() else { return Ok(()) };
        match ids.find(|id| id.leader_id > committed.leader_id && id.index <= committed.index) {
            None => Ok(()),
            Some(other) => Err(self.poison.record_failure(format!(
                "the leader lacks acknowledged changes that this master has, at least the log entries {} to {}: the disk of \
                 another master has lost data. Keep this master's data directory. To get the missing changes back, and lose all changes made since, stop all \
                 masters and run `gfs master recover` on this directory. To give up the missing changes instead, start this master with an empty directory and --join",
                other.index, committed.index
            ))),
        }
    }
    /// Whether this entry is in the log and on the disk.
    pub(crate) fn has_durable_entry(&self, id: LogId) -> io::Result<bool> {
        if let Some(has) = self.tail.read().has_durable_entry(id) {
            return Ok(has);
        }
        let read = |entries| self.db.get_cf(entries, id.index.to_be_bytes()).map_err(io::Error::other);
        let row = blocking(|| column_family(&self.db, ENTRIES).and_then(read));
        match self.poison.record_if_error(row)? {
            Some(row) => Ok(codec::from_disk::<EntryRow>(row)?.into_entry()?.log_id == id),
            None => Ok(false),
        }
    }
    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        self.tail.read().last_log_id()
    }
    /// If the log is larger than `bytes_max`: the index of the last entry to purge, so that about half of
    /// `bytes_max` is left.
    pub(crate) fn purge_index_if_too_large(&self, bytes_max: u64) -> Option<u64> {
        self.tail.read().purge_index_if_too_large(bytes_max)
    }
}

fn check_or_store_owner(db: &DB, owner: &str, if_missing: IfMissing) -> io::Result<()> {
    let meta = column_family(db, META)?;
    match db.get_cf(meta, KEY_OWNER).map_err(io::Error::other)? {
        Some(found) if found == owner.as_bytes() => Ok(()),
        Some(found) => {
            let found = String::from_utf8_lossy(&found).into_owned();
            Err(codec::invalid_data(&format!("the Raft log belongs to {found}, not to {owner}")))
        }
        // The owner is written before the first vote, so a log without an owner contains no votes. If this
        // member has started before, its votes are lost.
        None if if_missing == IfMissing::Refuse => Err(lost_log_error()),
        None => db.put_cf_opt(meta, KEY_OWNER, owner, &synced_write()).map_err(io::Error::other),
    }
}

fn load_vote_and_tail(db: &DB) -> io::Result<(Option<Vote>, Option<LogId>, LogTail)> {
    let id = |key| codec::load_row::<LogIdRow>(db, META, key).map(|row| row.map(LogId::from));
    let vote = codec::load_row::<VoteRow>(db, META, KEY_VOTE)?.map(Vote::from);
    let purged: Option<LogId> = id(KEY_PURGED)?;
    let mut last = purged;
    if let Some(row) = db.iterator_cf(column_family(db, ENTRIES)?, IteratorMode::End).next() {
        let (_, bytes) = row.map_err(io::Error::other)?;
        let entry: Entry = codec::from_disk::<EntryRow>(bytes.into_vec())?.into_entry()?;
        last = last.max(Some(entry.log_id));
    }
    // openraft refuses to start if the committed entry is beyond the end of the log, so use the log's last entry then.
    // If that one is of another term than the committed entry, it may be uncommitted: use the last purged entry.
    let committed: Option<LogId> = id(KEY_COMMITTED)?;
    let committed = match (committed, last) {
        (Some(stored), Some(end)) if stored > end && stored.leader_id != end.leader_id => purged,
        _ => committed.min(last),
    };
    let sizes = LogSize::estimate_from_disk(db, next_index(purged), next_index(last))?;
    Ok((vote, committed, LogTail::new(purged, last, sizes)))
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        self.shared.poison.check()?;
        let tail = self.shared.tail.read();
        Ok(LogState { last_purged_log_id: tail.last_purged(), last_log_id: tail.last_log_id() })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader::new(self.shared.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.shared.poison.check()?;
        fault::try_at("raft::log::before_vote")?;
        *self.shared.newest_vote.lock() = Some(*vote);
        let (done, durable) = oneshot::channel();
        self.send(LogCommand::Vote { vote: *vote, done }).await?;
        let saved = durable
            .await
            .map_err(|_| self.shared.poison.record_failure("the Raft log writer has stopped"))?;
        saved?;
        assert!(self.shared.is_newest_durable_vote(vote), "a vote is answered before it is durable");
        fault::try_at("raft::log::vote_saved")
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        *self.shared.committed.lock() = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(*self.shared.committed.lock())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        self.shared.poison.check()?;
        fault::try_at("raft::log::before_append")?;
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.wait_if_own_term_begins(&entries).await;
        let row = |entry: &Entry| (entry.log_id.index, codec::to_disk(&EntryRow::from(entry)));
        let rows = entries.iter().map(row).collect();
        let generation = self.shared.tail.write().append(entries)?;
        self.send(LogCommand::Append { rows, generation, callback }).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        self.shared.poison.check()?;
        fault::try_at("raft::log::before_truncate")?;
        let Some((from, until)) = self.shared.tail.write().truncate_after(last) else { return Ok(()) };
        self.send(LogCommand::Delete { from, until }).await
    }

    async fn purge(&mut self, id: LogId) -> Result<(), io::Error> {
        self.shared.poison.check()?;
        fault::try_at("raft::log::before_purge")?;
        let Some(from) = self.shared.tail.write().purge(id) else { return Ok(()) };
        self.send(LogCommand::Purge { from, id }).await
    }
}
