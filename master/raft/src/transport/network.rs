//! Raft's messages to the other masters, over gRPC.
//!
//! Every message names its cluster and target node. So if another master has taken over the target's address,
//! that master refuses the message. Heartbeats and checkpoints have their own connections, so they never wait
//! behind entries.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use gfs_proto::id::{ClusterId, LogIndex, MasterId, Uuid};
use gfs_proto::leader::Master;
use gfs_proto::size::MESSAGE_BYTES_MAX;
use gfs_proto::time::{Moment, UnixMs};
use gfs_proto::{Environment, Error, net, pb};
use gfs_state::schema::command::LEVEL;
use openraft::alias::SnapshotOf;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use pb::peer_client::PeerClient;
use pb::raft_client::RaftClient;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::address_book::Addresses;
use super::confirmation::{Confirmation, Recency};
use super::empty_appends::drop_redundant_empty_messages;
use super::message::{
    AppendBody, AppendReply, GoneBody, GoneReply, SnapshotReply, TransferBody, TransferReply, VoteBody,
    VoteReply,
};
use super::message_size::MessageSize;
use super::refusals::RefusalWarnings;
use super::spare_members::SpareMembers;
use super::{checkpoint_transfer, message};
use crate::identity::MemberIdentity;
use crate::reports::apply_backlogs::ApplyBacklogs;
use crate::reports::clock::GroupClock;
use crate::reports::cluster_version::{OwnReleaseAndVersionLimit, VersionReport};
use crate::reports::disk_space::FreeSpace;
use crate::reports::examined_replicas::ExaminedCounts;
use crate::reports::hanging_disks::{DiskCondition, HangingDisks};
use crate::reports::safe_ids::IdSkipState;
use crate::storage::codec;

use crate::storage::store::CheckpointHandle;
use crate::storage::types::{Entry, LogId, MasterNode, TypeConfig, Vote};

const LOG_TARGET: &str = "gfs_master::raft::transport::network";

/// How long a former master may take to answer that it is told to stop.
const REPLACED_TIMEOUT: Duration = Duration::from_secs(1);

/// Sending entries to a member fails if it has answered nothing for this long, not even a heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Timeout of one message with entries, if the member still answers heartbeats. The timeout is long, because
/// a slow disk may have to sync the entries.
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout of requests to the leader, except for joining.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for joining, which commits two entries.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout of a question about a master's state. The master may first have to catch up.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout of each call on a connection. Callers also set shorter timeouts of their own, except for the
/// transfer of a checkpoint.
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum ConnectionPurpose {
    Entries,
    Heartbeat,
    Checkpoint,
    /// Calls of the `Peer` service.
    Peer,
    /// Calls that may take long, and must not end the connection of `Peer` by their timeout.
    Overview,
    /// Finding out whether a process runs.
    Probe,
    /// Questions about the state.
    Comparison,
}

pub(crate) struct Network {
    pub environment: Environment,
    pub cluster: ClusterId,
    pub source: u64,
    /// What this master reports about itself to the leader.
    pub own: OwnReleaseAndVersionLimit,
    /// Cancelled when this master stops. openraft waits for the messages under way, and keeps the log open meanwhile.
    pub stop: CancellationToken,
    /// Current addresses of the members: openraft's clients keep the address they were created with.
    pub addresses: Addresses,
    /// The last entry that each member has acknowledged to this node. Locked for a few instructions only.
    acknowledged: Mutex<BTreeMap<u64, AcknowledgedEntry>>,
    pub restart: IdSkipState,
    pub disks: HangingDisks,
    pub examined: ExaminedCounts,
    pub(crate) backlogs: ApplyBacklogs,
    /// When each member last answered a heartbeat or took entries. Locked for a few instructions only.
    answered: Mutex<BTreeMap<u64, Moment>>,
    /// Locked for a few instructions only.
    pub spare: Mutex<SpareMembers>,
    /// Locked for a few instructions only.
    pub confirmation: Mutex<Confirmation>,
    /// Entries up to this index are no longer sent: members that need them get a checkpoint.
    left_behind: AtomicU64,
    /// The address of a member, if a master with another id has answered there instead. Locked only briefly.
    replaced: Mutex<Option<String>>,
    refusal_warnings: RefusalWarnings,
    /// Connections, shared by all clients. A client removes a connection that hangs. Never locked across an await.
    channels: Mutex<BTreeMap<(String, ConnectionPurpose), Channel>>,
    #[cfg(test)]
    sent: Mutex<BTreeMap<u64, u64>>,
    /// Delay of each message with entries.
    #[cfg(test)]
    pub(crate) slowness: Mutex<Duration>,
}

/// The last entry that a member has acknowledged to this node, while this node led in `term`.
#[derive(Clone, Copy, Default, Debug)]
struct AcknowledgedEntry {
    term: u64,
    last: Option<LogId>,
    /// Set once we have logged that this member lost acknowledged entries.
    has_logged_loss: bool,
}

/// Records what another master reports about its clock and its disk.
pub(crate) fn record_peer_report(clock: &GroupClock, room: &FreeSpace, request: &pb::ReadIndexRequest) {
    let master = MasterId::from_raw(request.master);
    if let Some(wall) = request.clock_ms.map(UnixMs::from_raw) {
        clock.record_report(master, wall, request.group_ms.map(UnixMs::from_raw));
    }
    if let Some(free_bytes) = request.free_bytes {
        room.record_report(master, free_bytes);
    }
}

impl Network {
    /// Connections are opened on first use.
    pub(crate) fn new(
        environment: Environment,
        cluster: ClusterId,
        source: u64,
        restart: IdSkipState,
        own: OwnReleaseAndVersionLimit,
    ) -> Self {
        Self {
            environment,
            cluster,
            source,
            own,
            stop: CancellationToken::new(),
            addresses: Addresses::default(),
            acknowledged: Mutex::default(),
            restart,
            disks: HangingDisks::default(),
            examined: ExaminedCounts::default(),
            backlogs: ApplyBacklogs::default(),
            answered: Mutex::default(),
            spare: Mutex::default(),
            confirmation: Mutex::default(),
            left_behind: AtomicU64::default(),
            replaced: Mutex::default(),
            refusal_warnings: RefusalWarnings::default(),
            channels: Mutex::default(),
            #[cfg(test)]
            sent: Mutex::default(),
            #[cfg(test)]
            slowness: Mutex::default(),
        }
    }

    /// The disk of this master, or what another one has reported about its disk.
    pub(crate) fn disk_of(&self, master: MasterId) -> DiskCondition {
        if master.raw() == self.source {
            self.disks.own()
        } else {
            self.disks.reported(master, self.environment.clock.moment())
        }
    }

    /// Records how well another master could lead.
    pub(crate) fn record_fitness_report(&self, request: &pb::ReadIndexRequest, own_applied: LogIndex) {
        let disk = DiskCondition { wait_s: request.disk_wait_s, has_hung: request.disk_has_hung };
        let (master, now) = (MasterId::from_raw(request.master), self.environment.clock.moment());
        self.disks.record_report(master, disk, now);
        self.examined.record(master, request.examined_replicas, now);
        let backlog = request.applied.map_or(0, |applied| own_applied.raw().saturating_sub(applied));
        self.backlogs.record(master, backlog);
    }

    /// The last entry that a member has acknowledged to this node, while this node led in this term.
    fn last_acknowledged(&self, member: u64, term: u64) -> Option<LogId> {
        let members = self.acknowledged.lock();
        members.get(&member).filter(|known| known.term == term).and_then(|known| known.last)
    }

    fn record_acknowledgement(&self, member: u64, term: u64, last: Option<LogId>) {
        let mut members = self.acknowledged.lock();
        let known = members.entry(member).or_default();
        if term < known.term {
            return;
        }
        if term > known.term {
            *known = AcknowledgedEntry { term, ..AcknowledgedEntry::default() };
        }
        known.last = known.last.max(last);
    }

    /// The error for a member that has lost acknowledged entries. It is logged once for each member.
    fn log_and_make_lost_entries_error(&self, member: u64) -> Error {
        let name = MasterId::from_raw(member).name();
        let lost = format!(
            "{name} has lost entries that it had acknowledged as stored in its Raft log. Either its disk lost synced data, or its directory was replaced by \
             an older copy; start it with an empty directory and --join"
        );
        if let Some(known) = self.acknowledged.lock().get_mut(&member)
            && !std::mem::replace(&mut known.has_logged_loss, true)
        {
            tracing::error!(target: LOG_TARGET, "{lost}");
        }
        Error::unavailable(lost)
    }

    /// Stops sending entries up to this index, so that openraft can purge them: it never purges entries that
    /// it is still sending. Members that need them get a checkpoint instead.
    pub(crate) fn stop_sending_up_to(&self, last: u64) {
        self.left_behind.store(last, Ordering::Relaxed);
    }

    /// Number of messages with entries that were sent to a member.
    #[cfg(test)]
    pub(crate) fn sent_to(&self, member: MasterId) -> u64 {
        self.sent.lock().get(&member.raw()).copied().unwrap_or_default()
    }

    pub(crate) fn set_member_addresses(&self, members: impl Iterator<Item = (u64, String)>) {
        let members: BTreeMap<u64, String> = members.collect();
        self.acknowledged.lock().retain(|member, _| members.contains_key(member));
        self.addresses.set_members(members.into_iter());
    }

    fn channel(&self, address: &str, purpose: ConnectionPurpose) -> gfs_proto::Result<Channel> {
        let key = (address.to_owned(), purpose);
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&key) {
            return Ok(channel.clone());
        }
        let channel = net::channel(self.environment.net.clone(), address, CALL_TIMEOUT_MAX)?;
        channels.insert(key, channel.clone());
        Ok(channel)
    }

    pub(crate) fn wrap_in_envelope(&self, target: u64, body: &impl prost::Message) -> pb::RaftMessage {
        pb::RaftMessage {
            cluster: self.cluster.to_string(),
            target,
            source: self.source,
            format: u32::from(codec::FORMAT),
            body: body.encode_to_vec().into(),
        }
    }

    fn peer_client(&self, address: &str) -> gfs_proto::Result<PeerClient<Channel>> {
        Ok(PeerClient::new(self.channel(address, ConnectionPurpose::Peer)?))
    }

    /// Asks the leader for its read index and the masters' common time. The request reports our own clock,
    /// the masters' common time as we know it, the free space on our disk, and our last applied entry.
    pub(crate) async fn ask_leader(
        &self,
        address: &str,
        group: Option<UnixMs>,
        free_bytes: Option<u64>,
        applied: Option<LogIndex>,
        recency: Recency,
    ) -> gfs_proto::Result<pb::ReadIndexReply> {
        let mut peer = self.peer_client(address)?;
        let VersionReport { release, level, holds } = self.own.report();
        let disk = self.disks.own();
        let question = pb::ReadIndexRequest {
            cluster: self.cluster.to_string(),
            master: self.source,
            clock_ms: Some(self.environment.clock.wall().raw()),
            group_ms: group.map(UnixMs::raw),
            free_bytes,
            level,
            release,
            holds,
            is_routine: recency == Recency::Routine,
            disk_wait_s: disk.wait_s,
            disk_has_hung: disk.has_hung,
            applied: applied.map(LogIndex::raw),
            examined_replicas: self
                .examined
                .count_of(MasterId::from_raw(self.source), self.environment.clock.moment()),
        };
        self.call_with_timeout(address, ConnectionPurpose::Peer, PEER_TIMEOUT, peer.read_index(question))
            .await
    }

    pub(crate) async fn ask_master<T, F>(
        &self,
        address: &str,
        call: impl FnOnce(Master) -> F,
    ) -> gfs_proto::Result<T>
    where
        F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let master = Master::of_cluster(self.channel(address, ConnectionPurpose::Overview)?, self.cluster);
        // Pinned here, because each function that takes this large future by value needs room for a copy.
        let asked = std::pin::pin!(call(master));
        self.call_with_timeout(address, ConnectionPurpose::Overview, PEER_TIMEOUT, asked).await
    }

    /// Asks the leader whether this master is a member.
    pub(crate) async fn is_member(&self, address: &str) -> gfs_proto::Result<bool> {
        Ok(!self.ask_leader(address, None, None, None, Recency::Now).await?.stranger)
    }

    /// A master at this address claims to belong to a group that has replaced ours.
    pub(crate) fn note_replaced_by(&self, address: String) {
        *self.replaced.lock() = Some(address);
    }

    /// Fails unless that master answers.
    pub(crate) async fn tell_replaced(
        &self,
        target: u64,
        address: &str,
        own_address: &str,
    ) -> gfs_proto::Result<()> {
        let message = self.wrap_in_envelope(target, &own_address.to_owned());
        // A new connection each time: an old one may lead to a machine that is gone.
        let channel = net::channel(self.environment.net.clone(), address, REPLACED_TIMEOUT)?;
        let mut client = RaftClient::new(channel);
        let answer = tokio::time::timeout(REPLACED_TIMEOUT, client.replaced(message)).await;
        answer.map_err(Error::unavailable)?.map(drop).map_err(Error::from)
    }

    /// Whether this master belongs to an old group that an operator has replaced with a new one (docs/develop/decisions/0030).
    /// True if a master with another id answers at a member's address, and says that this master is not a member.
    pub(crate) async fn ask_if_group_superseded(&self) -> bool {
        let Some(address) = self.replaced.lock().take() else { return false };
        self.is_member(&address).await == Ok(false)
    }

    /// Asks a master for an id in its cluster, or announces this member's new address. Returns `None` if this
    /// master is no longer a member.
    pub(crate) async fn join(
        &self,
        master: &str,
        uuid: Uuid,
        address: &str,
        shadow: bool,
    ) -> gfs_proto::Result<Option<MemberIdentity>> {
        let mut peer = self.peer_client(master)?;
        // A new member does not know its cluster yet.
        let cluster = if self.source == 0 { String::new() } else { self.cluster.to_string() };
        let question = pb::JoinRequest {
            cluster,
            uuid: uuid.bytes().to_vec().into(),
            address: address.to_owned(),
            shadow,
            level: LEVEL,
        };
        let asked =
            async { peer.join(question).await.map_err(|status| explain_if_not_a_master(master, status)) };
        let reply = self.call_with_timeout(master, ConnectionPurpose::Peer, JOIN_TIMEOUT, asked).await?;
        if reply.stranger {
            return Ok(None);
        }
        let invalid =
            || Error::internal(format!("{master} answered the join request with an invalid cluster id"));
        let cluster = ClusterId::from_hex(&reply.cluster).ok_or_else(invalid)?;
        Ok(Some(MemberIdentity { cluster, id: MasterId::from_raw(reply.id) }))
    }

    /// Sends this master's address to the master at `address`, and returns that master's id. Old releases refuse this.
    pub(crate) async fn send_introduction(&self, address: &str, own_address: &str) -> gfs_proto::Result<u64> {
        let mut peer = self.peer_client(address)?;
        let introduction = pb::IntroduceRequest {
            cluster: self.cluster.to_string(),
            master: self.source,
            address: own_address.to_owned(),
        };
        let asked = peer.introduce(introduction);
        Ok(self.call_with_timeout(address, ConnectionPurpose::Peer, PEER_TIMEOUT, asked).await?.master)
    }

    /// Asks another master about its state.
    pub(crate) async fn examine(
        &self,
        address: &str,
        question: pb::ExamineRequest,
    ) -> gfs_proto::Result<pb::ExamineReply> {
        let mut master =
            pb::checks_client::ChecksClient::new(self.channel(address, ConnectionPurpose::Comparison)?);
        let asked = std::pin::pin!(master.examine(question));
        self.call_with_timeout(address, ConnectionPurpose::Comparison, EXAMINE_TIMEOUT, asked).await
    }

    async fn call_with_timeout<T>(
        &self,
        address: &str,
        purpose: ConnectionPurpose,
        timeout: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> gfs_proto::Result<T> {
        match tokio::time::timeout(timeout, call).await {
            Ok(answer) => Ok(answer?.into_inner()),
            Err(_) => {
                self.drop_connection(address, purpose);
                Err(Error::unavailable(format!("{address} did not answer in time")))
            }
        }
    }

    fn drop_connection(&self, address: &str, purpose: ConnectionPurpose) {
        self.channels.lock().remove(&(address.to_owned(), purpose));
    }
}

/// Turns "unimplemented" into a clear error: the server at `address` is not a master.
fn explain_if_not_a_master(address: &str, status: tonic::Status) -> tonic::Status {
    if status.code() != tonic::Code::Unimplemented || !status.details().is_empty() {
        return status;
    }
    let what = format!("a chunkserver or another program answers at {address}, not a master: check --join");
    Error::bad_argument(what).into()
}

/// The answers to a stream of messages, in order.
type AppendAnswers<'s> = BoxFuture<
    's,
    Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
>;

type Client = RaftClient<Channel>;

#[derive(Clone)]
pub(crate) struct ClientFactory(pub Arc<Network>);

impl ClientFactory {
    fn client(&self, target: u64, node: &MasterNode, purpose: ConnectionPurpose) -> PeerConnection {
        let (network, address) = (self.0.clone(), node.address.clone());
        PeerConnection { network, target, address, purpose, message_size: MessageSize::default() }
    }

    /// The connection that votes use, too.
    pub(crate) fn shared_connection(&self, target: u64, node: &MasterNode) -> PeerConnection {
        self.client(target, node, ConnectionPurpose::Entries)
    }

    /// A connection that is not open yet. A failure of an old one would not show whether the target runs.
    pub(crate) fn new_connection(&self, target: u64, node: &MasterNode) -> PeerConnection {
        let connection = self.client(target, node, ConnectionPurpose::Probe);
        self.0.drop_connection(&connection.address(), ConnectionPurpose::Probe);
        connection
    }
}

impl RaftNetworkFactory<TypeConfig> for ClientFactory {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: u64, node: &MasterNode) -> PeerConnection {
        self.client(target, node, ConnectionPurpose::Entries)
    }
    async fn new_heartbeat_client(&mut self, target: u64, node: &MasterNode) -> PeerConnection {
        self.client(target, node, ConnectionPurpose::Heartbeat)
    }
    async fn new_snapshot_client(&mut self, target: u64, node: &MasterNode) -> PeerConnection {
        self.client(target, node, ConnectionPurpose::Checkpoint)
    }
}

pub(crate) struct PeerConnection {
    network: Arc<Network>,
    target: u64,
    /// The target's address when the client was created.
    address: String,
    purpose: ConnectionPurpose,
    message_size: MessageSize,
}

/// Tells openraft that the peer can't be reached, so that openraft waits before it tries again.
fn unreachable_error(error: Error) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(&error))
}

fn malformed_reply_error(error: io::Error) -> RPCError<TypeConfig> {
    unreachable_error(Error::internal(error))
}

impl PeerConnection {
    fn address(&self) -> String {
        self.network.addresses.address_of(self.target).unwrap_or_else(|| self.address.clone())
    }

    fn client(&self) -> gfs_proto::Result<Client> {
        let channel = self.network.channel(&self.address(), self.purpose)?;
        Ok(RaftClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Asks whether the leader with this vote is gone. The caller limits the time.
    pub(crate) async fn ask_if_gone(&self, leader: Vote) -> gfs_proto::Result<GoneReply> {
        let question = self.network.wrap_in_envelope(self.target, &GoneBody::new(leader));
        let answer = self.client()?.is_leader_gone(question).await?;
        message::decode_body(answer.get_ref()).map_err(Error::internal)
    }

    /// Sends a request. Fails if `limit` ends before the answer arrives.
    async fn send_request<Reply: prost::Message + Default>(
        &self,
        limit: impl Future<Output = ()>,
        body: &impl prost::Message,
        call: impl AsyncFnOnce(Client, pb::RaftMessage) -> Result<tonic::Response<pb::RaftMessage>, tonic::Status>,
    ) -> Result<Reply, RPCError<TypeConfig>> {
        let client = self.client().map_err(unreachable_error)?;
        let answer = tokio::select! {
            answer = call(client, self.network.wrap_in_envelope(self.target, body)) => {
                answer.map_err(|status| unreachable_error(self.note_refusal_and_convert(status)))?.into_inner()
            }
            () = self.network.stop.cancelled() => {
                return Err(unreachable_error(Error::unavailable("this master is stopping")));
            }
            () = limit => {
                // Drop the connection: it may hang forever if packets are lost. The next call opens a new one.
                self.network.drop_connection(&self.address(), self.purpose);
                let silent = format!("{} did not answer in time", self.address());
                return Err(unreachable_error(Error::unavailable(silent)));
            }
        };
        message::decode_body(&answer).map_err(malformed_reply_error)
    }

    async fn until_heartbeat_may_leave(&self, period: Duration) {
        let now = Instant::now();
        let leaves = self.network.spare.lock().schedule(self.target, now, period);
        // Even a timer that is due waits for the next millisecond.
        if leaves > now {
            sleep_until(leaves).await;
        }
    }

    /// Waits until the member has been silent for too long, or this message has taken too long.
    async fn until_silent_or_timed_out(&self) {
        if self.purpose == ConnectionPurpose::Heartbeat {
            // The next heartbeat waits for this one.
            return sleep(SILENCE_MAX).await;
        }
        let clock = &self.network.environment.clock;
        let begun = clock.moment();
        while clock.moment().since(begun) < APPEND_TIMEOUT {
            let answered = self.network.answered.lock().get(&self.target).copied().unwrap_or_default();
            let left = SILENCE_MAX.saturating_sub(clock.moment().since(answered.max(begun)));
            if left.is_zero() {
                return;
            }
            sleep(left).await;
        }
    }

    fn note_refusal_and_convert(&self, status: tonic::Status) -> Error {
        let error = Error::from(status);
        let is_replaced = matches!(error, Error::WrongServer { .. });
        if is_replaced {
            *self.network.replaced.lock() = Some(self.address());
        }
        let is_refusal =
            is_replaced || matches!(error, Error::WrongCluster { .. } | Error::UnsupportedVersion { .. });
        let target = MasterId::from_raw(self.target);
        if is_refusal && self.network.refusal_warnings.admit(target, Instant::now()) {
            let target = target.name();
            tracing::warn!(target: LOG_TARGET, %target, address = self.address(), %error, "another master refuses this master's messages");
        }
        error
    }

    async fn send_append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        option: &RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let is_heartbeat = self.purpose == ConnectionPurpose::Heartbeat;
        if is_heartbeat {
            self.until_heartbeat_may_leave(option.hard_ttl()).await;
        }
        #[cfg(test)]
        if self.purpose == ConnectionPurpose::Entries {
            *self.network.sent.lock().entry(self.target).or_default() += 1;
        }
        #[cfg(test)]
        if !request.entries.is_empty() {
            let slowness = *self.network.slowness.lock();
            sleep(slowness).await;
        }
        let term = request.vote.leader_id.term;
        let previous = request.prev_log_id;
        let is_left_behind =
            previous.map_or(0, |previous| previous.index) < self.network.left_behind.load(Ordering::Relaxed);
        if is_left_behind && !request.entries.is_empty() {
            let why = "the receiving master needs log entries that the leader is deleting, so it will get a full copy of the database instead";
            return Err(unreachable_error(Error::unavailable(why)));
        }
        // Guard applied_is_enough: the member may show these entries to a client before this master has applied them.
        if let Some(committed) = request.leader_commit {
            self.network.confirmation.lock().note_commit(LogIndex::from_raw(committed.index));
        }
        let acknowledged = self.network.last_acknowledged(self.target, term);
        // openraft has no timeout for these messages, so `until_silent_or_timed_out` provides one.
        let body = AppendBody::from(&request).with_ids_safe(self.network.restart.ids_are_safe());
        let call = async |mut client: Client, message| client.append(message).await;
        let reply: AppendReply = self.send_request(self.until_silent_or_timed_out(), &body, call).await?;
        self.network.answered.lock().insert(self.target, self.network.environment.clock.moment());
        let last = request.entries.last().map(|entry| entry.log_id).or(previous);
        let response = reply.into_result(previous, last).map_err(malformed_reply_error)?;
        match &response {
            Ok(_) => {
                if is_heartbeat {
                    self.network.spare.lock().note_answer(self.target, Instant::now());
                } else if let Some(entry) = request.entries.last() {
                    self.network.spare.lock().note_stored(self.target, entry.log_id, Instant::now());
                }
                self.network.record_acknowledgement(self.target, term, last);
            }
            // The member reports a conflict at an entry that it has acknowledged in this term. No other leader can have
            // replaced that entry, so the member has lost it. Return an error: otherwise openraft would resend without
            // a pause.
            Err(AppendError::Conflict { .. }) if previous <= acknowledged => {
                return Err(unreachable_error(self.network.log_and_make_lost_entries_error(self.target)));
            }
            Err(_) => {}
        }
        Ok(response)
    }
}

fn payload_bytes(entry: &Entry) -> usize {
    if let EntryPayload::Normal(proposal) = &entry.payload { proposal.0.len() } else { 0 }
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = CheckpointHandle;

    async fn append_entries(
        &mut self,
        mut request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        loop {
            let (count, bytes) = self.message_size.fit(request.entries.iter().map(payload_bytes));
            let entries = request.entries.split_off(count);
            let prev_log_id = request.entries.last().map(|entry| entry.log_id);
            let rest = AppendEntriesRequest { prev_log_id, entries, ..request };
            let began = Instant::now();
            let response = self.send_append(request, &option).await;
            let response =
                response.inspect_err(|_| self.message_size.note_failure(bytes, began.elapsed()))?;
            self.message_size.note_answer(bytes, began.elapsed());
            if rest.entries.is_empty() || response.is_err() {
                return Ok(response);
            }
            request = rest;
        }
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> AppendAnswers<'s>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let (target, has_entries) = (self.target, self.purpose == ConnectionPurpose::Entries);
        // Pause before openraft makes the next message, so that it has all entries that came meanwhile.
        let paced = stream::unfold((input, self.network.clone()), move |(mut input, network)| async move {
            let paused_until = network.spare.lock().end_of_pause(target, Instant::now());
            if let Some(end) = paused_until.filter(|_| has_entries) {
                sleep_until(end).await;
            }
            Some((input.next().await?, (input, network)))
        });
        let messages = drop_redundant_empty_messages(Box::pin(paced), |message| message.entries.is_empty());
        stream_append_sequential(self, Box::pin(messages), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = VoteBody::from(&request);
        let call = async |mut client: Client, message| client.vote(message).await;
        let reply: VoteReply = self.send_request(sleep(option.hard_ttl()), &body, call).await?;
        reply.into_response().map_err(malformed_reply_error)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = VoteBody::from(&request);
        let call = async |mut client: Client, message| client.pre_vote(message).await;
        let reply: VoteReply = self.send_request(sleep(option.hard_ttl()), &body, call).await?;
        reply.into_response().map_err(malformed_reply_error)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, CheckpointHandle>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        // The whole transfer has no timeout. It is aborted when it makes no progress.
        let start =
            self.network.wrap_in_envelope(self.target, &message::SnapshotStart::new(&vote, &snapshot.meta));
        let sending =
            async { checkpoint_transfer::send_checkpoint(self.client()?, start, &snapshot.snapshot).await };
        let answer = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = sending => answer,
        };
        let answer = answer.map_err(|error| {
            let target = MasterId::from_raw(self.target).name();
            let answered = self.network.answered.lock().get(&self.target).copied();
            // openraft tries every second for as long as a member is down.
            if answered.is_some_and(|at| self.network.environment.clock.moment().since(at) < SILENCE_MAX) {
                tracing::warn!(target: LOG_TARGET, %target, %error, "sending a checkpoint failed");
            } else {
                tracing::debug!(target: LOG_TARGET, %target, %error, "sending a checkpoint to a silent master failed");
            }
            self.network.drop_connection(&self.address(), self.purpose);
            unreachable_error(error)
        })?;
        Ok(message::decode_body(&answer)
            .and_then(SnapshotReply::into_response)
            .map_err(malformed_reply_error)?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let body = TransferBody::from(&request);
        let call = async |mut client: Client, message| client.transfer_leader(message).await;
        let reply: TransferReply = self.send_request(sleep(option.hard_ttl()), &body, call).await?;
        reply.into_response().map_err(malformed_reply_error)
    }
}
