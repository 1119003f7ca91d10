//! `gfs slow --follow`. What can't be posted now stays with the servers and is fetched again, so this process queues nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use anyhow::Result;
use gfs_client::fs::{TrailNote, TrailNotes};
use gfs_proto::cache::BoundedCache;
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::trace::TRACES_ASKED_MAX;

use super::collector::{Collector, Outcome, SPANS_MAX};
use super::hanging_disks::find_hanging_disks;
use super::operation::Operation;
use super::otlp::span_id;
use super::report;
use crate::connection::session::Session;
use crate::exit::{self, print_to_stderr};
use crate::output::{print_line, table, to_sorted_json};
use crate::process::stop_signal::StopSignal;

const PERIOD: Duration = Duration::from_secs(2);
/// Each question reaches this much further back than the last one, for spans that were on their way.
const OVERLAP: Duration = Duration::from_secs(10);
/// How long the calls of an operation are held back, so that its client can tell about the whole.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of spans that are remembered as done. After that the oldest may be sent twice.
const REMEMBERED_MAX: usize = 200_000;
/// The backoff doubles up to this, so that a collector that is back gets its spans soon.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
const BACKOFF: ExponentialBackoff = ExponentialBackoff::new(PERIOD, BACKOFF_MAX);
/// A longer `Retry-After` is cut to the time for which servers keep their spans.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// Which spans need no further post, and when the next post may be made.
#[derive(Default)]
struct Export {
    done: BoundedCache<u64, (), REMEMBERED_MAX>,
    /// Failed posts in a row.
    failures: u32,
    /// Set if the last post has to be repeated.
    retry_at: Option<Instant>,
}

impl Export {
    fn is_done(&self, span: &TrailNote) -> bool {
        self.done.peek(&span_id(span)).is_some()
    }

    fn is_paused(&self, now: Instant) -> bool {
        self.retry_at.is_some_and(|retry_at| now < retry_at)
    }

    /// Returns a message for the user, if there is news.
    fn record(&mut self, batch: &[TrailNote], outcome: Outcome, now: Instant) -> Option<String> {
        let was_failing = self.retry_at.take().is_some();
        let message = match outcome {
            Outcome::Accepted { warning } => {
                warning.or_else(|| was_failing.then(|| "it works again".to_owned()))
            }
            Outcome::Refused(error) => {
                Some(format!("{error}; dropping {} of the spans: {}", batch.len(), error.step))
            }
            Outcome::Retryable { error, retry_after } => {
                let pause = BACKOFF.pause_after(self.failures);
                self.failures = self.failures.saturating_add(1);
                let requested = retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
                self.retry_at = Some(now + with_jitter(pause).max(requested));
                return (!was_failing).then(|| format!("{error}; trying again"));
            }
        };
        self.failures = 0;
        self.done.extend(batch.iter().map(|span| (span_id(span), ())));
        message
    }
}

/// Shortens a pause by less than a quarter.
fn with_jitter(pause: Duration) -> Duration {
    let [random, ..] = RandomState::new().hash_one(pause).to_le_bytes();
    pause - pause * u32::from(random) / 1024
}

struct Follower<'a> {
    session: &'a Session,
    collector: Option<&'a Collector>,
    printed: BoundedCache<u64, (), REMEMBERED_MAX>,
    /// The lines that wait for [`CLIENT_TIMEOUT`], by trace: at most those of three rounds.
    held: BTreeMap<u64, (Instant, String)>,
    export: Export,
}

pub(super) async fn follow(session: &Session, since: Duration, collector: Option<&Collector>) -> Result<()> {
    let mut stop = StopSignal::listen()?;
    let (printed, held, export) = Default::default();
    let mut follower = Follower { session, collector, printed, held, export };
    let rounds = async {
        let (mut done_at, mut before, mut is_failing) = (Instant::now(), since, false);
        loop {
            let began = Instant::now();
            match follower.round(done_at.elapsed() + before).await {
                Ok(is_done) => {
                    if std::mem::take(&mut is_failing) {
                        print_to_stderr("gfs: it works again");
                    }
                    if is_done {
                        (done_at, before) = (began, OVERLAP.min(before + PERIOD));
                    }
                }
                Err(error) if exit::code_of(&error) != exit::UNAVAILABLE => return Err(error),
                Err(_) if is_failing => {}
                Err(error) => {
                    is_failing = true;
                    print_to_stderr(&format!("gfs: {}; trying again", exit::message_of(&error)));
                }
            }
            tokio::time::sleep(PERIOD).await;
        }
    };
    tokio::select! {
        failed = rounds => failed,
        () = stop.wait() => Ok(()),
    }
}

impl Follower<'_> {
    fn print_each_trace_once(&mut self, all: &[Operation], found: &TrailNotes) -> Result<()> {
        for operation in all {
            let trace_id = operation.trace_id.raw();
            if self.printed.peek(&trace_id).is_some() {
                continue;
            }
            let line = if self.session.json {
                to_sorted_json(&report::to_json(operation, found))?
            } else {
                table(&[report::list_row(operation)], 0..0).concat()
            };
            let since = self.held.remove(&trace_id).map_or_else(Instant::now, |(since, _)| since);
            if operation.main.is_operation {
                self.printed.insert(trace_id, ());
                print_line(&line)?;
            } else {
                self.held.insert(trace_id, (since, line));
            }
        }
        for (trace_id, (_, line)) in
            self.held.extract_if(.., |_, (since, _)| since.elapsed() >= CLIENT_TIMEOUT)
        {
            self.printed.insert(trace_id, ());
            print_line(&line)?;
        }
        Ok(())
    }

    /// Prints and posts what is new. False if more is left to post.
    async fn round(&mut self, age: Duration) -> Result<bool> {
        let admin = self.session.fs.admin();
        let found = admin.slow_calls(age).await?;
        let hanging = if found.notes.is_empty() { Vec::new() } else { find_hanging_disks(&admin).await };
        let mut all = Operation::all_of(found.notes.clone(), &hanging);
        all.sort_by_key(|operation| operation.main.began_us);
        self.print_each_trace_once(&all, &found)?;
        let Some(collector) = self.collector else { return Ok(true) };
        if self.export.is_paused(Instant::now()) {
            return Ok(false);
        }
        all.retain(|operation| operation.spans.iter().any(|span| !self.export.is_done(span)));
        let is_done = all.len() <= TRACES_ASKED_MAX;
        all.truncate(TRACES_ASKED_MAX);
        let trace_ids: Vec<_> = all.iter().map(|operation| operation.trace_id).collect();
        let mut spans = admin.calls_of_trails(&trace_ids).await?.notes;
        spans.extend(all.into_iter().flat_map(|operation| operation.spans));
        let mut ids = BTreeSet::new();
        spans.retain(|span| !self.export.is_done(span) && ids.insert(span_id(span)));
        for batch in spans.chunks(SPANS_MAX) {
            let outcome = collector.post_batch(self.session.fs.cluster_id(), batch).await;
            if let Some(message) = self.export.record(batch, outcome, Instant::now()) {
                print_to_stderr(&format!("gfs: {message}"));
            }
            if self.export.retry_at.is_some() {
                return Ok(false);
            }
        }
        Ok(is_done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cmd::traces::collector::tests::outcome;
    use crate::cmd::traces::operation::tests::span;

    #[test]
    fn refused_spans_are_dropped_with_a_message() {
        let (mut export, now, batch) = (Export::default(), Instant::now(), [span("s2", "Draft", &[])]);
        export.record(&batch, outcome(503, None, ""), now);
        assert!(!export.is_done(&batch[0]) && export.is_paused(now));
        let message = export.record(&batch, outcome(400, None, ""), now).unwrap();
        assert!(message.contains("400 Bad Request; dropping 1 of the spans"), "{message}");
        assert!(export.is_done(&batch[0]) && !export.is_paused(now));
    }

    #[test]
    fn backoff_doubles_until_a_post_succeeds() {
        let (mut export, now) = (Export::default(), Instant::now());
        for _ in 0..2 {
            for pause in [2, 4, 8, 16, 32, 60, 60].map(Duration::from_secs) {
                let message = export.record(&[], outcome(503, None, ""), now);
                assert_eq!(message.is_some(), pause == PERIOD);
                assert!(export.is_paused(now + pause * 3 / 4) && !export.is_paused(now + pause));
            }
            assert_eq!(export.record(&[], outcome(200, None, ""), now).unwrap(), "it works again");
        }
    }

    #[test]
    fn retry_after_is_obeyed_up_to_an_hour() {
        let (mut export, now) = (Export::default(), Instant::now());
        for (requested, pause) in [(90, 90), (u64::MAX, 3600)] {
            export.record(&[], outcome(429, Some(Duration::from_secs(requested)), ""), now);
            assert_eq!(export.retry_at, Some(now + Duration::from_secs(pause)));
        }
    }
}
