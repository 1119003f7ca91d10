//! The service `Servers`: for operators who drain, stop or remove chunkservers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::drain_space::FreeSpace;
use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId, ServerId};
use gfs_proto::time::{Moment, UnixMs};
use gfs_proto::{Error, Result, pb};
use gfs_raft::within_term;
use gfs_state::admin::checks::are_deletions_stopped;
use gfs_state::lookup::{file_versions, read};
use gfs_state::{Chunk, Command, Rejected, Server, View};
use tonic::{Request, Response};

use super::AdminService;
use crate::cluster::{Cluster, DrainProgress, RackCheck, SILENCE, copies_goal, servers_goal};
use crate::leader::busy_error;
use crate::service::Answer;

/// Number of chunks that are checked in one step. A step locks the soft state, so heartbeats wait for it.
const STEP_CHUNKS: usize = 512;
/// Each step merges the servers' lists of replicas. For more servers than this, all chunks are read in order instead.
const MERGED_SERVERS_MAX: usize = 50;
/// A page of a long command ends after this time, so that even a busy master answers before the client gives up.
pub(super) const PAGE_TIME: Duration = Duration::from_millis(200);
/// How long chunks are checked one by one before a drain begins.
const DRAIN_CHECK_TIME: Duration = Duration::from_millis(700);
/// Longest maintenance. If the server never returns, its chunks lack a replica until the maintenance ends.
const MAINTENANCE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Shortest time after which a silent chunkserver may count as lost: a restart takes some seconds.
const LOST_AFTER_MIN: Duration = Duration::from_secs(5);
const _: () = assert!(LOST_AFTER_MIN.as_millis() > SILENCE.as_millis());
/// Lowest repair rate, in bytes per second. Below it, the grant that adds a clone of a large chunk would time out.
const REPAIR_RATE_MIN: u64 = 1_000_000;
/// Maximum number of files that the answer to `gfs ok-to-stop` names.
const FILES_MAX: usize = 1000;

#[gfs_proto::boxed]
impl pb::servers_server::Servers for AdminService {
    async fn list(&self, _: Request<pb::ListServersRequest>) -> Answer<pb::ListServersReply> {
        self.context.require_leadership()?;
        let (lost_after_ms, rev) = self.context.read_state(None, |view| read::lost_after_ms(view)).await?;
        let is_complete = self.context.soft.has_all_reports()?;
        let statuses = self.context.server_statuses()?;
        let servers = self.context.soft.with(|cluster, view, now| {
            cluster.load_server_plans(view, now);
            let cluster = &*cluster;
            let listed = |status: pb::ServerStatus| {
                let id = ServerId::from_raw(status.id);
                let plans = self.plan_status(cluster, view, id, is_complete, now);
                pb::ListedServer {
                    status: Some(status),
                    release: cluster.server(id).map(|known| known.release.clone()).unwrap_or_default(),
                    drains: plans.drains,
                    chunks_left: plans.chunks_left,
                    maintenance_ms: plans.maintenance_ms,
                    lost_after_ms,
                    drain_waits_for: plans.waits_for,
                }
            };
            statuses.into_iter().map(listed).collect()
        });
        Ok(Response::new(pb::ListServersReply { servers, rev }))
    }

    async fn drain(&self, request: Request<pb::DrainRequest>) -> Answer<pb::RevReply> {
        let pb::DrainRequest { server, cancel } = request.into_inner();
        let reign = self.context.require_leadership()?;
        let server = ServerId::from_raw(server);
        let _turn = self.context.parts.server_plans.lock().await;
        let known = self.require_server(server).await?;
        if !cancel && !known.plans.drains {
            self.check_room_for_drain(server).await?;
        }
        // A volume only checks its own chunks. The drain comes with the next update.
        if !self.context.group()?.is_root() {
            return Ok(Response::new(pb::RevReply { rev: self.context.node.applied_index().raw() }));
        }
        let command = Command::PlanServer { server, drains: Some(!cancel), maintenance_until: None };
        let rev = within_term(reign.term, self.context.commit(command)).await?.rev;
        self.context.soft.with(|cluster, view, now| cluster.load_server_plans(view, now));
        if cancel {
            tracing::info!(%server, "an operator cancelled a drain");
        } else {
            tracing::info!(%server, "an operator started a drain");
        }
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn maintain(&self, request: Request<pb::MaintainRequest>) -> Answer<pb::RevReply> {
        let pb::MaintainRequest { server, duration_ms } = request.into_inner();
        let duration = Duration::from_millis(duration_ms);
        if duration > MAINTENANCE_MAX {
            return Err(Error::bad_argument("maintenance can last 30 days at most").into());
        }
        self.context.require_leadership()?;
        let server = ServerId::from_raw(server);
        let _turn = self.context.parts.server_plans.lock().await;
        self.require_server(server).await?;
        let until = if duration.is_zero() {
            UnixMs::default()
        } else {
            self.context.node.date().await.plus(duration)
        };
        let command = Command::PlanServer { server, drains: None, maintenance_until: Some(until) };
        let rev = self.context.commit(command).await?.rev;
        self.context.soft.with(|cluster, view, now| cluster.load_server_plans(view, now));
        if duration.is_zero() {
            tracing::info!(%server, "an operator ended the maintenance of a chunkserver");
        } else {
            tracing::info!(%server, ?duration, "an operator started the maintenance of a chunkserver");
        }
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn set_lost_after(&self, request: Request<pb::SetLostAfterRequest>) -> Answer<pb::RevReply> {
        let lost_after_ms = request.into_inner().lost_after_ms;
        if !(LOST_AFTER_MIN..=MAINTENANCE_MAX).contains(&Duration::from_millis(lost_after_ms)) {
            let what = "the time after which a chunkserver counts as lost must be from 5 seconds to 30 days";
            return Err(Error::bad_argument(what).into());
        }
        self.context.require_leadership()?;
        let rev = self.context.commit(Command::SetLostAfter { lost_after_ms }).await?.rev;
        tracing::info!(lost_after_ms, "an operator set when a silent chunkserver counts as lost");
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn set_repair_rate(&self, request: Request<pb::SetRepairRateRequest>) -> Answer<pb::RevReply> {
        let bytes_per_second = request.into_inner().bytes_per_second;
        if bytes_per_second < REPAIR_RATE_MIN {
            return Err(Error::bad_argument("the repair rate must be at least 1 MB per second").into());
        }
        self.context.require_leadership()?;
        let rev = self.context.commit(Command::SetRepairRate { bytes_per_second }).await?.rev;
        tracing::info!(bytes_per_second, "an operator set the speed of repairs");
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn check_stop(&self, request: Request<pb::CheckStopRequest>) -> Answer<pb::CheckStopReply> {
        let request = request.into_inner();
        self.context.require_leadership()?;
        let stopped: BTreeSet<ServerId> = request.servers.iter().copied().map(ServerId::from_raw).collect();
        if request.from.unwrap_or(0) == 0 {
            for server in &stopped {
                self.require_server(*server).await?;
            }
        }
        if !self.context.soft.has_all_reports()? {
            return Err(busy_error("the leader", "chunkservers are still reporting their chunks").into());
        }
        let enough = if request.enough == 0 { u32::MAX } else { request.enough };
        let mut affected =
            AffectedChunks { one_at_a_time: request.one_at_a_time, ..AffectedChunks::default() };
        let from = ChunkHandle::from_raw(request.from.unwrap_or(0));
        let visit = |cluster: &Cluster, chunk: &Chunk, now| {
            affected.add_if_affected(cluster, chunk, &stopped, enough, now)
        };
        let time_limit = request.from.map(|_| PAGE_TIME);
        let next = self.visit_chunks_on(&stopped, from, time_limit, visit).await?.map(ChunkHandle::raw);
        let (files, rev) = self.context.read_state(None, |view| affected.files_with_paths(view)).await?;
        let AffectedChunks { unreadable, below, more, .. } = affected;
        Ok(Response::new(pb::CheckStopReply { unreadable, below, files, more, rev, next }))
    }

    async fn survey(&self, request: Request<pb::SurveyRequest>) -> Answer<pb::SurveyReply> {
        Ok(Response::new(self.survey_chunks(request.into_inner()).await?))
    }

    async fn estimate_coding(
        &self,
        request: Request<pb::EstimateCodingRequest>,
    ) -> Answer<pb::EstimateCodingReply> {
        Ok(Response::new(self.estimate_coding_page(request.into_inner()).await?))
    }

    async fn order_disks(&self, request: Request<pb::OrderDisksRequest>) -> Answer<pb::OrderDisksReply> {
        let directories = self.pass_on_disk_order(request.into_inner()).await?;
        Ok(Response::new(pb::OrderDisksReply { directories }))
    }
}

/// What operators have planned for a chunkserver: a drain, with its progress, or maintenance.
#[derive(Clone, Debug)]
pub(crate) struct PlanStatus {
    pub(crate) drains: bool,
    /// Number of chunks that still need the server. `None` if the server is not being drained, or while the
    /// leader is still counting the chunks.
    pub(crate) chunks_left: Option<u64>,
    pub(crate) maintenance_ms: Option<u64>,
    /// What blocks the drain, as text for the operator; empty if nothing does.
    pub(crate) waits_for: String,
}

/// The chunks that would have too few replicas after a stop of some servers.
#[derive(Debug, Default)]
struct AffectedChunks {
    /// Whether each chunk loses only the one server that it needs most.
    one_at_a_time: bool,
    unreadable: u64,
    below: u64,
    /// For each file: the number of chunks without any replica, and with too few replicas.
    files: BTreeMap<EntryId, (u32, u32)>,
    more: bool,
}

impl AffectedChunks {
    fn add_if_affected(
        &mut self,
        cluster: &Cluster,
        chunk: &Chunk,
        stopped: &BTreeSet<ServerId>,
        enough: u32,
        now: Moment,
    ) {
        let members = chunk.members.iter().filter(|server| stopped.contains(*server));
        let stopped_members = members.clone().count();
        if stopped_members == 0 {
            return;
        }
        let before = cluster.usable_copies(chunk, &BTreeSet::new(), now);
        let after = if !self.one_at_a_time && stopped_members > 1 {
            cluster.usable_copies(chunk, stopped, now)
        } else if before > copies_goal(chunk).min(enough) {
            // One server has at most one copy.
            return;
        } else {
            let without = |server: &ServerId| cluster.usable_copies(chunk, &BTreeSet::from([*server]), now);
            members.map(without).min().unwrap_or(before)
        };
        if after == before || after >= copies_goal(chunk).min(enough) {
            return;
        }
        let unreadable = u32::from(after == 0);
        let below = u32::from(after > 0);
        self.unreadable += u64::from(unreadable);
        self.below += u64::from(below);
        if self.files.len() >= FILES_MAX && !self.files.contains_key(&chunk.file) {
            self.more = true;
            // If the list of files is full, a file with an unreadable chunk replaces one whose chunks only
            // have too few replicas.
            let least =
                self.files.iter().find(|(_, (unreadable, _))| *unreadable == 0).map(|(file, _)| *file);
            let Some(least) = least.filter(|_| unreadable > 0) else { return };
            self.files.remove(&least);
        }
        let file = self.files.entry(chunk.file).or_default();
        *file = (file.0.saturating_add(unreadable), file.1.saturating_add(below));
    }

    fn files_with_paths(&self, view: &dyn View) -> Result<Vec<pb::AffectedFile>, Rejected> {
        let mut files = Vec::new();
        for (id, &(unreadable, below)) in &self.files {
            // The chunk's file may no longer exist, while a snapshot of the file still uses the chunk.
            let path = match read::entry(view, *id) {
                Err(Rejected::NoSuchEntry { .. }) => None,
                Err(damaged) => return Err(damaged),
                Ok(file) => {
                    let former =
                        file_versions::former_path(view, &file)?.map(|path| format!("{path} (version {id})"));
                    read::path_of_entry(view, &file)?.or(former)
                }
            };
            let path = path.unwrap_or_default();
            files.push(pb::AffectedFile { id: id.raw(), path, unreadable, below });
        }
        files.sort_by(|one, other| {
            (one.unreadable == 0, &one.path).cmp(&(other.unreadable == 0, &other.path))
        });
        Ok(files)
    }
}

impl AdminService {
    /// What operators have planned for a chunkserver. `is_complete` says whether all replicas are counted.
    pub(super) fn plan_status(
        &self,
        cluster: &Cluster,
        view: &dyn View,
        server: ServerId,
        is_complete: bool,
        now: Moment,
    ) -> PlanStatus {
        let drained = cluster.drain_progress(server, now);
        let chunks_left = match drained {
            Some(DrainProgress::Left(left)) if is_complete => Some(left),
            Some(DrainProgress::Left(_) | DrainProgress::Counting) | None => None,
        };
        let plans = read::server(view, server).ok().flatten().map(|row| row.plans).unwrap_or_default();
        let maintenance_ms = plans.maintenance_until.map(|until| self.context.millis_until(until));
        let chunk_bytes = read::settings(view).map(|settings| settings.chunk_bytes.raw()).unwrap_or_default();
        let waits_for = chunks_left.and_then(|_| cluster.drain_obstacle(server, chunk_bytes, now));
        let is_stopped = chunks_left.is_some_and(|left| left > 0) && are_deletions_stopped(view);
        let waits_for =
            is_stopped.then(|| "deletions, which are stopped".to_owned()).or(waits_for).unwrap_or_default();
        PlanStatus { drains: drained.is_some(), chunks_left, maintenance_ms, waits_for }
    }

    /// Fails if the server is unknown or was removed.
    pub(super) async fn require_server(&self, server: ServerId) -> Result<Server> {
        let (row, _) = self.context.read_state(None, |view| read::server(view, server)).await?;
        let row = row.filter(|row| !row.is_forgotten());
        row.ok_or_else(|| Error::NotFound { what: format!("chunkserver {server}") })
    }

    /// Refuses to drain a server if the other servers have no room for its replicas, or too few racks for its shards.
    pub(super) async fn check_room_for_drain(&self, server: ServerId) -> Result<()> {
        let (others, size, excess, mut free_space) = self.context.soft.with(|cluster, view, now| {
            let Some(known) = cluster.server(server).filter(|known| known.is_alive(now)) else {
                return Err(Error::bad_argument(format!(
                    "{server} is not responding: start it, or remove it with `gfs server forget {server}`"
                )));
            };
            let chunk_bytes = read::settings(view)?.chunk_bytes.raw();
            let others = cluster.placement_candidates(chunk_bytes, &BTreeSet::from([server]), now);
            let size = known.replica_bytes().saturating_add(known.space.free_bytes);
            let excess = others
                .iter()
                .fold(known.replica_bytes(), |left, other| left.saturating_sub(other.free_bytes));
            Ok((others.len(), size, excess, FreeSpace::new(&others, chunk_bytes)))
        })?;
        let (mut wanted, mut pieces) = (0, "replicas");
        let mut drained: BTreeSet<_> =
            self.context.soft.with(|cluster, _, _| cluster.plans.drains().keys().copied().collect());
        drained.insert(server);
        let mut racks = self.context.soft.with(|cluster, _, now| RackCheck::new(cluster, server, now));
        // Chunks that there is no time for count only in the totals. The drain tells if one of them finds no room.
        let rest = self
            .visit_chunks_on(&drained, ChunkHandle::default(), Some(DRAIN_CHECK_TIME), |cluster, chunk, _| {
                if chunk.members.contains(&server) && servers_goal(chunk) as usize > wanted {
                    wanted = servers_goal(chunk) as usize;
                    pieces = if chunk.coded().is_some() { "shards" } else { "replicas" };
                }
                racks.add(cluster, chunk);
                // Replicas on other servers that are being drained also need room.
                let leaving =
                    chunk.members.iter().filter(|at| **at == server || cluster.plans.is_draining(**at));
                let bytes = leaving.clone().next().map_or(0, |_| cluster.servers.piece_length(chunk));
                leaving.for_each(|_| free_space.place_replica(&chunk.members, bytes.into()));
            })
            .await?;
        let missing = |count: u64| match count {
            1 => "1 is missing".to_owned(),
            count => format!("{count} are missing"),
        };
        if wanted > others {
            let missing = missing((wanted - others) as u64);
            return Err(Error::bad_argument(format!(
                "{server} has chunks that need {wanted} {pieces}, each on a different chunkserver, and only {others} other chunkservers can take them: {missing}; add chunkservers first"
            )));
        }
        let unplaced = free_space.unplaced_bytes().max(if rest.is_some() { excess } else { 0 });
        if unplaced > 0 {
            let mib = unplaced.div_ceil(1 << 20);
            let count = unplaced.div_ceil(size.max(1));
            return Err(Error::bad_argument(format!(
                "{server} has {mib} MiB more than fits on the other chunkservers: add capacity first. The number of additional servers of the same size that you need is {count}"
            )));
        }
        racks.check_accepted(&self.context.view())
    }

    /// Calls `visit` for the confirmed chunks of some servers, and perhaps others. Works in steps, so that heartbeats don't
    /// wait long. Returns where to go on, if the time limit was reached.
    async fn visit_chunks_on(
        &self,
        servers: &BTreeSet<ServerId>,
        mut from: ChunkHandle,
        time_limit: Option<Duration>,
        mut visit: impl FnMut(&Cluster, &Chunk, Moment),
    ) -> Result<Option<ChunkHandle>> {
        let began = self.context.moment();
        loop {
            let handles = self.context.soft.with(|cluster, view, now| {
                let (handles, chunks) = if servers.len() > MERGED_SERVERS_MAX {
                    let chunks = read::chunks(view, from, STEP_CHUNKS)?.items;
                    (chunks.iter().map(|chunk| chunk.handle).collect::<Vec<_>>(), chunks)
                } else {
                    let handles = cluster.chunks_on(servers, from, STEP_CHUNKS);
                    let chunks = read::existing_chunks(view, &handles)?;
                    (handles, chunks)
                };
                let confirmed = chunks.iter().filter(|chunk| chunk.confirmed != ChunkVersion::NONE);
                confirmed.for_each(|chunk| visit(cluster, chunk, now));
                Ok::<_, Error>(handles)
            })?;
            let Some(next) = handles.get(STEP_CHUNKS - 1).and_then(|last| last.raw().checked_add(1)) else {
                return Ok(None);
            };
            from = ChunkHandle::from_raw(next);
            if time_limit.is_some_and(|limit| self.context.moment().since(began) >= limit) {
                return Ok(Some(from));
            }
            tokio::task::yield_now().await;
        }
    }
}
