//! Handlers for Raft messages from the other masters.

use std::sync::{Arc, Weak};
use std::time::Duration;

use gfs_proto::id::ClusterId;
use gfs_proto::net::Origin;
use gfs_proto::{Error, fault, pb};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendResult, VoteRequest};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::failover::Succession;
use super::membership::Members;
use super::node::NodeInner;
use super::storage::codec::FORMAT;
use super::storage::log;
use super::storage::store::{CheckpointHandle, StateStore};
use super::storage::types::{Raft, TypeConfig};
use super::transport::checkpoint_transfer::{self, CheckpointReceiver};
use super::transport::message::{
    self, AppendBody, AppendReply, GoneBody, SnapshotReply, SnapshotStart, TransferBody, TransferReply,
    VoteBody, VoteReply,
};
use crate::config::HEARTBEAT_DEFAULT;

const LOG_TARGET: &str = "gfs_master::raft::service";

/// Maximum number of checkpoints received at once. Two masters may believe that they lead, and each may send one.
const RECEIVE_MAX: usize = 2;
/// How long the answer to a heartbeat waits for earlier entries to be synced. It must be shorter than
/// [`Timers::heartbeat`](super::Timers): leaders wait that long for an answer.
const SYNC_TIMEOUT: Duration = Duration::from_millis(20);
const _: () = assert!(SYNC_TIMEOUT.as_millis() < HEARTBEAT_DEFAULT.as_millis());

type Answer = Result<Response<pb::RaftMessage>, Status>;

pub struct RaftService {
    raft: Raft,
    /// Weak, so that the state can be closed while the server still runs.
    store: Weak<StateStore>,
    log: Weak<log::SharedLog>,
    members: Arc<Members>,
    succession: Arc<Succession>,
    cluster: ClusterId,
    id: u64,
    receiving: Semaphore,
}

fn malformed_status(error: std::io::Error) -> Status {
    Error::bad_argument(error).into()
}

fn stopped_status(error: impl std::fmt::Display) -> Status {
    Error::unavailable(error).into()
}

impl RaftService {
    pub(super) fn new(node: &NodeInner) -> Self {
        Self {
            raft: node.raft.clone(),
            store: Arc::downgrade(&node.store),
            log: node.log.clone(),
            members: node.members.clone(),
            succession: node.succession.clone(),
            cluster: node.cluster,
            id: node.id.raw(),
            receiving: Semaphore::new(RECEIVE_MAX),
        }
    }

    /// Decodes a message. Refuses messages for another cluster or node, and messages of a later version.
    fn decode_checked<Body: prost::Message + Default>(
        &self,
        message: &pb::RaftMessage,
    ) -> Result<Body, Status> {
        if ClusterId::from_hex(&message.cluster) != Some(self.cluster) {
            return Err(Error::wrong_cluster(self.cluster, &message.cluster).into());
        }
        if message.target != self.id || message.source == self.id {
            return Err(Error::WrongServer { ours: self.id, theirs: message.target }.into());
        }
        if message.format != u32::from(FORMAT) {
            let found = message.format;
            let known = u32::from(FORMAT);
            return Err(Error::UnsupportedVersion { what: "raft message".into(), found, known }.into());
        }
        message::decode_body(message).map_err(malformed_status)
    }

    fn decode_vote_request(&self, message: &pb::RaftMessage) -> Result<VoteRequest<TypeConfig>, Status> {
        let own_vote = self.raft.metrics().borrow_watched().vote;
        self.decode_checked::<VoteBody>(message)?.into_request(own_vote).map_err(malformed_status)
    }

    /// Passes entries or a heartbeat to openraft.
    ///
    /// openraft answers a heartbeat only when all earlier entries are synced. On slow disks, that can take so long
    /// that the leader assumes it has lost its quorum, and refuses commands. So we answer early if all that the answer
    /// promises is true already: the vote for this leader is durable and still the newest, and the entry that the
    /// heartbeat names is durable in the log.
    async fn append_entries(
        &self,
        append: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, Status> {
        let vote = append.vote;
        let previous = append.prev_log_id;
        let is_heartbeat = append.entries.is_empty();
        if let Some(log) = self.log.upgrade() {
            let ids = previous.into_iter().chain(append.entries.iter().map(|entry| entry.log_id));
            log.check_leader_has_committed_entries(&vote, ids).map_err(stopped_status)?;
        }
        let mut appending = std::pin::pin!(self.raft.append_entries(append));
        if is_heartbeat {
            tokio::select! {
                biased;
                response = &mut appending => return response.map_err(stopped_status),
                () = tokio::time::sleep(SYNC_TIMEOUT) => {}
            }
            if let Some(log) = self.log.upgrade()
                && log.is_newest_durable_vote(&vote)
                && previous.map_or(Ok(true), |id| log.has_durable_entry(id)).map_err(stopped_status)?
            {
                return Ok(Ok(previous));
            }
        }
        appending.await.map_err(stopped_status)
    }

    /// Prepares the installation of a checkpoint. An error here only refuses the checkpoint. An error later, inside
    /// openraft's installation, would stop this master.
    async fn prepare_install(&self, checkpoint: &CheckpointHandle) -> Result<(), Status> {
        let store = self.store.upgrade().ok_or_else(|| stopped_status("this master is stopping"))?;
        let workers = store.workers().clone();
        let checkpoint = checkpoint.clone();
        let prepared = workers.run(move || store.prepare_install(&checkpoint)).await?;
        prepared.map_err(|error| {
            tracing::warn!(target: LOG_TARGET, %error, "can't install the leader's checkpoint: if this master's disk is full, free some space");
            stopped_status(error)
        })
    }

    fn encode_reply(&self, to: u64, body: &impl prost::Message) -> Response<pb::RaftMessage> {
        Response::new(self.members.network.wrap_in_envelope(to, body))
    }
}

#[gfs_proto::boxed]
impl pb::raft_server::Raft for RaftService {
    async fn append(&self, request: Request<pb::RaftMessage>) -> Answer {
        let closed = request.extensions().get::<Origin>().map(|origin| origin.closed.clone());
        let message = request.into_inner();
        fault::try_reach("raft::rpc::append_received").await?;
        let append = self.decode_checked::<AppendBody>(&message)?;
        let ids_safe_from = append.ids_safe_from();
        let append = append.into_request().map_err(malformed_status)?;
        self.members.record_leader_message();
        self.members.network.disks.note_leader(append.vote);
        self.succession.record_message(append.vote, closed.unwrap_or_default());
        let (vote, is_heartbeat) = (append.vote, append.entries.is_empty());
        let response = self.append_entries(append).await?;
        if is_heartbeat {
            self.succession.record_heartbeat_answer(vote);
        }
        if let (Ok(_), Some(next)) = (&response, ids_safe_from) {
            self.members.mark_ids_safe_if_caught_up(next);
        }
        fault::try_reach("raft::rpc::before_append_reply").await?;
        Ok(self.encode_reply(message.source, &AppendReply::from(response)))
    }

    async fn vote(&self, request: Request<pb::RaftMessage>) -> Answer {
        let message = request.into_inner();
        let vote = self.decode_vote_request(&message)?;
        fault::try_reach("raft::rpc::vote_received").await?;
        let response = self.raft.vote(vote).await.map_err(stopped_status)?;
        fault::try_reach("raft::rpc::before_vote_reply").await?;
        Ok(self.encode_reply(message.source, &VoteReply::from(response)))
    }

    async fn pre_vote(&self, request: Request<pb::RaftMessage>) -> Answer {
        let message = request.into_inner();
        let vote = self.decode_vote_request(&message)?;
        let response = self.raft.pre_vote(vote).await.map_err(stopped_status)?;
        Ok(self.encode_reply(message.source, &VoteReply::from(response)))
    }

    async fn transfer_leader(&self, request: Request<pb::RaftMessage>) -> Answer {
        let message = request.into_inner();
        let transfer =
            self.decode_checked::<TransferBody>(&message)?.into_request().map_err(malformed_status)?;
        let response = self.raft.handle_transfer_leader(transfer).await.map_err(stopped_status)?;
        Ok(self.encode_reply(message.source, &TransferReply::from(response)))
    }

    async fn is_leader_gone(&self, request: Request<pb::RaftMessage>) -> Answer {
        let message = request.into_inner();
        let leader = self.decode_checked::<GoneBody>(&message)?.into_vote().map_err(malformed_status)?;
        Ok(self.encode_reply(message.source, &self.succession.answer(leader).await))
    }

    async fn replaced(&self, request: Request<pb::RaftMessage>) -> Answer {
        let message = request.into_inner();
        self.members.network.note_replaced_by(self.decode_checked::<String>(&message)?);
        Ok(self.encode_reply(message.source, &()))
    }

    async fn install_snapshot(&self, request: Request<tonic::Streaming<pb::SnapshotFrame>>) -> Answer {
        let mut stream = request.into_inner();
        let first = checkpoint_transfer::next_frame(&mut stream).await?.and_then(|frame| frame.part);
        let Some(pb::snapshot_frame::Part::Start(start)) = first else {
            return Err(Error::bad_argument("a checkpoint transfer from another master did not begin with a start message; this is a bug in the sender").into());
        };
        let (vote, meta) =
            self.decode_checked::<SnapshotStart>(&start)?.into_parts().map_err(malformed_status)?;
        self.members.record_leader_message();
        let busy = |_| Error::Busy { what: "the queue of incoming checkpoints".into() };
        let _permit = self.receiving.try_acquire().map_err(busy)?;
        let store = self.store.upgrade().ok_or_else(|| stopped_status("this master is stopping"))?;
        let dir = store.create_receive_dir().map_err(stopped_status)?;
        drop(store);
        let snapshot = CheckpointReceiver::new(dir).receive(&mut stream, meta.clone()).await?;
        self.prepare_install(&snapshot).await?;
        let snapshot = openraft::storage::Snapshot { meta, snapshot };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped_status)?;
        fault::try_reach("raft::rpc::before_install_reply").await?;
        Ok(self.encode_reply(start.source, &SnapshotReply::from(response)))
    }
}
