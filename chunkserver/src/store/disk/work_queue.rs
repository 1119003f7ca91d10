//! The work queue of a disk's threads.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

use super::chunk::Chunk;
use super::early_sync::EarlySyncs;
use crate::store::files::File;

/// How long a commit mark may wait before it is written, so that one write includes many marks.
pub(crate) const LAZY_PERIOD: Duration = Duration::from_secs(1);

pub(crate) enum Job {
    /// Syncs the file for its waiting mutations. At most one per chunk is queued (`State::sync_queued`).
    Sync(Arc<Chunk>),
    /// Syncs the file of a stream, although nothing waits for that yet. At most one per disk is queued.
    EarlySync(Arc<Chunk>),
    /// Like `EarlySync`, for the file of a staged piece, which belongs to no chunk yet.
    EarlySyncStaged(Arc<dyn File>),
    /// Writes a chunk's logged overwrites to its file. There is at most one job per logged overwrite, so the size
    /// of the log limits the number of these jobs.
    WriteBack(Arc<Chunk>),
}

/// Makes room in the log. Returns whether that succeeded.
type MakeRoom = Box<dyn Fn() -> bool + Send + Sync>;

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    room_wanted: bool,
    jobs_end: bool,
    keeper_ends: bool,
}

/// The work queue of a disk's threads. Its lock is held only briefly, and may be taken while holding any other lock.
#[derive(Default)]
pub(crate) struct WorkQueue {
    queue: Mutex<Queue>,
    jobs: Condvar,
    keeper: Condvar,
    pub(crate) early_syncs: Mutex<EarlySyncs>,
    /// Wakes the async task that does the work of the disk's threads in simulations.
    task: Notify,
    /// Makes room in the log. Only set in simulations, where the store starts no threads.
    inline: OnceLock<MakeRoom>,
}

impl WorkQueue {
    pub(crate) fn queue_sync(&self, chunk: Arc<Chunk>) {
        self.push(Job::Sync(chunk));
    }
    pub(crate) fn queue_early_sync(&self, chunk: Arc<Chunk>) {
        self.push(Job::EarlySync(chunk));
    }
    pub(crate) fn queue_early_sync_staged(&self, file: Arc<dyn File>) {
        self.push(Job::EarlySyncStaged(file));
    }
    pub(crate) fn queue_write_back(&self, chunk: Arc<Chunk>) {
        // The worker clears the flag before it looks at the chunk's logged overwrites. So an overwrite is either
        // seen by the queued job, or queues a new one.
        if !chunk.write_back_queued.swap(true, Ordering::SeqCst) {
            self.push(Job::WriteBack(chunk));
        }
    }
    pub(crate) fn request_log_room(&self) {
        self.queue.lock().room_wanted = true;
        self.keeper.notify_one();
        self.task.notify_one();
    }
    /// Ends the workers when the queue is empty.
    pub(crate) fn stop_workers(&self) {
        self.queue.lock().jobs_end = true;
        self.jobs.notify_all();
    }
    /// Ends the keeper, the thread that makes room in the log. Call this last: the workers may be waiting for room.
    pub(crate) fn stop_keeper(&self) {
        self.queue.lock().keeper_ends = true;
        self.keeper.notify_all();
    }

    pub(crate) fn wake_task(&self) {
        self.task.notify_one();
    }
    /// Makes room in the log at once, for a caller that can't wait. Returns whether that succeeded.
    pub(crate) fn make_room_now(&self) -> bool {
        self.inline.get().is_some_and(|make_room| make_room())
    }

    fn push(&self, job: Job) {
        self.queue.lock().jobs.push_back(job);
        self.jobs.notify_one();
        self.task.notify_one();
    }
    /// The next job. `None` when the queue is empty and closed.
    pub(crate) fn next_job(&self) -> Option<Job> {
        let mut queue = self.queue.lock();
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                return Some(job);
            }
            if queue.jobs_end {
                return None;
            }
            self.jobs.wait(&mut queue);
        }
    }
    /// Waits until the log needs room, or [`LAZY_PERIOD`] has passed. Returns whether the log needs room, or
    /// `None` if the keeper thread has to end.
    pub(crate) fn wait_for_keeper_work(&self) -> Option<bool> {
        let mut queue = self.queue.lock();
        if !queue.keeper_ends && !queue.room_wanted {
            let _timed_out = self.keeper.wait_for(&mut queue, LAZY_PERIOD);
        }
        (!queue.keeper_ends).then(|| std::mem::take(&mut queue.room_wanted))
    }

    pub(crate) fn set_inline_make_room(&self, make_room: MakeRoom) {
        let _first = self.inline.set(make_room);
    }
    /// Waits until there may be work for the disk's task.
    pub(crate) async fn wait_for_work(&self) {
        self.task.notified().await;
    }
    /// Takes all queued jobs. Also returns whether the log needs room, and clears that flag.
    pub(crate) fn take_all_jobs(&self) -> (VecDeque<Job>, bool) {
        let mut queue = self.queue.lock();
        (std::mem::take(&mut queue.jobs), std::mem::take(&mut queue.room_wanted))
    }
}
