//! The service `Peer`: calls from other masters.

use std::sync::Arc;

use gfs_proto::access::{Caller, current_call};
use gfs_proto::id::MasterId;
use gfs_proto::{Error, pb};
use gfs_state::lookup::{checksum, read};
use gfs_state::schema::access::AccessRefusal;
use tokio::sync::Semaphore;
use tonic::{Request, Response};

use crate::leader::busy_error;
use crate::service::Answer;
use crate::service::context::Context;
use crate::service::messages::convert;

/// The service `Peer`.
pub(crate) struct PeerService {
    context: Arc<Context>,
    /// Lets only one call at a time read the whole state.
    hashing: Arc<Semaphore>,
}

impl PeerService {
    pub(crate) fn new(context: Arc<Context>, hashing: Arc<Semaphore>) -> Self {
        Self { context, hashing }
    }
}

#[gfs_proto::boxed]
impl pb::peer_server::Peer for PeerService {
    async fn join(&self, request: Request<pb::JoinRequest>) -> Answer<pb::JoinReply> {
        let request = request.into_inner();
        self.context.check_cluster(&request.cluster)?;
        let uuid = convert::check_join_request(&request)?;
        let version = read::cluster_level(&self.context.view()).map_err(Error::from)?;
        if version > request.level {
            let what = format!(
                "this cluster is at version {version}, which this release does not support: start a newer release"
            );
            return Err(Error::NotUpgraded { what }.into());
        }
        // Refuse a new master without credentials: by joining, it would get the cluster's keys.
        if request.cluster.is_empty()
            && current_call().caller == Caller::Stranger
            && self.context.access.settings()?.is_some()
        {
            return Err(Error::from(&AccessRefusal::NotInvited {}).into());
        }
        let cluster = self.context.node.cluster().to_string();
        // If the caller already knows the cluster's id, it was a member before. A removed member can't join again.
        if !request.cluster.is_empty() && !self.context.node.is_member_by_uuid(uuid).await? {
            return Ok(Response::new(pb::JoinReply { cluster, id: 0, stranger: true }));
        }
        if self.context.require_leadership().is_ok() {
            let kind = if request.shadow { "shadow" } else { "master" };
            crate::service::audit::note_change(format_args!("join as a {kind} at {}", request.address));
        }
        let id = self.context.node.join(uuid, &request.address, request.shadow).await?;
        Ok(Response::new(pb::JoinReply { id: id.raw(), cluster, stranger: false }))
    }

    async fn read_index(&self, request: Request<pb::ReadIndexRequest>) -> Answer<pb::ReadIndexReply> {
        let request = request.into_inner();
        self.context.check_cluster(&request.cluster)?;
        Ok(Response::new(self.context.node.answer_read_index(&request).await?))
    }

    async fn introduce(&self, request: Request<pb::IntroduceRequest>) -> Answer<pb::IntroduceReply> {
        let request = request.into_inner();
        self.context.check_cluster(&request.cluster)?;
        convert::check_address(&request.address)?;
        let master =
            self.context.node.answer_introduction(MasterId::from_raw(request.master), &request.address);
        Ok(Response::new(pb::IntroduceReply { master: master.raw() }))
    }

    async fn state_hash(&self, request: Request<pb::StateHashRequest>) -> Answer<pb::StateHashReply> {
        self.context.check_cluster(&request.into_inner().cluster)?;
        // Answer one request at a time, because each request reads the whole state.
        let busy = || busy_error("the master", "another request is reading the whole state");
        let _turn = self.hashing.try_acquire().map_err(|_| busy())?;
        let view = self.context.view();
        let hashed = tokio::task::spawn_blocking(move || {
            let (rows, crc) = checksum::hash(&view);
            view.check().map(|()| pb::StateHashReply { applied: view.applied().raw(), rows, crc })
        });
        Ok(Response::new(hashed.await.map_err(Error::internal)??))
    }
}
