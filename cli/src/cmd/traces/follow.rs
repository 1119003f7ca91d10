//! `gfs slow --follow`. What can't be posted now stays with the servers and is fetched again, so this process queues nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use anyhow::Result;
use gfs_client::fs::TrailNotes;
use gfs_proto::trail::TRAILS_ASKED_MAX;

use super::hanging_disks::find_hanging_disks;
use super::operation::Operation;
use super::otlp::{Collector, span_id};
use super::report;
use crate::connection::session::Session;
use crate::exit::{self, print_to_stderr};
use crate::output::print_line;
use crate::process::stop_signal::StopSignal;

const PERIOD: Duration = Duration::from_secs(2);
/// Each question reaches this much further back than the last one, for spans that were on their way.
const OVERLAP: Duration = Duration::from_secs(10);
/// How long the calls of an operation are held back, so that its client can tell about the whole.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of spans that are remembered as done. After that the oldest may be sent twice.
const REMEMBERED_MAX: usize = 200_000;

#[derive(Default)]
struct Remembered {
    all: BTreeSet<u64>,
    by_age: VecDeque<u64>,
}

impl Remembered {
    /// Returns whether the id is new.
    fn add(&mut self, id: u64) -> bool {
        if self.by_age.len() == REMEMBERED_MAX
            && let Some(oldest) = self.by_age.pop_front()
        {
            self.all.remove(&oldest);
        }
        self.all.insert(id).then(|| self.by_age.push_back(id)).is_some()
    }
}

struct Follower<'a> {
    session: &'a Session,
    collector: Option<&'a Collector>,
    printed: Remembered,
    /// The lines that wait for [`CLIENT_TIMEOUT`], by trace: at most those of three rounds.
    held: BTreeMap<u64, (Instant, String)>,
    posted: Remembered,
}

pub(super) async fn follow(session: &Session, since: Duration, collector: Option<&Collector>) -> Result<()> {
    let mut stop = StopSignal::listen()?;
    let (printed, held, posted) = Default::default();
    let mut follower = Follower { session, collector, printed, held, posted };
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
            if self.printed.all.contains(&trace_id) {
                continue;
            }
            let line = if self.session.json {
                report::to_json(operation, found).to_string()
            } else {
                report::table(&[report::list_row(operation)], &[]).concat()
            };
            let since = self.held.remove(&trace_id).map_or_else(Instant::now, |(since, _)| since);
            if operation.main.is_operation {
                self.printed.add(trace_id);
                print_line(&line)?;
            } else {
                self.held.insert(trace_id, (since, line));
            }
        }
        for (trace_id, (_, line)) in
            self.held.extract_if(.., |_, (since, _)| since.elapsed() >= CLIENT_TIMEOUT)
        {
            self.printed.add(trace_id);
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
        all.retain(|operation| operation.spans.iter().any(|span| !self.posted.all.contains(&span_id(span))));
        let is_done = all.len() <= TRAILS_ASKED_MAX;
        all.truncate(TRAILS_ASKED_MAX);
        let trace_ids: Vec<_> = all.iter().map(|operation| operation.trace_id).collect();
        let mut spans = admin.calls_of_trails(&trace_ids).await?.notes;
        spans.extend(all.into_iter().flat_map(|operation| operation.spans));
        let mut ids = BTreeSet::new();
        spans.retain(|span| !self.posted.all.contains(&span_id(span)) && ids.insert(span_id(span)));
        collector.post(self.session.fs.cluster_id(), &spans).await?;
        for id in ids {
            self.posted.add(id);
        }
        Ok(is_done)
    }
}
