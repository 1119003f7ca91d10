//! Interfaces for the leader's work: traits for the log and for the chunkservers, which tests can replace,
//! and the soft state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::id::{ChunkHandle, LogIndex, RequestId, ServerId};
use gfs_proto::time::{Clock, Moment};
use gfs_proto::{Error, Result, pb};
use gfs_raft::{ChangedChunks, Node, ScaleThresholds};
use gfs_state::lookup::read;
use gfs_state::{Applied, Command, Proposal, Rejected, Server, View, incarnation};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::TryRecvError;

use crate::cluster::{Cluster, SILENCE};

/// The log index at which a command was decided, and the command's result.
pub(crate) type CommandOutcome = (LogIndex, Result<Applied, Rejected>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClientRequest {
    pub(crate) id: RequestId,
    /// The sequence number of the client's first request whose answer the client has not received yet.
    pub(crate) first_unacked: u64,
}

/// The replicated log and its state: Raft in production.
pub(crate) trait Log: Send + Sync {
    /// Appends a command of the leader itself to the log and applies it.
    fn propose(&self, command: Command) -> Reply<'_, Result<Applied, Rejected>>;
    /// Like [`Log::propose`], for a client's request. A repeat is not executed again: it gets the same result.
    fn propose_request(&self, request: ClientRequest, command: Command) -> Reply<'_, CommandOutcome>;
    /// Fails with [`Error::MastersFull`] if the masters' disks are nearly full.
    fn check_room_to_grow(&self) -> Result<()>;
    /// The reason why the cluster version is below `version`.
    fn version_too_low_error(&self, version: u32) -> Error;
    /// The replicated state as this master has applied it.
    fn view(&self) -> Box<dyn View + '_>;
    /// The chunks that each log entry changes, for entries that are applied from now on.
    fn subscribe_to_changed_chunks(&self) -> broadcast::Receiver<ChangedChunks>;
}

/// The Raft log. It stamps the leader's own commands with the masters' common time.
pub(crate) struct RaftLog {
    pub(crate) node: Node,
}

impl Log for RaftLog {
    fn propose(&self, command: Command) -> Reply<'_, Result<Applied, Rejected>> {
        Box::pin(async move {
            let proposal = Proposal::internal(self.node.date().await, command);
            Ok(self.node.propose(proposal).await?.1)
        })
    }
    fn propose_request(&self, request: ClientRequest, command: Command) -> Reply<'_, CommandOutcome> {
        let ClientRequest { id, first_unacked } = request;
        Box::pin(async move {
            let now = self.node.date().await;
            self.node.propose(Proposal { request: Some(id), first_unacked, now, command }).await
        })
    }
    fn check_room_to_grow(&self) -> Result<()> {
        self.node.check_room_to_grow()
    }
    fn version_too_low_error(&self, version: u32) -> Error {
        self.node.version_too_low_error(version)
    }
    fn view(&self) -> Box<dyn View + '_> {
        Box::new(self.node.view())
    }
    fn subscribe_to_changed_chunks(&self) -> broadcast::Receiver<ChangedChunks> {
        self.node.subscribe_to_changed_chunks()
    }
}

/// The chunkserver that an order is for. The server at `address` refuses the order unless its id is `server`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ServerAddress {
    pub(crate) server: ServerId,
    pub(crate) address: String,
}

pub(crate) type Reply<'a, T> = BoxFuture<'a, Result<T>>;

/// Orders to chunkservers: gRPC in production. Each order has its own timeout.
pub(crate) trait Orders: ShardOrders + Send + Sync {
    /// Grant step 2: a member stores the new version.
    fn store_version(
        &self,
        to: ServerAddress,
        request: pb::StoreVersionRequest,
    ) -> Reply<'_, pb::StoreVersionReply>;
    /// Grant steps 3 and 4: the primary reconciles the base, and all members adopt the content.
    fn reconcile(&self, to: ServerAddress, request: pb::ReconcileRequest) -> Reply<'_, pb::ReconcileReply>;
    /// Grant step 6: the primary starts to order mutations.
    fn activate(&self, to: ServerAddress, request: pb::ActivateRequest) -> Reply<'_, ()>;
    /// Tells a server to stop serving a chunk. The reply contains the server's epoch.
    fn exclude(&self, to: ServerAddress, request: pb::ExcludeRequest) -> Reply<'_, pb::ExcludeReply>;
    /// Copies a replica locally, for a copy on write or a truncated file; returns the length of the copy.
    fn copy_replica(&self, to: ServerAddress, request: pb::CopyReplicaRequest) -> Reply<'_, u32>;
    fn offer_replica(
        &self,
        to: ServerAddress,
        request: pb::OfferReplicaRequest,
    ) -> Reply<'_, pb::OfferReplicaReply>;
    fn prefetch(&self, to: ServerAddress, request: pb::PrefetchRequest) -> Reply<'_, pb::PrefetchReply>;
    /// Steps 2 to 4 of bulk grants, or the exclusions from them.
    fn take_part(&self, to: ServerAddress, request: pb::TakePartRequest) -> Reply<'_, pb::TakePartReply>;
    /// Deletes replicas that are garbage.
    fn delete(
        &self,
        to: ServerAddress,
        request: pb::DeleteReplicaRequest,
    ) -> Reply<'_, pb::DeleteReplicaReply>;
    fn inspect(
        &self,
        to: ServerAddress,
        request: pb::InspectReplicaRequest,
    ) -> Reply<'_, pb::InspectReplicaReply>;
    fn probe(&self, to: ServerAddress, request: pb::ProbeRequest) -> Reply<'_, ()>;
    /// Passes on an operator's order. Fails with [`Error::NotUpgraded`] if the server's release does not know it.
    fn control_disk(
        &self,
        to: ServerAddress,
        request: pb::ControlDiskRequest,
    ) -> Reply<'_, pb::ControlDiskReply>;
    /// The server's spans. `None` if its release keeps none.
    fn calls(&self, to: ServerAddress, request: pb::CallsRequest) -> Reply<'_, Option<pb::CallsReply>>;
}

/// The orders about coded chunks, which `shards.proto` describes.
pub(crate) trait ShardOrders {
    fn describe_chunk(
        &self,
        to: ServerAddress,
        request: pb::DescribeChunkRequest,
    ) -> Reply<'_, pb::DescribeChunkReply>;
    fn make_shard(&self, to: ServerAddress, request: pb::MakeShardRequest) -> Reply<'_, pb::MakeShardReply>;
    fn name_shards(
        &self,
        to: ServerAddress,
        request: pb::NameShardsRequest,
    ) -> Reply<'_, pb::NameShardsReply>;
    fn decode_chunk(
        &self,
        to: ServerAddress,
        request: pb::DecodeChunkRequest,
    ) -> Reply<'_, pb::DecodeChunkReply>;
    fn read_description(
        &self,
        to: ServerAddress,
        request: pb::ReadDescriptionRequest,
    ) -> Reply<'_, pb::ReadDescriptionReply>;
}

/// How long after the start of this process the soft state may be incomplete.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// The soft state, brought up to date with the replicated state before each use.
pub(crate) struct SoftState {
    log: Arc<dyn Log>,
    clock: Arc<dyn Clock>,
    started: Moment,
    /// The soft state, and the chunks that have changed since it was updated. One lock covers both, so that each
    /// caller applies these changes before it reads the soft state.
    inner: Mutex<TrackedCluster>,
}

struct TrackedCluster {
    cluster: Cluster,
    touched: broadcast::Receiver<ChangedChunks>,
}

impl SoftState {
    pub(crate) fn new(log: Arc<dyn Log>, clock: Arc<dyn Clock>, scale: ScaleThresholds) -> Self {
        let touched = log.subscribe_to_changed_chunks();
        let inner = Mutex::new(TrackedCluster { cluster: Cluster::new(scale), touched });
        Self { started: clock.moment(), log, clock, inner }
    }

    /// Whether the chunkservers have had time to register at this master and to report. Before that, no replica counts
    /// as missing (trap T46). The time counts from the start of the process, so a newly elected leader need not wait
    /// again.
    pub(crate) fn servers_had_time_to_report(&self) -> bool {
        self.clock.moment().since(self.started) >= REPORT_TIME
    }

    /// Whether repairs may begin. A drain does not wait for [`REPORT_TIME`] once every server has reported.
    pub(crate) fn is_ready_for_repair(&self, cluster: &Cluster, view: &dyn View, now: Moment) -> bool {
        if self.servers_had_time_to_report() {
            return true;
        }
        let has_drain = !cluster.plans.drains().is_empty() || !cluster.on_bad_disks.leaving().is_empty();
        let has_reported = |row: &Server| {
            cluster.server(row.server).is_some_and(|known| known.is_alive(now) && known.has_full_report())
        };
        has_drain
            && cluster.is_counted()
            // A restored state may not list all servers.
            && incarnation::is_restoring(view) == Ok(false)
            && read::servers(view).is_ok_and(|rows| rows.iter().all(|row| row.is_forgotten() || has_reported(row)))
    }

    /// Whether every live chunkserver has had time to register at this master. If so, an unregistered one is silent.
    pub(crate) fn servers_had_time_to_register(&self) -> bool {
        self.clock.moment().since(self.started) >= SILENCE
    }

    /// Whether the counts of replicas are complete: every live server has sent its full report, and silent
    /// servers had time to return.
    pub(crate) fn has_all_reports(&self) -> Result<bool> {
        let had_time = self.servers_had_time_to_report();
        let servers = read::servers(&*self.log.view())?;
        self.with(|cluster, _, now| {
            Ok(servers.iter().filter(|row| !row.is_forgotten()).all(|row| match cluster.server(row.server) {
                Some(known) if known.is_alive(now) => known.has_full_report(),
                Some(_) | None => had_time && !cluster.silences.is_mass_silence,
            }))
        })
    }

    /// Calls `call` with the soft state, the replicated state and the time. The soft state reflects every
    /// entry that was applied before this call.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&mut Cluster, &dyn View, Moment) -> T) -> T {
        let mut inner = self.inner.lock();
        let TrackedCluster { cluster, touched } = &mut *inner;
        let changed = take_changed_chunks(touched, cluster);
        // Read the state after the list of changed chunks, so that the state contains all of these changes.
        let view = self.log.view();
        let now = self.clock.moment();
        match changed {
            Some(handles) => {
                handles.into_iter().for_each(|handle| cluster.refresh_chunk(handle, &*view, now))
            }
            None => cluster.refresh_all_chunks(&*view, now),
        }
        call(cluster, &*view, now)
    }

    /// A server's address, from its last registration at this master, or else from the replicated state.
    pub(crate) fn address_of(&self, server: ServerId) -> ServerAddress {
        ServerAddress { server, address: self.with(|cluster, view, _| address(cluster, view, server)) }
    }

    /// A server's id, address and rack, in the message that members and clients get.
    pub(crate) fn describe_server(&self, server: ServerId) -> pb::Replica {
        self.with(|cluster, view, _| describe(cluster, view, server))
    }

    /// Like [`Self::describe_server`], but waits for the lock only once.
    pub(crate) fn describe_servers(&self, servers: impl Iterator<Item = ServerId>) -> Vec<pb::Replica> {
        self.with(|cluster, view, _| servers.map(|server| describe(cluster, view, server)).collect())
    }
}

fn address(cluster: &Cluster, view: &dyn View, server: ServerId) -> String {
    match cluster.server(server) {
        Some(known) => known.address.clone(),
        None => read::server(view, server).ok().flatten().map(|row| row.address).unwrap_or_default(),
    }
}

fn describe(cluster: &Cluster, view: &dyn View, server: ServerId) -> pb::Replica {
    let rack = cluster.server(server).map(|known| known.rack.clone()).unwrap_or_default();
    pb::Replica { server: server.raw(), address: address(cluster, view, server), rack }
}

/// The chunks that have changed; `None` if all chunks may have changed.
fn take_changed_chunks(
    touched: &mut broadcast::Receiver<ChangedChunks>,
    cluster: &mut Cluster,
) -> Option<BTreeSet<ChunkHandle>> {
    let mut changed = Some(BTreeSet::new());
    loop {
        match touched.try_recv() {
            Ok(ChangedChunks::Chunks(_, handles, former_members)) => {
                if let Some(changed) = &mut changed {
                    changed.extend(handles);
                    // Guard former_member_unseen: the new row no longer leads to their replicas, which may have to be denied.
                    former_members
                        .into_iter()
                        .for_each(|(handle, server)| cluster.strays.note_possible_holder(handle, server));
                }
            }
            Ok(ChangedChunks::Everything(_)) | Err(TryRecvError::Lagged(_)) => changed = None,
            Err(TryRecvError::Empty | TryRecvError::Closed) => return changed,
        }
    }
}
