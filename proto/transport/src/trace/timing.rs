//! The timing of an operation or of a call, from its beginning to its span.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gfs_types::id::{ChunkHandle, LogIndex};
use gfs_types::pb::{Place, Served};
use gfs_types::size::GROUP_MAX;
use parking_lot::Mutex;
use tokio::task::futures::TaskLocalFuture;
use tokio::time::Instant;

use super::span::{Details, Facts, Kind, Span};
use super::waits::{WaitSite, Waits, add_to_sums};
use super::{CURRENT, Failure, NOTABLE, SpanStore, TraceId, stalls, to_micros, with_timing};

/// Maximum number of places in a span, and in a server's answer.
pub const SPENT_MAX: usize = 8;
/// A request that is read this soon after a wait of the reader has probably been in the socket meanwhile.
const BACKLOG_GAP: Duration = Duration::from_millis(20);

/// Clones share the timing. It leaves its span when it is ended, or else when the last clone is dropped.
#[derive(Clone)]
pub struct Timing(Arc<Shared>);

struct Shared {
    kind: Kind,
    /// 0 until the first call of an operation, which also sets `span_store`.
    trace_id: AtomicU64,
    span_store: OnceLock<Arc<SpanStore>>,
    began: Instant,
    /// If this is the timing of a group's call: the operations that wait for it. They get all that it would get.
    members: Option<Vec<Timing>>,
    /// Locked briefly, never across `.await`.
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) facts: Facts,
    pub(super) waits: Waits,
    pub(super) short_calls: Duration,
    pub(super) details: Option<Box<Details>>,
    /// Time in which the request was still arriving.
    receiving: Duration,
    backlog: Option<(Place, Duration)>,
    /// The traces of the parts of a group's call.
    group: Vec<TraceId>,
    has_ended: bool,
}

impl std::fmt::Debug for Timing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Timing({:?})", self.trail())
    }
}

impl Timing {
    fn new(
        kind: Kind,
        facts: Facts,
        origin: Option<(&Arc<SpanStore>, u64)>,
        members: Option<Vec<Self>>,
    ) -> Self {
        Self(Arc::new(Shared {
            kind,
            trace_id: origin.map_or(0, |(_, trace_id)| trace_id).into(),
            span_store: origin.map_or_else(OnceLock::new, |(span_store, _)| span_store.clone().into()),
            began: Instant::now(),
            members,
            state: Mutex::new(State { facts, ..State::default() }),
        }))
    }

    /// Begins a command or a call of the SDK. Its first call to the cluster gives it a trace id and a span store.
    pub fn of_operation(call: &'static str) -> Self {
        Self::new(Kind::Operation, Facts { call, ..Facts::default() }, None, None)
    }

    /// Begins a request to a gateway or a mount, with a new trace.
    pub fn of_request(span_store: &Arc<SpanStore>, call: &'static str) -> Self {
        let origin = (span_store, span_store.new_trace_id().raw());
        Self::new(Kind::Request, Facts { call, ..Facts::default() }, Some(origin), None)
    }

    /// Begins a call that a server answers. That of a group has no trace of its own.
    pub fn of_call(span_store: &Arc<SpanStore>, trace_id: Option<TraceId>, call: &'static str) -> Self {
        let origin = (span_store, trace_id.map_or(0, TraceId::raw));
        Self::new(Kind::Served, Facts { call, ..Facts::default() }, Some(origin), None)
    }

    /// Begins a call that a client sends for several operations.
    pub fn of_group(members: Vec<Self>) -> Self {
        Self::new(Kind::Operation, Facts::default(), None, Some(members))
    }

    /// Begins work whose calls get no trace id and leave no span.
    pub fn of_nobody() -> Self {
        Self::of_group(Vec::new())
    }

    /// Begins what a server does for the same call after it has answered.
    pub fn sequel(&self, call: &'static str) -> Self {
        let Facts { chunk, bytes, .. } = self.0.state.lock().facts;
        let origin =
            self.0.span_store.get().map(|span_store| (span_store, self.0.trace_id.load(Ordering::Relaxed)));
        Self::new(Kind::Served, Facts { call, chunk, bytes, ..Facts::default() }, origin, None)
    }

    pub fn trail(&self) -> Option<TraceId> {
        TraceId::from_raw(self.0.trace_id.load(Ordering::Relaxed))
    }

    /// Gives an operation its trace id, unless it has one, and returns the id.
    pub fn begin_trail(&self, span_store: &Arc<SpanStore>) -> Option<TraceId> {
        if self.0.members.is_none() {
            self.0.span_store.get_or_init(|| {
                self.0.trace_id.store(span_store.new_trace_id().raw(), Ordering::Relaxed);
                span_store.clone()
            });
        }
        self.trail()
    }

    /// Runs work as a part of this operation.
    pub fn scope<F: Future>(self, work: F) -> TaskLocalFuture<Option<Self>, F> {
        CURRENT.scope(Some(self), work)
    }

    /// Like [`Self::scope`], for work that does not wait.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(Some(self.clone()), work)
    }

    pub fn set_call(&self, call: &'static str) {
        self.0.state.lock().facts.call = call;
    }
    pub fn set_chunk(&self, chunk: ChunkHandle, bytes: u32) {
        let facts = &mut self.0.state.lock().facts;
        (facts.chunk, facts.bytes) = (chunk.raw(), bytes.into());
    }
    pub fn add_bytes(&self, bytes: usize) {
        let sum = &mut self.0.state.lock().facts.bytes;
        *sum = sum.saturating_add(bytes as u64);
    }
    pub fn set_index(&self, index: LogIndex) {
        self.0.state.lock().facts.index = index.raw();
    }
    pub fn set_traceparent(&self, traceparent: &str) {
        traceparent.clone_into(&mut self.0.state.lock().details.get_or_insert_default().traceparent);
    }
    /// Lets a server record the call of a group for each of these traces.
    pub fn set_group(&self, trace_ids: &[u64]) {
        self.0.state.lock().group =
            trace_ids.iter().take(GROUP_MAX).copied().filter_map(TraceId::from_raw).collect();
    }
    /// Records why the operation fails. The first fault stays.
    pub fn fail(&self, failure: Failure) {
        let known = &mut self.0.state.lock().facts.failure;
        *known = known.filter(|known| known.is_fault).or(Some(failure));
    }

    /// The slowest call so far with its time, unless all were short.
    pub fn slowest_call(&self) -> Option<(String, Duration)> {
        let state = self.0.state.lock();
        let details = state.details.as_ref().filter(|details| !details.slowest_call.is_empty())?;
        Some((details.slowest_call.clone(), details.slowest_call_time))
    }

    /// Leaves the span now. Returns what a server has to tell its caller: nothing, if the call was short.
    pub fn end(&self) -> Option<Served> {
        self.0.end(&mut self.0.state.lock())
    }

    /// Leaves the span of a call whose thread is stuck at this place, and may never return. The time that no ended wait
    /// explains went there.
    pub fn end_stuck_at(&self, place: Place, failure: Failure) {
        self.fail(failure);
        self.update(Instant::now(), |state, age| {
            let stuck = age.saturating_sub(state.receiving + state.waits.total());
            state.waits.add(age, stuck, [(WaitSite::local(place), stuck)]);
        });
        self.end();
    }

    /// Changes the state of this operation, or of each that waits for this group. `change` also gets the operation's age.
    pub(super) fn update(&self, now: Instant, change: impl Fn(&mut State, Duration)) {
        for timing in self.0.members.as_deref().unwrap_or(std::slice::from_ref(self)) {
            change(&mut timing.0.state.lock(), now.duration_since(timing.0.began));
        }
    }
}

impl Shared {
    fn end(&self, state: &mut State) -> Option<Served> {
        let span_store = self.span_store.get().filter(|_| !state.has_ended)?;
        state.has_ended = true;
        let now = Instant::now();
        let took = now.duration_since(self.began).saturating_sub(state.receiving);
        if took >= NOTABLE {
            self.add_up(state, took, now);
        }
        let served = (self.kind == Kind::Served).then(|| self.report(state, took)).flatten();
        let trace_id =
            TraceId::from_raw(self.trace_id.load(Ordering::Relaxed)).or(state.group.first().copied());
        if let Some(trace_id) = trace_id {
            stalls::note_use(now);
            let details = state.details.clone();
            let span =
                Span { trace_id, kind: self.kind, began: self.began, took, facts: state.facts, details };
            span_store.write(span, &state.group);
        }
        served
    }

    /// Divides the time among its places. What no wait explains is the process's own.
    fn add_up(&self, state: &mut State, took: Duration, now: Instant) {
        let waited = state.waits.total();
        let short_calls = state.short_calls.min(took.saturating_sub(waited));
        let own = took.saturating_sub(waited + short_calls);
        let stalled = stalls::behind(self.began..now).min(own);
        let mut sums = state.waits.sums();
        for (place, time) in
            [(Place::ShortCalls, short_calls), (Place::Queue, stalled), (Place::Work, own - stalled)]
        {
            add_to_sums(&mut sums, &WaitSite::local(place), time);
        }
        sums.sort_by_key(|(_, time)| Reverse(*time));
        let notable = sums.into_iter().take(SPENT_MAX).filter(|(_, time)| *time >= NOTABLE / 5);
        let details = state.details.get_or_insert_default();
        details.spent = notable.map(|(site, time)| site.with_time(time)).collect();
        details.waited = waited;
    }

    fn report(&self, state: &State, took: Duration) -> Option<Served> {
        let before = state.backlog.unwrap_or_else(|| (Place::Queue, stalls::before(self.began)));
        let before = (before.1 >= NOTABLE).then(|| WaitSite::local(before.0).with_time(before.1));
        let spent = || state.details.as_ref().map(|details| details.spent.clone()).unwrap_or_default();
        (took >= NOTABLE || before.is_some()).then(|| Served {
            took_us: to_micros(took),
            spent: spent(),
            before,
        })
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if !self.state.get_mut().has_ended {
            let state = &mut self.state.lock();
            if self.kind == Kind::Served && state.facts.failure.is_none() {
                state.facts.failure = Some(Failure::refusal("the caller left"));
            }
            self.end(state);
        }
    }
}

/// A wait of the current operation, which ends when this is dropped.
#[derive(Debug)]
#[must_use = "the wait ends when this is dropped"]
pub struct Waiting {
    /// `None` without an operation.
    began: Option<Instant>,
    /// `None` while the request arrives.
    place: Option<Place>,
}

impl Waiting {
    pub(super) fn begin(place: Option<Place>) -> Self {
        Self { began: with_timing(|_| Instant::now()), place }
    }

    /// Ends a wait of which a part went to the disk. `disk` gets the beginning of the wait, and says how much.
    pub fn end_with_disk(mut self, disk: impl FnOnce(Instant) -> Duration) {
        self.end(disk);
    }

    fn end(&mut self, disk: impl FnOnce(Instant) -> Duration) {
        let Some(began) = self.began.take() else { return };
        let now = Instant::now();
        let whole = now.duration_since(began);
        if whole < NOTABLE {
            return;
        }
        let Some(place) = self.place else {
            // A push is forwarded while it arrives. Waits for the next server are not the caller's link.
            let receive = |state: &mut State, _| {
                let forwarding = state.waits.sums().into_iter().filter(|(site, _)| site.place == Place::Link);
                state.receiving += whole.saturating_sub(forwarding.map(|(_, time)| time).sum());
            };
            with_timing(|timing| timing.update(now, receive));
            return;
        };
        let frozen = stalls::frozen(began..now).min(whole);
        let disk = if place == Place::Disk { whole - frozen } else { disk(began).min(whole - frozen) };
        // A slow disk can hold up the runtime, so the disk comes first.
        let stalled = stalls::behind(began..now).clamp(frozen, whole - disk);
        let mut shares = Vec::with_capacity(3);
        for (place, time) in [(Place::Disk, disk), (Place::Queue, stalled), (place, whole - disk - stalled)] {
            add_to_sums(&mut shares, &WaitSite::local(place), time);
        }
        with_timing(|timing| timing.update(now, |state, age| state.waits.add(age, whole, shares.clone())));
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.end(|_| Duration::ZERO);
    }
}

/// For how long the reader of a connection was held up lately. The requests behind have waited in the socket, not on the link.
#[derive(Debug, Default)]
pub struct Backlog(Option<(Place, Duration, Instant)>);

impl Backlog {
    /// Call when the head of a request has been read.
    pub fn hand_to(&mut self, timing: &Timing) {
        self.0 = self.0.filter(|(_, _, ended)| timing.0.began.duration_since(*ended) < BACKLOG_GAP);
        if let Some((place, time, _)) = self.0 {
            timing.0.state.lock().backlog = Some((place, time));
        }
    }

    /// Call when the reader is done with a request, with what it has waited for so far.
    pub fn learn_from(&mut self, timing: &Timing) {
        let sums = timing.0.state.lock().waits.sums();
        let own = sums.into_iter().filter(|(site, _)| site.at.is_empty() && site.peer.is_empty());
        if let Some((site, time)) = own.max_by_key(|(_, time)| *time) {
            let earlier = self.0.map_or(Duration::ZERO, |(_, time, _)| time);
            self.0 = Some((site.place, earlier + time, Instant::now()));
        }
    }
}
