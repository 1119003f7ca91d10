//! Simulated chunkservers. [`Mood`] lists the ways in which a server can behave.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId, ServerId};
use gfs_proto::{Error, Result, pb};
use parking_lot::Mutex;

use super::shards::StoredShards;
use crate::leader::shared::interfaces::{Orders, ServerAddress};

/// How a chunkserver behaves.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::leader) enum Mood {
    /// Carries out all orders.
    Well,
    /// Refuses connections, and sends no heartbeats.
    Dead,
    /// Answers no order, but sends heartbeats.
    Deaf,
    /// Says that its content may have lost bytes.
    Partial,
    /// Drops its content, as a joining member does, and says that it may have lost bytes.
    Emptied,
    /// Acknowledges exclusions with the wrong epoch.
    Forgetful,
    /// Finishes a reconciliation or a copy only after [`Servers::wake`].
    Slow,
    /// Keeps the old version when told to store a new one, and reports the old one.
    Behind,
    /// Refuses one reconciliation as its primary, as after a restart. Then carries out all orders.
    Restarted,
    /// Reaches no other chunkserver.
    CutOff,
    /// Has not learnt yet that its last mutation is committed.
    Uninformed,
    /// Fails when it is asked about a replica, but carries out all other orders.
    Uninspectable,
    /// Takes half a minute for a reconciliation whose rate is limited.
    Throttled,
    /// Runs a release that deletes one replica with each order, and takes 10 ms for that.
    Older,
}

/// The chunkservers, and the orders that they have received.
#[derive(Default)]
pub(in crate::leader) struct Servers {
    moods: Mutex<BTreeMap<u64, Mood>>,
    /// Servers that say in their heartbeats that they have no room.
    pub(super) full: Mutex<BTreeSet<u64>>,
    trace: Mutex<Vec<String>>,
    /// Versions that a server has stored since its last restart: chunk, version, server.
    pub(super) stored: Mutex<BTreeSet<(u64, u64, u64)>>,
    /// Versions that came with an operator's decision: chunk, version, server.
    accepted: Mutex<BTreeSet<(u64, u64, u64)>>,
    /// Grants, as chunk and version, whose primary has restarted since it stored the version.
    lost_role: Mutex<BTreeSet<(u64, u64)>>,
    /// The failed member that a primary reports, by chunk and version.
    failed: Mutex<BTreeMap<(u64, u64), ServerId>>,
    /// Number of mutations of each chunk at its present version.
    mutations: Mutex<BTreeMap<u64, u64>>,
    overwritten: Mutex<BTreeSet<u64>>,
    /// Servers on which block 0 of each replica is corrupt.
    corrupt: Mutex<BTreeSet<u64>>,
    /// Servers whose replicas may lack their last mutations.
    damaged_logs: Mutex<BTreeSet<u64>>,
    read_only_disks: Mutex<BTreeSet<u64>>,
    /// Copies, each with the file for which it was made.
    pub(super) copies: Mutex<BTreeMap<u64, EntryId>>,
    /// By chunk and server: the last version for which the server was told to refuse readers of earlier ones.
    pub(super) readable_from: Mutex<BTreeMap<(u64, u64), u64>>,
    pub(super) shards: Mutex<StoredShards>,
    /// After how many more orders some servers die.
    deaths: Mutex<Option<(usize, Vec<u64>)>>,
    pub(super) woken: tokio::sync::Notify,
}

impl Servers {
    pub(in crate::leader) fn set(&self, server: u64, mood: Mood) {
        self.moods.lock().insert(server, mood);
    }
    /// Lets servers die once the leader has sent this many orders to anybody.
    pub(in crate::leader) fn kill_after_orders(&self, orders: usize, servers: &[u64]) {
        *self.deaths.lock() = Some((orders, servers.to_vec()));
    }
    /// Fills the disks of a server: from its next heartbeat on, the server reports no room.
    pub(in crate::leader) fn fill(&self, server: u64) {
        self.full.lock().insert(server);
    }
    /// Lets slow servers finish their reconciliations and copies.
    pub(in crate::leader) fn wake(&self) {
        self.woken.notify_waiters();
    }
    /// Restarts a server, which then is no longer the primary of any chunk.
    pub(in crate::leader) fn restart(&self, server: u64) {
        self.stored.lock().retain(|(_, _, holder)| *holder != server);
    }
    /// Makes the primary of a version report a failed member, which can be the primary itself.
    pub(in crate::leader) fn fail_member(&self, handle: ChunkHandle, version: u64, failed: u64) {
        self.failed.lock().insert((handle.raw(), version), ServerId::from_raw(failed));
    }
    /// A client writes to a chunk.
    pub(in crate::leader) fn write(&self, handle: ChunkHandle) {
        *self.mutations.lock().entry(handle.raw()).or_default() += 1;
    }
    pub(in crate::leader) fn overwrite(&self, handle: ChunkHandle) {
        self.write(handle);
        self.overwritten.lock().insert(handle.raw());
    }
    pub(in crate::leader) fn corrupt_first_block(&self, server: u64) {
        self.corrupt.lock().insert(server);
    }
    pub(in crate::leader) fn make_disk_read_only(&self, server: u64) {
        self.read_only_disks.lock().insert(server);
    }
    pub(in crate::leader) fn damage_log(&self, server: u64) {
        self.damaged_logs.lock().insert(server);
    }
    pub(in crate::leader) fn move_replicas(&self, from: u64, to: u64) {
        let mut stored = self.stored.lock();
        *stored = stored
            .iter()
            .map(|&(chunk, version, at)| (chunk, version, if at == from { to } else { at }))
            .collect();
    }
    pub(in crate::leader) fn forget_versions_after(&self, server: u64, version: u64) {
        self.stored.lock().retain(|(_, stored, holder)| *holder != server || *stored <= version);
    }
    /// Whether block 0 is corrupt on all servers that have stored this version.
    fn has_gap(&self, handle: u64, version: u64) -> bool {
        let (stored, corrupt) = (self.stored.lock(), self.corrupt.lock());
        let mut members = stored.range((handle, version, 0)..(handle, version + 1, 0));
        !corrupt.is_empty() && members.all(|(_, _, server)| corrupt.contains(server))
    }
    /// Gives a server a copy that was made as the first chunk of a file.
    pub(in crate::leader) fn copy_for(&self, copy: ChunkHandle, server: u64, file: EntryId) {
        self.copies.lock().insert(copy.raw(), file);
        self.stored.lock().insert((copy.raw(), 2, server));
    }
    /// Whether a server was told to refuse readers that name this version.
    pub(in crate::leader) fn refuses(&self, server: u64, handle: ChunkHandle, version: ChunkVersion) -> bool {
        self.readable_from.lock().get(&(handle.raw(), server)).is_some_and(|from| version.raw() < *from)
    }
    /// The orders that the chunkservers have received since the last call.
    pub(in crate::leader) fn trace(&self) -> String {
        std::mem::take(&mut *self.trace.lock()).join("\n")
    }
    pub(in crate::leader) fn mood(&self, server: ServerId) -> Mood {
        self.moods.lock().get(&server.raw()).copied().unwrap_or(Mood::Well)
    }
    pub(super) fn record(&self, line: String) {
        self.trace.lock().push(line);
    }
    pub(super) async fn reach(&self, target: &ServerAddress) -> Result<Mood> {
        match &mut *self.deaths.lock() {
            Some((0, servers)) => servers.drain(..).for_each(|server| self.set(server, Mood::Dead)),
            Some((orders, _)) => *orders -= 1,
            None => {}
        }
        let mood = self.mood(target.server);
        if mood == Mood::Dead {
            return Err(Error::unavailable("connection refused"));
        }
        if mood == Mood::Deaf {
            tokio::time::sleep(Duration::from_secs(2)).await;
            return Err(Error::unavailable("no answer"));
        }
        Ok(mood)
    }
    /// The newest of the earlier versions that a server has stored. Its content comes from there.
    fn version_before(&self, server: ServerId, handle: u64, version: u64) -> u64 {
        let stored = self.stored.lock();
        let mut earlier = stored.range((handle, 0, 0)..(handle, version, 0));
        earlier.rfind(|(_, _, holder)| *holder == server.raw()).map_or(0, |(_, version, _)| *version)
    }
    /// The error of a primary that reaches no other member. With a single other member, the primary can't
    /// tell which side is cut off.
    fn cut_off(&self, primary: ServerId, handle: u64, version: u64) -> Result<()> {
        let stored = self.stored.lock();
        let others = stored.iter().filter(|(chunk, at, _)| (*chunk, *at) == (handle, version));
        let others: Vec<u64> =
            others.map(|(_, _, server)| *server).filter(|raw| *raw != primary.raw()).collect();
        let handle = ChunkHandle::from_raw(handle);
        match others[..] {
            [] => Ok(()),
            [other] => Err(Error::MemberFailed { handle, server: ServerId::from_raw(other) }),
            _ => Err(Error::CutOff { handle }),
        }
    }
}

/// The length of each replica on a server.
fn length_on(server: ServerId) -> u32 {
    10 * u32::try_from(server.raw()).unwrap()
}

fn not_primary(handle: u64, version: u64) -> Error {
    let (handle, version) = (ChunkHandle::from_raw(handle), ChunkVersion::from_raw(version));
    Error::NotPrimary { handle, version }
}

impl Orders for Servers {
    fn store_version(
        &self,
        target: ServerAddress,
        request: pb::StoreVersionRequest,
    ) -> BoxFuture<'_, Result<pb::StoreVersionReply>> {
        Box::pin(async move {
            let mood = self.reach(&target).await?;
            let is_base = request.base.contains(&target.server.raw());
            let kind = if request.fresh {
                "fresh"
            } else if is_base {
                "base"
            } else {
                "joins"
            };
            let kind = if request.accepted { "accepted" } else { kind };
            let use_ = if request.writer { "" } else { ", no writer" };
            self.record(format!("{}: store v{} {kind}{use_}", target.server, request.version));
            self.stored.lock().insert((request.handle, request.version, target.server.raw()));
            if !request.writer && !request.keeps_readers {
                self.readable_from.lock().insert((request.handle, target.server.raw()), request.version);
            }
            if request.accepted {
                self.accepted.lock().insert((request.handle, request.version, target.server.raw()));
            }
            let lost = mood == Mood::Partial || mood == Mood::Emptied;
            let partial = lost || (!is_base && !request.fresh);
            let version = if mood == Mood::Behind { request.version - 1 } else { request.version };
            let adopted = self.version_before(target.server, request.handle, request.version);
            let only_damaged = !partial && self.corrupt.lock().contains(&target.server.raw());
            let is_doubted = self.damaged_logs.lock().contains(&target.server.raw());
            Ok(pb::StoreVersionReply {
                version,
                partial: partial || only_damaged,
                only_damaged,
                doubted_length: is_doubted.then(|| length_on(target.server)),
                read_only: self.read_only_disks.lock().contains(&target.server.raw()),
                epoch: 1,
                adopted,
                ..Default::default()
            })
        })
    }
    fn reconcile(
        &self,
        target: ServerAddress,
        request: pb::ReconcileRequest,
    ) -> BoxFuture<'_, Result<pb::ReconcileReply>> {
        Box::pin(async move {
            let mood = self.reach(&target).await?;
            if mood == Mood::Slow {
                self.record(format!("{}: reconcile v{}, for ever", target.server, request.version));
                self.woken.notified().await;
            } else if mood == Mood::Throttled && request.copy_bytes_per_second > 0 {
                tokio::time::sleep(Duration::from_secs(30)).await;
            } else if mood == Mood::CutOff {
                self.cut_off(target.server, request.handle, request.version)?;
            }
            if self.mood(target.server) == Mood::Restarted {
                self.lost_role.lock().insert((request.handle, request.version));
                self.set(target.server.raw(), Mood::Well);
            }
            let which = (request.handle, request.version, target.server.raw());
            if self.mood(target.server) == Mood::Partial {
                if !self.accepted.lock().contains(&which) {
                    return Err(not_primary(request.handle, request.version));
                }
                // The server has adopted its own content, as the operator decided, so it is whole again.
                self.set(target.server.raw(), Mood::Well);
            }
            if self.lost_role.lock().contains(&(request.handle, request.version)) {
                return Err(not_primary(request.handle, request.version));
            }
            if self.has_gap(request.handle, request.version)
                && !request.allows_gaps
                && request.lost_blocks.is_empty()
            {
                return Err(Error::Corrupt { handle: ChunkHandle::from_raw(request.handle), block: 0 });
            }
            let verified = if request.verify { ", verified" } else { "" };
            self.record(format!("{}: reconcile v{}{verified}", target.server, request.version));
            let source_version = self.version_before(target.server, request.handle, request.version);
            let source_serial = self.mutations.lock().get(&request.handle).copied().unwrap_or_default();
            Ok(pb::ReconcileReply {
                source_version,
                source_serial,
                length: length_on(target.server),
                sealed: false,
            })
        })
    }
    fn activate(&self, target: ServerAddress, request: pb::ActivateRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if self.reach(&target).await? == Mood::CutOff {
                self.cut_off(target.server, request.handle, request.version)?;
            }
            if !self.stored.lock().contains(&(request.handle, request.version, target.server.raw())) {
                return Err(not_primary(request.handle, request.version));
            }
            if let Some(server) = self.failed.lock().get(&(request.handle, request.version)).copied() {
                let handle = ChunkHandle::from_raw(request.handle);
                return Err(Error::MemberFailed { handle, server });
            }
            self.record(format!("{}: activate v{}", target.server, request.version));
            Ok(())
        })
    }
    fn exclude(
        &self,
        target: ServerAddress,
        request: pb::ExcludeRequest,
    ) -> BoxFuture<'_, Result<pb::ExcludeReply>> {
        Box::pin(async move {
            let epoch = if self.reach(&target).await? == Mood::Forgetful { 99 } else { 1 };
            self.record(format!("{}: v{} leaves it out", target.server, request.version));
            Ok(pb::ExcludeReply { epoch })
        })
    }
    fn copy_replica(
        &self,
        target: ServerAddress,
        request: pb::CopyReplicaRequest,
    ) -> BoxFuture<'_, Result<u32>> {
        Box::pin(async move {
            if self.reach(&target).await? == Mood::Slow {
                self.woken.notified().await;
            }
            let pb::CopyReplicaRequest { handle, version, copy, copy_version, length, .. } = request;
            let first = length.map_or_else(String::new, |length| format!(" {length} bytes of"));
            self.record(format!(
                "{}: copy{first} c{handle} v{version} to c{copy} v{copy_version}",
                target.server
            ));
            Ok(length.unwrap_or_default())
        })
    }
    fn delete(
        &self,
        target: ServerAddress,
        request: pb::DeleteReplicaRequest,
    ) -> BoxFuture<'_, Result<pb::DeleteReplicaReply>> {
        Box::pin(async move {
            let mut more = request.more.len();
            if self.reach(&target).await? == Mood::Older {
                tokio::time::sleep(Duration::from_millis(10)).await;
                more = 0;
            }
            self.record(format!("{}: delete c{} and {more} more", target.server, request.handle));
            Ok(pb::DeleteReplicaReply { deleted: true, more_deleted: vec![true; more] })
        })
    }
    fn inspect(
        &self,
        target: ServerAddress,
        request: pb::InspectReplicaRequest,
    ) -> BoxFuture<'_, Result<pb::InspectReplicaReply>> {
        Box::pin(async move {
            let mood = self.reach(&target).await?;
            if mood == Mood::Uninspectable {
                return Err(Error::unavailable("no answer"));
            }
            let of_it = |(handle, _, server): &&(u64, u64, u64)| {
                *handle == request.handle && *server == target.server.raw()
            };
            let version = self.stored.lock().iter().filter(of_it).map(|(_, version, _)| *version).max();
            let adopted = if mood == Mood::Emptied { 0 } else { version.unwrap_or_default() };
            let length = length_on(target.server);
            let is_corrupt = self.corrupt.lock().contains(&target.server.raw());
            Ok(pb::InspectReplicaReply {
                corrupt_blocks: is_corrupt.into(),
                corrupt_blocks_crc: crc32fast::hash(if is_corrupt { &[1] } else { &[] }),
                present: version.is_some(),
                version: version.unwrap_or_default(),
                adopted,
                length,
                serial: self.mutations.lock().get(&request.handle).copied().unwrap_or_default(),
                committed_length: (mood == Mood::Well || mood == Mood::Uninformed)
                    .then(|| length - u32::from(mood == Mood::Uninformed)),
                may_have_overwrites: self.overwritten.lock().contains(&request.handle),
                has_open_mutations: mood == Mood::Uninformed,
                partial: mood == Mood::Partial || mood == Mood::Emptied,
                file: self.copies.lock().get(&request.handle).map_or(0, |file| file.raw()),
                ..Default::default()
            })
        })
    }
    fn take_part(
        &self,
        target: ServerAddress,
        request: pb::TakePartRequest,
    ) -> BoxFuture<'_, Result<pb::TakePartReply>> {
        Box::pin(async move {
            let mood = self.reach(&target).await?;
            if mood == Mood::Older {
                return Err(Error::internal("unimplemented"));
            }
            let role = request.role();
            self.record(format!("{}: {role:?} in {} grants", target.server, request.grants.len()));
            let grants = request.grants.iter().filter(|_| mood != Mood::Partial);
            let stored = grants.clone().filter(|_| role != pb::BulkRole::LeftOut);
            self.stored.lock().extend(stored.map(|grant| (grant.handle, grant.version, target.server.raw())));
            let taken =
                grants.map(|grant| pb::PartTaken { handle: grant.handle, ..Default::default() }).collect();
            Ok(pb::TakePartReply { taken, epoch: if mood == Mood::Forgetful { 0 } else { 1 } })
        })
    }
    fn offer_replica(
        &self,
        _: ServerAddress,
        _: pb::OfferReplicaRequest,
    ) -> BoxFuture<'_, Result<pb::OfferReplicaReply>> {
        Box::pin(std::future::ready(Ok(pb::OfferReplicaReply::default())))
    }
    fn prefetch(&self, _: ServerAddress, _: pb::PrefetchRequest) -> BoxFuture<'_, Result<pb::PrefetchReply>> {
        Box::pin(std::future::ready(Ok(pb::PrefetchReply::default())))
    }
    fn control_disk(
        &self,
        _: ServerAddress,
        _: pb::ControlDiskRequest,
    ) -> BoxFuture<'_, Result<pb::ControlDiskReply>> {
        Box::pin(std::future::ready(Ok(pb::ControlDiskReply::default())))
    }
    fn calls(&self, _: ServerAddress, _: pb::CallsRequest) -> BoxFuture<'_, Result<Option<pb::CallsReply>>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    fn probe(&self, target: ServerAddress, _request: pb::ProbeRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move { self.reach(&target).await.map(drop) })
    }
}
