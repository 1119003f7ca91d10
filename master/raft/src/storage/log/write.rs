//! The log's writer: takes all queued commands, writes them as one batch, syncs once, then answers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::work::Pace;
use openraft::storage::IOFlushed;
use rocksdb::WriteBatch;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::{ENTRIES, KEY_COMMITTED, KEY_PURGED, KEY_VOTE, META, SharedLog, column_family};
use crate::fault;
use crate::storage::codec::{self, LogIdRow, VoteRow};
use crate::storage::types::{LogId, TypeConfig, Vote};

const LOG_TARGET: &str = "gfs_master::raft::storage::log::write";

/// Maximum number of commands in a batch.
const BATCH_COMMANDS_MAX: usize = 4096;
/// A batch that has reached this size takes no more commands.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// A batch that takes longer than this to write and sync is remembered, for the spans of the calls that have waited for
/// it.
const SLOW_SYNC: Duration = Duration::from_millis(5);

pub(crate) enum LogCommand {
    /// Adds encoded entries, each with its index. `generation` is the number of truncations before this
    /// command. The callback runs when the entries are durable.
    Append { rows: Vec<(u64, Vec<u8>)>, generation: u64, callback: IOFlushed<TypeConfig> },
    /// Removes the entries `from..until`, durably.
    Delete { from: u64, until: u64 },
    /// Removes the entries `from..=id.index`, durably.
    Purge { from: u64, id: LogId },
    /// Sets the vote; answers when it is durable.
    Vote { vote: Vote, done: oneshot::Sender<io::Result<()>> },
}

/// A caller that waits for a batch to be durable.
enum Waiter {
    Append(IOFlushed<TypeConfig>),
    Vote(Vote, oneshot::Sender<io::Result<()>>),
}

#[derive(Default)]
struct Batch {
    writes: WriteBatch,
    commands: usize,
    waiters: Vec<Waiter>,
    /// For each append: the number of truncations before it, and the index after its last entry.
    written: Vec<(u64, u64)>,
    /// First and last index of the purged entries.
    purged: Option<(u64, u64)>,
}

/// Writes queued commands until the store is dropped.
pub(crate) fn run_writer(shared: &SharedLog, mut commands: mpsc::Receiver<LogCommand>) {
    let _guard = shared.poison.panic_guard();
    let mut committed = *shared.committed.lock();
    while let Some(command) = commands.blocking_recv() {
        let _operation = shared.activity.begin();
        write_next_batch(shared, command, &mut commands, &mut committed);
    }
    let last = *shared.committed.lock();
    if last != committed
        && shared.poison.check().is_ok()
        && let Err(error) = Batch::default().write(shared, last, &mut committed)
    {
        shared.poison.record_failure(error);
    }
}

/// Like [`run_writer`], but as a task, for simulations. Each batch waits as long as a disk might take. The task ends
/// with the store or the runtime.
pub(crate) async fn run_writer_task(
    shared: Arc<SharedLog>,
    mut commands: mpsc::Receiver<LogCommand>,
    pace: Pace,
) {
    let mut committed = *shared.committed.lock();
    while let Some(command) = commands.recv().await {
        let _operation = shared.activity.begin();
        tokio::time::sleep(pace()).await;
        write_next_batch(&shared, command, &mut commands, &mut committed);
    }
}

/// Writes one batch: this command and those that are queued behind it.
fn write_next_batch(
    shared: &SharedLog,
    first: LogCommand,
    commands: &mut mpsc::Receiver<LogCommand>,
    committed: &mut Option<LogId>,
) {
    let mut batch = Batch::default();
    // Read the committed index before taking commands from the queue. Entries up to it were queued earlier, so they
    // are in this batch or an earlier one, and the index on disk is never ahead of the entries on disk.
    let now = *shared.committed.lock();
    let mut result = batch.add(shared, first);
    while result.is_ok()
        && !batch.is_full()
        && let Ok(command) = commands.try_recv()
    {
        result = batch.add(shared, command);
    }
    // If the batch is full, some entries up to `now` may still be queued, so keep the previous committed index.
    let now = if batch.is_full() { *committed } else { now };
    let began = Instant::now();
    let result = result
        .and_then(|()| shared.poison.check())
        .and_then(|()| batch.write(shared, now, committed))
        // Refuse all further work: after a failed sync the content of the disk is unknown, and a later
        // successful sync would not change that.
        .map_err(|error| shared.poison.record_failure(error));
    if began.elapsed() >= SLOW_SYNC {
        *shared.slow_sync.lock() = Some(began..Instant::now());
    }
    batch.finish_and_notify_waiters(shared, &result);
}

impl SharedLog {
    /// For how long a call that began to wait at this moment may have waited for this disk: for the sync that was
    /// running, and for its own.
    pub(crate) fn disk_time_since(&self, began: Instant) -> Duration {
        let sync = self.slow_sync.lock().clone().filter(|sync| sync.end > began);
        sync.map_or(Duration::ZERO, |sync| 2 * sync.end.duration_since(sync.start))
    }
}

impl Batch {
    fn is_full(&self) -> bool {
        self.commands >= BATCH_COMMANDS_MAX || self.writes.size_in_bytes() >= BATCH_BYTES_MAX
    }

    fn add(&mut self, shared: &SharedLog, command: LogCommand) -> io::Result<()> {
        self.commands += 1;
        let entries = column_family(&shared.db, ENTRIES)?;
        let meta = column_family(&shared.db, META)?;
        match command {
            LogCommand::Append { rows, generation, callback } => {
                if let (Some((first, _)), Some((last, _))) = (rows.first(), rows.last()) {
                    assert_eq!(last - first + 1, rows.len() as u64, "`LogTail::append` refuses gaps");
                    self.written.push((generation, last + 1));
                }
                for (index, row) in rows {
                    self.writes.put_cf(entries, index.to_be_bytes(), row);
                }
                self.waiters.push(Waiter::Append(callback));
            }
            LogCommand::Delete { from, until } => {
                assert!(from < until, "`LogTail::truncate_after` returns no empty range");
                self.writes.delete_range_cf(entries, from.to_be_bytes(), until.to_be_bytes());
            }
            LogCommand::Purge { from, id } => {
                self.writes.put_cf(meta, KEY_PURGED, codec::to_disk(&LogIdRow::from(&id)));
                self.writes.delete_range_cf(entries, from.to_be_bytes(), (id.index + 1).to_be_bytes());
                self.purged = Some((from, id.index));
            }
            LogCommand::Vote { vote, done } => {
                self.writes.put_cf(meta, KEY_VOTE, codec::to_disk(&VoteRow::from(&vote)));
                self.waiters.push(Waiter::Vote(vote, done));
            }
        }
        Ok(())
    }

    /// Writes the batch and the committed index, and syncs them unless the batch has no commands. Each batch must be
    /// durable before the next one is written: otherwise a power cut could damage the middle of the log, which
    /// `torn_writes.rs` can't repair. A purge must be durable too, because its files are deleted right afterwards.
    fn write(
        &mut self,
        shared: &SharedLog,
        now: Option<LogId>,
        committed: &mut Option<LogId>,
    ) -> io::Result<()> {
        if now != *committed
            && let Some(id) = &now
        {
            let row = codec::to_disk(&LogIdRow::from(id));
            self.writes.put_cf(column_family(&shared.db, META)?, KEY_COMMITTED, row);
        }
        assert!(self.commands > 0 || self.waiters.is_empty(), "a caller would be answered without a sync");
        fault::try_at("raft::log::before_write")?;
        shared.db.write(std::mem::take(&mut self.writes)).map_err(io::Error::other)?;
        fault::try_at("raft::log::before_sync")?;
        if self.commands > 0 {
            let delay = *shared.sync_takes.lock();
            if !delay.is_zero() {
                std::thread::sleep(delay);
            }
            shared.db.flush_wal(true).map_err(io::Error::other)?;
        }
        fault::try_at("raft::log::before_callback")?;
        *committed = now;
        Ok(())
    }

    fn finish_and_notify_waiters(self, shared: &SharedLog, result: &io::Result<()>) {
        let answer =
            || result.as_ref().copied().map_err(|error| io::Error::new(error.kind(), error.to_string()));
        if result.is_ok() {
            let mut tail = shared.tail.write();
            for (generation, next) in &self.written {
                tail.mark_written_and_evict(*generation, *next);
            }
        }
        for waiter in self.waiters {
            match waiter {
                Waiter::Append(callback) => callback.io_completed(answer()),
                Waiter::Vote(vote, done) => {
                    if result.is_ok() {
                        *shared.vote.lock() = Some(vote);
                    }
                    if done.send(answer()).is_err() {
                        tracing::debug!(target: LOG_TARGET, "the caller that saved a vote no longer waits for the answer");
                    }
                }
            }
        }
        if let (Ok(()), Some((from, until))) = (result, self.purged) {
            delete_purged_files(shared, from, until);
        }
    }
}

/// Removes files that contain only purged entries. Compaction removes the remaining purged entries.
fn delete_purged_files(shared: &SharedLog, from: u64, until: u64) {
    let dropped = column_family(&shared.db, ENTRIES).and_then(|entries| {
        let deleted = shared.db.delete_file_in_range_cf(entries, from.to_be_bytes(), until.to_be_bytes());
        deleted.map_err(io::Error::other)
    });
    if let Err(error) = dropped {
        tracing::debug!(target: LOG_TARGET, %error, "could not remove files of purged entries");
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::work::Workers;
    use openraft::EntryPayload;

    use super::*;
    use crate::storage::codec::EntryRow;
    use crate::storage::log::LogStore;
    use crate::storage::types::{EncodedProposal, Entry, LogLeader};

    fn id(index: u64) -> LogId {
        LogId::new(LogLeader::new(1), index)
    }

    fn append(index: u64, bytes: usize) -> LogCommand {
        let payload = EntryPayload::Normal(EncodedProposal(vec![0; bytes].into()));
        let row = codec::to_disk(&EntryRow::from(&Entry { log_id: id(index), payload }));
        LogCommand::Append { rows: vec![(index, row)], generation: 0, callback: IOFlushed::noop() }
    }

    #[test]
    fn queued_entries_are_not_recorded_as_committed() {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::open(dir.path(), "writer", &Workers::Threads).unwrap();
        let shared = log.shared();
        let noted = || {
            let row = shared.db.get_cf(column_family(&shared.db, META).unwrap(), KEY_COMMITTED).unwrap();
            row.map(|row| LogId::from(codec::from_disk::<LogIdRow>(row).unwrap()))
        };
        let (queue, mut commands) = mpsc::channel(1);
        let mut committed = None;
        // A quorum has committed the entries 0 and 1. Entry 0 alone fills a batch, so entry 1 stays in the queue.
        queue.try_send(append(1, 1)).unwrap();
        *shared.committed.lock() = Some(id(1));
        write_next_batch(shared, append(0, BATCH_BYTES_MAX), &mut commands, &mut committed);
        assert_eq!(noted(), None);
        let next = commands.try_recv().unwrap();
        write_next_batch(shared, next, &mut commands, &mut committed);
        assert_eq!(noted(), Some(id(1)));
        // The committed index may rise while a batch is collected, to an entry that is not in the batch.
        *shared.committed.lock() = Some(id(3));
        Batch::default().write(shared, Some(id(2)), &mut committed).unwrap();
        assert_eq!(noted(), Some(id(2)));
    }
}
