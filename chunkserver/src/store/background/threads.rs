//! The threads of a disk. The workers sync chunk files and write logged bytes into them; the keeper keeps the
//! log short.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use gfs_proto::fault;
use gfs_proto::work::{Pace, Workers};

use super::checkpoint;
use crate::store::disk::chunk::Chunk;
use crate::store::disk::state::{Disk, SMALL_RECORD_BYTES, put_back};
use crate::store::disk::work_queue::{Job, LAZY_PERIOD, WorkQueue};
use crate::store::formats::records::{Meta, Record};
use crate::store::log::AppendOptions;
use crate::store::log::segment::{Segment, segment_path};
use crate::store::log::sizes::SegmentSizes;
use crate::store::types::error::{Error, Result};
use crate::store::types::ticket::Completion;

/// Number of files that are synced in parallel. More would not make a disk faster.
const SYNC_THREADS: usize = 4;
/// A checkpoint is written when this many chunks have changed. A start after a crash writes their small contents again.
const CHANGED_CHUNKS_MAX: usize = 16_384;
/// With this many, a checkpoint is written as soon as the disk is idle. Fewer are not worth a table.
const CHANGED_CHUNKS_IDLE: usize = 256;
/// After this many rounds of the keeper without use, a chunk or a disk counts as idle.
const IDLE_ROUNDS: u64 = 5;

/// Bounds the memory of loaded chunks, and the work of a start after a crash.
#[derive(Default)]
struct Tidying {
    rounds: u64,
    /// The next sequence of the log at the last look.
    sequence: u64,
}

impl Tidying {
    fn run_round(&mut self, disk: &Arc<Disk>) {
        self.rounds += 1;
        let is_look_due = self.rounds.is_multiple_of(IDLE_ROUNDS);
        let sequence = disk.log.next_sequence();
        let is_idle = is_look_due && std::mem::replace(&mut self.sequence, sequence) == sequence;
        let changed = disk.dirty.lock().len();
        if changed >= if is_idle { CHANGED_CHUNKS_IDLE } else { CHANGED_CHUNKS_MAX }
            && let Err(error) = checkpoint::checkpoint(disk, checkpoint::CheckpointKind::Periodic)
        {
            tracing::debug!(disk = %disk.directory.display(), %error, "could not write a checkpoint");
        }
        if is_look_due {
            disk.unload_unused_chunks();
        }
    }
}

/// The threads of a disk, or the tasks that replace them.
pub(crate) enum DiskThreads {
    Running { keeper: JoinHandle<()>, syncing: Vec<JoinHandle<()>> },
    Tasks,
}

impl DiskThreads {
    /// Finishes the queued work and ends the threads.
    pub(crate) fn finish_and_stop(self, disk: &Arc<Disk>) {
        match self {
            Self::Running { .. } => self.stop(disk),
            Self::Tasks => while do_pending_work(disk) {},
        }
    }

    /// Ends the threads after they have finished the queued work. Without threads, the queued work is
    /// dropped, as in a crash.
    pub(crate) fn stop(self, disk: &Arc<Disk>) {
        let Self::Running { keeper, syncing } = self else { return };
        disk.work.stop_workers();
        let mut good = true;
        for thread in syncing {
            good &= thread.join().is_ok();
        }
        disk.work.stop_keeper();
        if !(good & keeper.join().is_ok()) {
            tracing::error!(disk = %disk.directory.display(), "a thread of this disk panicked");
        }
    }
}

pub(crate) fn start(disk: &Arc<Disk>) -> std::io::Result<DiskThreads> {
    if let Workers::Inline(pace) = &disk.options.workers {
        let weak = Arc::downgrade(disk);
        let make_room = move || {
            weak.upgrade()
                .is_some_and(|disk| disk.check_not_failed().is_ok() && make_room_in_log(&disk).is_ok())
        };
        disk.work.set_inline_make_room(Box::new(make_room));
        tokio::spawn(run_worker_task(Arc::downgrade(disk), disk.work.clone(), pace.clone()));
        tokio::spawn(run_keeper_task(Arc::downgrade(disk)));
        return Ok(DiskThreads::Tasks);
    }
    let spawn = |name: &str, run: fn(&Arc<Disk>)| {
        let disk = disk.clone();
        std::thread::Builder::new().name(name.into()).spawn(move || run(&disk))
    };
    let keeper = spawn("store-keeper", run_keeper)?;
    let syncing = (0..SYNC_THREADS).map(|_| spawn("store-sync", run_worker)).collect::<Result<_, _>>()?;
    Ok(DiskThreads::Running { keeper, syncing })
}

/// Does the workers' jobs in a task, after a simulated delay of the disk.
async fn run_worker_task(disk: Weak<Disk>, work: Arc<WorkQueue>, pace: Pace) {
    loop {
        work.wait_for_work().await;
        tokio::time::sleep(pace()).await;
        let Some(disk) = disk.upgrade() else { return };
        if do_pending_work(&disk) {
            work.wake_task();
        }
    }
}

/// Periodically writes checkpoints and commit marks. In simulations, this task replaces the keeper thread.
async fn run_keeper_task(disk: Weak<Disk>) {
    let mut tidying = Tidying::default();
    loop {
        tokio::time::sleep(LAZY_PERIOD).await;
        let Some(disk) = disk.upgrade() else { return };
        let room_wanted = false;
        checkpoint_and_log_marks(&disk, room_wanted);
        tidying.run_round(&disk);
    }
}

/// Writes one batch of the log, does the queued jobs, and makes room in the log if it is needed. Returns
/// whether anything was written or any job was done.
fn do_pending_work(disk: &Arc<Disk>) -> bool {
    let wrote = disk.log.write_one_batch();
    disk.log.run_callbacks();
    let (jobs, room_wanted) = disk.work.take_all_jobs();
    let worked = !jobs.is_empty();
    jobs.into_iter().for_each(|job| do_job(disk, job));
    if room_wanted {
        checkpoint_and_log_marks(disk, room_wanted);
    }
    wrote || worked
}

fn run_worker(disk: &Arc<Disk>) {
    while let Some(job) = disk.work.next_job() {
        do_job(disk, job);
    }
}

fn do_job(disk: &Arc<Disk>, job: Job) {
    match job {
        Job::Sync(chunk) => sync_for_waiters(disk, &chunk),
        Job::EarlySync(chunk) => {
            // A failed sync stops the disk, so the writer's own sync fails too.
            if let Err(error) = disk.sync_file(&chunk, chunk.state.lock()) {
                tracing::debug!(handle = %chunk.handle, %error, "could not sync a file early");
            }
            disk.work.early_syncs.lock().end_sync();
        }
        Job::EarlySyncStaged(file) => {
            // The file remembers a failure, so the piece's final sync fails too.
            if let Err(error) = file.sync_data() {
                drop(disk.fail("syncing a chunk", &error));
            }
            disk.work.early_syncs.lock().end_sync();
        }
        Job::WriteBack(chunk) => {
            chunk.write_back_queued.store(false, Ordering::SeqCst);
            if let Err(error) = disk.write_back_durable_overlays(&chunk, &mut chunk.state.lock()) {
                tracing::debug!(handle = %chunk.handle, %error, "could not write logged bytes to the file");
            }
        }
    }
}

/// Syncs a chunk's file once for all waiting mutations, logs the sync, and completes the mutations.
fn sync_for_waiters(disk: &Arc<Disk>, chunk: &Arc<Chunk>) {
    if let Err(error) = sync_and_log_for_waiters(disk, chunk) {
        let mut state = chunk.state.lock();
        state.sync_queued = false;
        let waiters = std::mem::take(&mut state.sync_waiters);
        drop(state);
        complete_waiters(waiters, &Err(error));
    }
}

fn sync_and_log_for_waiters(disk: &Arc<Disk>, chunk: &Arc<Chunk>) -> Result<()> {
    // Reserve log space before locking the chunk: a thread must not wait for space while it holds a chunk's lock.
    let mut permit = disk.log.reserve(SMALL_RECORD_BYTES)?;
    let mut state = chunk.state.lock();
    let waiters = std::mem::take(&mut state.sync_waiters);
    let adopted = state.meta.adopted;
    let through = state.meta.content.serial;
    let mut state = match disk.sync_file(chunk, state) {
        Ok(state) => state,
        Err(error) => {
            // Put the waiters back. The caller fails them after clearing `sync_queued`, so that later mutations
            // queue a new sync.
            chunk.state.lock().sync_waiters.extend(waiters);
            return Err(error);
        }
    };
    if state.removed || state.meta.adopted != adopted {
        // The chunk was removed, or a new grant has replaced its content.
        complete_waiters(waiters, &Err(Error::AdoptionOvertaken { handle: chunk.handle }));
    } else {
        let all = state.meta.content.serial == through;
        // Keep `has_unsynced_acks` if a mutation was applied during the sync: it may be acknowledged, yet unsynced.
        let promised = state.meta.has_unsynced_acks && !all;
        state.meta.has_unsynced_acks = promised;
        state.unsynced &= !all;
        let record = Record::Synced { handle: chunk.handle, through, promised };
        let done = Box::new(move |result| complete_waiters(waiters, &result));
        let options = AppendOptions { done: Some(done), ..AppendOptions::with_sync() };
        disk.log_record(chunk, &mut state, &mut permit, &record, options);
    }
    if state.sync_waiters.is_empty() {
        state.sync_queued = false;
    } else {
        disk.work.queue_sync(chunk.clone());
    }
    Ok(())
}

fn complete_waiters(waiters: Vec<Completion>, result: &Result<()>) {
    waiters.iter().for_each(|waiter| waiter.finish(result.clone()));
}

fn run_keeper(disk: &Arc<Disk>) {
    let mut tidying = Tidying::default();
    while let Some(room_wanted) = disk.work.wait_for_keeper_work() {
        checkpoint_and_log_marks(disk, room_wanted);
        tidying.run_round(disk);
    }
}

fn checkpoint_and_log_marks(disk: &Arc<Disk>, room_wanted: bool) {
    if disk.check_not_failed().is_err() {
        return;
    }
    if (room_wanted || disk.log.wants_checkpoint())
        && let Err(error) = make_room_in_log(disk)
    {
        tracing::warn!(disk = %disk.directory.display(), %error, "could not free space in the write-ahead log");
    }
    // If too many open files have unsynced bytes, make a checkpoint. It syncs them all together, which costs less
    // than syncing and closing one of them for each file that is opened.
    if disk.open_files.wants_sync()
        && let Err(error) = checkpoint::checkpoint(disk, checkpoint::CheckpointKind::Periodic)
    {
        tracing::warn!(disk = %disk.directory.display(), %error, "could not sync the open chunk files");
    }
    log_pending_marks(disk);
    if disk.wants_probe.swap(false, Ordering::Relaxed)
        && let Ok(Some(mut permit)) = disk.log.try_reserve(SMALL_RECORD_BYTES)
    {
        disk.log.append(
            &mut permit,
            Record::Forget { clients: Vec::new() }.encode(),
            AppendOptions::with_sync(),
        );
    }
}

/// Adds a segment if the limit allows it. Otherwise frees segments by a checkpoint.
fn make_room_in_log(disk: &Arc<Disk>) -> Result<()> {
    let count = disk.log.segment_count();
    let sizes = SegmentSizes::new(&disk.options);
    let mut refused = None;
    if count < sizes.count_max() {
        let path = segment_path(&disk.directory, count);
        match Segment::create(&*disk.files, path, sizes.bytes_of(count)) {
            Ok(segment) => {
                disk.log.add_segment(Arc::new(segment));
                return Ok(());
            }
            Err(error) => refused = Some(error),
        }
    }
    let spare_bytes = sizes.recyclable_bytes(count);
    if spare_bytes > 0 {
        fault::at("store::room::before_checkpoint");
        checkpoint::checkpoint(disk, checkpoint::CheckpointKind::Periodic)?;
    }
    let Some(cause) = refused else { return Ok(()) };
    tracing::debug!(disk = %disk.directory.display(), %cause, "could not add a segment to the log");
    let full = || Error::DiskFull { disk: disk.name() };
    let error = if spare_bytes > 0 {
        Error::busy_if_too_many_files(&cause).unwrap_or_else(full)
    } else {
        disk.handle_write_error("creating a log segment", &cause)
    };
    disk.log.fail_waiting_reservations(error.clone(), spare_bytes);
    if spare_bytes > 0 { Ok(()) } else { Err(error) }
}

/// Writes the waiting commit marks to the log until it is full. The next call writes the rest.
pub(in crate::store) fn log_pending_marks(disk: &Arc<Disk>) {
    let mut lazy = std::mem::take(&mut *disk.unlogged_marks.lock());
    while let Some((handle, chunk)) = lazy.pop_first() {
        // Don't wait for log space: only this thread makes room, so it would wait for ever. The log can be full
        // here, because others may have filled it while this thread waited for a chunk's lock.
        let Ok(Some(mut permit)) = disk.log.try_reserve(SMALL_RECORD_BYTES) else {
            lazy.insert(handle, chunk);
            break;
        };
        let mut state = chunk.state.lock();
        if state.removed {
            continue;
        }
        fault::at("store::marks::before_record");
        let Meta { adopted, commit_mark, corrupt, .. } = state.meta;
        let record = Record::Mark { handle, adopted, commit_mark, corrupt };
        disk.log_record(&chunk, &mut state, &mut permit, &record, AppendOptions::without_sync());
    }
    put_back(&disk.unlogged_marks, lazy);
}
