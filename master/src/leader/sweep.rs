//! Deletes garbage: stale replicas, and replicas of deleted chunks (GFS §4.4, §4.5).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, fault};
use parking_lot::Mutex;

use super::context::Context;
use super::duties::{SWEEP_BATCH, SWEEP_PERIOD};
use super::parts::LeaderParts;
use crate::cluster::{Cluster, Reign};
use crate::plan::sweep::{KeepReason, keep_reason_from_membership};
use crate::raft::Node;
use crate::state::{DraftRange, Rejected, View, read};

/// Maximum number of replicas that a step deletes on one server. Also limits the damage of a mistake (trap T23).
pub(super) const DELETIONS_MAX: usize = 256;

/// A replica to delete: its server, its chunk, the version reported.
type GarbageReplica = (ServerId, ChunkHandle, ChunkVersion);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DeletionOutcome {
    Done,
    /// The server has no such replica, or a newer one.
    Spared,
    Failed,
}

struct SweepInputs<'a> {
    cluster: &'a Cluster,
    view: &'a dyn View,
    now: Moment,
    next_handle: ChunkHandle,
    drafts: Vec<DraftRange>,
}

pub(super) struct Sweeper {
    context: Arc<Context>,
    parts: Arc<LeaderParts>,
    /// Where the next sweep of each server starts.
    swept: Mutex<BTreeMap<ServerId, ChunkHandle>>,
}

impl Sweeper {
    pub(super) fn new(parts: Arc<LeaderParts>) -> Self {
        Self { context: parts.context.clone(), parts, swept: Mutex::default() }
    }

    pub(super) async fn sweep_garbage(&self, node: &Node, reign: &Reign) -> Result<()> {
        // Trap T23: only a leader that has applied every entry up to its own term may decide that a replica is garbage.
        let index = node.leader_read_index().await?;
        if index.term != reign.term {
            return Ok(());
        }
        node.until_applied(index.index).await?;
        let garbage = self.find_garbage()?;
        node.view().check()?;
        self.delete_garbage(reign, &garbage).await
    }

    /// Deletes garbage on all servers in parallel. On each server, deleting stops when a deletion fails or
    /// the next step is due. `garbage` is sorted by server.
    pub(super) async fn delete_garbage(&self, reign: &Reign, garbage: &[GarbageReplica]) -> Result<()> {
        let begun = self.context.clock.moment();
        let deleted = &AtomicU64::new(0);
        let deleting = garbage.chunk_by(|one, other| one.0 == other.0).map(|garbage| async move {
            for (server, handle, version) in garbage.iter().copied() {
                let is_over = self.context.clock.moment().since(begun) >= SWEEP_PERIOD;
                if is_over || reign.over.is_cancelled() {
                    break;
                }
                match self.delete_replica(reign, server, handle, version).await? {
                    DeletionOutcome::Done => {
                        deleted.fetch_add(1, Ordering::Relaxed);
                    }
                    DeletionOutcome::Spared => {}
                    DeletionOutcome::Failed => break,
                }
            }
            Ok(())
        });
        let swept = futures::future::try_join_all(deleting).await.map(drop);
        let replicas = deleted.load(Ordering::Relaxed);
        if replicas > 0 {
            tracing::info!(replicas, "garbage deleted");
        }
        swept
    }

    /// The next garbage to delete, starting where the last step ended.
    pub(super) fn find_garbage(&self) -> Result<Vec<GarbageReplica>> {
        let mut swept = self.swept.lock();
        self.context.soft.with(|cluster, view, now| {
            let next_handle = read::next_chunk_handle(view)?;
            let inputs = SweepInputs { cluster, view, now, next_handle, drafts: read::draft_ranges(view)? };
            let mut garbage = Vec::new();
            for (id, server) in cluster.servers() {
                if !server.is_usable(now) || !server.has_full_report() {
                    continue;
                }
                let from = swept.remove(id).unwrap_or_default();
                let found_before = garbage.len();
                for (count, handle) in server.denied.range(from..).enumerate() {
                    if count >= SWEEP_BATCH || garbage.len() - found_before >= DELETIONS_MAX {
                        swept.insert(*id, *handle);
                        break;
                    }
                    let Some(replica) = server.replicas.get(*handle) else { continue };
                    if self.reason_to_keep(&inputs, *id, *handle, replica.version)?.is_none() {
                        garbage.push((*id, *handle, replica.version));
                    }
                }
            }
            Ok(garbage)
        })
    }

    /// Why a replica that its server may not serve has to stay; `None` if it is garbage.
    fn reason_to_keep(
        &self,
        inputs: &SweepInputs<'_>,
        server: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Result<Option<KeepReason>> {
        if read::is_orphaned(inputs.view, handle, version)? {
            return Ok(Some(KeepReason::Orphan));
        }
        let chunk = match read::chunk(inputs.view, handle) {
            Ok(chunk) => Some(chunk),
            Err(Rejected::NoSuchChunk { .. }) => None,
            // If the state can't be read, fail rather than delete anything.
            Err(damaged) => return Err(damaged.into()),
        };
        // Guard open_draft_swept: a client may still publish a file with this content.
        if chunk.is_none()
            && read::is_in_draft_ranges(&inputs.drafts, handle)
            && !self.parts.drafts.was_published(handle)
        {
            return Ok(Some(KeepReason::UnpublishedDraft));
        }
        let membership = inputs.cluster.membership_of(server, chunk.as_ref(), inputs.now);
        let reason = keep_reason_from_membership(handle, membership, inputs.next_handle);
        Ok(reason.or_else(|| self.parts.copies.is_reserved(handle).then_some(KeepReason::UnfinishedCopy)))
    }

    async fn delete_replica(
        &self,
        reign: &Reign,
        server: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Result<DeletionOutcome> {
        fault::try_reach("leader::before_delete").await?;
        let answer = self.parts.servers.delete_replica(reign, server, handle, version).await;
        self.context.soft.with(|cluster, _, now| {
            cluster.record_deletion_outcome(server, answer.is_ok(), now);
            if answer == Ok(true) {
                cluster.record_deleted_replica(server, handle, version);
            }
        });
        match answer {
            Ok(true) => {
                tracing::debug!(%handle, %server, %version, "garbage deleted");
                Ok(DeletionOutcome::Done)
            }
            Ok(false) => Ok(DeletionOutcome::Spared),
            Err(error @ Error::StaleTerm { .. }) => Err(error),
            Err(error) => {
                tracing::debug!(%handle, %server, %error, "garbage not deleted yet");
                Ok(DeletionOutcome::Failed)
            }
        }
    }
}
