//! Tracing: one id for all that an operation touches, and spans about where its time went (docs/run/slow-requests.md;
//! decision 0047).
//!
//! An operation, and each call that a server answers for it, has a [`Timing`] in a task-local value. Code that waits adds to
//! it, and its end leaves a span in a [`SpanStore`]. Callers choose the id, so it proves nothing.
//!
//! May use: `system`.

mod failure;
mod grpc;
mod outgoing;
mod requests;
mod span;
mod span_store;
mod stalls;
#[cfg(test)]
mod tests;
mod timing;
mod waits;
mod worst;

use std::time::Duration;

use tokio::task::futures::TaskLocalFuture;

pub use failure::Failure;
pub use gfs_types::id::{TraceId, Traceparent};
pub use gfs_types::pb::{Place, TimeSpent, TrailNote};
pub use grpc::{TracedChannel, answer_with_span, trace_of_request};
pub use outgoing::{Callee, OutgoingCall};
pub use requests::{RequestCounts, RequestTotals};
pub use span_store::{SPANS_TOLD_MAX, SpanStore, TRACES_ASKED_MAX, keep_worst};
pub use stalls::{recent_freezes, watch_for_stalls};
pub use timing::{Backlog, SPENT_MAX, Timing, Waiting};
pub use worst::Worst;

/// Shorter waits are not looked into, which keeps the usual call free of allocations. A server reports no shorter call.
const NOTABLE: Duration = Duration::from_millis(5);
/// A call that takes this long is slow: its span may be kept for an hour.
pub const SLOW: Duration = Duration::from_millis(100);
/// The call in the span of a chunkserver about sending a file. Its caller takes that time for the link's.
pub const SENDING: &str = "Send";

tokio::task_local! {
    static CURRENT: Option<Timing>;
}

/// The trace of the operation for which this task works.
pub fn current() -> Option<TraceId> {
    with_timing(Timing::trail).flatten()
}

/// Uses the timing of the operation for which this task works, if there is one.
pub fn with_timing<T>(change: impl FnOnce(&Timing) -> T) -> Option<T> {
    CURRENT.try_with(|timing| timing.as_ref().map(change)).ok().flatten()
}

/// Runs work as a part of this operation, or of none.
pub fn scope<F: Future>(timing: Option<Timing>, work: F) -> TaskLocalFuture<Option<Timing>, F> {
    CURRENT.scope(timing, work)
}

/// Lets a task that will be spawned work for the current operation. Unless the operation is [ended](Timing::end), its span
/// waits for the task.
pub fn inherit<F: Future>(task: F) -> TaskLocalFuture<Option<Timing>, F> {
    scope(with_timing(Timing::clone), task)
}

/// Records why the current operation fails.
pub fn fail(failure: Failure) {
    with_timing(|timing| timing.fail(failure));
}

/// Counts the time until the result is dropped as spent at this place.
pub fn waiting(place: Place) -> Waiting {
    Waiting::begin(Some(place))
}

/// Leaves the time until the result is dropped to the caller's link: the request is still arriving.
pub fn receiving() -> Waiting {
    Waiting::begin(None)
}

fn to_micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
