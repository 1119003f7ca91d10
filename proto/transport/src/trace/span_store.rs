//! The spans of one server, or of one client's connection.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gfs_types::pb::{CallsRequest, TrailNote};
use gfs_types::time::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::requests::{RequestCounter, RequestCounts};
use super::span::{Kind, Span};
use super::{TraceId, Worst};
use crate::Environment;
use crate::random::Random;

/// A server keeps the spans of its last calls, however short they were.
const RECENT_MAX: usize = 16_384;
/// Maximum number of spans in one report of a client.
pub const SPANS_TOLD_MAX: usize = 16;
/// Maximum number of traces in one question.
pub const TRACES_ASKED_MAX: usize = 64;

pub struct SpanStore {
    random: Arc<dyn Random>,
    clock: Arc<dyn Clock>,
    /// Locked once at the end of each call.
    spans: Mutex<Spans>,
    has_news: Notify,
}

#[derive(Default)]
struct Spans {
    /// The last calls that a server has answered.
    recent: VecDeque<Span>,
    worst: Worst<Span>,
    /// The slow and failed operations that a client has not told the masters yet.
    untold: Vec<Span>,
    requests: RequestCounter,
}

impl std::fmt::Debug for SpanStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SpanStore")
    }
}

impl SpanStore {
    pub fn new(environment: &Environment) -> Arc<Self> {
        let (random, clock) = (environment.random.clone(), environment.clock.clone());
        Arc::new(Self { random, clock, spans: Mutex::default(), has_news: Notify::new() })
    }

    pub(super) fn new_trace_id(&self) -> TraceId {
        TraceId::from_random_bits(self.random.bits64())
    }

    /// Keeps a span. A call for a group leaves one for each of these traces.
    pub(super) fn write(&self, span: Span, group: &[TraceId]) {
        let is_bad = span.is_fault() || span.is_slow();
        if span.kind == Kind::Operation && !is_bad {
            return;
        }
        let mut spans = self.spans.lock();
        match span.kind {
            Kind::Served if group.is_empty() => return spans.add_served(span, is_bad),
            Kind::Served => {
                return group.iter().for_each(|trace_id| {
                    spans.add_served(Span { trace_id: *trace_id, ..span.clone() }, is_bad)
                });
            }
            Kind::Request => spans.requests.count(&span),
            Kind::Operation => {}
        }
        if is_bad {
            spans.worst.add(0, span.slowness_us(), span.is_fault(), span.clone());
            spans.untold.push(span);
            spans.untold.sort_by_key(|span| Reverse(span.slowness_us()));
            keep_worst_by(&mut spans.untold, SPANS_TOLD_MAX, Span::is_fault);
            self.has_news.notify_one();
        }
    }

    /// The spans that a question asks for, in the name of `by`.
    pub fn find(&self, question: &CallsRequest, by: &str) -> Vec<TrailNote> {
        let trace_ids: BTreeSet<u64> = question.trails.iter().take(TRACES_ASKED_MAX).copied().collect();
        let is_asked = |span: &&Span| trace_ids.is_empty() || trace_ids.contains(&span.trace_id.raw());
        let mut found: Vec<Span> = Vec::new();
        {
            let spans = self.spans.lock();
            found
                .extend(spans.worst.within(Duration::from_millis(question.age_ms)).filter(is_asked).cloned());
            if !trace_ids.is_empty() {
                found.extend(spans.recent.iter().filter(is_asked).cloned());
            }
        }
        // A slow span may be among the recent ones, too.
        let identity =
            |span: &Span| (span.began, span.trace_id, span.took, span.facts.call, span.facts.chunk);
        found.sort_by_key(identity);
        found.dedup_by_key(|span| identity(span));
        let wall = self.clock.wall();
        found.iter().map(|span| span.to_message(by, wall)).collect()
    }

    /// Takes the spans that the masters have not been told.
    pub fn take_untold(&self, by: &str) -> Vec<TrailNote> {
        let (untold, wall) = (std::mem::take(&mut self.spans.lock().untold), self.clock.wall());
        untold.iter().map(|span| span.to_message(by, wall)).collect()
    }

    /// Waits until there is something to tell.
    pub async fn until_news(&self) {
        self.has_news.notified().await;
    }

    /// Says that there is something to tell.
    pub fn announce_news(&self) {
        self.has_news.notify_one();
    }

    /// Counts a file whose writes a mount has lost.
    pub fn count_lost_file(&self) {
        self.spans.lock().requests.count_lost_file();
        self.has_news.notify_one();
    }

    pub fn request_counts(&self) -> RequestCounts {
        self.spans.lock().requests.counts()
    }
}

impl Spans {
    fn add_served(&mut self, span: Span, is_bad: bool) {
        if is_bad {
            self.worst.add(0, span.slowness_us(), span.is_fault(), span.clone());
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(span);
    }
}

/// Cuts spans down to `count`, and returns how many went. Operations come before single calls, and then the slowest first.
pub fn keep_worst(spans: &mut Vec<TrailNote>, count: usize) -> usize {
    let before = spans.len();
    spans.sort_by_key(|span| Reverse((span.is_operation, span.slowness_us())));
    keep_worst_by(spans, count, |span| span.is_fault);
    before - spans.len()
}

/// Keeps the first `count` spans, but leaves half of the room to failed ones, which may have been quick.
fn keep_worst_by<T>(spans: &mut Vec<T>, count: usize, is_fault: impl Fn(&T) -> bool) {
    let mut for_faults = spans.iter().filter(|span| is_fault(span)).count().min(count / 2);
    let mut for_any = count - for_faults;
    spans.retain(|span| {
        let room = if for_faults > 0 && is_fault(span) { &mut for_faults } else { &mut for_any };
        room.checked_sub(1).map(|left| *room = left).is_some()
    });
}
