//! The span of one call or operation, as a process keeps it.

use std::time::Duration;

use gfs_types::pb::{TimeSpent, TrailNote};
use gfs_types::time::UnixMs;
use tokio::time::Instant;

use super::{Failure, SLOW, TraceId, to_micros};

/// Without a slow call, an operation is slow if it has waited this long for the cluster, or a request to a gateway
/// or mount took this long.
const LONG: Duration = Duration::from_millis(500);

/// Who has timed what.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// A server, a call that it answers.
    Served,
    /// A gateway or a mount, a request of its user.
    Request,
    /// A command, or a call of the SDK.
    Operation,
}

/// Small, and without allocations if the call was short: a server writes one for each call.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) trace_id: TraceId,
    pub(super) kind: Kind,
    pub(super) began: Instant,
    pub(super) took: Duration,
    pub(super) facts: Facts,
    pub(super) details: Option<Box<Details>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    pub(super) call: &'static str,
    pub(super) chunk: u64,
    pub(super) bytes: u64,
    pub(super) index: u64,
    pub(super) calls: u32,
    pub(super) failure: Option<Failure>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Details {
    pub(super) spent: Vec<TimeSpent>,
    pub(super) waited: Duration,
    pub(super) slowest_call: String,
    pub(super) slowest_call_time: Duration,
    pub(super) traceparent: String,
}

impl Span {
    pub(super) fn is_fault(&self) -> bool {
        self.facts.failure.is_some_and(|failure| failure.is_fault)
    }

    pub(super) fn is_slow(&self) -> bool {
        let waited = |details: &Details| details.slowest_call_time >= SLOW || details.waited >= LONG;
        match self.kind {
            Kind::Served => self.took >= SLOW,
            Kind::Request => self.took >= LONG || self.details.as_deref().is_some_and(waited),
            Kind::Operation => self.details.as_deref().is_some_and(waited),
        }
    }

    pub(super) fn to_message(&self, by: &str, wall: UnixMs) -> TrailNote {
        let details = self.details.as_deref().cloned().unwrap_or_default();
        let Facts { call, chunk, bytes, index, calls, failure } = self.facts;
        let mut message = TrailNote::default();
        message.trail = self.trace_id.raw();
        message.by = by.to_owned();
        message.call = call.to_owned();
        message.is_operation = self.kind != Kind::Served;
        message.began_us = wall.raw().saturating_mul(1000).saturating_sub(to_micros(self.began.elapsed()));
        message.took_us = to_micros(self.took);
        message.chunk = chunk;
        message.bytes = bytes;
        message.index = index;
        message.error = failure.map_or("", |failure| failure.kind).to_owned();
        message.is_fault = self.is_fault();
        message.spent = details.spent;
        message.calls = calls;
        message.slowest_call = details.slowest_call;
        message.slowest_call_us = to_micros(details.slowest_call_time);
        message.traceparent = details.traceparent;
        message
    }

    /// See [`TrailNote::slowness_us`].
    pub(super) fn slowness_us(&self) -> u64 {
        let slowest_call = self.details.as_ref().map(|details| details.slowest_call_time);
        to_micros(if self.kind == Kind::Served { self.took } else { slowest_call.unwrap_or_default() })
    }
}
