//! Tells the caller more about a failure than the error does: whether the call may have happened, and which error
//! it met last before it gave up.
//!
//! These facts can't be added to [`Error::DeadlineExceeded`]: new fields would break programs that match on it.

use std::sync::{Arc, OnceLock};

use futures::future::Either;
use gfs_types::error::Error;
use gfs_types::id::TraceId;
use parking_lot::Mutex;

use crate::trace::{self, Timing};

tokio::task_local! {
    static WATCH: Watch;
}

/// Collects these two facts for one call, including the tasks that the call spawns.
#[derive(Clone, Debug, Default)]
pub struct Watch(Arc<Watched>);

#[derive(Debug, Default)]
struct Watched {
    observed: Mutex<Observed>,
    /// The call's own timing, if it is no part of a command or of a request to a gateway or mount.
    timing: OnceLock<Timing>,
}

/// Locked briefly, never across `.await`.
#[derive(Debug, Default)]
struct Observed {
    in_doubt: bool,
    last: Option<Error>,
}

impl Watch {
    /// Runs a call under this watch. A nested call with its own watch reports only to that one.
    pub async fn observe<F: Future>(&self, call: F) -> F::Output {
        let own = || self.0.timing.get_or_init(|| Timing::of_operation("SDK call")).clone();
        let timing = trace::with_timing(Timing::clone).unwrap_or_else(own);
        timing.scope(WATCH.scope(self.clone(), call)).await
    }
    /// Notes that the call has failed, and returns its trace id. Whoever has begun a larger operation decides
    /// whether that fails.
    pub fn fail(&self, error: &Error) -> Option<TraceId> {
        let own = self.0.timing.get().inspect(|timing| timing.fail(error.into()));
        trace::current().or_else(|| own?.trail())
    }
    /// Whether the call may have happened, at least in part, although it failed.
    pub fn in_doubt(&self) -> bool {
        self.0.observed.lock().in_doubt
    }
    /// The last error before the call gave up.
    pub fn last_error(&self) -> Option<Error> {
        self.0.observed.lock().last.clone()
    }
}

/// Notes that the current call may have happened, at least in part, even if it fails in the end.
pub fn mark_in_doubt() {
    update_watch(|seen| seen.in_doubt = true);
}

/// Notes the error after which the current call gives up.
pub fn record_last_error(error: &Error) {
    update_watch(|seen| seen.last = Some(error.clone()));
}

/// What [`record_last_error`] has noted; `None` if the call is not watched.
pub fn last_error() -> Option<Error> {
    WATCH.try_with(Watch::last_error).ok()?
}

fn update_watch(change: impl FnOnce(&mut Observed)) {
    // Fails if the call is not watched.
    WATCH.try_with(|watch| change(&mut watch.0.observed.lock())).ok();
}

/// Runs a step that changes nothing visible to the caller, such as writing a temporary file. A [`mark_in_doubt`] during
/// the step is undone.
pub async fn ignore_doubt<F: Future>(step: F) -> F::Output {
    let in_doubt = WATCH.try_with(Watch::in_doubt).unwrap_or(false);
    let output = step.await;
    update_watch(|seen| seen.in_doubt = in_doubt);
    output
}

/// Makes a task that will be spawned report to the watch of the current call, and keep its trace.
pub fn inherit_watch<F: Future>(task: F) -> impl Future<Output = F::Output> {
    let task = trace::inherit(task);
    match WATCH.try_with(Watch::clone) {
        Ok(watch) => Either::Left(WATCH.scope(watch, task)),
        Err(_) => Either::Right(task),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::Environment;
    use crate::retry::Backoff;

    #[tokio::test]
    async fn watch_sees_tasks_but_no_unseen_steps() {
        let (outer, inner) = (Watch::default(), Watch::default());
        let reason = Error::NotEnoughServers { wanted: 3, alive: 1 };
        let call = async {
            inner.observe(async { mark_in_doubt() }).await;
            ignore_doubt(async { mark_in_doubt() }).await;
            let backoff = Backoff::new(&Environment::real(), Duration::ZERO);
            let task = inherit_watch(async move { backoff.deadline_error(&reason) });
            tokio::spawn(task).await.unwrap()
        };
        let error = outer.observe(call).await;
        assert!(!outer.in_doubt() && inner.in_doubt());
        assert!(matches!(&error, Error::DeadlineExceeded { .. }), "{error}");
        assert_eq!(outer.last_error(), Some(Error::NotEnoughServers { wanted: 3, alive: 1 }));
        // Nobody watches.
        mark_in_doubt();
    }
}
