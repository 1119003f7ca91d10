//! The background task of erasure coding. Passes over all files fill a queue, and conversions start from it as servers
//! have time. A pass never waits for conversions, so its totals stay fresh while a large directory is coded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_plan::coding::{Step, Wait};
use gfs_plan::coding_pace::CodingPace;
use gfs_proto::Result;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::pb::CodingOverview;
use gfs_state::admin::checks::are_deletions_stopped;
use gfs_state::lookup::chunk_rows::ChunkRows;
use gfs_state::lookup::coding_rules::is_coding_used;
use gfs_state::lookup::read::{self, FileChunk};
use gfs_state::{View, incarnation};
use parking_lot::Mutex;

use super::judge::{ALL_CODE_CHANGES, Judge};
use super::pass::{Pass, STEP_ROWS, next_rows};
use super::queue::Queue;
use super::wanted::{Mismatch, Wanted, chunks_at, find_mismatches};
use crate::cluster::{Cluster, Reign};
use crate::leader::grants::options::GrantOptions;
use crate::leader::grants::start::Grants;
use crate::leader::repair::repairer::Repairer;
use crate::leader::shared::context::Context;

pub(crate) const CODING_PERIOD: Duration = Duration::from_millis(100);
const STEPS_PER_TICK: usize = 4;
/// After a pass the leader rests this many times as long as the pass took, within the next two limits.
const REST_FACTOR: u32 = 4;
const REST_MIN: Duration = Duration::from_millis(250);
const REST_MAX: Duration = Duration::from_secs(3600);

#[derive(Default)]
struct Search {
    pass: Option<Pass>,
    last_totals: CodingOverview,
    queue: Queue,
}

/// Locks are taken in this order: `search`, the repairs, `pace`, the soft state.
pub(crate) struct Coder {
    context: Arc<Context>,
    grants: Arc<Grants>,
    /// It has the servers' budgets.
    repairer: Arc<Repairer>,
    search: Mutex<Search>,
    pace: Mutex<CodingPace>,
}

impl Coder {
    pub(crate) fn new(repairer: Arc<Repairer>) -> Arc<Self> {
        let (context, grants) = (repairer.context.clone(), repairer.grants.clone());
        Arc::new(Self { context, grants, repairer, search: Mutex::default(), pace: Mutex::default() })
    }

    pub(crate) fn begin_reign(&self) {
        *self.search.lock() = Search::default();
    }

    /// The totals of the last pass; `None` if no directory has ever had a code.
    pub(crate) fn totals(&self) -> Option<CodingOverview> {
        self.is_used().then(|| self.search.lock().last_totals.clone())
    }

    /// Why the chunks at these places are not stored as their directories say. Those that are have no entry.
    pub(crate) fn explain(&self, places: &[FileChunk]) -> Result<BTreeMap<FileChunk, Wait>> {
        let mut waits = BTreeMap::new();
        if !self.is_used() {
            return Ok(waits);
        }
        for places in places.chunks(STEP_ROWS) {
            self.judge_each(&self.mismatches_at(places)?, &mut |judge, pace, mismatch| {
                waits.insert(mismatch.place, judge.next_step(mismatch, pace).err().unwrap_or(Wait::Queued));
            })?;
        }
        Ok(waits)
    }

    pub(crate) async fn search_and_start_conversions(self: &Arc<Self>, reign: &Reign) -> Result<()> {
        if !self.is_used() {
            return Ok(());
        }
        let pause = self.context.soft.with(|cluster, view, _| reason_to_pause(cluster, view))?;
        if pause == Some(Wait::Counting) {
            return Ok(());
        }
        for _ in 0..STEPS_PER_TICK {
            self.continue_pass()?;
            tokio::task::yield_now().await;
        }
        if pause.is_some() {
            return Ok(());
        }
        self.refill_queue()?;
        self.start_queued(reign)
    }

    fn is_used(&self) -> bool {
        is_coding_used(&*self.context.log.view())
    }

    fn continue_pass(&self) -> Result<()> {
        let now = self.context.clock.moment();
        let mut search = self.search.lock();
        let Search { pass, last_totals, queue } = &mut *search;
        let pass = pass.get_or_insert_with(|| Pass::beginning_at(now));
        if now < pass.begins_at {
            return Ok(());
        }
        let mismatches = {
            let view = self.context.log.view();
            pass.count_next_chunks(&*view, &self.context.soft)?;
            self.mismatches_among(&*view, &next_rows(&*view, &mut pass.next_place)?, &mut pass.buffer)?
        };
        self.judge_each(&mismatches, &mut |judge, pace, mismatch| {
            let step = judge.next_step(mismatch, pace);
            if let Ok(step) = &step {
                queue.push(mismatch.place, *step);
            }
            pass.count_wait(&step.err().unwrap_or(Wait::Queued));
        })?;
        if let Some(totals) = pass.totals_if_finished() {
            let rest = now.since(pass.begins_at).saturating_mul(REST_FACTOR).clamp(REST_MIN, REST_MAX);
            (*last_totals, *pass) = (totals, Pass::beginning_at(now.plus(rest)));
        }
        Ok(())
    }

    /// Searches again where the queue has overflowed. The next pass may be hours away.
    fn refill_queue(&self) -> Result<()> {
        let queue = &mut self.search.lock().queue;
        if !queue.needs_refill() {
            return Ok(());
        }
        let view = self.context.log.view();
        let rows = next_rows(&*view, &mut queue.refill_from)?;
        let mismatches = self.mismatches_among(&*view, &rows, &mut ChunkRows::default())?;
        drop(view);
        self.judge_each(&mismatches, &mut |judge, pace, mismatch| {
            if let Ok(step) = judge.next_step(mismatch, pace) {
                queue.push(mismatch.place, step);
            }
        })
    }

    /// Judges queued chunks again, because they may have waited for hours.
    fn start_queued(self: &Arc<Self>, reign: &Reign) -> Result<()> {
        let mut search = self.search.lock();
        let places = search.queue.take_batch();
        if places.is_empty() {
            return Ok(());
        }
        let (rate, now) = (read::repair_rate(&*self.context.log.view())?, self.context.clock.moment());
        let mut started = Vec::new();
        let mismatches = self.mismatches_at(&places)?;
        let mut repairs = self.repairer.repairs.lock();
        self.judge_each(&mismatches, &mut |judge, pace, mismatch| {
            let Ok(step) = judge.next_step(mismatch, pace) else { return };
            let is_busy = |server| pace.is_busy(&repairs.traffic, server, now);
            if let Some(load) = judge.choose_servers(mismatch, step, &is_busy, rate) {
                started.push((mismatch.chunk.handle, step, load.targets.clone()));
                pace.start(&mut repairs.traffic, mismatch.chunk.handle, load, now);
            } else {
                search.queue.push(mismatch.place, step);
            }
        })?;
        drop(repairs);
        for (handle, step, targets) in started {
            self.context.tasks.spawn(self.clone().convert(reign.clone(), handle, step, targets));
        }
        Ok(())
    }

    async fn convert(self: Arc<Self>, reign: Reign, handle: ChunkHandle, step: Step, targets: Vec<ServerId>) {
        let outcome = match step {
            Step::Revoke => self.grants.run_or_await_grant(&reign, handle, GrantOptions::read_only()).await,
            Step::Code(code) => self.grants.code_chunk(&reign, handle, code, &targets).await,
            Step::Recode(code) => match self.grants.turn_back(&reign, handle).await {
                Ok(()) => self.grants.code_chunk(&reign, handle, code, &targets).await,
                failed => failed,
            },
            Step::TurnBack => self.grants.turn_back(&reign, handle).await,
        };
        if let Err(error) = &outcome {
            tracing::debug!(%handle, ?step, %error, "chunk conversion failed");
        }
        let (outcome, now) = (outcome.map_err(|error| error.to_string()), self.context.clock.moment());
        let has_replicas =
            self.context.chunk(handle).is_ok_and(|chunk| chunk.coded().is_none() && chunk.lease.is_none());
        let (mut repairs, mut pace) = (self.repairer.repairs.lock(), self.pace.lock());
        if matches!(step, Step::Recode(_)) && (outcome.is_ok() || has_replicas) {
            pace.record_outcome(ALL_CODE_CHANGES, outcome.clone(), now);
        }
        pace.finish(&mut repairs.traffic, handle, outcome, now);
    }

    fn mismatches_at(&self, places: &[FileChunk]) -> Result<Vec<Mismatch>> {
        let view = self.context.log.view();
        self.mismatches_among(&*view, &chunks_at(&*view, places)?, &mut ChunkRows::default())
    }

    fn mismatches_among(
        &self,
        view: &dyn View,
        rows: &[(FileChunk, ChunkHandle)],
        buffer: &mut ChunkRows,
    ) -> Result<Vec<Mismatch>> {
        let mut mismatches = find_mismatches(view, rows, self.context.clock.wall(), buffer)?;
        for Mismatch { chunk, wanted, .. } in &mut mismatches {
            if let Wanted::Shards { known, .. } = wanted {
                known.turned_back_ago = self.grants.turned_back_ago(chunk.handle);
            }
        }
        Ok(mismatches)
    }

    fn judge_each(
        &self,
        mismatches: &[Mismatch],
        each: &mut dyn FnMut(&mut Judge<'_>, &mut CodingPace, &Mismatch),
    ) -> Result<()> {
        if mismatches.is_empty() {
            return Ok(());
        }
        let mut pace = self.pace.lock();
        self.context.soft.with(|cluster, view, now| {
            let pause = reason_to_pause(cluster, view)?;
            let mut judge = Judge::new(cluster, now, read::settings(view)?.chunk_bytes.raw(), pause);
            mismatches.iter().for_each(|mismatch| each(&mut judge, &mut pace, mismatch));
            Ok(())
        })
    }
}

fn reason_to_pause(cluster: &Cluster, view: &dyn View) -> Result<Option<Wait>> {
    // A conversion adds space until the old form is deleted.
    if are_deletions_stopped(view) {
        return Ok(Some(Wait::DeletionsStopped));
    }
    Ok((!cluster.is_counted() || incarnation::is_restoring(view)?).then_some(Wait::Counting))
}
