//! Deletes garbage: stale replicas, and replicas of deleted chunks (GFS §4.4, §4.5). Shards are swept in the same way,
//! under their stored handles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gfs_plan::garbage::{KeepReason, keep_reason_from_membership};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::size::DELETIONS_MAX;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, fault};
use gfs_raft::{Node, within_term};
use gfs_state::admin::checks::are_deletions_stopped;
use gfs_state::lookup::read;
use gfs_state::{Chunk, DraftRange, Rejected, View};
use parking_lot::Mutex;

use crate::cluster::{Cluster, Reign};
use crate::leader::parts::LeaderParts;
use crate::leader::self_check::clearance::{Clearance, LoneCheck};
use crate::leader::shared::chunkserver_calls::GarbageReplica;
use crate::leader::shared::context::Context;

/// Maximum number of pages that a step examines on one server. A page has up to `DELETIONS_MAX` replicas, and one order
/// deletes its garbage. Also limits the damage of a mistake (trap T23).
pub(crate) const PAGES_MAX: usize = 64;
pub(crate) const SWEEP_PERIOD: Duration = Duration::from_secs(1);
/// A page ends when its garbage has this size, because a disk needs time to free large files.
const PAGE_BYTES_MAX: u64 = 256 << 20;
/// A step ends on a server after this many replicas that have to stay, so that these cost little.
const KEPT_MAX: usize = 2000;

/// Some of the replicas that a server may not serve.
#[derive(Debug, Default)]
pub(crate) struct SweptPage {
    pub(crate) garbage: Vec<GarbageReplica>,
    /// The existing chunks in `garbage` that are coded, or that lose a shard.
    pub(crate) with_shards: BTreeSet<ChunkHandle>,
    /// Number of replicas that have to stay.
    kept: usize,
    /// Where the next page begins; `None` after the last one.
    next: Option<ChunkHandle>,
}

/// A pass over all replicas that a server may not serve. It can take many steps.
#[derive(Clone, Copy, Debug, Default)]
struct Pass {
    next: ChunkHandle,
    /// Number of replicas so far that have to stay.
    kept: usize,
}

/// What a step has done on one server.
#[derive(Debug)]
struct ServerStep {
    server: ServerId,
    ends: Moment,
    deleted: usize,
}

struct SweepInputs<'a> {
    cluster: &'a Cluster,
    view: &'a dyn View,
    now: Moment,
    next_handle: ChunkHandle,
    drafts: Vec<DraftRange>,
}

pub(crate) struct Sweeper {
    context: Arc<Context>,
    parts: Arc<LeaderParts>,
    passes: Mutex<BTreeMap<ServerId, Pass>>,
    lone_check: LoneCheck,
    /// The pages of a thousand servers, examined in one go, would hold up heartbeats for seconds.
    turn: tokio::sync::Mutex<()>,
}

impl Sweeper {
    pub(crate) fn new(parts: Arc<LeaderParts>) -> Self {
        Self {
            context: parts.context.clone(),
            parts,
            passes: Mutex::default(),
            lone_check: LoneCheck::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) async fn sweep_garbage(&self, node: &Node, reign: &Reign) -> Result<()> {
        // Trap T23: only a leader that has applied every entry up to its own term may decide that a replica is garbage.
        let index = node.leader_read_index().await?;
        if index.term != reign.term {
            return Ok(());
        }
        node.until_applied(index.index).await?;
        let clearance = Clearance::new(node, &*self.context.clock, &self.lone_check);
        self.sweep_servers(reign, &|| node.view().check(), Some(&clearance)).await
    }

    /// Takes further steps between the ticks whenever a writer waits for a deletion, until the reign ends.
    pub(crate) async fn sweep_on_request(&self, node: &Node, reign: &Reign) {
        while reign.over.run_until_cancelled(self.parts.copies.wants_sweep.notified()).await.is_some() {
            if let Err(error) = within_term(reign.term, self.sweep_garbage(node, reign)).await {
                tracing::debug!(%error, "garbage not deleted yet");
            }
        }
    }

    /// Takes a step on all servers in parallel. `check_state` fails if a read of the state has failed: a chunk may then
    /// only seem to be deleted. Only tests without other masters have no `clearance`.
    pub(crate) async fn sweep_servers(
        &self,
        reign: &Reign,
        check_state: &(dyn Fn() -> Result<()> + Sync),
        clearance: Option<&Clearance<'_>>,
    ) -> Result<()> {
        let mut steps: Vec<ServerStep> = self.context.soft.with(|cluster, _, now| {
            let step =
                |server: &ServerId| ServerStep { server: *server, ends: now.plus(SWEEP_PERIOD), deleted: 0 };
            cluster.servers.servers_with_denied_replicas().iter().map(step).collect()
        });
        let sweeping = steps.iter_mut().map(|step| self.sweep_server(reign, step, check_state, clearance));
        let swept = futures::future::try_join_all(sweeping).await.map(drop);
        let replicas: usize = steps.iter().map(|step| step.deleted).sum();
        if replicas > 0 {
            tracing::info!(replicas, "garbage deleted");
        }
        swept
    }

    /// Continues the pass over a server until it ends, an order fails, or the next step is due.
    async fn sweep_server(
        &self,
        reign: &Reign,
        step: &mut ServerStep,
        check_state: &(dyn Fn() -> Result<()> + Sync),
        clearance: Option<&Clearance<'_>>,
    ) -> Result<()> {
        let server = step.server;
        let mut kept = 0;
        for _ in 0..PAGES_MAX {
            let pass = self.passes.lock().get(&server).copied().unwrap_or_default();
            let turn = self.turn.lock().await;
            tokio::task::yield_now().await;
            let Some(mut page) = self.find_garbage(server, pass.next)? else { break };
            drop(turn);
            if let Some(clearance) = clearance {
                page.garbage = clearance.confirm(server, page.garbage, &page.with_shards).await?;
            }
            check_state()?;
            let answered = self.delete_garbage(reign, step, &page.garbage).await?;
            // If a page's deletions fail, the sweep goes on to the next page: one bad disk must not stop the others.
            let left = answered.and_then(|answered| page.garbage.get(answered));
            let next = left.map(|left| left.handle).or(page.next);
            let total = pass.kept + if left.is_some() { 0 } else { page.kept };
            self.passes
                .lock()
                .insert(server, next.map(|next| Pass { next, kept: total }).unwrap_or_default());
            if next.is_none() {
                self.context.soft.with(|cluster, _, _| cluster.servers.record_kept_count(server, total));
            }
            kept += page.kept;
            if next.is_none() || answered.is_none() || kept >= KEPT_MAX || self.is_over(reign, step) {
                break;
            }
        }
        Ok(())
    }

    /// Guard swept_after_alarm: the alarm may have been raised since the garbage was found.
    fn is_stopped(&self) -> bool {
        are_deletions_stopped(&*self.context.log.view())
    }

    fn is_over(&self, reign: &Reign, step: &ServerStep) -> bool {
        reign.over.is_cancelled() || self.context.clock.moment() >= step.ends
    }

    /// Examines one page of a server's replicas. `None` if the server gets no orders now.
    pub(crate) fn find_garbage(&self, id: ServerId, from: ChunkHandle) -> Result<Option<SweptPage>> {
        self.context.soft.with(|cluster, view, now| {
            let server =
                cluster.server(id).filter(|server| server.is_usable(now) && server.has_full_report());
            let Some(server) = server.filter(|_| !are_deletions_stopped(view)) else { return Ok(None) };
            let next_handle = read::next_chunk_handle(view)?;
            let inputs = SweepInputs { cluster, view, now, next_handle, drafts: read::draft_ranges(view)? };
            let mut page = SweptPage::default();
            let mut bytes = 0;
            for (count, &handle) in server.denied.range(from..).enumerate() {
                if count >= DELETIONS_MAX || bytes >= PAGE_BYTES_MAX {
                    page.next = Some(handle);
                    break;
                }
                let Some(replica) = server.replicas.get(handle) else { continue };
                let chunk = match read::chunk(view, handle.chunk()) {
                    Ok(chunk) => Some(chunk),
                    Err(Rejected::NoSuchChunk { .. }) => None,
                    // If the state can't be read, fail rather than delete anything.
                    Err(damaged) => return Err(damaged.into()),
                };
                if self.reason_to_keep(&inputs, id, handle, replica.version, chunk.as_ref())?.is_some() {
                    page.kept += 1;
                } else {
                    page.garbage.push(GarbageReplica { handle, version: replica.version });
                    if chunk.is_some_and(|chunk| handle.is_shard() || chunk.coded().is_some()) {
                        page.with_shards.insert(handle.chunk());
                    }
                    bytes += u64::from(replica.length);
                }
            }
            Ok(Some(page))
        })
    }

    /// Why a replica that its server may not serve has to stay; `None` if it is garbage.
    fn reason_to_keep(
        &self,
        inputs: &SweepInputs<'_>,
        server: ServerId,
        stored: ChunkHandle,
        version: ChunkVersion,
        chunk: Option<&Chunk>,
    ) -> Result<Option<KeepReason>> {
        let handle = stored.chunk();
        if read::may_be_orphaned(inputs.view, handle, version)? {
            return Ok(Some(KeepReason::Orphan));
        }
        // Guard open_draft_swept: a client may still publish a file with this content.
        if chunk.is_none()
            && read::is_in_draft_ranges(&inputs.drafts, handle)
            && !self.parts.drafts.was_published(handle)
        {
            return Ok(Some(KeepReason::UnpublishedDraft));
        }
        let membership = inputs.cluster.membership_of(server, stored, chunk, inputs.now);
        let reason = keep_reason_from_membership(handle, membership, inputs.next_handle);
        let is_unfinished =
            || self.parts.copies.is_reserved(handle) || self.parts.grants.has_unfinished_pieces(handle);
        Ok(reason.or_else(|| is_unfinished().then_some(KeepReason::UnfinishedCopy)))
    }

    /// Deletes garbage with one order, or with one for each replica on a server of an older release. Returns for how many
    /// replicas the server has answered until the step's end; `None` if an order has failed.
    async fn delete_garbage(
        &self,
        reign: &Reign,
        step: &mut ServerStep,
        garbage: &[GarbageReplica],
    ) -> Result<Option<usize>> {
        let server = step.server;
        let mut answered = 0;
        while answered < garbage.len() && !reign.over.is_cancelled() && !self.is_stopped() {
            let rest = &garbage[answered..];
            fault::try_reach("leader::before_delete").await?;
            let answer = self.parts.servers.delete_replicas(reign, server, rest).await;
            self.context.soft.with(|cluster, _, now| {
                cluster.servers.record_deletion_outcome(server, answer.is_ok(), now);
                let outcomes = rest.iter().zip(answer.iter().flatten());
                for (&GarbageReplica { handle, version }, _) in outcomes.filter(|(_, deleted)| **deleted) {
                    let shard = handle.shard_index().map(u32::from);
                    tracing::debug!(handle = %handle.chunk(), shard, %server, %version, "garbage deleted");
                    cluster.record_deleted_replica(server, handle, version);
                    step.deleted += 1;
                }
            });
            match answer {
                Ok(outcomes) => answered += outcomes.len(),
                Err(error @ Error::StaleTerm { .. }) => return Err(error),
                Err(error) => {
                    tracing::debug!(%server, %error, "garbage not deleted yet");
                    return Ok(None);
                }
            }
            if self.is_over(reign, step) {
                break;
            }
        }
        Ok(Some(answered))
    }
}
