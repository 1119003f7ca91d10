//! When the masters compare which rows: a part of all rows each minute, and all at once if an operator asks for it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::time::{Clock, Moment, UnixMs};
use gfs_proto::{Result, fault, pb};
use gfs_raft::Node;
use gfs_state::Command;
use gfs_state::admin::checks;
use gfs_state::lookup::read;
use gfs_state::schema::checks::{Fault, Round, RowPosition};
use gfs_state::schema::command::CHECKS_LEVEL;
use parking_lot::Mutex;

use super::comparison::{Comparison, propose_undated};
use crate::cluster::Reign;

/// How often the leader looks whether a comparison is due.
pub(crate) const SELF_CHECK_PERIOD: Duration = Duration::from_millis(250);
/// A new leader compares after this time. Then it doubles the pause up to [`PAUSE_MAX_MS`].
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX_MS: u64 = 60_000;
/// A round over all rows is planned with this many comparisons: half a day, because the number of rows is a guess.
const COMPARISONS_PER_ROUND: u64 = 720;
/// A comparison covers at least this many rows, so that a small state has short rounds.
const ROWS_MIN: u64 = 5000;
/// A step asks no further question after this time, because masters keep a compared state only for 15 seconds.
const STEP_TIME: Duration = Duration::from_secs(2);
/// How often a step is repeated before a master counts as silent. One that has just joined may still be catching up.
const REPEATS_MAX: u32 = 4;
/// Maximum number of faults that the answer to an operator names.
const SHOWN_FAULTS_MAX: usize = 32;
/// How often a leader that differs from the others tries to hand over.
const HAND_OVER_PERIOD: Duration = Duration::from_secs(10);

pub(crate) struct Rounds {
    clock: Arc<dyn Clock>,
    schedule: Mutex<Schedule>,
}

#[derive(Default)]
struct Schedule {
    /// When the next comparison is due. `None` before this leader's first tick.
    due_at: Option<Moment>,
    comparisons: u32,
    /// Number of rows that the present comparison has yet to cover.
    rows_due: u64,
    /// While a member is silent, the stored round waits for it, and the others go on from here.
    ahead: Option<RowPosition>,
    equal_at: Option<UnixMs>,
    asked: Option<AskedRound>,
    handed_over_at: Option<Moment>,
}

/// A round that an operator has asked for.
#[derive(Clone, Default)]
struct AskedRound {
    /// Higher than the tickets of all rounds that had begun to compare when this one was asked for.
    ticket: u64,
    /// `None` when the round is over.
    next: Option<RowPosition>,
    found: RoundResults,
    /// How often the next step was made in vain.
    repeats: u32,
}

/// What one or more steps have found.
#[derive(Clone, Default)]
struct RoundResults {
    rows: u64,
    faults: Vec<String>,
    has_differences: bool,
    has_broken_rows: bool,
    answering: BTreeSet<MasterId>,
    silent: BTreeSet<MasterId>,
}

impl RoundResults {
    fn add_faults(&mut self, faults: Vec<Fault>) {
        for fault in faults {
            self.has_differences |= fault.shared_rule().is_none();
            self.has_broken_rows |= fault.rule.is_some();
            if self.faults.len() < SHOWN_FAULTS_MAX && !self.faults.contains(&fault.text) {
                self.faults.push(fault.text);
            }
        }
    }
}

impl Rounds {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, schedule: Mutex::default() }
    }

    pub(crate) fn begin_reign(&self) {
        *self.schedule.lock() = Schedule::default();
    }

    /// When all members last answered a comparison of this leader, and were equal in it.
    pub(crate) fn equal_at(&self) -> Option<UnixMs> {
        self.schedule.lock().equal_at
    }

    /// Says how far a round is that began after the ticket was issued. Begins one if there is none.
    pub(crate) fn ask_for_round(&self, ticket: u64) -> pb::StateComparison {
        let mut schedule = self.schedule.lock();
        schedule.asked.take_if(|asked| asked.ticket < ticket);
        let new = || AskedRound { ticket, next: Some(RowPosition::default()), ..AskedRound::default() };
        let AskedRound { next, found, .. } = schedule.asked.get_or_insert_with(new);
        let mut reply = pb::StateComparison::default();
        (reply.ticket, reply.is_done, reply.rows) = (ticket, next.is_none(), found.rows);
        reply.compared_masters = found.answering.difference(&found.silent).map(|id| id.raw()).collect();
        reply.silent_masters = found.silent.iter().map(|id| id.raw()).collect();
        reply.faults.clone_from(&found.faults);
        reply
    }

    pub(crate) async fn compare_if_due(&self, node: &Node, reign: &Reign) -> Result<()> {
        if read::cluster_level(&node.view())? < CHECKS_LEVEL {
            return Ok(());
        }
        let work = async {
            let asked = self.schedule.lock().asked.clone().filter(|asked| asked.next.is_some());
            match asked {
                Some(asked) => self.continue_asked_round(node, asked).await?,
                None => self.continue_stored_round(node).await?,
            }
            self.hand_over_if_odd(node).await
        };
        reign.over.run_until_cancelled(work).await.unwrap_or(Ok(()))
    }

    /// The number of rows to compare now.
    fn rows_due(&self, node: &Node) -> Result<u64> {
        let now = self.clock.moment();
        let mut schedule = self.schedule.lock();
        if now >= *schedule.due_at.get_or_insert(now.plus(PAUSE_MIN)) {
            let longest = Duration::from_millis(fault::tunable_value("compare_ms", PAUSE_MAX_MS));
            schedule.comparisons = schedule.comparisons.saturating_add(1);
            let pause = ExponentialBackoff::new(PAUSE_MIN, longest).pause_after(schedule.comparisons);
            schedule.due_at = Some(now.plus(pause));
            let counters = read::counters(&node.view())?;
            let things = counters.files.saturating_add(counters.directories).saturating_add(counters.chunks);
            // Each has a row of its own, and one that leads to it.
            schedule.rows_due = (things / COMPARISONS_PER_ROUND * 2).max(ROWS_MIN);
        }
        Ok(schedule.rows_due)
    }

    async fn continue_stored_round(&self, node: &Node) -> Result<()> {
        let rows_due = self.rows_due(node)?;
        if rows_due == 0 {
            return Ok(());
        }
        let stored = checks::round(&node.view())?;
        let ahead = self.schedule.lock().ahead.clone();
        let mut found = RoundResults { has_broken_rows: stored.has_broken_rows, ..RoundResults::default() };
        let next = self.step(node, ahead.as_ref().unwrap_or(&stored.next), rows_due, &mut found).await?;
        {
            let mut schedule = self.schedule.lock();
            schedule.rows_due = if next.is_some() { rows_due.saturating_sub(found.rows) } else { 0 };
            schedule.ahead = (!found.silent.is_empty()).then(|| next.clone().unwrap_or_default());
        }
        // Guard silence_is_equal: the round moves on only with the answers of all members.
        if ahead.is_some() || !found.silent.is_empty() {
            return Ok(());
        }
        let Some(next) = next else { return self.note_end_of_round(node, &found).await };
        let round = Round { next, has_broken_rows: found.has_broken_rows, ..stored };
        propose_undated(node, Command::NoteRound { round, was_flawless: false }).await.map(drop)
    }

    async fn continue_asked_round(&self, node: &Node, mut asked: AskedRound) -> Result<()> {
        let mut found = asked.found.clone();
        let next = self.step(node, &asked.next.clone().unwrap_or_default(), u64::MAX, &mut found).await?;
        if found.silent != asked.found.silent && asked.repeats < REPEATS_MAX {
            asked.repeats += 1;
        } else {
            (asked.next, asked.found, asked.repeats) = (next, found, 0);
        }
        if asked.next.is_none() && asked.found.silent.is_empty() {
            self.note_end_of_round(node, &asked.found).await?;
        }
        let mut schedule = self.schedule.lock();
        // Another operator may have asked for a new round meanwhile.
        if let Some(known) = schedule.asked.as_mut().filter(|known| known.ticket == asked.ticket) {
            *known = asked;
        }
        Ok(())
    }

    async fn note_end_of_round(&self, node: &Node, found: &RoundResults) -> Result<()> {
        let round = Round { last_ended_at: Some(self.clock.wall()), ..Round::default() };
        propose_undated(node, Command::NoteRound { round, was_flawless: !found.has_broken_rows })
            .await
            .map(drop)
    }

    /// Compares the latest commands and about `rows_max` rows at one log index. Returns where the next step begins.
    async fn step(
        &self,
        node: &Node,
        from: &RowPosition,
        rows_max: u64,
        found: &mut RoundResults,
    ) -> Result<Option<RowPosition>> {
        let mut comparison = Comparison::begin(node, true).await?;
        found.add_faults(comparison.compare_history().await?);
        let begun = self.clock.moment();
        let mut next = Some(from.clone());
        while let Some(from) = &next
            && found.rows < rows_max
            && self.clock.moment().since(begun) < STEP_TIME
        {
            let page = comparison.compare_page(from).await?;
            found.rows += page.rows;
            found.add_faults(page.faults);
            next = page.next;
        }
        found.answering.extend(comparison.answering.iter().map(|member| member.id));
        found.silent.append(&mut comparison.silent);
        if found.silent.is_empty() && !found.has_differences {
            self.schedule.lock().equal_at = Some(self.clock.wall());
        }
        Ok(next)
    }

    /// A leader that differs from the others would answer clients wrongly, and give its state to masters that join.
    /// It does not stop, because a false alarm must not end the service.
    async fn hand_over_if_odd(&self, node: &Node) -> Result<()> {
        let Some(alarm) = checks::alarm(&node.view())? else { return Ok(()) };
        let odd = alarm.odd_masters(&node.membership().iter().map(|member| member.id).collect());
        let now = self.clock.moment();
        let has_just_tried =
            self.schedule.lock().handed_over_at.is_some_and(|at| now.since(at) < HAND_OVER_PERIOD);
        if !odd.contains(&node.id()) || has_just_tried {
            return Ok(());
        }
        let sound =
            node.times_since_answer().into_iter().filter(|(id, _)| node.is_voter(*id) && !odd.contains(id));
        let Some((successor, _)) = sound.min_by_key(|(_, silence)| *silence) else { return Ok(()) };
        self.schedule.lock().handed_over_at = Some(now);
        tracing::warn!(to = %successor.name(), "this leader's state differs from the others: handing over leadership");
        node.transfer_leadership_to(successor).await.map(drop)
    }
}
