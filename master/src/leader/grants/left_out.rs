//! What the confirmed members that a grant leaves out may still have. After the confirm, their replicas no longer count.

use gfs_plan::health::ReplicaState;
use gfs_proto::blocks::BlockSet;
use gfs_proto::id::ServerId;
use gfs_proto::{Result, pb};
use gfs_state::lookup::read;
use gfs_state::{Chunk, CodedForm, PendingGrant};

use crate::cluster::{KnownReplica, Reign, corrupt_in_all};
use crate::leader::shared::chunkserver_calls::has_content;
use crate::leader::shared::context::Context;

/// What a grant may give up.
#[derive(Default)]
pub(super) struct LeftOut {
    /// Whether anybody outside the grant may have a current replica.
    pub(super) may_have_blocks: bool,
    /// Whether a live server is among these.
    pub(super) is_any_alive: bool,
    /// The blocks that are corrupt in all of these replicas.
    pub(super) lost_blocks: BlockSet,
}

/// The confirmed members that a grant leaves out.
#[derive(Default)]
pub(super) struct LeftOutMembers {
    /// As last reported.
    live: Vec<KnownReplica>,
    /// Whether one is silent, and may return.
    is_any_away: bool,
    /// Whether a live server has reported a current replica, or has not reported yet.
    has_live_holder: bool,
}

/// The shards from which the members of a pending grant of replicas have decoded their content, if they have.
pub(super) fn decoded_form(chunk: &Chunk) -> Option<&CodedForm> {
    chunk.coded().filter(|_| chunk.history.restored_content.is_none())
}

/// Whether an operator has chosen the content of this grant, and so has given up the other members.
pub(super) fn is_accepted(context: &Context, chunk: &Chunk, pending: &PendingGrant) -> Result<bool> {
    Ok(read::accepted_replica(&*context.log.view(), chunk.handle)?
        .is_some_and(|it| it.version == pending.version))
}

/// Guard lost_by_old_report: a confirmed member that joins again drops its replica. This asks such members whether they have a current one.
pub(super) async fn may_empty_current_replica(
    context: &Context,
    reign: &Reign,
    chunk: &Chunk,
    pending: &PendingGrant,
) -> bool {
    let rejoins = |server: &ServerId| pending.members.contains(server) && !pending.base.contains(server);
    let servers: Vec<ServerId> = chunk.members.iter().copied().filter(rejoins).collect();
    let is_current = |it: &pb::InspectReplicaReply| has_content(it) && it.version >= chunk.confirmed.raw();
    let replies = context.servers.inspect_replicas(reign, chunk.handle, &servers).await;
    replies.iter().any(|reply| reply.as_ref().map_or(true, is_current))
}

impl LeftOutMembers {
    pub(super) fn find(context: &Context, chunk: &Chunk, pending: &PendingGrant) -> Result<Self> {
        // After the confirm the shards are no longer used, so the replicas that were decoded from them must have every block.
        if decoded_form(chunk).is_some() {
            return Ok(Self { has_live_holder: true, ..Self::default() });
        }
        let is_left_out = |server: &ServerId| !pending.members.contains(server);
        if !chunk.members.iter().any(is_left_out) || is_accepted(context, chunk, pending)? {
            return Ok(Self::default());
        }
        Ok(context.soft.with(|cluster, view, now| {
            let mut replicas = cluster.known_replicas(chunk, view, now);
            replicas.retain(|it| it.member && is_left_out(&it.server));
            let is_any_away = replicas.iter().any(|it| it.state == ReplicaState::Away);
            replicas.retain(|it| cluster.servers.is_alive(it.server, now));
            Self {
                has_live_holder: replicas.iter().any(KnownReplica::may_have_blocks),
                live: replicas,
                is_any_away,
            }
        }))
    }

    /// Guard lost_by_old_report: a report never shows that a live member lacks a block. It may have got it since.
    pub(super) fn without_asking(&self) -> LeftOut {
        LeftOut {
            may_have_blocks: self.is_any_away || self.has_live_holder || !self.live.is_empty(),
            is_any_alive: self.has_live_holder,
            lost_blocks: BlockSet::default(),
        }
    }

    /// Asks the live members. Call it after the base has stored the version: from then on they get no mutation that can be committed.
    pub(super) async fn ask(&self, context: &Context, reign: &Reign, chunk: &Chunk) -> LeftOut {
        if self.live.is_empty() {
            return self.without_asking();
        }
        let is_current =
            |it: &pb::InspectReplicaReply| it.present && !it.partial && it.version >= chunk.confirmed.raw();
        let servers: Vec<ServerId> = self.live.iter().map(|it| it.server).collect();
        let replies = context.servers.inspect_replicas(reign, chunk.handle, &servers).await;
        // A member that doesn't answer may have every block.
        let holders =
            || self.live.iter().zip(&replies).filter(|(_, reply)| reply.as_ref().map_or(true, is_current));
        let is_reported_truly = |(reported, reply): (&KnownReplica, &Result<pb::InspectReplicaReply>)| {
            let (Some(bad), Ok(replica)) = (&reported.bad_blocks, reply) else { return false };
            // Older releases give only the number.
            replica.corrupt_blocks == bad.corrupt.count()
                && [0, crc32fast::hash(bad.corrupt.bitmap())].contains(&replica.corrupt_blocks_crc)
        };
        let is_any_alive = holders().next().is_some();
        let lost_blocks = match !self.is_any_away && holders().all(is_reported_truly) {
            true => corrupt_in_all(holders().map(|(reported, _)| reported)),
            false => BlockSet::default(),
        };
        LeftOut { may_have_blocks: self.is_any_away || is_any_alive, is_any_alive, lost_blocks }
    }
}
