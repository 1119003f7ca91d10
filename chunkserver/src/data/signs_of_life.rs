//! Tracks a connection's requests in progress. While there are any, the peer gets a sign of life every second: a
//! frame that tells it to keep waiting.
//! Also closes connections whose peer stops sending.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use gfs_proto::frame::Head;
use gfs_proto::id::ChunkHandle;
use gfs_proto::link::{CALLS_MAX, SIGN_OF_LIFE_PERIOD};
use gfs_proto::trace::{self, Place, Timing};
use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};

/// Concurrent requests of one connection.
pub(super) const REQUESTS_MAX: usize = CALLS_MAX;
/// How often a sign of life is sent.
pub(super) const PERIOD: Duration = SIGN_OF_LIFE_PERIOD;
/// A connection is closed if the next bytes of a payload don't arrive for this long.
const STALL_MAX: Duration = Duration::from_secs(20);

/// The requests in progress on one connection.
#[derive(Debug)]
pub(super) struct RequestTracker {
    pub(super) peer_wants_signs: bool,
    /// Each request in progress holds a permit. One more permit is taken before the next frame is read.
    pub(super) requests: Arc<Semaphore>,
    /// Set from the arrival of a request's head until its data has been received.
    pub(super) receiving: AtomicBool,
    /// The reads, mutations and queries in progress, by request number. Locked for single operations only.
    waiting: Mutex<BTreeMap<u64, PendingRequest>>,
    /// The request that the connection's reading task is carrying out. No frame is read meanwhile.
    blocking_request: AtomicU64,
    /// When the last request came, or else the connection.
    last_request: Mutex<tokio::time::Instant>,
}

/// The value of `RequestTracker::blocking_request` when no request blocks the reading task.
const NO_REQUEST: u64 = u64::MAX;

/// A request in progress on a chunk. Its permits are kept here, not by its thread, so that they can be released
/// even if that thread hangs on a disk for ever.
#[derive(Debug)]
struct PendingRequest {
    handle: ChunkHandle,
    slot: OwnedSemaphorePermit,
    /// Room for the request's payload.
    room: Option<OwnedSemaphorePermit>,
    /// A thread that hangs leaves no span, so the span is made from here.
    timing: Option<Timing>,
}

impl RequestTracker {
    pub(super) fn new(wanted: bool) -> Arc<Self> {
        let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
        let receiving = AtomicBool::new(false);
        let held_by = AtomicU64::new(NO_REQUEST);
        Arc::new(Self {
            peer_wants_signs: wanted,
            requests,
            receiving,
            waiting: Mutex::default(),
            blocking_request: held_by,
            last_request: Mutex::new(tokio::time::Instant::now()),
        })
    }

    /// Records the request that keeps the connection's task from reading frames; `None` when the task reads again.
    pub(super) fn set_request_blocking_reads(&self, request: Option<u64>) {
        self.blocking_request.store(request.unwrap_or(NO_REQUEST), Ordering::Relaxed);
    }

    pub(super) fn begin_request(
        &self,
        head: &Head,
        slot: OwnedSemaphorePermit,
        room: Option<OwnedSemaphorePermit>,
    ) {
        let timing = trace::with_timing(Timing::clone);
        self.waiting.lock().insert(head.request, PendingRequest { handle: head.handle, slot, room, timing });
    }

    /// Ends a request that is about to be answered, frees its payload's memory, and returns its permit. `None` if
    /// the request was already answered with an error because its disk hangs.
    pub(super) fn end_request(&self, request: u64) -> Option<OwnedSemaphorePermit> {
        let ended = self.waiting.lock().remove(&request)?;
        drop(ended.room);
        Some(ended.slot)
    }

    /// Ends the requests whose chunks fail `check`. Returns the number, error and permit of each, and whether one of
    /// them blocks the task that reads the connection.
    pub(super) fn fail_stuck_requests(
        &self,
        check: impl Fn(ChunkHandle) -> Result<()>,
    ) -> (Vec<(u64, Error, OwnedSemaphorePermit)>, bool) {
        let mut waiting = self.waiting.lock();
        let failed = waiting.iter().filter_map(|(request, it)| Some((*request, check(it.handle).err()?)));
        let failed: Vec<(u64, Error)> = failed.collect();
        let held_by = self.blocking_request.load(Ordering::Relaxed);
        let is_held = failed.iter().any(|(request, _)| *request == held_by);
        let ended = failed.into_iter().filter_map(|(request, error)| {
            let PendingRequest { slot, timing, .. } = waiting.remove(&request)?;
            timing.inspect(|timing| timing.end_stuck_at(Place::Disk, (&error).into()));
            Some((request, error, slot))
        });
        (ended.collect(), is_held)
    }

    pub(super) fn is_sign_of_life_due(&self) -> bool {
        self.peer_wants_signs && self.is_busy()
    }

    fn is_busy(&self) -> bool {
        let in_progress = REQUESTS_MAX.saturating_sub(self.requests.available_permits());
        in_progress > 1 || self.receiving.load(Ordering::Relaxed)
    }

    pub(super) fn note_request(&self) {
        *self.last_request.lock() = tokio::time::Instant::now();
    }

    /// `None` while a request is in progress.
    pub(super) fn idle_since(&self) -> Option<tokio::time::Instant> {
        (!self.is_busy()).then(|| *self.last_request.lock())
    }
}

/// Reads a payload, which may take long. Fails if nothing arrives for [`STALL_MAX`].
pub(super) struct StallTimeoutReader<'a, R> {
    reader: &'a mut R,
    /// A timer that runs while nothing arrives.
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<'a, R> StallTimeoutReader<'a, R> {
    pub(super) fn new(reader: &'a mut R) -> Self {
        Self { reader, stalled: None }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for StallTimeoutReader<'_, R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(result) = Pin::new(&mut *self.reader).poll_read(cx, buf) {
            self.stalled = None;
            return Poll::Ready(result);
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(STALL_MAX)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}
