//! A second opinion before the sweep deletes. A leader with a wrong row would delete replicas long before a round of
//! comparisons reaches that row.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Clock;
use gfs_proto::{Error, Result, pb};
use gfs_raft::{Member, Node};
use gfs_state::Table;
use gfs_state::lookup::read;
use gfs_state::schema::checks::RowPosition;
use gfs_state::schema::command::CHECKS_LEVEL;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::comparison::{Comparison, history_question};
use super::verdict;
use crate::leader::shared::chunkserver_calls::GarbageReplica;
use crate::leader::shared::interfaces::SoftState;

/// How long one step of the sweep lets the only voter check its chunks.
const LONE_CHECK_TIME: Duration = Duration::from_secs(1);

/// The only voter has nobody to ask. Before its first deletion, it checks that all files have their chunks and that
/// these are well formed. This is the next row to check; `None` when this process has checked all.
pub(crate) struct LoneCheck(Mutex<Option<RowPosition>>);

impl Default for LoneCheck {
    fn default() -> Self {
        Self(Mutex::new(Some(RowPosition::start_of(Table::FileChunk))))
    }
}

/// The second opinion for one step of the sweep. It costs nothing unless there is garbage.
pub(crate) struct Clearance<'a> {
    node: &'a Node,
    clock: &'a dyn Clock,
    lone: &'a LoneCheck,
    basis: OnceCell<Result<Basis<'a>>>,
}

enum Basis<'a> {
    /// The leader decides alone.
    Alone,
    /// Nothing may be deleted in this step.
    Withheld,
    /// The latest commands had the same results on both masters.
    Witnessed { comparison: Comparison<'a>, leader: Member, witness: Member },
}

impl<'a> Clearance<'a> {
    pub(crate) fn new(node: &'a Node, clock: &'a dyn Clock, lone: &'a LoneCheck) -> Self {
        Self { node, clock, lone, basis: OnceCell::new() }
    }

    /// Returns the replicas that may be deleted. The others stay until the next pass, or raise the alarm.
    /// For the chunks in `with_shards`, the witness must also have reports of all confirmed pieces.
    // Guard swept_on_one_opinion: the leader's row may be the only wrong one.
    pub(crate) async fn confirm(
        &self,
        server: ServerId,
        garbage: Vec<GarbageReplica>,
        with_shards: &BTreeSet<ChunkHandle>,
    ) -> Result<Vec<GarbageReplica>> {
        if garbage.is_empty() {
            return Ok(garbage);
        }
        let basis = self.basis.get_or_init(|| self.find_basis()).await.as_ref().map_err(Error::clone)?;
        let (comparison, leader, witness) = match basis {
            Basis::Alone => return Ok(garbage),
            Basis::Withheld => return Ok(Vec::new()),
            Basis::Witnessed { comparison, leader, witness } => (comparison, leader, witness),
        };
        let replicas = garbage.iter().map(|replica| pb::ExaminedReplica {
            server: server.raw(),
            handle: replica.handle.raw(),
            version: replica.version.raw(),
        });
        let chunks = with_shards.iter().map(|handle| handle.raw()).collect();
        let question =
            pb::ExamineRequest { replicas: replicas.collect(), chunks, ..pb::ExamineRequest::default() };
        let (ours, theirs) =
            tokio::try_join!(comparison.ask(leader, &question), comparison.ask(witness, &question))?;
        if ours.garbage != theirs.garbage {
            let (answers, _) = comparison.ask_all(&question).await?;
            comparison.raise_alarm(&verdict::faults_of_garbage(&question.replicas, &answers)).await?;
            return Ok(Vec::new());
        }
        // Guard complete_on_one_opinion: the leader takes the answers to its own orders for reports.
        let complete: BTreeSet<ChunkHandle> =
            theirs.complete_chunks.into_iter().map(ChunkHandle::from_raw).collect();
        let incomplete = with_shards - &complete;
        // A replica that has become garbage since the comparison began waits for the next one.
        Ok(garbage
            .into_iter()
            .zip(ours.garbage)
            .filter(|(replica, crc)| *crc != 0 && !incomplete.contains(&replica.handle.chunk()))
            .map(|(replica, _)| replica)
            .collect())
    }

    async fn find_basis(&self) -> Result<Basis<'a>> {
        if read::cluster_level(&self.node.view())? < CHECKS_LEVEL {
            return Ok(Basis::Alone);
        }
        let voters = self.node.membership().into_iter().filter(|member| member.voter);
        let (mut own, others): (Vec<_>, Vec<_>) = voters.partition(|member| member.id == self.node.id());
        let leader = own.pop().ok_or(Error::NotLeader { leader: None })?;
        if others.is_empty() {
            return self.check_alone(leader).await;
        }
        let mut comparison = Comparison::begin(self.node, false).await?;
        let ours = comparison.ask(&leader, &history_question()).await?;
        let (witness, theirs) = first_history(&comparison, others).await?;
        if verdict::faults_of_history(&[(leader.id, ours), (witness.id, theirs)]).is_empty() {
            return Ok(Basis::Witnessed { comparison, leader, witness });
        }
        comparison.compare_history().await?;
        Ok(Basis::Withheld)
    }

    async fn check_alone(&self, leader: Member) -> Result<Basis<'a>> {
        let Some(mut from) = self.lone.0.lock().clone() else { return Ok(Basis::Alone) };
        let mut comparison = Comparison::begin(self.node, false).await?;
        // A slow shadow must not hold up the deletions.
        comparison.answering = vec![leader];
        let begun = self.clock.moment();
        while self.clock.moment().since(begun) < LONE_CHECK_TIME {
            let next =
                comparison.compare_page(&from).await?.next.filter(|next| next.table <= Table::Chunk as u8);
            self.lone.0.lock().clone_from(&next);
            // The sweep obeys an alarm that a page has raised.
            let Some(next) = next else { return Ok(Basis::Alone) };
            from = next;
        }
        Ok(Basis::Withheld)
    }
}

impl SoftState {
    /// Whether no grant is pending, and live servers have reported all shards or enough replicas to this master as whole.
    pub(crate) fn has_complete_form(&self, handle: ChunkHandle) -> bool {
        self.with(|cluster, view, now| {
            read::chunk(view, handle)
                .is_ok_and(|chunk| chunk.pending.is_none() && cluster.is_complete(&chunk, now))
        })
    }
}

/// The first of these voters that answers, with its answer.
async fn first_history(
    comparison: &Comparison<'_>,
    voters: Vec<Member>,
) -> Result<(Member, pb::ExamineReply)> {
    let ask = |voter: Member| async move {
        comparison.ask(&voter, &history_question()).await.map(|reply| (voter, reply))
    };
    let mut asked: FuturesUnordered<_> = voters.into_iter().map(ask).collect();
    let mut why = String::new();
    while let Some(answer) = asked.next().await {
        match answer {
            Ok(first) => return Ok(first),
            Err(error) => why = error.to_string(),
        }
    }
    Err(Error::unavailable(format!(
        "unused chunks can't be deleted yet, because a second master must confirm that they are unused, and none has done so: {why}"
    )))
}
