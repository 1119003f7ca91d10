//! One comparison: a command `Compare` in the log, and the leader's questions about the states at its index.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use gfs_proto::id::{LogIndex, MasterId};
use gfs_proto::time::UnixMs;
use gfs_proto::{Error, Result, pb};
use gfs_raft::{Member, Node};
use gfs_state::admin::checks;
use gfs_state::schema::checks::{Fault, RowPosition};
use gfs_state::{Command, Proposal, Table};

use super::verdict;

/// A member that has not answered the leader for this long is not asked, so that the others need not wait for it.
const SILENCE: Duration = Duration::from_secs(3);

pub(super) struct Comparison<'a> {
    node: &'a Node,
    index: LogIndex,
    /// The members that have answered every question so far, with the leader.
    pub(super) answering: Vec<Member>,
    pub(super) silent: BTreeSet<MasterId>,
}

pub(super) struct ComparedPage {
    pub(super) rows: u64,
    /// `None` after the last table.
    pub(super) next: Option<RowPosition>,
    pub(super) faults: Vec<Fault>,
}

/// Proposes a command without a date, so that the state's clock stays as it is in an idle cluster.
pub(super) async fn propose_undated(node: &Node, command: Command) -> Result<LogIndex> {
    let (index, applied) = node.propose(Proposal::internal(UnixMs::default(), command)).await?;
    applied?;
    Ok(index)
}

impl<'a> Comparison<'a> {
    pub(super) async fn begin(node: &'a Node, with_cache: bool) -> Result<Self> {
        let index = propose_undated(node, Command::Compare { with_cache }).await?;
        let silences = node.times_since_answer();
        let is_silent = |member: &Member| {
            member.id != node.id()
                && silences.iter().any(|(id, silence)| *id == member.id && *silence > SILENCE)
        };
        let (silent, answering): (Vec<_>, Vec<_>) = node.membership().into_iter().partition(is_silent);
        Ok(Self { node, index, answering, silent: silent.iter().map(|member| member.id).collect() })
    }

    pub(super) async fn ask(
        &self,
        member: &Member,
        question: &pb::ExamineRequest,
    ) -> Result<pb::ExamineReply> {
        self.node.examine(member, pb::ExamineRequest { index: self.index.raw(), ..question.clone() }).await
    }

    /// Asks all members that have answered so far. Returns the answers, and those that have none.
    pub(super) async fn ask_all(
        &self,
        question: &pb::ExamineRequest,
    ) -> Result<(Vec<(MasterId, pb::ExamineReply)>, Vec<MasterId>)> {
        let replies = join_all(self.answering.iter().map(|member| self.ask(member, question))).await;
        let (mut answers, mut silent) = (Vec::new(), Vec::new());
        for (member, reply) in self.answering.iter().zip(replies) {
            match reply {
                Ok(answer) => answers.push((member.id, answer)),
                Err(error) if member.id == self.node.id() => return Err(error),
                Err(error) => {
                    tracing::debug!(master = %member.id.name(), %error, "a master is left out of a comparison");
                    silent.push(member.id);
                }
            }
        }
        Ok((answers, silent))
    }

    async fn ask_and_note_silence(
        &mut self,
        question: &pb::ExamineRequest,
    ) -> Result<Vec<(MasterId, pb::ExamineReply)>> {
        let (answers, silent) = self.ask_all(question).await?;
        self.answering.retain(|member| !silent.contains(&member.id));
        self.silent.extend(silent);
        Ok(answers)
    }

    /// Compares what the latest commands have written, and checks the caches. Raises the alarm for its faults.
    pub(super) async fn compare_history(&mut self) -> Result<Vec<Fault>> {
        let answers = self.ask_and_note_silence(&history_question()).await?;
        let faults = verdict::faults_of_history(&answers);
        self.raise_alarm(&faults).await?;
        Ok(faults)
    }

    /// Compares a page of rows, and checks its invariants. Raises the alarm for its faults.
    pub(super) async fn compare_page(&mut self, from: &RowPosition) -> Result<ComparedPage> {
        let table = Table::ALL
            .get(usize::from(from.table))
            .ok_or_else(|| Error::internal("no such metadata table"))?;
        let page = Some(pb::RowKey { table: from.table.into(), key: from.key.clone().into() });
        let question = pb::ExamineRequest { page, ..pb::ExamineRequest::default() };
        let mut answers = self.ask_and_note_silence(&question).await?;
        if !verdict::are_pages_equal(&answers) {
            answers = self.ask_and_note_silence(&pb::ExamineRequest { each_row: true, ..question }).await?;
        }
        let faults = verdict::faults_of_page(*table, &answers);
        self.raise_alarm(&faults).await?;
        let rows = answers.iter().map(|(_, answer)| u64::from(answer.rows)).min().unwrap_or_default();
        metrics::counter!("gfs_compared_rows_total").increment(rows);
        Ok(ComparedPage { rows, next: from.after_page(verdict::common_end(&answers)), faults })
    }

    /// Stops the deletions because of these faults, unless the state has them already.
    pub(super) async fn raise_alarm(&self, faults: &[Fault]) -> Result<()> {
        if faults.is_empty() {
            return Ok(());
        }
        let mut faults = checks::new_faults(&self.node.view(), faults)?;
        // An operator may have replaced the master and ended the alarm while this comparison ran.
        let members = self.node.membership();
        let is_member = |id: &MasterId| members.iter().any(|member| member.id == *id);
        faults.retain(|fault| fault.masters.is_empty() || fault.masters.iter().any(is_member));
        if faults.is_empty() {
            return Ok(());
        }
        for fault in &faults {
            tracing::error!(
                index = %self.index, fault = fault.text,
                "the masters' state is not sound: stopping all deletions; `gfs cluster compare` says what to do"
            );
        }
        let stop = Proposal::internal(self.node.date().await, Command::StopDeletions { faults });
        self.node.propose(stop).await?.1?;
        Ok(())
    }
}

pub(super) fn history_question() -> pb::ExamineRequest {
    pb::ExamineRequest { history: true, ..pb::ExamineRequest::default() }
}
