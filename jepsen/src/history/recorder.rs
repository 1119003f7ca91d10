//! Writes the history while the test runs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use gfs_proto::time::{Clock, Moment, SystemClock};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::sync::{RwLock, RwLockWriteGuard};

use crate::history::Event;
use crate::history::outcome::Outcome;

/// Writes the history of a running test. In the workload `mixed` each part has its own recorder, which adds
/// the name of the part to each line.
pub(crate) struct Recorder {
    shared: Arc<Shared>,
    part: Option<&'static str>,
}

struct Shared {
    clock: Arc<dyn Clock>,
    started: Moment,
    /// Held while one line is written, so that lines are ordered by time.
    file: Mutex<Lines>,
    next_process: AtomicU64,
    /// Number of acknowledged operations of each part.
    acknowledged: Mutex<BTreeMap<Option<&'static str>, u64>>,
    /// Pause of a process after each operation.
    think: Duration,
    /// Each operation holds a read lock, see [`Recorder::quiet`].
    turn: RwLock<()>,
}

struct Lines {
    file: BufWriter<File>,
    /// Time of the last line. Simulated hosts run one after the other through the same time step, so the
    /// clock may go back.
    last_ns: u64,
    count: u64,
}

/// A logical process. It has at most one open operation. After an operation of unknown outcome it gets a new
/// number.
pub(crate) struct Process<'a> {
    recorder: &'a Recorder,
    number: u64,
    performed: u64,
}

impl Recorder {
    pub(crate) fn create(path: &Path) -> Result<Self> {
        Self::create_with(path, Arc::new(SystemClock::new()), Duration::ZERO)
    }

    /// Like [`Recorder::create`], with a given clock and a pause after each operation of a process.
    pub(crate) fn create_with(path: &Path, clock: Arc<dyn Clock>, think: Duration) -> Result<Self> {
        let shared = Shared {
            started: clock.moment(),
            clock,
            file: Mutex::new(Lines { file: BufWriter::new(File::create_new(path)?), last_ns: 0, count: 0 }),
            next_process: AtomicU64::new(0),
            acknowledged: Mutex::default(),
            think,
            turn: RwLock::default(),
        };
        Ok(Self { shared: Arc::new(shared), part: None })
    }

    /// A recorder that writes to the same history, for one part of the workload `mixed`.
    pub(crate) fn part(&self, part: &'static str) -> Self {
        self.shared.acknowledged.lock().entry(Some(part)).or_default();
        Self { shared: self.shared.clone(), part: Some(part) }
    }

    pub(crate) fn process(&self) -> Process<'_> {
        Process { recorder: self, number: self.next_number(), performed: 0 }
    }

    pub(crate) fn nemesis(&self, what: &str) -> Result<()> {
        self.write(|at_ns| Event::<(), ()>::Nemesis { at_ns, what: what.into() })
    }

    /// Waits until no operation is running. The next ones wait until the guard is dropped.
    pub(crate) async fn quiet(&self) -> RwLockWriteGuard<'_, ()> {
        self.shared.turn.write().await
    }

    pub(crate) fn event_count(&self) -> u64 {
        self.shared.file.lock().count
    }

    /// The number of acknowledged operations of the part that has the fewest.
    pub(crate) fn fewest_acknowledged(&self) -> u64 {
        self.shared.acknowledged.lock().values().copied().min().unwrap_or(0)
    }

    /// Lets [`Recorder::fewest_acknowledged`] count from now on.
    pub(crate) fn reset_acknowledged(&self) {
        self.shared.acknowledged.lock().values_mut().for_each(|count| *count = 0);
    }

    pub(crate) fn finish(&self) -> Result<()> {
        let mut lines = self.shared.file.lock();
        lines.file.flush()?;
        Ok(lines.file.get_ref().sync_all()?)
    }

    /// The time since the history began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.shared.clock.moment().since(self.shared.started)
    }

    fn next_number(&self) -> u64 {
        self.shared.next_process.fetch_add(1, Ordering::Relaxed)
    }

    fn write<C: Serialize, R: Serialize>(&self, event: impl FnOnce(u64) -> Event<C, R>) -> Result<()> {
        let mut lines = self.shared.file.lock();
        let at_ns = u64::try_from(self.elapsed().as_nanos())?.max(lines.last_ns);
        lines.last_ns = at_ns;
        lines.count += 1;
        serde_json::to_writer(&mut lines.file, &Tagged { part: self.part, event: event(at_ns) })?;
        lines.file.write_all(b"\n")?;
        // Flushed per line, so that the history survives a crash of the runner.
        Ok(lines.file.flush()?)
    }
}

/// A line of the history, preceded by the name of its part in the workload `mixed`.
#[derive(Serialize)]
struct Tagged<E> {
    #[serde(skip_serializing_if = "Option::is_none")]
    part: Option<&'static str>,
    #[serde(flatten)]
    event: E,
}

/// The part of the workload `mixed` that a line belongs to; `None` if it belongs to all parts.
pub(crate) fn part_of(line: &str) -> Option<&str> {
    line.strip_prefix("{\"part\":\"")?.split('"').next()
}

/// The history of one part, with the lines that belong to all.
pub(crate) fn lines_of_part(history: &str, part: &str) -> String {
    let lines = history.lines().filter(|line| part_of(line).is_none_or(|name| name == part));
    lines.collect::<Vec<_>>().join("\n")
}

impl Process<'_> {
    /// How many operations this process has performed.
    pub(crate) fn performed(&self) -> u64 {
        self.performed
    }

    /// Runs an operation and records its call and return.
    pub(crate) async fn perform<C: Serialize, R: Serialize + Clone>(
        &mut self,
        call: C,
        operation: impl Future<Output = Outcome<R>>,
    ) -> Result<Outcome<R>> {
        let turn = self.recorder.shared.turn.read().await;
        let outcome = self.record(call, operation).await?;
        drop(turn);
        let think = self.recorder.shared.think;
        if !think.is_zero() {
            tokio::time::sleep(think).await;
        }
        Ok(outcome)
    }

    /// Like [`Process::perform`], for an operation that writes nothing and waits for other processes. [`Recorder::quiet`]
    /// doesn't wait for it, because it holds those processes back.
    pub(crate) async fn record<C: Serialize, R: Serialize + Clone>(
        &mut self,
        call: C,
        operation: impl Future<Output = Outcome<R>>,
    ) -> Result<Outcome<R>> {
        let process = self.number;
        self.performed += 1;
        self.recorder.write(|at_ns| Event::<C, R>::Call { process, at_ns, call })?;
        let outcome = operation.await;
        let returned = outcome.clone();
        self.recorder.write(|at_ns| Event::<C, R>::Return { process, at_ns, outcome: returned })?;
        if matches!(outcome, Outcome::Ok { .. }) {
            *self.recorder.shared.acknowledged.lock().entry(self.recorder.part).or_default() += 1;
        }
        if matches!(outcome, Outcome::Info { .. }) {
            // The operation of unknown outcome stays open, so the process needs a new number.
            self.number = self.recorder.next_number();
        }
        Ok(outcome)
    }
}

/// Reads a history; an incomplete last line is dropped.
pub(crate) fn read<C: DeserializeOwned, R: DeserializeOwned>(text: &str) -> Result<Vec<Event<C, R>>> {
    let mut lines: Vec<&str> = text.lines().collect();
    if is_torn(text) {
        lines.pop();
    }
    Ok(lines.into_iter().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// Whether the last line is incomplete because the writer was killed.
pub(crate) fn is_torn(text: &str) -> bool {
    let last = text.lines().next_back().filter(|_| !text.ends_with('\n'));
    last.is_some_and(|line| serde_json::from_str::<IgnoredAny>(line).is_err())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_line_may_be_incomplete() {
        let line = r#"{"event":"nemesis","at_ns":1,"what":"heal"}"#;
        let count = |text: &str| read::<(), ()>(text).map(|events| events.len()).ok();
        for (text, torn, lines) in [
            (format!("{line}\n{line}\n"), false, Some(2)),
            (format!("{line}\n{line}"), false, Some(2)),
            (format!("{line}\n{}", &line[..20]), true, Some(1)),
            (line[..1].to_owned(), true, Some(0)),
            (String::new(), false, Some(0)),
            (format!("{}\n", &line[..20]), false, None),
            (format!("{}\n{line}\n", &line[..20]), false, None),
        ] {
            assert_eq!((is_torn(&text), count(&text)), (torn, lines), "{text:?}");
        }
    }
}
