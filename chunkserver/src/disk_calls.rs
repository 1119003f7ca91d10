//! Short calls that may wait for a disk. They stay on their thread of the async runtime while the disk is fast.
//!
//! A write to the page cache sometimes waits for the disk: for a commit of the filesystem's journal, or until
//! other pages are written. The thread's other tasks would wait too, unless they are first handed to another
//! thread ([`blocking`]). That handover costs more than a fast write. So it is done only if the disk was slow
//! lately, or if many threads are already in disk calls without a handover.

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use gfs_proto::net::blocking;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// A call that takes longer than this has waited for the disk, not only for a processor.
const BRIEF: Duration = Duration::from_millis(50);
/// After a call slower than [`BRIEF`], this many further calls first move other tasks off their thread.
const CAREFUL_CALLS: u32 = 20;
/// How many times a call tries to get a `BlockingPermit`. Between the tries, other threads can release theirs.
const ATTEMPTS: usize = 3;

/// Number of runtime threads that are in a disk call without having moved their other tasks to another thread.
static BLOCKED_THREADS: AtomicUsize = AtomicUsize::new(0);

/// Runs short calls to one disk on the async thread. If the disk was slow lately, moves other tasks off it first.
#[derive(Debug, Default)]
pub(crate) struct AdaptiveDiskCalls {
    /// Number of coming calls that hand their thread's other tasks to another thread, because the disk was slow.
    careful: AtomicU32,
}

impl AdaptiveDiskCalls {
    pub(crate) const fn new() -> Self {
        Self { careful: AtomicU32::new(0) }
    }

    /// Makes a call that usually takes a few microseconds.
    pub(crate) fn run<T>(&self, call: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let careful = self.careful.load(Ordering::Relaxed);
        let permit = if careful == 0 { BlockingPermit::acquire() } else { None };
        let result = if permit.is_some() { call() } else { blocking(call) };
        drop(permit);
        if began.elapsed() > BRIEF {
            self.careful.store(CAREFUL_CALLS, Ordering::Relaxed);
        } else if careful > 0 {
            self.careful.store(careful - 1, Ordering::Relaxed);
        }
        result
    }
}

/// Permission to block a runtime thread without handing off its other tasks. At most half of the threads have one, so
/// that the rest keep running if a disk hangs.
struct BlockingPermit;

impl BlockingPermit {
    fn acquire() -> Option<Self> {
        (0..ATTEMPTS).find_map(|attempt| {
            if attempt > 0 {
                std::thread::yield_now();
            }
            Self::try_acquire()
        })
    }

    fn try_acquire() -> Option<Self> {
        let blocked = BLOCKED_THREADS.fetch_add(1, Ordering::Relaxed);
        // Make the permit before checking the limit: if it is refused, its `drop` decrements `BLOCKED_THREADS`.
        let permit = Self;
        let most = Handle::try_current().map_or(usize::MAX, |runtime| runtime.metrics().num_workers() / 2);
        (blocked < most).then_some(permit)
    }
}

impl Drop for BlockingPermit {
    fn drop(&mut self) {
        BLOCKED_THREADS.fetch_sub(1, Ordering::Relaxed);
    }
}
