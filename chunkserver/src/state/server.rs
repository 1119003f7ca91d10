//! What a chunkserver knows as a member of one group of masters: the group's chunks, the fence and the server's identity.
//! All groups share the store and the connections.

use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gfs_proto::access::{Gate, Role};
use gfs_proto::batches::BatchingClient;
use gfs_proto::blocks::BadBlocks;
use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClusterId, Epoch, ServerId};
use gfs_proto::link::{Links, Peer};
use gfs_proto::net::{self, blocking};
use gfs_proto::tasks::TaskRunner;
use gfs_proto::time::Moment;
use gfs_proto::trace::{Callee, SpanStore, TracedChannel};
use gfs_proto::volume::{Group, Volume};
use gfs_proto::{Environment, Error, Result, pb};
use parking_lot::{Mutex, RwLock};

use crate::replica::{ChunkValidation, CommitState, Fence, Replica, ReplicaSummary};
use crate::state::change_journal::{Change, ChangeJournal};
use crate::state::chunk::{Chunk, State};
use crate::state::descriptions::DescriptionCache;
use crate::state::hanging_disks::DiskHangDetector;
use crate::state::inventory::Inventory;
use crate::state::leader_link::LeaderLink;
use crate::state::loaded_chunks::{CopiesInProgress, LoadedChunks};
use crate::state::lock_marks::LockMarks;
use crate::state::member_timings::MemberTimings;
use crate::state::partial_drafts::PartialDrafts;
use crate::state::pending_reports::PendingReports;
use crate::state::repair_throttle::Throttle;
use crate::state::session_expiry::ExpiredSessions;
use crate::state::siblings::Siblings;
use crate::state::upkeep::Backlog;
use crate::store::{self, ReadFrom, Store};

/// Timeout of gRPC calls between chunkservers: an adoption copies a whole chunk.
pub(crate) const PEER_TIMEOUT: Duration = Duration::from_secs(120);
/// Limit on open gRPC channels to peers.
const CHANNELS_MAX: usize = 1024;

/// What the groups of one process count and limit together.
pub(crate) struct Shared {
    pub(crate) tasks: TaskRunner,
    /// Whether the server has stored a volume. Until then, all ids are the root group's, whatever their range.
    has_volumes: AtomicBool,
    /// Limits the rate at which this server fetches replicas from other servers.
    pub(crate) throttle: Throttle,
    pub(crate) descriptions: DescriptionCache,
    pub(crate) partial_drafts: PartialDrafts,
    channels: Mutex<BoundedCache<(ServerId, String), Arc<BatchingClient>, CHANNELS_MAX>>,
    /// The running calls that may wait for a disk.
    pub(crate) disk_waits: DiskHangDetector,
    pub(crate) traffic: gfs_proto::monitor::TrafficCounters,
    /// Number of times that the data directories got new stamps: ids by which the masters recognise an older copy
    /// of a directory (`masters/stamp_renewal.rs`).
    pub(crate) stamp_count: AtomicU64,
    /// Notified while the cluster version allows packs, and a disk lacks them.
    pub(crate) packs_allowed: tokio::sync::Notify,
    /// Set at the start.
    pub(crate) scrub_period: OnceLock<Duration>,
    /// Takes the place of the store in reports and heartbeats.
    pub(crate) emulated: OnceLock<Arc<dyn Inventory>>,
}

impl Shared {
    pub(crate) fn scrub_period(&self) -> Duration {
        self.scrub_period.get().copied().unwrap_or(crate::config::SCRUB_PERIOD_DEFAULT)
    }
}

/// What the `Chunkserver` of each group gets from the process.
struct ProcessParts {
    store: Store,
    links: Links,
    span_store: Arc<SpanStore>,
    environment: Environment,
    gate: Arc<Gate>,
    shared: Arc<Shared>,
}

pub(crate) struct Chunkserver {
    pub(crate) group: Group,
    pub(crate) shared: Arc<Shared>,
    pub(crate) store: Store,
    pub(crate) links: Links,
    pub(crate) span_store: Arc<SpanStore>,
    pub(crate) environment: Environment,
    pub(crate) gate: Arc<Gate>,
    pub(crate) policy_inbox: crate::state::policy_inbox::PolicyInbox,
    /// The group's cluster id and the server's id. Set once, at the first registration with the root group.
    identity: RwLock<Option<(ClusterId, ServerId)>>,
    /// Decides which chunks may be read at this moment. Changed by each answer to a heartbeat.
    pub(super) fence: Mutex<Fence>,
    /// The group's chunks that are in use. Locked only to look up, add or remove chunks.
    pub(super) chunks: Mutex<LoadedChunks>,
    /// Lock order: first a chunk, then the journal.
    pub(crate) journal: Mutex<ChangeJournal>,
    pub(crate) reports: PendingReports,
    pub(super) backlog: Backlog,
    pub(crate) copying: CopiesInProgress,
    pub(crate) leader: LeaderLink,
    /// Lock order: first a chunk, then this list.
    pub(super) expired_sessions: Mutex<ExpiredSessions>,
    /// Lock order: first the fence, then this list.
    pub(super) lock_marks: Mutex<LockMarks>,
    /// How long the members of this server's chunks take to apply mutations.
    pub(crate) paces: MemberTimings,
    pub(crate) siblings: Siblings,
}

impl Chunkserver {
    /// A server with the root group's replicas in this store. It is not the primary of any chunk yet, and must not serve reads yet.
    pub(crate) fn new(store: Store, environment: &Environment, gate: Arc<Gate>) -> Arc<Self> {
        let environment = Environment { net: gate.net(environment.net.clone()), ..environment.clone() };
        let (links, span_store) = (Links::new(&environment), SpanStore::new(&environment));
        links.set_notebook(span_store.clone());
        let identity = store.identity().registered;
        if let Some((cluster, server)) = identity {
            links.set_identity(cluster, Some(server));
        }
        let has_volumes = AtomicBool::new(!store.volumes().is_empty());
        let shared = Arc::new(Shared {
            tasks: TaskRunner::new(environment.clock.clone()),
            has_volumes,
            throttle: Throttle::default(),
            descriptions: DescriptionCache::default(),
            partial_drafts: PartialDrafts::default(),
            channels: Mutex::default(),
            disk_waits: DiskHangDetector::default(),
            traffic: Default::default(),
            stamp_count: AtomicU64::new(0),
            packs_allowed: Default::default(),
            scrub_period: OnceLock::new(),
            emulated: OnceLock::new(),
        });
        Self::load(
            Group::ROOT,
            identity,
            ProcessParts { store, links, span_store, environment, gate, shared },
        )
    }

    /// The same process as a member of a stored volume. `self` is the root group's.
    pub(crate) fn for_volume(&self, volume: &Volume, us: ServerId) -> Arc<Self> {
        if !self.shared.has_volumes.swap(true, Ordering::Relaxed) {
            self.drop_chunks_of_other_groups();
        }
        let parts = ProcessParts {
            store: self.store.clone(),
            links: self.links.clone(),
            span_store: self.span_store.clone(),
            environment: self.environment.clone(),
            gate: self.gate.clone(),
            shared: self.shared.clone(),
        };
        Self::load(volume.group, Some((volume.cluster, us)), parts)
    }

    fn load(group: Group, identity: Option<(ClusterId, ServerId)>, parts: ProcessParts) -> Arc<Self> {
        let ProcessParts { store, links, span_store, environment, gate, shared } = parts;
        let epoch = Epoch::from_raw(environment.clock.wall().raw().max(1));
        Arc::new(Self {
            group,
            shared,
            links,
            span_store,
            gate,
            policy_inbox: Default::default(),
            identity: RwLock::new(identity),
            fence: Mutex::new(Fence::new(epoch)),
            chunks: Mutex::default(),
            journal: Mutex::default(),
            reports: PendingReports::default(),
            backlog: Backlog::new(store.failed_disk_count()),
            copying: CopiesInProgress::default(),
            leader: LeaderLink::default(),
            expired_sessions: Mutex::default(),
            lock_marks: Mutex::default(),

            paces: MemberTimings::default(),
            siblings: Siblings::default(),

            store,
            environment,
        })
    }

    /// Forgets the replicas outside the root group's range, which it may have before the first volume. They stay on the disks.
    fn drop_chunks_of_other_groups(&self) {
        for chunk in self.loaded_chunks().filter(|chunk| !self.owns(chunk.handle.raw())) {
            chunk.with_state(State::mark_removed);
            self.remove_chunk(&chunk);
        }
        let above = self.store.list_range(ChunkHandle::from_raw(Group::ROOT.ids().end)..);
        for replica in above.iter().filter(|replica| !self.owns(replica.handle.raw())) {
            self.record_change(replica.handle, Change::Removed);
        }
    }

    pub(crate) fn has_volumes(&self) -> bool {
        self.shared.has_volumes.load(Ordering::Relaxed)
    }

    /// Whether the id of a chunk or session belongs to this group.
    pub(crate) fn owns(&self, id: u64) -> bool {
        self.group.owns(id) || !self.has_volumes()
    }

    /// Refuses an order that names a chunk of another group beside its own.
    pub(crate) fn check_owns(&self, handle: ChunkHandle) -> Result<()> {
        if self.owns(handle.raw()) {
            return Ok(());
        }
        let owner = Group::of_id(handle.raw());
        Err(Error::bad_argument(format!(
            "the request for chunk {handle} went to the wrong metadata volume: the chunk belongs to {owner}, not to {}",
            self.group
        )))
    }

    /// A range with all replicas that this group [owns](Self::owns). That of the root group includes the others.
    pub(crate) fn handles(&self) -> (Bound<ChunkHandle>, Bound<ChunkHandle>) {
        if self.group.is_root() {
            return (Unbounded, Unbounded);
        }
        let ids = self.group.ids();
        (Included(ChunkHandle::from_raw(ids.start)), Excluded(ChunkHandle::from_raw(ids.end)))
    }

    /// Records a new replica for the next report. It serves no reads until the leader has answered a later heartbeat.
    /// The caller holds the chunk's lock.
    pub(crate) fn record_new_replica(
        &self,
        handle: ChunkHandle,
        held: ReplicaSummary,
        commit: CommitState,
    ) -> Replica {
        let first_change = self.journal.lock().record(handle, Change::Changed);
        let early_since = self.fence.lock().valid_since();
        let void_until = Some(self.now());
        let validation =
            ChunkValidation { first_change, void_until, early_since, ..ChunkValidation::default() };
        Replica::from_disk(self.own_id(), handle, held, commit, validation)
    }

    /// Cluster and server id. Fails with [`Error::Unavailable`] before the first registration.
    pub(crate) fn identity(&self) -> Result<(ClusterId, ServerId)> {
        let identity = *self.identity.read();
        identity.ok_or_else(|| Error::unavailable("this chunkserver has not registered with the masters yet"))
    }

    /// This server's id; 0 before the first registration.
    pub(crate) fn own_id(&self) -> ServerId {
        self.identity.read().map(|(_, server)| server).unwrap_or_default()
    }

    /// Stores the cluster and the server id durably at the first registration.
    /// Fails with [`Error::WrongCluster`] or [`Error::WrongServer`] if they differ from the stored ones; errors
    /// of the store.
    pub(crate) fn store_or_check_registration(&self, cluster: ClusterId, server: ServerId) -> Result<()> {
        if let Some((ours, us)) = *self.identity.read() {
            return check_identity(ours, us, &cluster.to_string(), server.raw());
        }
        blocking(|| self.store.set_identity(cluster, server)).map_err(|error| error.to_wire(server))?;
        // These come from a detached directory.
        for chunk in self.loaded_chunks() {
            chunk.with_state_inline(|state| {
                state.replica.iter_mut().for_each(|replica| replica.set_own_id(server))
            });
        }
        self.links.set_identity(cluster, Some(server));
        *self.identity.write() = Some((cluster, server));
        tracing::info!(%cluster, %server, "registered");
        Ok(())
    }

    /// Checks that a message is meant for this cluster and server. Always fails before the first registration.
    pub(crate) fn check_recipient(&self, cluster: &str, server: u64) -> Result<ServerId> {
        let (ours, us) = self.identity()?;
        check_identity(ours, us, cluster, server)?;
        Ok(us)
    }

    /// Checks that an order is meant for this server and comes from the newest leader. Remembers the order's term.
    pub(crate) fn check_order_and_note_term(&self, head: Option<pb::OrderHead>) -> Result<ServerId> {
        let head = head.ok_or_else(|| Error::bad_argument("the master's request lacks the header that names its cluster and recipient; this is a bug in the sender"))?;
        let us = self.check_recipient(&head.cluster, head.server)?;
        let term = gfs_proto::id::Term::from_raw(head.term);
        let mut fence = self.fence.lock();
        let is_current = fence.raise_term_if_current(term);
        if is_current { Ok(us) } else { Err(Error::StaleTerm { term, seen: fence.term() }) }
    }

    pub(crate) fn now(&self) -> Moment {
        self.environment.clock.moment()
    }

    pub(crate) fn epoch(&self) -> Epoch {
        self.fence.lock().epoch()
    }

    /// Whether a leader has answered a heartbeat recently enough for this server to serve reads.
    pub(crate) fn is_validated(&self) -> bool {
        self.fence.lock().is_valid(self.now())
    }

    /// Locks the fence for reading. Only this folder changes it.
    pub(crate) fn fence(&self) -> impl Deref<Target = Fence> {
        self.fence.lock()
    }

    /// Ends the permission to serve reads for good, and returns the last epoch.
    pub(crate) fn end_for_shutdown(&self) -> Epoch {
        self.fence.lock().end_for_shutdown()
    }

    // ---- chunks ----

    /// Looks up a chunk of this server for a request.
    /// Fails with [`Error::NoSuchChunk`]; [`Error::MemberFailed`] if the chunk's disk does not answer.
    pub(crate) fn chunk_for_request(&self, handle: ChunkHandle) -> Result<Arc<Chunk>> {
        let chunk = self.find_chunk(handle).ok_or(Error::NoSuchChunk { handle })?;
        self.check_disk_responds(handle)?;
        Ok(chunk)
    }

    /// Looks up a chunk of this server, even if its disk does not answer.
    pub(crate) fn find_chunk(&self, handle: ChunkHandle) -> Option<Arc<Chunk>> {
        self.find_or_load(&mut self.chunks.lock(), handle)
    }

    /// Refuses a request for a chunk whose disk does not answer. Each request that waits for a disk takes a
    /// thread, and the healthy disks need threads, too.
    /// Fails with [`Error::MemberFailed`], which names this server. Only this chunk is affected, so others must
    /// not avoid the whole server, as they would after [`Error::Unavailable`].
    pub(crate) fn check_disk_responds(&self, handle: ChunkHandle) -> Result<()> {
        let answers = self.store.check_disk_responds(handle);
        answers.map_err(|_| Error::MemberFailed { handle, server: self.own_id() })
    }

    /// Calls `call` with the state of a chunk, which is created if missing.
    pub(crate) fn with_chunk_or_create<T>(
        &self,
        handle: ChunkHandle,
        call: impl FnOnce(&mut State) -> Result<T>,
    ) -> Result<T> {
        self.check_disk_responds(handle)?;
        let mut call = Some(call);
        loop {
            let chunk = self.find_or_add_chunk(handle)?;
            let run = |state: &mut State| match (state.is_removed(), call.take()) {
                (false, Some(call)) => Some(self.run_then_remove_if_empty(&chunk, state, call)),
                (_, kept) => {
                    call = kept;
                    None
                }
            };
            let done = self.run_watching_for_disk_hang(handle, || chunk.with_state(run));
            if let Some(result) = done {
                return result;
            }
        }
    }

    /// Calls `call` with the state of a chunk that this server does not have yet. `call` must not block for long.
    /// Fails with [`Error::VersionMismatch`] if there is a replica.
    pub(crate) fn with_new_chunk<T>(
        &self,
        handle: ChunkHandle,
        call: impl FnOnce(&mut State) -> Result<T>,
    ) -> Result<T> {
        let chunk = self.find_or_add_chunk(handle)?;
        chunk.with_state_inline(|state| match &state.replica {
            Some(replica) => {
                let asked = ChunkVersion::NONE.next();
                let here = replica.summary().version;
                Err(Error::VersionMismatch { handle, asked, here })
            }
            // The replica is being deleted at this moment.
            None if state.is_removed() => Err(Error::NoSuchChunk { handle }),
            None => self.run_then_remove_if_empty(&chunk, state, call),
        })
    }

    fn find_or_add_chunk(&self, handle: ChunkHandle) -> Result<Arc<Chunk>> {
        let mut chunks = self.chunks.lock();
        // Checked under the lock, because the first volume may have come since the request was routed.
        self.check_owns(handle)?;
        let found = self.find_or_load(&mut chunks, handle);
        Ok(found
            .unwrap_or_else(|| chunks.by_handle.entry(handle).or_insert(Chunk::new(handle, None)).clone()))
    }

    pub(crate) fn chunk_count(&self) -> u64 {
        self.store.count_replicas(self.has_volumes().then_some(self.group))
    }

    fn run_then_remove_if_empty<T>(
        &self,
        chunk: &Arc<Chunk>,
        state: &mut State,
        call: impl FnOnce(&mut State) -> Result<T>,
    ) -> Result<T> {
        let result = call(state);
        if state.replica.is_none() {
            // A failed call may have left a replica in the store. It must not be served before the leader knows it.
            if self.idle_replica(chunk.handle).is_some() {
                let mut chunks = self.chunks.lock();
                chunks.others_reported_by = self.journal.lock().record(chunk.handle, Change::Changed);
            }
            state.mark_removed();
            self.remove_chunk(chunk);
        }
        result
    }

    /// Removes a chunk from `chunks`, unless another `Chunk` with the same handle has replaced it there.
    pub(crate) fn remove_chunk(&self, chunk: &Arc<Chunk>) {
        let mut chunks = self.chunks.lock();
        if chunks.by_handle.get(&chunk.handle).is_some_and(|known| Arc::ptr_eq(known, chunk)) {
            chunks.by_handle.remove(&chunk.handle);
        }
    }

    /// Records a changed replica for the next report. The caller holds the chunk's lock.
    pub(crate) fn record_change(&self, handle: ChunkHandle, change: Change) {
        self.journal.lock().record(handle, change);
    }

    /// Verifies all blocks of a replica, and returns the bad ones. Waits for the disk.
    pub(crate) fn verify_replica(&self, handle: ChunkHandle, from: ReadFrom) -> Result<BadBlocks> {
        let found = self.run_watching_for_disk_hang(handle, || self.store.find_bad_blocks(handle, from));
        let bad = found.map_err(self.to_wire_error())?;
        if !bad.is_empty() {
            self.report_condition(handle);
        }
        Ok(bad)
    }

    /// Tells the masters at once of a replica's bad blocks, or of its disk's state.
    pub(crate) fn report_condition(&self, handle: ChunkHandle) {
        if self.loaded_chunk(handle).is_some() || self.idle_replica(handle).is_some() {
            self.record_change(handle, Change::Changed);
            self.leader.request_heartbeat();
        }
    }

    pub(crate) fn to_wire_error(&self) -> impl Fn(store::Error) -> Error {
        |error| error.to_wire(self.own_id())
    }

    // ---- peers ----

    /// The control service of another chunkserver.
    pub(crate) fn peer_client(&self, peer: &Peer) -> Result<Arc<BatchingClient>> {
        let (mut channels, key) = (self.shared.channels.lock(), (peer.server, peer.address.to_string()));
        if let Some(client) = channels.get(&key) {
            return Ok(client.clone());
        }
        let channel =
            net::channel_to(Role::Chunkserver, self.environment.net.clone(), &peer.address, PEER_TIMEOUT)?;
        let client = BatchingClient::new(TracedChannel::new(channel, Callee::Chunkserver(peer.server), None));
        Ok(channels.get_or_insert_with(key, || client).clone())
    }
}

fn check_identity(ours: ClusterId, us: ServerId, cluster: &str, server: u64) -> Result<()> {
    if ours.to_string() != cluster {
        return Err(Error::wrong_cluster(ours, cluster));
    }
    if us.raw() != server {
        return Err(Error::WrongServer { ours: us.raw(), theirs: server });
    }
    Ok(())
}
