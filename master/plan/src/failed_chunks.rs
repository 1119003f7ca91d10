//! Chunks whose repair or coding has failed, each with a pause before the next attempt. Without the pause, chunks that
//! always fail would use up the limit of concurrent copies, and the others would never get their turn.

use gfs_proto::cache::BoundedCache;
use gfs_proto::id::ChunkHandle;
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::time::Moment;

/// Remembers at most `LIMIT` chunks. A forgotten one is only tried sooner.
#[derive(Debug)]
pub struct FailedChunks<const LIMIT: usize> {
    backoff: ExponentialBackoff,
    pub(crate) failures: BoundedCache<ChunkHandle, Failure, LIMIT>,
}

#[derive(Debug, Default)]
pub(crate) struct Failure {
    in_a_row: u32,
    paused_until: Moment,
    /// The error of the last attempt; empty if none was made.
    error: String,
}

impl<const LIMIT: usize> FailedChunks<LIMIT> {
    pub(crate) fn new(backoff: ExponentialBackoff) -> Self {
        Self { backoff, failures: BoundedCache::default() }
    }

    pub fn record_failure(&mut self, handle: ChunkHandle, now: Moment) {
        self.record_error(handle, String::new(), now);
    }

    pub fn record_error(&mut self, handle: ChunkHandle, error: String, now: Moment) {
        let failure = self.failures.get_or_insert_with(handle, Failure::default);
        let paused_until = now.plus(self.backoff.pause_after(failure.in_a_row));
        *failure = Failure { in_a_row: failure.in_a_row.saturating_add(1), paused_until, error };
    }

    pub fn last_error(&self, handle: ChunkHandle) -> Option<&str> {
        self.failures.peek(&handle).map(|failure| failure.error.as_str()).filter(|error| !error.is_empty())
    }

    pub fn retain(&mut self, keeps: impl Fn(ChunkHandle) -> bool) {
        self.failures.retain(|handle, _| keeps(*handle));
    }

    /// How often the chunk has failed in a row; `None` during the pause after a failure.
    pub fn failures_unless_paused(&self, handle: ChunkHandle, now: Moment) -> Option<u32> {
        match self.failures.peek(&handle) {
            Some(failure) => (failure.paused_until <= now).then_some(failure.in_a_row),
            None => Some(0),
        }
    }
}
