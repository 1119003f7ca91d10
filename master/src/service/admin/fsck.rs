//! `gfs fsck`: the state of the replicas of chunks, and an operator's decision about chunks without a whole replica.

use std::collections::BTreeSet;

use futures::future::join_all;
use gfs_plan::health::{Health, ReplicaState};
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_proto::{Error, Result, pb};
use gfs_raft::ReadView;
use gfs_raft::reports::cluster_version::BEFORE_FILES;
use gfs_state::lookup::read;
use gfs_state::{Applied, Chunk, Command, Form};

use super::AdminService;
use crate::cluster::{self, KnownReplica};
use crate::service::CommittedCommand;
use crate::service::audit::note_lookup_by_id;
use crate::service::chunk_tokens::read_chunk_page;
use crate::service::messages::convert;

/// Maximum number of chunks looked at by one call.
const CHECK_MAX: u32 = 1024;
/// Maximum number of orphans in one answer.
const ORPHANS_MAX: usize = 1000;
/// Maximum number of servers that an operator can declare lost in one decision.
const GIVEN_UP_MAX: usize = 64;

impl AdminService {
    /// The chunks of a file that are not healthy.
    pub(crate) async fn find_unhealthy_chunks(
        &self,
        request: pb::CheckChunksRequest,
    ) -> Result<pb::CheckChunksReply> {
        self.context.require_leadership()?;
        let (file, first, count) = requested_chunk_range(&request);
        note_lookup_by_id("check", file);
        let found = |view: &ReadView| read_chunk_page(view, file, first, count);
        let ((chunk_count, chunks), rev) = self.context.read_state(None, found).await?;
        let counted = self.context.soft.has_all_reports()?;
        let describe_if_unhealthy = |(index, chunk): &(ChunkIndex, Chunk)| {
            let (health, replicas) = self.health_and_replicas(chunk);
            (!is_healthy_and_undamaged(health, &replicas))
                .then(|| self.describe_checked_chunk(*index, chunk, health, &replicas))
        };
        Ok(pb::CheckChunksReply {
            unhealthy: chunks.iter().filter_map(describe_if_unhealthy).collect(),
            checked: u32::try_from(chunks.len()).unwrap_or(u32::MAX),
            chunk_count,
            counted,
            rev,
        })
    }

    /// Describes a chunk, and asks each of its servers about the replica there.
    pub(crate) async fn inspect_chunk_replicas(
        &self,
        request: pb::InspectChunkRequest,
    ) -> Result<pb::InspectChunkReply> {
        let reign = self.context.require_leadership()?;
        let handle = ChunkHandle::from_raw(request.handle);
        let (chunk, rev) = self.context.read_state(None, |view| read::chunk(view, handle)).await?;
        let (health, replicas) = self.health_and_replicas(&chunk);
        let mut asked = Vec::new();
        for piece in replicas.iter().filter(|_| !request.only_reports) {
            let stored = cluster::stored_handle(handle, piece.shard);
            let server = std::slice::from_ref(&piece.server);
            asked.push(self.context.parts.servers.inspect_replicas(&reign, stored, server));
        }
        let replies = join_all(asked).await.into_iter().flatten();
        let mut checked = self.describe_checked_chunk(ChunkIndex::default(), &chunk, health, &replicas);
        for (replica, reply) in checked.replicas.iter_mut().zip(replies) {
            replica.inspected = reply.ok();
        }
        let passes = self.chunks.chunk_tokens_to_inspect(&checked, chunk.version)?;
        Ok(pb::InspectChunkReply {
            chunk: Some(checked),
            rev,
            passes,
            code: chunk.coded().map_or(0, |form| form.code.raw()),
            shards: replicas.iter().filter_map(|piece| piece.shard).map(u32::from).collect(),
            group_has_shards: self.context.soft.with(|cluster, _, _| cluster.has_seen_shards()),
        })
    }

    /// Makes the replica of one member the content of the chunk (docs/develop/decisions/0020).
    pub(crate) async fn accept_partial_replica(
        &self,
        request: pb::AcceptReplicaRequest,
    ) -> Result<pb::AcceptReplicaReply> {
        let reign = self.context.require_leadership()?;
        let handle = ChunkHandle::from_raw(request.handle);
        let expected_version = ChunkVersion::from_raw(request.version);
        let server = ServerId::from_raw(request.server);
        if request.given_up.len() > GIVEN_UP_MAX {
            return Err(Error::bad_argument(format!("--given-up can name at most {GIVEN_UP_MAX} servers")));
        }
        let mut given_up: BTreeSet<ServerId> =
            request.given_up.iter().copied().map(ServerId::from_raw).collect();
        // A server that was removed from the cluster counts as lost.
        let members = |view: &ReadView| {
            let chunk = read::chunk(view, handle)?;
            let mut forgotten = Vec::new();
            for member in chunk.members.iter().copied().filter(|member| *member != server) {
                if read::server(view, member)?.is_some_and(|row| row.is_forgotten()) {
                    forgotten.push(member);
                }
            }
            Ok((chunk, forgotten))
        };
        let ((chunk, forgotten), _) = self.context.read_state(None, members).await?;
        given_up.extend(forgotten);
        // Check the operator's decision only if the chunk still has the version that the operator saw. Otherwise this
        // request is a repeat, or the operator looked at an outdated state.
        let decisions = &self.context.parts.decisions;
        let shards = if chunk.version != expected_version {
            // A repeat must be the same kind of command.
            if chunk.pending.is_some() { chunk.pending_coded().cloned() } else { chunk.coded().cloned() }
        } else if decisions.involves_shards(&chunk)? {
            decisions.check_decision_among_forms(&reign, &chunk, server, &given_up).await?
        } else {
            if decisions.check_decision_and_is_older(&reign, &chunk, server, &given_up).await? {
                self.context.leader.check_cluster_version(BEFORE_FILES)?;
            }
            None
        };
        // Propose the command even if the decision was not checked: if the request is a repeat, the state
        // returns the stored answer.
        let command = match (shards, self.context.leader.check_cluster_version(BEFORE_FILES)) {
            (Some(coded), _) => {
                let content = coded.source;
                let form = Form::Shards { taken_back: coded.servers(), coded };
                Command::RestoreForm { handle, expected_version, form, content, accepted: Some(server) }
            }
            (None, Ok(())) => Command::AcceptOlder { handle, expected_version, server },
            (None, Err(_)) => Command::AcceptReplica { handle, expected_version, server },
        };
        let (rev, version) = match self
            .context
            .propose_mutation(request.request, command)
            .await
            .map_err(Error::from)
        {
            Ok(CommittedCommand { rev, applied: Applied::Prepared { version } }) => (rev, version),
            Ok(other) => return Err(convert::unexpected_answer_error(&other.applied)),
            Err(Error::VersionMismatch { here, .. }) => {
                return Err(Error::bad_argument(format!(
                    "chunk {handle} is at version {here}, not at {expected_version} as you expected: look at it again with `gfs fsck` before you decide"
                )));
            }
            Err(error) => return Err(error),
        };
        tracing::warn!(
            %handle, %version, %server, ?given_up,
            "operator accepted a replica that may have lost data"
        );
        self.context.parts.decisions.carry_out_decision(&reign, handle, version).await?;
        Ok(pb::AcceptReplicaReply { version: version.raw(), rev })
    }

    /// One page of the orphans: chunks that the masters don't know (docs/develop/decisions/0026).
    pub(crate) async fn list_orphans_page(
        &self,
        request: &pb::ListOrphansRequest,
    ) -> Result<pb::ListOrphansReply> {
        self.context.require_leadership()?;
        // Wait until this leader has applied its log. Before that, new chunks would look like orphans.
        let ((), rev) = self.context.read_state(None, |_| Ok(())).await?;
        if !self.context.soft.has_all_reports()? {
            return Err(Error::unavailable("chunkservers are still reporting their chunks"));
        }
        let from = ChunkHandle::from_raw(request.after.saturating_add(1));
        let found = self.context.soft.find_orphans(from, ORPHANS_MAX).await?;
        let orphan = |(handle, servers): (ChunkHandle, Vec<ServerId>)| pb::Orphan {
            handle: handle.raw(),
            servers: servers.iter().map(|server| server.raw()).collect(),
        };
        Ok(pb::ListOrphansReply { orphans: found.into_iter().map(orphan).collect(), rev })
    }

    pub(super) fn health_and_replicas(&self, chunk: &Chunk) -> (Health, Vec<KnownReplica>) {
        let replicas = self.context.soft.with(|cluster, view, now| cluster.known_replicas(chunk, view, now));
        (cluster::chunk_health(chunk, &replicas), replicas)
    }

    pub(super) fn describe_checked_chunk(
        &self,
        index: ChunkIndex,
        chunk: &Chunk,
        health: Health,
        replicas: &[KnownReplica],
    ) -> pb::CheckedChunk {
        checked_chunk_message(index, chunk, health, replicas, |server| {
            self.context.soft.describe_server(server)
        })
    }
}

/// The chunks to check: the file, the first index, and how many at most.
pub(crate) fn requested_chunk_range(request: &pb::CheckChunksRequest) -> (EntryId, ChunkIndex, usize) {
    let count = request.count.clamp(1, CHECK_MAX) as usize;
    (EntryId::from_raw(request.file), ChunkIndex::from_raw(request.first), count)
}

/// Describes a chunk for an operator. `replica` returns the address of a server.
pub(crate) fn checked_chunk_message(
    index: ChunkIndex,
    chunk: &Chunk,
    health: Health,
    replicas: &[KnownReplica],
    replica: impl Fn(ServerId) -> pb::Replica,
) -> pb::CheckedChunk {
    let describe = |known: &KnownReplica| pb::CheckedReplica {
        replica: Some(replica(known.server)),
        state: state_to_message(known.state).into(),
        member: known.member,
        version: known.version.raw(),
        inspected: None,
    };
    let health = match health {
        Health::Healthy => pb::ChunkHealth::Healthy,
        Health::BelowGoal => pb::ChunkHealth::BelowGoal,
        Health::Away => pb::ChunkHealth::Away,
        Health::Waiting => pb::ChunkHealth::Waiting,
        Health::Lost => pb::ChunkHealth::Lost,
    };
    pb::CheckedChunk {
        index: index.raw(),
        handle: chunk.handle.raw(),
        version: chunk.version.raw(),
        confirmed: chunk.confirmed.raw(),
        goal: cluster::servers_goal(chunk),
        health: health.into(),
        replicas: replicas.iter().map(describe).collect(),
    }
}

pub(crate) fn is_healthy_and_undamaged(health: Health, replicas: &[KnownReplica]) -> bool {
    health == Health::Healthy
        && !replicas.iter().any(|known| known.member && known.state == ReplicaState::Corrupt)
}

pub(crate) fn state_to_message(state: ReplicaState) -> pb::ReplicaState {
    match state {
        ReplicaState::Whole => pb::ReplicaState::Whole,
        ReplicaState::Partial => pb::ReplicaState::Partial,
        ReplicaState::Stale => pb::ReplicaState::Stale,
        ReplicaState::Corrupt => pb::ReplicaState::Corrupt,
        ReplicaState::Missing => pb::ReplicaState::Missing,
        ReplicaState::Away | ReplicaState::Unreadable => pb::ReplicaState::Away,
        ReplicaState::Unreported => pb::ReplicaState::Unreported,
    }
}
