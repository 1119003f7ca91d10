//! `gfs fsck --accept`: an operator decides which partial replica becomes a chunk's content, if no replica is known to
//! be whole (docs/develop/decisions/0020). Inspects the replicas, checks that the decision is allowed, and drives its grant.

use std::collections::BTreeSet;
use std::sync::Arc;

use gfs_plan::health::ReplicaState;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::read;
use gfs_state::{Chunk, CodedForm, Form};

use crate::cluster::Reign;
use crate::leader::files::lengths::Lengths;
use crate::leader::grants::older_replicas::has_all_acknowledged_data;
use crate::leader::grants::options::GrantOptions;
use crate::leader::grants::restored_forms::{certain_content, may_have_other_form, survey_chunk};
use crate::leader::grants::start::{GRANTS_MAX, Grants, wait_for_grant};
use crate::leader::shared::chunkserver_calls::is_refused_as_corrupt;
use crate::leader::shared::context::Context;

pub(crate) struct OperatorDecisions {
    context: Arc<Context>,
    grants: Arc<Grants>,
    lengths: Arc<Lengths>,
}

impl OperatorDecisions {
    pub(crate) fn new(context: Arc<Context>, grants: Arc<Grants>, lengths: Arc<Lengths>) -> Self {
        Self { context, grants, lengths }
    }

    /// Checks that an operator may make one server's replica the chunk's content: no replica may be whole.
    /// Returns whether the chosen replica is an older one, from before the last confirmed grant.
    ///
    /// Asks the servers again, because their reports may be old. A replica becomes whole only through a grant.
    /// A new grant cancels the operator's decision. A pending grant doesn't, so the servers that it copies from are asked, too.
    pub(crate) async fn check_decision_and_is_older(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        server: ServerId,
        given_up: &BTreeSet<ServerId>,
    ) -> Result<bool> {
        let handle = chunk.handle;
        let members = &chunk.members;
        let refuse = |what: String| Err(Error::bad_argument(what));
        if chunk.confirmed == ChunkVersion::NONE {
            return refuse(format!("chunk {handle} was never written, so it has no replica to accept"));
        }
        let points = read::older_points(&*self.context.log.view(), handle)?;
        // A former member may have all data if no client has got a lease since.
        let known = self.context.soft.with(|cluster, view, now| cluster.known_replicas(chunk, view, now));
        let silent = known.iter().filter(|it| it.state == ReplicaState::Away && !points.is_empty());
        let needed: BTreeSet<ServerId> = members.iter().copied().chain(silent.map(|it| it.server)).collect();
        if let Some(other) = given_up.iter().find(|other| !needed.contains(other) || **other == server) {
            return refuse(format!(
                "can't give up {other}: --given-up must name a server that holds chunk {handle}. It also can't name {server}, because you are accepting that server's replica"
            ));
        }
        let mut older = false;
        let pending_base = chunk.pending.iter().flat_map(|pending| &pending.base);
        let asked: BTreeSet<ServerId> = needed.iter().chain(pending_base).copied().chain([server]).collect();
        let asked: Vec<ServerId> = asked.into_iter().collect();
        let replies = self.context.servers.inspect_replicas(reign, handle, &asked).await;
        let has_nothing = |(other, reply): (&ServerId, &Result<pb::InspectReplicaReply>)| {
            *other == server && reply.as_ref().is_ok_and(|replica| !replica.present)
        };
        if !members.contains(&server) && asked.iter().zip(&replies).any(has_nothing) {
            return refuse(format!("{server} has no replica of {handle}, which is stored on {members:?}"));
        }
        for (other, reply) in asked.iter().zip(replies) {
            let is_member = members.contains(other);
            match reply {
                Ok(replica)
                    if (is_member && is_whole(chunk, &replica))
                        || (has_all_acknowledged_data(chunk, &points, &replica) && !replica.corrupt) =>
                {
                    return refuse(format!(
                        "{other} has a whole replica of {handle}, so the chunk will be repaired automatically and needs no decision from you"
                    ));
                }
                Ok(replica) if *other == server => {
                    if let Some(reason) = reason_to_refuse(&replica) {
                        return refuse(format!(
                            "{handle}: the replica on {server} can't be accepted: {reason}"
                        ));
                    }
                    older = !is_member || replica.adopted < chunk.confirmed.raw();
                }
                Ok(_) => {}
                Err(error) if *other == server => return Err(Error::unavailable(error)),
                Err(_) if !needed.contains(other) || given_up.contains(other) => {}
                Err(error) => {
                    return refuse(format!(
                        "{other} may have a whole replica of {handle} and does not answer ({error}): \
                         bring that server back. If it is lost permanently, add --given-up {other}"
                    ));
                }
            }
        }
        Ok(older)
    }

    /// Whether a decision about this chunk needs [`Self::check_decision_among_forms`].
    pub(crate) fn involves_shards(&self, chunk: &Chunk) -> Result<bool> {
        Ok(chunk.coded().is_some() || may_have_other_form(&self.context, chunk)?)
    }

    /// Checks that an operator may make the content of one server's piece that of the chunk: too few pieces of the newest
    /// content may be left. Returns the shards with the accepted content, or `None` if the piece is a replica.
    pub(crate) async fn check_decision_among_forms(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        server: ServerId,
        given_up: &BTreeSet<ServerId>,
    ) -> Result<Option<CodedForm>> {
        let (context, handle) = (&*self.context, chunk.handle);
        let refuse = |what: String| Err(Error::bad_argument(what));
        if !context.soft.has_all_reports()? {
            return Err(Error::GrantPending { handle });
        }
        let survey = survey_chunk(context, reign, chunk).await?;
        let newest = certain_content(context, chunk, &survey)?;
        let is_recoverable = match newest.and_then(|content| survey.safest_form(content, &BTreeSet::new())) {
            // Only restored masters turn to the leftover replicas of a coded chunk by themselves.
            Some(Form::Replicas { .. }) => may_have_other_form(context, chunk)?,
            Some(Form::Shards { .. }) => true,
            None => false,
        };
        if is_recoverable {
            return refuse(format!(
                "{handle} has enough replicas or shards of its newest content, so the chunk will be repaired automatically and needs no decision from you"
            ));
        }
        if let Some(other) =
            survey.unanswered.iter().map(|id| id.server).find(|other| !given_up.contains(other))
        {
            return refuse(format!(
                "{other} may have a replica or shard of {handle}, but does not answer or can't read it: \
                 bring that server back. If it is lost permanently, add --given-up {other}"
            ));
        }
        let mut own: Vec<_> = survey.pieces.iter().filter(|piece| piece.id.server == server).collect();
        own.sort_by_key(|piece| piece.content);
        for piece in own.into_iter().rev() {
            if piece.id.index.is_none() && reason_to_refuse(&piece.state).is_none() {
                return Ok(None);
            }
            let shards = survey.decodable_shards(piece.content, given_up);
            if shards.as_ref().is_some_and(|coded| coded.servers().contains(&server)) {
                return Ok(shards);
            }
        }
        let left: Vec<String> = survey.pieces.iter().map(ToString::to_string).collect();
        refuse(format!(
            "{server} has neither a replica of {handle} nor one of a set of shards that is complete enough to rebuild the chunk. What is left of the chunk: {}. Accept another \
             server, bring back the disks with the missing shards, or remove the file",
            if left.is_empty() { "nothing".to_owned() } else { left.join(", ") }
        ))
    }

    /// Carries out the grant that an operator's decision has prepared. After [`Error::GrantPending`], the grant
    /// continues in the background.
    pub(crate) async fn carry_out_decision(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Result<()> {
        let driving = async {
            for _ in 0..GRANTS_MAX {
                let chunk = self.context.chunk(handle)?;
                if chunk.confirmed >= version {
                    if let Err(error) = self.lengths.record_accepted_length(reign, handle).await {
                        tracing::debug!(%handle, %error, "chunk length not known yet");
                    }
                    return Ok(());
                }
                if chunk.version != version {
                    // Another grant was prepared meanwhile, so the operator's decision no longer applies.
                    return Err(Error::bad_argument(format!(
                        "chunk {handle} changed to version {} before the replica could be accepted: check the chunk again with `gfs fsck`",
                        chunk.version
                    )));
                }
                self.grants.run_or_await_grant(reign, handle, GrantOptions::read_only()).await?;
            }
            Err(Error::GrantPending { handle })
        };
        wait_for_grant(handle, driving).await
    }
}

/// Whether a confirmed member holds everything that was acknowledged. If one does, no other replica can be accepted.
fn is_whole(chunk: &Chunk, replica: &pb::InspectReplicaReply) -> bool {
    replica.present && replica.version >= chunk.confirmed.raw() && !replica.partial && !replica.corrupt
}

/// Why a replica can't be accepted; `None` if it can.
fn reason_to_refuse(replica: &pb::InspectReplicaReply) -> Option<&'static str> {
    if !replica.present {
        return Some("it does not exist");
    }
    if is_refused_as_corrupt(replica) {
        return Some("it is damaged");
    }
    (replica.adopted == ChunkVersion::NONE.raw())
        .then_some("it has dropped its old content and has not received the new content yet")
}
