//! Times a call to another process, and divides its time between that process and the link.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gfs_types::id::ServerId;
use gfs_types::pb::{Place, Served, TimeSpent};
use gfs_types::size::ADDRESS_BYTES_MAX;
use tokio::time::Instant;

use super::timing::SPENT_MAX;
use super::waits::{WaitSite, add_to_sums};
use super::{NOTABLE, SpanStore, Timing, TraceId, stalls, with_timing};

/// Shorter calls are only added up: most of their time may be the server's, which it does not report.
const SHORT: Duration = NOTABLE.saturating_mul(2);

/// Who is called.
#[derive(Clone, Debug)]
pub enum Callee {
    Chunkserver(ServerId),
    /// Clients know masters by their addresses.
    Master(Arc<str>),
}

impl fmt::Display for Callee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chunkserver(server) => server.fmt(f),
            Self::Master(address) => address.fmt(f),
        }
    }
}

#[derive(Debug)]
enum Outcome {
    Unanswered,
    /// The callee has refused, without saying where the time went.
    Refused,
    Answered(Option<Box<Served>>),
    /// No call, but a wait for room on the link.
    Sent,
}

/// A call of the current operation, which ends when this is dropped.
#[derive(Debug)]
pub struct OutgoingCall {
    timing: Timing,
    call: &'static str,
    callee: Callee,
    began: Instant,
    ended: Option<Instant>,
    outcome: Outcome,
}

impl OutgoingCall {
    /// `None` if this task works for no operation. An operation without a trace id gets one from `span_store`.
    pub fn begin(span_store: Option<&Arc<SpanStore>>, call: &'static str, callee: &Callee) -> Option<Self> {
        let timing = with_timing(Timing::clone)?;
        if let Some(span_store) = span_store {
            timing.begin_trail(span_store);
        }
        let (callee, began) = (callee.clone(), Instant::now());
        Some(Self { timing, call, callee, began, ended: None, outcome: Outcome::Unanswered })
    }

    pub fn trail(&self) -> Option<TraceId> {
        self.timing.trail()
    }

    /// Ends the call. `report` reads the callee's report from its answer.
    pub fn answered(mut self, report: impl FnOnce() -> Option<Served>) {
        let now = *self.ended.insert(Instant::now());
        let report = if now.duration_since(self.began) < SHORT { None } else { report() };
        self.outcome = Outcome::Answered(report.map(Box::new));
    }
    /// Like [`Self::answered`], if the rest of the answer is still on its way.
    pub(super) fn begin_answer(&mut self, report: Option<Served>) {
        self.outcome = Outcome::Answered(report.map(Box::new));
    }
    pub fn refused(mut self) {
        self.outcome = Outcome::Refused;
    }
    /// Ends the wait for room to send a part of a request.
    pub fn sent(mut self) {
        self.outcome = Outcome::Sent;
    }

    fn shares(&self, took: Duration, now: Instant) -> Vec<(WaitSite, Duration)> {
        let callee = self.callee.to_string();
        let towards = |place| WaitSite { place, at: String::new(), peer: callee.clone() };
        let theirs = |spent: &TimeSpent| {
            let name = |name: &str| name[..name.floor_char_boundary(ADDRESS_BYTES_MAX)].to_owned();
            let at = if spent.at.is_empty() { callee.clone() } else { name(&spent.at) };
            (
                WaitSite { place: spent.place(), at, peer: name(&spent.peer) },
                Duration::from_micros(spent.time_us),
            )
        };
        let (mut shares, mut rest) = (Vec::new(), took);
        let mut take = |shares: &mut Vec<_>, (site, time): (WaitSite, Duration)| {
            add_to_sums(shares, &site, time.min(rest));
            rest = rest.saturating_sub(time);
        };
        let mut before = None;
        let last = match &self.outcome {
            Outcome::Unanswered => towards(Place::Silence),
            Outcome::Refused => WaitSite { at: callee.clone(), ..WaitSite::local(Place::Work) },
            Outcome::Sent => towards(Place::Link),
            Outcome::Answered(None) => {
                take(&mut shares, (WaitSite::local(Place::ShortCalls), NOTABLE));
                towards(Place::Link)
            }
            Outcome::Answered(Some(served)) => {
                // The callee's places may overlap, so their sum says nothing about the rest.
                for (site, time) in served.spent.iter().take(SPENT_MAX).map(theirs) {
                    add_to_sums(&mut shares, &site, time.min(took));
                }
                take(&mut Vec::new(), (WaitSite::local(Place::Work), Duration::from_micros(served.took_us)));
                before = served.before.as_ref().map(theirs);
                towards(Place::Link)
            }
        };
        let stalled = (WaitSite::local(Place::Queue), stalls::behind(self.began..now));
        before.into_iter().chain([stalled, (last, took)]).for_each(|share| take(&mut shares, share));
        shares
    }
}

impl Drop for OutgoingCall {
    fn drop(&mut self) {
        let now = self.ended.unwrap_or_else(Instant::now);
        let took = now.duration_since(self.began);
        let is_call = !matches!(self.outcome, Outcome::Sent);
        let shares = if took < SHORT { Vec::new() } else { self.shares(took, now) };
        self.timing.update(now, |state, age| {
            state.facts.calls = state.facts.calls.saturating_add(is_call.into());
            if took < SHORT {
                state.short_calls += took;
                return;
            }
            state.waits.add(age, took, shares.iter().cloned());
            let details = state.details.get_or_insert_default();
            if took > details.slowest_call_time {
                details.slowest_call = format!("{} to {}", self.call, self.callee);
                details.slowest_call_time = took;
            }
        });
    }
}
