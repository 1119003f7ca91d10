//! The service `Masters`: operators change the group of masters, choose its leader and make backups.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use gfs_proto::id::MasterId;
use gfs_proto::leader::NEXT_LEADER_TIMEOUT;
use gfs_proto::{Error, pb};
use gfs_raft::Leadership;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::AdminService;
use crate::leader::busy_error;
use crate::service::Answer;
use crate::service::audit::note_change;

/// Maximum number of backup parts, of 1 MiB each, that wait to be sent.
const PARTS_MAX: usize = 4;
/// How long the master waits for a slow client to receive the error of a failed backup.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(60);

#[gfs_proto::boxed]
impl pb::masters_server::Masters for AdminService {
    async fn next_leader(&self, request: Request<pb::NextLeaderRequest>) -> Answer<pb::NextLeaderReply> {
        let _permit = self.context.acquire_call_permit()?;
        let lost = request.into_inner().instead_of;
        let other_leader = |now: &Leadership| now.leader.clone().map(|(_, at)| at).filter(|at| *at != lost);
        let confirmed = async {
            let mut leadership = self.context.node.leadership();
            leadership.wait_for(|now| other_leader(now).is_some()).await.map_err(Error::unavailable)?;
            // A master that is cut off may name a former leader, and would draw clients away from the present one.
            self.context.node.read_index().await?;
            Ok::<_, Error>(other_leader(&leadership.borrow()))
        };
        let leader = tokio::time::timeout(NEXT_LEADER_TIMEOUT, confirmed).await.unwrap_or(Ok(None))?;
        Ok(Response::new(pb::NextLeaderReply { leader: leader.unwrap_or_default() }))
    }

    async fn promote(&self, request: Request<pb::PromoteMasterRequest>) -> Answer<pb::MastersReply> {
        self.context.require_leadership()?;
        let master = MasterId::from_raw(request.into_inner().master);
        note_change(format_args!("promote {master}"));
        self.context.node.promote(master).await?;
        tracing::info!(master = %master.name(), "an operator gave a master a vote");
        Ok(Response::new(self.context.members_reply()))
    }

    async fn remove(&self, request: Request<pb::RemoveMasterRequest>) -> Answer<pb::MastersReply> {
        self.context.require_leadership()?;
        let master = MasterId::from_raw(request.into_inner().master);
        note_change(format_args!("remove the master {master}"));
        self.context.node.remove(master).await?;
        tracing::info!(master = %master.name(), "an operator removed a master");
        Ok(Response::new(self.context.members_reply()))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Answer<pb::TransferLeaderReply> {
        self.context.require_leadership()?;
        let master = MasterId::from_raw(request.into_inner().master);
        note_change(format_args!("hand the leadership to {master}"));
        let leader = self.context.node.transfer_leadership_to(master).await?;
        tracing::info!(master = %master.name(), "an operator chose a new leader");
        Ok(Response::new(pb::TransferLeaderReply { leader }))
    }

    type BackupStream = BoxStream<'static, Result<pb::BackupPart, Status>>;

    async fn backup(
        &self,
        _: Request<pb::BackupRequest>,
    ) -> Answer<<Self as pb::masters_server::Masters>::BackupStream> {
        self.context.require_leadership()?;
        let busy = || busy_error("the leader", "another request is reading the whole state");
        let turn = self.hashing.clone().try_acquire_owned().map_err(|_| busy())?;
        note_change("begin a backup");
        let (parts, queue) = mpsc::channel(PARTS_MAX);
        let node = self.context.node.clone();
        tokio::spawn(async move {
            let sent = node.send_backup(&parts).await;
            drop(turn);
            if let Err(error) = sent {
                tracing::info!(%error, "a backup failed");
                parts.send_timeout(Err(error.into()), FAILURE_TIMEOUT).await.ok();
            }
        });
        Ok(Response::new(ReceiverStream::new(queue).boxed()))
    }
}
