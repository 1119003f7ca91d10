//! Counts the requests of a gateway or a mount.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::span::Span;

/// For this long an error is recent, and a file counts as lost lately.
const ERRORS_FOR: Duration = Duration::from_secs(300);
const LOSSES_FOR: Duration = Duration::from_secs(3600);
/// Events are counted in this many steps of their time, which bounds the memory.
const STEPS: u32 = 60;

/// The requests of one kind since the start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestTotals {
    pub request: &'static str,
    pub count: u64,
    /// Those that failed by a fault of the cluster or of the gateway or mount.
    pub errors: u64,
    pub bytes: u64,
    /// Calls to the cluster that they needed.
    pub calls: u64,
    pub time: Duration,
    pub longest: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RequestCounts {
    pub totals: Vec<RequestTotals>,
    /// Errors of the last five minutes.
    pub recent_errors: u64,
    /// Files whose writes were lost: since the start, and in the last hour.
    pub lost_files: u64,
    pub recently_lost_files: u64,
}

#[derive(Debug, Default)]
pub(super) struct RequestCounter {
    totals: Vec<RequestTotals>,
    errors: RecentEvents,
    lost_files: u64,
    losses: RecentEvents,
}

impl RequestCounter {
    pub(super) fn count(&mut self, span: &Span) {
        let request = span.facts.call;
        let at = self.totals.iter().position(|totals| totals.request == request).unwrap_or_else(|| {
            self.totals.push(RequestTotals { request, ..RequestTotals::default() });
            self.totals.len() - 1
        });
        let totals = &mut self.totals[at];
        totals.count += 1;
        totals.bytes = totals.bytes.saturating_add(span.facts.bytes);
        totals.calls += u64::from(span.facts.calls);
        totals.time += span.took;
        totals.longest = totals.longest.max(span.took);
        if span.is_fault() {
            totals.errors += 1;
            self.errors.add(ERRORS_FOR);
        }
    }

    pub(super) fn count_lost_file(&mut self) {
        self.lost_files += 1;
        self.losses.add(LOSSES_FOR);
    }

    pub(super) fn counts(&self) -> RequestCounts {
        RequestCounts {
            totals: self.totals.clone(),
            recent_errors: self.errors.within(ERRORS_FOR),
            lost_files: self.lost_files,
            recently_lost_files: self.losses.within(LOSSES_FOR),
        }
    }
}

/// When each step began, and how many events it had.
#[derive(Debug, Default)]
struct RecentEvents(VecDeque<(Instant, u64)>);

impl RecentEvents {
    fn add(&mut self, kept_for: Duration) {
        self.0.retain(|(began, _)| began.elapsed() < kept_for);
        match self.0.back_mut().filter(|(began, _)| began.elapsed() < kept_for / STEPS) {
            Some((_, count)) => *count += 1,
            None => self.0.push_back((Instant::now(), 1)),
        }
    }

    fn within(&self, age: Duration) -> u64 {
        self.0.iter().filter(|(began, _)| began.elapsed() < age).map(|(_, count)| count).sum()
    }
}
