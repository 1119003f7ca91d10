//! How the leader's background tasks fare. A task repeats itself after an error, so without this it could fail for ever and
//! look idle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_plan::health_checks::FailingTask;
use gfs_proto::overview::BackgroundTask;
use gfs_proto::time::{Clock, Moment};
use gfs_proto::{Error, Result};
use parking_lot::Mutex;

/// A task is failing if it has had nothing but errors for this long. Tasks fail for some seconds when a server is lost.
pub(crate) const FAILING_AFTER: Duration = Duration::from_secs(15);
/// A task hangs if one step takes this long. The longest steps wait a minute for a chunkserver.
const HANGING_AFTER: Duration = Duration::from_secs(300);

/// What each task does, as the end of "the task, which ..".
fn purpose_of(task: &str) -> &'static str {
    match task {
        "leases" => "extends leases",
        "care" => "resumes grants and replaces silent primaries",
        "compare" => "compares replicas from older copies of disks",
        "reach" => "checks the addresses of chunkservers",
        "repair" => "replaces and moves replicas",
        "coding" => "erasure codes cold chunks",
        "sweep" => "deletes garbage on chunkservers",
        "self-check" => "compares the states of the masters",
        "build" => "continues large snapshots",
        "expiry" => "ends old sessions and empties old trash",
        "writes" => "records what clients have written",
        "lengths" => "records the final lengths of chunks",
        "lost" => "replaces chunks that a restore has lost",
        "restore" => "completes the files after a restore",
        "former" => "stops the masters from before a restore",
        "trash" => "adds up the size of the trash",
        "surveys" => "adds up the used space, and finds the machines that files depend on",
        "files" => "applies changes of replication",
        "drafts" => "gives up small files that were not finished",
        "abandoned" => "removes abandoned uploads",
        "copies" => "finishes copies of shared chunks",
        "locks" => "frees the locks of ended sessions",
        "events" => "removes old events",
        "level" => "raises the cluster version",
        _ => "runs in the background",
    }
}

#[derive(Default)]
struct Record {
    succeeded: Option<Moment>,
    running_since: Option<Moment>,
    /// When the first failure after the last success ended.
    failing_since: Option<Moment>,
    failures: u64,
    failures_in_a_row: u64,
    last_error: String,
    is_logged: bool,
}

pub(crate) struct TaskHealth {
    clock: Arc<dyn Clock>,
    records: Mutex<BTreeMap<&'static str, Record>>,
}

impl TaskHealth {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, records: Mutex::default() }
    }

    pub(super) fn begin_reign(&self) {
        self.records.lock().clear();
    }

    /// Runs one step of a task, and records how it ended.
    pub(super) async fn watch(
        &self,
        name: &'static str,
        step: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        self.records.lock().entry(name).or_default().running_since = Some(self.clock.moment());
        let outcome = step.await;
        let now = self.clock.moment();
        let mut records = self.records.lock();
        let record = records.entry(name).or_default();
        record.running_since = None;
        let Err(error) = &outcome else {
            (record.succeeded, record.failing_since, record.failures_in_a_row, record.is_logged) =
                (Some(now), None, 0, false);
            return outcome;
        };
        metrics::counter!("gfs_task_failures_total", "task" => name).increment(1);
        record.failures += 1;
        record.failures_in_a_row += 1;
        record.last_error = kind_of(error);
        if now.since(*record.failing_since.get_or_insert(now)) >= FAILING_AFTER
            && !std::mem::replace(&mut record.is_logged, true)
        {
            tracing::warn!(task = name, %error, "a background task keeps failing");
        }
        outcome
    }

    pub(crate) fn list(&self) -> Vec<BackgroundTask> {
        let now = self.clock.moment();
        let describe = |(name, record): (&&str, &Record)| {
            let mut task = BackgroundTask::default();
            task.name = (*name).to_owned();
            task.purpose = purpose_of(name).to_owned();
            task.since_success_ms =
                record.succeeded.map(|at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX));
            task.failures = record.failures;
            task.failures_in_a_row = record.failures_in_a_row;
            task.last_error.clone_from(&record.last_error);
            task
        };
        self.records.lock().iter().map(describe).collect()
    }

    pub(crate) fn failing(&self) -> Vec<FailingTask> {
        let now = self.clock.moment();
        let longer_than =
            |since: Option<Moment>, limit| since.map(|at| now.since(at)).filter(|time| *time >= limit);
        let failing = |(&name, record): (&&'static str, &Record)| {
            let hangs = longer_than(record.running_since, HANGING_AFTER).map(|time| (time, None));
            // One failure of a task with a long period says little.
            let fails =
                longer_than(record.failing_since.filter(|_| record.failures_in_a_row > 1), FAILING_AFTER);
            let (time, error) = hangs.or(fails.map(|time| (time, Some(record.last_error.clone()))))?;
            Some(FailingTask { name, purpose: purpose_of(name), time, error })
        };
        self.records.lock().iter().filter_map(failing).collect()
    }
}

/// The kind of an error in words. Its text may name files, which not every token may see.
fn kind_of(error: &Error) -> String {
    let name = error.kind_name();
    let letters = name.char_indices().flat_map(|(at, letter)| {
        let space = (at > 0 && letter.is_ascii_uppercase()).then_some(' ');
        space.into_iter().chain([letter.to_ascii_lowercase()])
    });
    letters.collect()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use gfs_proto::time::ManualClock;

    use super::*;

    #[test]
    fn task_is_failing_until_it_succeeds_and_names_no_file() {
        let clock = Arc::new(ManualClock::default());
        let health = TaskHealth::new(clock.clone());
        let step = |outcome: Result<()>| drop(health.watch("trash", async { outcome }).now_or_never());
        let fail = || step(Err(Error::NotFound { what: "/secret".to_owned() }));
        step(Ok(()));
        fail();
        clock.advance(FAILING_AFTER);
        assert!(health.failing().is_empty(), "one failure is not enough");
        fail();
        assert_eq!(health.failing()[0].error.as_deref(), Some("not found"));
        let task = &health.list()[0];
        assert_eq!((task.since_success_ms, task.failures, task.failures_in_a_row), (Some(15_000), 2, 2));
        step(Ok(()));
        assert!(health.failing().is_empty());
        assert_eq!((health.list()[0].failures, health.list()[0].failures_in_a_row), (2, 0));
    }

    #[test]
    fn task_that_never_ends_is_found() {
        let clock = Arc::new(ManualClock::default());
        let health = TaskHealth::new(clock.clone());
        let mut step = Box::pin(health.watch("sweep", std::future::pending()));
        assert!((&mut step).now_or_never().is_none() && health.failing().is_empty());
        clock.advance(HANGING_AFTER);
        assert_eq!((health.failing()[0].name, &health.failing()[0].error), ("sweep", &None));
    }

    #[test]
    fn every_task_says_what_it_does() {
        let tasks = include_str!("background.rs")
            .split("ticking!(")
            .skip(1)
            .filter_map(|rest| rest.split('"').nth(1));
        let unexplained: Vec<&str> = tasks.filter(|task| purpose_of(task) == purpose_of("")).collect();
        assert_eq!(unexplained, [""; 0]);
    }
}
