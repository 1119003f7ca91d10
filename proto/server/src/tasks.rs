//! Runs the background tasks of all kinds of servers, and records how they fare. A task repeats itself after an error, so
//! without the record it could fail for ever and look idle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use gfs_transport::task::{end_of_period, every};
use gfs_types::pb::BackgroundTask;
use gfs_types::time::{Clock, Moment, to_millis};
use gfs_types::{Error, Result};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

const LOG_TARGET: &str = "gfs_proto::task";
/// A task is failing if it has had nothing but errors for this long. Tasks fail for some seconds when a server is lost.
pub const FAILING_AFTER: Duration = Duration::from_secs(15);
/// A task hangs if one step takes this long. The longest steps wait a minute for a chunkserver.
const HANGING_AFTER: Duration = Duration::from_secs(300);

/// A task that has failed for a while, or whose step does not end.
#[derive(Clone, Debug)]
pub struct FailingTask {
    pub name: &'static str,
    pub purpose: &'static str,
    pub time: Duration,
    /// The kind of its last error; `None` if it does not end.
    pub error: Option<String>,
}

#[derive(Default)]
struct Record {
    purpose: &'static str,
    succeeded: Option<Moment>,
    running_since: Option<Moment>,
    /// When the first failure after the last success ended.
    failing_since: Option<Moment>,
    failures: u64,
    failures_in_a_row: u64,
    last_error: String,
    is_logged: bool,
}

/// A task's name, and a number that tells it from others of that name, such as the scrubbers of a server's disks.
type TaskKey = (&'static str, usize);

/// Clones share their tasks.
#[derive(Clone)]
pub struct TaskRunner {
    clock: Arc<dyn Clock>,
    records: Arc<Mutex<BTreeMap<TaskKey, Record>>>,
}

impl TaskRunner {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, records: Arc::default() }
    }

    /// Adds a task that runs until `stop`. `purpose` is the end of "the task, which ..".
    pub fn task(&self, name: &'static str, purpose: &'static str, stop: &CancellationToken) -> Task {
        let mut records = self.records.lock();
        let last = records.range((name, 0)..(name, usize::MAX)).next_back();
        let key = (name, last.map_or(0, |((_, number), _)| number + 1));
        records.insert(key, Record { purpose, ..Record::default() });
        Task { runner: self.clone(), key, stop: stop.clone() }
    }

    /// Of several tasks with one name, only the one that fares worst is listed.
    pub fn list(&self) -> Vec<BackgroundTask> {
        let (now, records) = (self.clock.moment(), self.records.lock());
        let mut sorted: Vec<(&str, &Record)> =
            records.iter().map(|((name, _), record)| (*name, record)).collect();
        sorted.sort_by_key(|(name, record)| {
            (*name, std::cmp::Reverse(record.failures_in_a_row), record.succeeded)
        });
        sorted.dedup_by_key(|(name, _)| *name);
        let describe = |(name, record): (&str, &Record)| {
            let mut task = BackgroundTask::default();
            (task.name, task.purpose) = (name.to_owned(), record.purpose.to_owned());
            task.since_success_ms = record.succeeded.map(|at| to_millis(now.since(at)));
            (task.failures, task.failures_in_a_row) = (record.failures, record.failures_in_a_row);
            task.last_error.clone_from(&record.last_error);
            task
        };
        sorted.into_iter().map(describe).collect()
    }

    pub fn failing(&self) -> Vec<FailingTask> {
        let now = self.clock.moment();
        let longer_than =
            |since: Option<Moment>, limit| since.map(|at| now.since(at)).filter(|time| *time >= limit);
        let failing = |(&(name, _), record): (&TaskKey, &Record)| {
            let hangs = longer_than(record.running_since, HANGING_AFTER).map(|time| (time, None));
            // One failure of a task with a long period says little.
            let fails =
                longer_than(record.failing_since.filter(|_| record.failures_in_a_row > 1), FAILING_AFTER);
            let (time, error) = hangs.or(fails.map(|time| (time, Some(record.last_error.clone()))))?;
            Some(FailingTask { name, purpose: record.purpose, time, error })
        };
        self.records.lock().iter().filter_map(failing).collect()
    }
}

/// A task with a fixed period calls [`Task::every`]. One that chooses its pauses alternates [`Task::pause`] and [`Task::step`].
/// Dropping it removes it from its runner's list.
pub struct Task {
    runner: TaskRunner,
    key: TaskKey,
    stop: CancellationToken,
}

impl Task {
    /// Runs a step at once and then after each `period`, until the stop. Steps don't overlap. After an error, the next step
    /// must find the unfinished work by itself.
    pub async fn every<F: Future<Output = Result<()>>>(self, period: Duration, mut step: impl FnMut() -> F) {
        every(self.key.0, period, self.stop.clone(), || self.step(step()).map(|_| Ok::<_, Error>(()))).await;
    }

    /// Returns false if the stop came first. A pause may end early, so that the tasks of a process wake up together.
    pub async fn pause(&self, time: Duration) -> bool {
        self.stop.run_until_cancelled(tokio::time::sleep_until(end_of_period(time))).await.is_some()
    }

    /// Like [`Task::pause`], for a pause that keeps a rate.
    pub async fn pause_exactly(&self, time: Duration) -> bool {
        self.stop.run_until_cancelled(tokio::time::sleep(time)).await.is_some()
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Runs one step, and records how it ended. `None` after an error.
    pub async fn step<T>(&self, step: impl Future<Output = Result<T>>) -> Option<T> {
        self.update(|record, now| record.running_since = Some(now));
        let outcome = step.await;
        self.record_end(outcome.as_ref().err());
        outcome.ok()
    }

    fn update(&self, change: impl FnOnce(&mut Record, Moment)) {
        let now = self.runner.clock.moment();
        self.runner.records.lock().entry(self.key).and_modify(|record| change(record, now));
    }

    fn record_end(&self, error: Option<&Error>) {
        let name = self.key.0;
        self.update(|record, now| {
            record.running_since = None;
            let Some(error) = error else {
                (record.succeeded, record.failing_since) = (Some(now), None);
                (record.failures_in_a_row, record.is_logged) = (0, false);
                return;
            };
            tracing::debug!(target: LOG_TARGET, name, %error, "background work failed, trying again later");
            metrics::counter!("gfs_task_failures_total", "task" => name).increment(1);
            record.failures += 1;
            record.failures_in_a_row += 1;
            record.last_error = kind_of(error);
            if now.since(*record.failing_since.get_or_insert(now)) >= FAILING_AFTER
                && !std::mem::replace(&mut record.is_logged, true)
            {
                tracing::warn!(target: LOG_TARGET, task = name, %error, "a background task keeps failing");
            }
        });
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.runner.records.lock().remove(&self.key);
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
    use gfs_types::time::ManualClock;

    use super::*;

    fn runner() -> (Arc<ManualClock>, TaskRunner, CancellationToken) {
        let clock = Arc::new(ManualClock::default());
        (clock.clone(), TaskRunner::new(clock), CancellationToken::new())
    }

    #[test]
    fn task_is_failing_until_it_succeeds_and_names_no_file() {
        let (clock, health, stop) = runner();
        let task = health.task("trash", "adds up the trash", &stop);
        let step = |outcome: Result<()>| _ = task.step(async { outcome }).now_or_never();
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
        let (clock, health, stop) = runner();
        let task = health.task("sweep", "deletes garbage", &stop);
        let mut step = Box::pin(task.step::<()>(std::future::pending()));
        assert!((&mut step).now_or_never().is_none() && health.failing().is_empty());
        clock.advance(HANGING_AFTER);
        assert_eq!((health.failing()[0].name, &health.failing()[0].error), ("sweep", &None));
    }

    #[test]
    fn every_task_says_what_it_does_and_the_worst_of_a_name_is_listed() {
        let (_, runner, stop) = runner();
        let [good, bad, idle] = [(); 3].map(|()| runner.task("scrub", "verifies replicas", &stop));
        good.step(async { Ok(()) }).now_or_never();
        bad.step::<()>(async { Err(Error::internal("broken")) }).now_or_never();
        let listed =
            || runner.list().into_iter().map(|task| (task.purpose, task.failures)).collect::<Vec<_>>();
        assert_eq!(listed(), [("verifies replicas".to_owned(), 1)]);
        drop((bad, idle));
        assert_eq!(listed(), [("verifies replicas".to_owned(), 0)]);
    }
}
