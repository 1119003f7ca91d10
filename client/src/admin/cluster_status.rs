//! The state of the cluster for operators: masters, chunkservers, disks.

use std::time::Duration;

use futures::FutureExt;
use gfs_transport::leader::Master;
use gfs_types::disk::Disk;
use gfs_types::id::{ChunkHandle, EntryId, MasterId, ServerId};
use gfs_types::pb::{self, ClusterStatusReply, LeaderReply, ServerStatus};
use gfs_types::volume::Volume;
use gfs_types::{Error, Result};
use tonic::{Code, Response, Status};

use crate::admin::chunkservers::Drain;
use crate::state::master_group::MasterGroup;
use crate::state::session::Answer;
use crate::values::entry::Server;

/// Number of chunks on one page. Most files have fewer.
const PAGE_CHUNKS: u32 = 1024;

/// The state of a cluster in detail. The counts of files and chunks include the volumes. The masters and the version are
/// those of the root group.
#[derive(Clone, PartialEq, Debug, Default)]
#[non_exhaustive]
pub struct ClusterDetails {
    /// The state as [`Admin::cluster_status`](crate::fs::Admin::cluster_status) returns it.
    pub status: ClusterStatusReply,
    /// How long each master has been silent. Masters that never answered the leader are left out.
    pub silences: Vec<(MasterId, Duration)>,
    /// The masters whose disks don't answer. They can neither vote nor store changes.
    pub hanging_masters: Vec<MasterId>,
    /// The disks of each chunkserver. Empty for a server that does not report its disks.
    pub disks: Vec<(ServerId, Vec<Disk>)>,
    /// Number of chunks that have enough replicas, but in fewer racks than possible. The leader moves them. Valid
    /// only if `status.counted`, which means that the chunkservers have reported their chunks.
    pub chunks_misplaced: u64,
    /// Deleted files and directories that can be restored, as the trash lists them. `status.files` and
    /// `status.directories` include them and everything below them.
    pub trash_entries: u64,
    /// Whether counting stopped early, so that the trash has more entries than `trash_entries`.
    pub trash_more: bool,
    /// Bytes of the files in the trash, not multiplied by their replicas. `None` if the leader has not added them
    /// up yet, or is too old to report them.
    pub trash_bytes: Option<u64>,
    /// Number of old versions and delete markers, without those of deleted directories.
    pub old_versions: u64,
    /// Their bytes, not multiplied by their replicas.
    pub old_version_bytes: u64,
    /// Number of directories with an object lock.
    pub locked_directories: u64,
    /// How far the cluster's own time, by which trash and sessions expire, is ahead of the masters' clocks. That
    /// time never goes back: if most clocks ran fast and were corrected, it stands still until they reach it.
    pub date_ahead: Duration,
    /// The cluster version, which decides which commands the masters may use. It rises by itself when all
    /// masters and shadows know the next one. This field and the next three are `None` if the leader is too
    /// old to report them.
    pub version: Option<u32>,
    /// The newest cluster version that the leader knows.
    pub version_known: Option<u32>,
    /// Whether a master keeps the version from rising ([`Admin::hold_version`](crate::fs::Admin::hold_version)).
    pub version_held: Option<bool>,
    /// Minimum number of live replicas for writing to a chunk, unless its file's replication is lower.
    pub min_replicas: Option<u32>,
    /// Release and commit of each master and shadow. Masters that are too old to report them are left out.
    pub master_releases: Vec<(MasterId, String)>,
    /// Release and commit of each chunkserver. Servers that are too old to report them are left out.
    pub server_releases: Vec<(ServerId, String)>,
    /// Chunkservers that are far slower than their peers: writes avoid them, and they are read last.
    pub slow: Vec<(ServerId, Slowness)>,
    /// Chunkservers that are being drained, and how far each drain is.
    pub drains: Vec<(ServerId, Drain)>,
    /// Chunkservers in maintenance, and how long it still lasts.
    pub maintained: Vec<(ServerId, Duration)>,
    /// The bytes that still have to move between chunkservers; `None` if all are equally full.
    pub uneven: Option<Uneven>,
    /// Limit on the bytes per second that each chunkserver sends, and receives, when replicas are replaced or
    /// moved.
    pub repair_rate: Option<u64>,
    /// Chunks with too few replicas that no chunkserver can take: each live one has a replica, is full, or is
    /// being drained. They stay so until somebody adds space or chunkservers. Meaningless unless
    /// `status.counted`.
    pub chunks_without_place: u64,
    /// Live chunkservers that have no room for new chunks.
    pub servers_full: u64,
    /// Stalled drains, each with the reason.
    pub waiting_drains: Vec<(ServerId, String)>,
    /// Chunkservers that the leader can't reach at the address that they advertise, and why.
    pub unreachable: Vec<(ServerId, String)>,
    /// Masters and shadows that were removed or replaced. Empty if the leader is too old to report them.
    pub former_masters: Vec<MasterId>,
    /// The volumes, by number.
    pub volumes: Vec<VolumeDetails>,
    /// Whether the leader would give each chunkserver new data. Empty if the leader is too old to say.
    pub intakes: Vec<(ServerId, pb::server_details::Intake)>,
}

/// The state of one volume.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct VolumeDetails {
    /// Its top directory.
    pub path: String,
    /// The addresses of its masters and shadows, as the root group lists them.
    pub addresses: Vec<String>,
    /// What its leader reports, without the chunkservers. Only
    /// [`Admin::partial_cluster_details`](crate::fs::Admin::partial_cluster_details) leaves an error here.
    pub details: Result<ClusterDetails>,
}

impl VolumeDetails {
    pub(super) fn new(volume: &Volume, details: Result<ClusterDetails>) -> Self {
        Self { path: volume.path.to_string(), addresses: volume.masters.clone(), details }
    }
}

/// How much data still has to move to emptier chunkservers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Uneven {
    /// Bytes that are left to move.
    pub left_bytes: u64,
    /// How long the move takes at the present speed, if the speed is known.
    pub left_time: Option<Duration>,
}

/// How long a mutation takes on average on a chunkserver that is far slower than its peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Slowness {
    /// Average time of a mutation on this chunkserver.
    pub own: Duration,
    /// Average time of a mutation on the slowest of the other chunkservers.
    pub others: Duration,
}

/// A chunk whose replicas are in fewer racks than they could be.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MisplacedChunk {
    /// Index of the chunk in its file.
    pub index: u32,
    /// The chunk's handle.
    pub handle: ChunkHandle,
    /// Servers with a replica.
    pub replicas: Vec<Server>,
}

impl ClusterDetails {
    /// How long a master has been silent, if it ever answered the leader.
    pub fn silence_of(&self, master: u64) -> Option<Duration> {
        self.silences.iter().find(|(id, _)| id.raw() == master).map(|(_, silence)| *silence)
    }
    /// The disks of a chunkserver, as far as they are known.
    pub fn disks_of(&self, server: u64) -> &[Disk] {
        self.disks.iter().find(|(id, _)| id.raw() == server).map_or(&[], |(_, disks)| disks)
    }

    /// Release and commit of a master or shadow, if it reports them.
    pub fn release_of_master(&self, master: u64) -> Option<&str> {
        self.master_releases.iter().find(|(id, _)| id.raw() == master).map(|(_, release)| &**release)
    }
    /// Release and commit of a chunkserver, if it reports them.
    pub fn release_of_server(&self, server: u64) -> Option<&str> {
        self.server_releases.iter().find(|(id, _)| id.raw() == server).map(|(_, release)| &**release)
    }

    /// How slow a chunkserver is, if it is far slower than its peers.
    pub fn slowness_of(&self, server: u64) -> Option<Slowness> {
        self.slow.iter().find(|(id, _)| id.raw() == server).map(|(_, slowness)| *slowness)
    }

    /// How far the drain of a chunkserver is, if it is being drained.
    pub fn drain_of(&self, server: u64) -> Option<Drain> {
        self.drains.iter().find(|(id, _)| id.raw() == server).map(|(_, drain)| *drain)
    }
    /// Why the drain of a chunkserver is stalled, if it is.
    pub fn drain_waits_for(&self, server: u64) -> Option<&str> {
        self.waiting_drains.iter().find(|(id, _)| id.raw() == server).map(|(_, awaited)| &**awaited)
    }
    /// Why the leader can't reach a chunkserver at the address that it advertises, if it can't.
    pub fn unreachable(&self, server: u64) -> Option<&str> {
        self.unreachable.iter().find(|(id, _)| id.raw() == server).map(|(_, why)| &**why)
    }
    /// How much longer the maintenance of a chunkserver lasts, if it is in maintenance.
    pub fn maintenance_of(&self, server: u64) -> Option<Duration> {
        self.maintained.iter().find(|(id, _)| id.raw() == server).map(|(_, left)| *left)
    }

    fn new(reply: pb::ClusterDetailsReply) -> Result<Self> {
        let drains = reply.servers.iter().filter(|server| server.drains);
        let drains =
            drains.map(|server| (ServerId::from_raw(server.id), Drain { chunks_left: server.chunks_left }));
        let drains = drains.collect();
        let judged = reply.servers.iter().filter(|server| server.intake != 0);
        let intakes = judged.map(|server| (ServerId::from_raw(server.id), server.intake())).collect();
        let maintained = reply.servers.iter().filter_map(|server| {
            Some((ServerId::from_raw(server.id), Duration::from_millis(server.maintenance_ms?)))
        });
        let maintained = maintained.collect();
        let left_time = reply.uneven_ms.map(Duration::from_millis);
        let uneven = reply.uneven_bytes.map(|left_bytes| Uneven { left_bytes, left_time });
        let slow = reply.servers.iter().filter(|server| server.slow_ms > 0).map(|server| {
            let own = Duration::from_millis(server.slow_ms);
            let others = Duration::from_millis(server.others_ms);
            (ServerId::from_raw(server.id), Slowness { own, others })
        });
        let slow = slow.collect();
        let silence = |master: &pb::MasterDetails| {
            Some((MasterId::from_raw(master.id), Duration::from_millis(master.silent_ms?)))
        };
        let disks = |server: pb::ServerDetails| {
            (ServerId::from_raw(server.id), server.disks.into_iter().map(Disk::from).collect())
        };
        let master_releases = reply.masters.iter().filter(|master| !master.release.is_empty());
        let master_releases =
            master_releases.map(|master| (MasterId::from_raw(master.id), master.release.clone())).collect();
        let texts = |text: fn(&pb::ServerDetails) -> &str| {
            let texts =
                reply.servers.iter().map(|server| (ServerId::from_raw(server.id), text(server).to_owned()));
            texts.filter(|(_, text)| !text.is_empty()).collect()
        };
        let server_releases = texts(|server| &server.release);
        let waiting_drains = texts(|server| &server.drain_waits_for);
        let unreachable = texts(|server| &server.unreachable);
        // A leader that reports versions knows at least version 1. A 0 comes from an older leader.
        let has_versions = reply.version_known > 0;
        Ok(Self {
            version: has_versions.then_some(reply.version),
            version_known: has_versions.then_some(reply.version_known),
            version_held: has_versions.then_some(reply.version_held),
            min_replicas: has_versions.then_some(reply.min_replicas),
            master_releases,
            server_releases,
            slow,
            drains,
            maintained,
            uneven,
            repair_rate: Some(reply.repair_bytes_per_second).filter(|rate| *rate > 0),
            status: reply.status.ok_or_else(|| Error::internal("a master's answer lacks the status"))?,
            silences: reply.masters.iter().filter_map(silence).collect(),
            hanging_masters: reply
                .masters
                .iter()
                .filter(|master| master.disk_hangs)
                .map(|master| MasterId::from_raw(master.id))
                .collect(),
            disks: reply.servers.into_iter().map(disks).collect(),
            chunks_misplaced: reply.chunks_misplaced,
            trash_entries: reply.trash_entries,
            trash_more: reply.trash_more,
            trash_bytes: reply.trash_bytes,
            old_versions: reply.old_versions,
            old_version_bytes: reply.old_version_bytes,
            locked_directories: reply.locked_directories,
            date_ahead: Duration::from_millis(reply.date_ahead_ms),
            intakes,
            chunks_without_place: reply.chunks_without_place,
            servers_full: reply.servers_full,
            waiting_drains,
            unreachable,
            former_masters: reply.former_masters.into_iter().map(MasterId::from_raw).collect(),
            volumes: Vec::new(),
        })
    }
}

impl From<ClusterStatusReply> for ClusterDetails {
    /// The state without the details, as an older master reports it.
    fn from(status: ClusterStatusReply) -> Self {
        Self { status, ..Self::default() }
    }
}

/// Converts the answer of a call that older masters don't know. Their refusal becomes `None`.
fn none_if_unimplemented<T>(answer: Result<Response<T>, Status>) -> Result<Response<Option<T>>, Status> {
    match answer {
        Ok(reply) => Ok(Response::new(Some(reply.into_inner()))),
        Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
        Err(status) => Err(status),
    }
}

impl MasterGroup {
    /// Sends the leader a read-only request. `None` if the leader is too old to know it.
    pub(super) fn ask_leader_if_known<T: Send, F: Answer<T>>(
        &self,
        timeout: Duration,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> impl Future<Output = Result<Option<T>>> {
        self.ask_leader(timeout, move |master| call(master).map(none_if_unimplemented))
    }
    #[gfs_transport::boxed]
    pub(crate) async fn disk_free(&self) -> Result<Vec<ServerStatus>> {
        let reply = self.ask_leader(self.timeout(), rpc!(disk_free(pb::DiskFreeRequest {}))).await?;
        self.observe_rev(reply.rev);
        Ok(reply.servers)
    }
    #[gfs_transport::boxed]
    pub(crate) async fn cluster_status(&self) -> Result<ClusterStatusReply> {
        let reply =
            self.ask_leader(self.timeout(), rpc!(cluster_status(pb::ClusterStatusRequest {}))).await?;
        self.observe_rev(reply.rev);
        Ok(reply)
    }
    pub(crate) async fn leader(&self) -> Result<LeaderReply> {
        self.channel.discover_leader().await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn cluster_details(&self) -> Result<ClusterDetails> {
        let ask = rpc!(cluster_details(pb::ClusterDetailsRequest {}));
        let details = match self.ask_leader_if_known(self.timeout(), ask).await? {
            Some(reply) => ClusterDetails::new(reply)?,
            None => ClusterDetails::from(self.cluster_status().await?),
        };
        self.observe_rev(details.status.rev);
        Ok(details)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn hold_version(&self, hold: bool) -> Result<u32> {
        let mut backoff = self.backoff();
        self.channel.refresh_members().await?;
        loop {
            match self.try_hold_version(hold).await {
                Err(error @ Error::Unavailable { .. }) => backoff.pause(&error).await.or(Err(error))?,
                answer => return answer,
            }
        }
    }

    async fn try_hold_version(&self, hold: bool) -> Result<u32> {
        let ask = |mut master: Master| async move {
            let answer = none_if_unimplemented(master.hold_version(pb::HoldVersionRequest { hold }).await);
            answer.map(|reply| reply.into_inner().map(|reply| reply.version)).map_err(Error::from)
        };
        let answers = self.channel.ask_each(ask).await;
        if answers.iter().any(|(_, answer)| matches!(answer, Err(Error::HasVolumes {}))) {
            return Err(Error::HasVolumes {});
        }
        let version = answers.iter().filter_map(|(_, answer)| answer.clone().ok().flatten()).max();
        let failed = answers.into_iter().find_map(|(_, answer)| answer.err());
        match (version, failed) {
            // No request failed: each master has either answered, or is too old to know this call.
            (Some(version), None) => Ok(version),
            (Some(version), Some(_)) if hold => Ok(version),
            (_, Some(error)) => Err(error),
            (None, None) => Err(Error::NotUpgraded {
                what: "the cluster version can't be held (kept from rising), because all masters run a release that is too old for that: upgrade one master, then try again"
                    .to_owned(),
            }),
        }
    }

    #[gfs_transport::boxed]
    pub(crate) async fn misplaced_chunks(&self, file: EntryId) -> Result<Vec<MisplacedChunk>> {
        let mut found = Vec::new();
        let mut first = 0;
        loop {
            let request = pb::MisplacedChunksRequest { file: file.raw(), first, count: PAGE_CHUNKS };
            let ask = rpc!(misplaced_chunks(request));
            let Some(reply) = self.ask_leader_if_known(self.timeout(), ask).await? else { return Ok(found) };
            self.observe_rev(reply.rev);
            found.extend(reply.chunks.into_iter().map(|chunk| MisplacedChunk {
                index: chunk.index,
                handle: ChunkHandle::from_raw(chunk.handle),
                replicas: chunk.replicas.into_iter().map(Server::from).collect(),
            }));
            first = first.saturating_add(reply.checked);
            if reply.checked == 0 || first >= reply.chunk_count {
                return Ok(found);
            }
        }
    }

    #[gfs_transport::boxed]
    pub(crate) async fn forget_server(&self, server: ServerId, give_up: bool) -> Result<()> {
        let request = pb::ForgetServerRequest { server: server.raw(), give_up };
        self.observe_rev(self.ask_leader(self.timeout(), rpc!(forget_server(request))).await?.rev);
        Ok(())
    }
}
