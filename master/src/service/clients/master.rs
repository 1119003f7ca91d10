//! Calls of clients and administrators.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gfs_plan as plan;
use gfs_plan::placement::Wanted;
use gfs_proto::access::{Caller, current_call};
use gfs_proto::id::{ChunkIndex, ClientId, EntryId, LogIndex, ServerId};
use gfs_proto::leader::VOLUMES_KEY;
use gfs_proto::path::{FilePath, Name};
use gfs_proto::size::REPLICATION_MAX;
use gfs_proto::time::UnixMs;
use gfs_proto::{Error, Result, pb};
use gfs_raft::ReadView;
use gfs_state::lookup::permissions::{self, DataUse};
use gfs_state::lookup::volumes::volume_list;
use gfs_state::lookup::{confinement, path_permissions, path_walk, read};
use gfs_state::metadata::quota;
use gfs_state::schema::address::Address;
use gfs_state::schema::command::UNDO_LEVEL;
use gfs_state::schema::reply::Denial;
use gfs_state::{Applied, Command};
use tonic::{Request, Response};

use super::FileService;
use crate::cluster::{NewReplicas, Shortage};
use crate::leader::{ChunkPosition, ClientLease, busy_error};
use crate::service::admin::AdminService;
use crate::service::audit::{note_change, note_lookup, note_lookup_by_id};
use crate::service::chunk_tokens::{ChunkAccess, chunks_to_locate};
use crate::service::context::Context;
use crate::service::context::caller::open_session_command;
use crate::service::messages::convert;
use crate::service::messages::refusal::Refusal;
use crate::service::sharing::SharingService;
use crate::service::traces::TraceService;
use crate::service::volumes::admission::check_trash_is_here;
use crate::service::{Answer, CommittedCommand, to_millis};

/// Default and maximum number of entries on a page.
const PAGE_DEFAULT: u32 = 1000;
const PAGE_MAX: u32 = 10_000;
/// A request to add a chunk waits for at most this many chunks before it, and for this long. The wait is short, because
/// they never come if the file was truncated.
const EARLIER_CHUNKS_MAX: u32 = 8;
const EARLIER_CHUNKS_WAIT: Duration = Duration::from_millis(250);

/// The number of entries on a page, if the client wants `wanted`; 0 means the default.
pub(crate) fn page_limit(wanted: u32) -> usize {
    (if wanted == 0 { PAGE_DEFAULT } else { wanted.min(PAGE_MAX) }) as usize
}

/// The service `Master`. It passes the calls of operators and of share links on.
pub(crate) struct MasterService {
    context: Arc<Context>,
    admin: Arc<AdminService>,
    chunks: Arc<ChunkAccess>,
    files: Arc<FileService>,
    sharing: Arc<SharingService>,
    traces: Arc<TraceService>,
}

#[gfs_proto::boxed]
impl pb::master_server::Master for MasterService {
    async fn leader(&self, _: Request<pb::LeaderRequest>) -> Answer<pb::LeaderReply> {
        let leadership = self.context.node.leadership().borrow().clone();
        let mut reply = Response::new(pb::LeaderReply {
            cluster: self.context.node.cluster().to_string(),
            term: leadership.term.raw(),
            leader: leadership.leader.map(|(_, address)| address).unwrap_or_default(),
            members: self.context.members_reply().members,
            chunk_bytes: read::settings(&self.context.view())
                .map_or(0, |settings| settings.chunk_bytes.raw()),
        });
        let volumes = volume_list(&self.context.view()).unwrap_or_default();
        if volumes.in_tree().next().is_some() {
            reply.metadata_mut().insert(VOLUMES_KEY, volumes.serial.into());
        }
        Ok(reply)
    }

    async fn open_session(&self, request: Request<pb::OpenSessionRequest>) -> Answer<pb::OpenSessionReply> {
        let _permit = self.context.acquire_call_permit()?;
        let nonce = convert::parse_nonce(&request.into_inner())?;
        let CommittedCommand { rev, applied } = self.context.commit(open_session_command(nonce)).await?;
        let Applied::SessionOpened { client, expires_at } = applied else {
            return Err(convert::unexpected_answer_error(&applied).into());
        };
        let settings = read::settings(&self.context.view()).map_err(Error::from)?;
        Ok(Response::new(pb::OpenSessionReply {
            client: client.raw(),
            expires_in_ms: self.context.millis_until(expires_at).min(settings.session_ms),
            cluster: self.context.node.cluster().to_string(),
            chunk_bytes: settings.chunk_bytes.raw(),
            rev,
        }))
    }

    async fn renew_session(
        &self,
        request: Request<pb::RenewSessionRequest>,
    ) -> Answer<pb::RenewSessionReply> {
        let _permit = self.context.acquire_call_permit()?;
        let request = request.into_inner();
        let command = Command::RenewSession { client: ClientId::from_raw(request.client) };
        match self.context.propose(None, request.first_unacked, command).await? {
            CommittedCommand { rev, applied: Applied::SessionRenewed { expires_at } } => {
                // If the masters' clocks were once set too far ahead, `expires_at` is too late. Return at most the
                // normal life of a session: chunkservers rely on this limit when they delete request ids (decision
                // 0012).
                let life_ms = read::settings(&self.context.view()).map_err(Error::from)?.session_ms;
                let expires_in_ms = self.context.millis_until(expires_at).min(life_ms);
                Ok(Response::new(pb::RenewSessionReply { expires_in_ms, rev }))
            }
            other => Err(convert::unexpected_answer_error(&other.applied).into()),
        }
    }

    async fn close_session(&self, request: Request<pb::CloseSessionRequest>) -> Answer<pb::RevReply> {
        let _permit = self.context.acquire_call_permit()?;
        let client = ClientId::from_raw(request.into_inner().client);
        let rev = self.context.commit(Command::CloseSession { client }).await?.rev;
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn mkdir(&self, request: Request<pb::MkdirRequest>) -> Answer<pb::EntryReply> {
        let request = request.into_inner();
        let command = Command::Mkdir { path: convert::parse_path(&request.path)?, parents: request.parents };
        let made = self.context.propose_mutation(request.request, command).await?;
        Ok(Response::new(convert::entry_reply(made)?))
    }

    async fn create(&self, request: Request<pb::CreateRequest>) -> Answer<pb::EntryReply> {
        let request = request.into_inner();
        let path = convert::parse_path(&request.path)?;
        let replication = request.replication;
        let made =
            self.context.propose_mutation(request.request, Command::Create { path, replication }).await?;
        Ok(Response::new(convert::entry_reply(made)?))
    }

    async fn delete(&self, request: Request<pb::DeleteRequest>) -> Answer<pb::RevReply> {
        let request = request.into_inner();
        let path = convert::parse_path(&request.path)?;
        let command = Command::Delete { path: path.clone(), recursive: request.recursive };
        let at = Address::from(&path);
        let rev = self.files.end_leases_and_propose_unlink(request.request, &at, command).await?.rev;
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn rename(&self, request: Request<pb::RenameRequest>) -> Answer<pb::RevReply> {
        let request = request.into_inner();
        let source = convert::parse_path(&request.source)?;
        let target = convert::parse_path(&request.target)?;
        let command = Command::Rename { source, target: target.clone(), replace: request.replace };
        let rev = if request.replace {
            let at = Address::from(&target);
            self.files.end_leases_and_propose_unlink(request.request, &at, command).await?.rev
        } else {
            self.context.propose_mutation(request.request, command).await?.rev
        };
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Answer<pb::EntryReply> {
        let request = request.into_inner();
        let source = convert::parse_path(&request.source)?;
        let target = convert::parse_path(&request.target)?;
        let entry = self.files.make_snapshot(request.request, source, target).await?;
        Ok(Response::new(entry))
    }

    async fn stat(&self, request: Request<pb::StatRequest>) -> Answer<pb::EntryReply> {
        let request = request.into_inner();
        let (entry, rev) = if request.id == 0 {
            let path = convert::parse_path(&request.path)?;
            note_lookup("look up", || Address::from(&path).following_links());
            self.context.read_state(request.freshness, |view| read::stat(view, &path)).await?
        } else {
            let id = EntryId::from_raw(request.id);
            note_lookup_by_id("look up", id);
            self.context.read_state(request.freshness, |view| path_permissions::entry_by_id(view, id)).await?
        };
        // Unlike the newer service `Files`, this one knows only files and directories. So it reports links and special
        // files as not found, and `list` leaves them out.
        if !entry.is_file() && !entry.is_directory() {
            let what = if request.id == 0 { request.path } else { entry.id.to_string() };
            return Err(Refusal::at_rev(Error::NotFound { what }, LogIndex::from_raw(rev)).into());
        }
        Ok(Response::new(pb::EntryReply { entry: Some(convert::entry_to_message(&entry)), rev }))
    }

    async fn list(&self, request: Request<pb::ListRequest>) -> Answer<pb::ListReply> {
        let request = request.into_inner();
        let path = convert::parse_path(&request.path)?;
        note_lookup("list", || Address::from(&path).following_links());
        if !request.after.is_empty() {
            Name::parse(&request.after).map_err(|reason| Error::bad_path(&request.after, reason))?;
        }
        let page = |view: &ReadView| {
            read::list_files_and_directories(view, &path, &request.after, page_limit(request.limit))
        };
        let (page, rev) = self.context.read_state(request.freshness, page).await?;
        let entries = page.items.iter().map(convert::entry_to_message).collect();
        Ok(Response::new(pb::ListReply { entries, more: page.more, rev }))
    }

    async fn list_trash(&self, request: Request<pb::ListTrashRequest>) -> Answer<pb::ListTrashReply> {
        let known_volumes = convert::volumes_serial_in(request.metadata().as_ref());
        let request = request.into_inner();
        let below =
            if request.path.is_empty() { FilePath::root() } else { convert::parse_path(&request.path)? };
        note_lookup("list the trash of", || Address::from(&below));
        let after = request.after.map(|at| (UnixMs::from_raw(at.collect_ms), EntryId::from_raw(at.id)));
        let clock = &self.context.environment.clock;
        let page = |view: &ReadView| {
            if confinement::of(view).is_some_and(|to| !to.overlaps(below.as_str())) {
                return Err(Denial::Outside {}.refuse(&below));
            }
            if request.only_real_paths {
                let real_paths = path_walk::other_meanings(view, &below);
                let can_put_back = read::cluster_level(view)? >= UNDO_LEVEL;
                return Ok(pb::ListTrashReply { real_paths, can_put_back, ..Default::default() });
            }
            Ok(convert::trash_reply(
                &read::restorable_entries(view, clock.wall(), &below, after, page_limit(request.limit))?,
                &|entry| self.traces.holder_names(view, entry),
            ))
        };
        let (page, rev) = self.context.read_state(request.freshness, page).await?;
        check_trash_is_here(&self.context, &below, known_volumes)?;
        Ok(Response::new(pb::ListTrashReply { rev, ..page }))
    }

    async fn undelete(&self, request: Request<pb::UndeleteRequest>) -> Answer<pb::EntryReply> {
        let request = request.into_inner();
        let entry = EntryId::from_raw(request.id);
        let target = convert::parse_path(&request.target)?;
        let command = match request.makes_directories || request.as_old_version {
            true => Command::PutBack { entry, target, as_old_version: request.as_old_version },
            false => Command::Undelete { entry, target },
        };
        let restored = self.context.propose_mutation(request.request, command).await?;
        Ok(Response::new(convert::entry_reply(restored)?))
    }

    async fn expedite(&self, request: Request<pb::ExpediteRequest>) -> Answer<pb::RevReply> {
        let request = request.into_inner();
        let command = Command::Expedite { entry: EntryId::from_raw(request.id) };
        let rev = self.context.propose_mutation(request.request, command).await?.rev;
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn add_chunk(&self, request: Request<pb::AddChunkRequest>) -> Answer<pb::AddChunkReply> {
        let request = request.into_inner();
        let reign = self.context.require_leadership()?;
        let file = EntryId::from_raw(request.file);
        self.wait_for_earlier_chunks(file, request.expected_count).await;
        if self.context.parts.writers.is_blocked(file) {
            return Err(busy_error(file, "a deletion, truncation or snapshot is under way").into());
        }
        // Look the file up in the newest state: a new leader may not have applied the file's creation yet.
        let expected_count = request.expected_count;
        let wanted = ChunkIndex::from_raw(expected_count);
        self.context.note_write(file, format_args!("write chunk {expected_count} of {file}"));
        let lookup = |view: &ReadView| {
            let entry = permissions::file_for(view, file, DataUse::Write)?;
            let existing = read::file_chunks(view, file, wanted, 1)?.into_iter().next();
            if existing.is_some() {
                quota::check_write(view, file, wanted)?;
            } else {
                // For the quota, count all chunks before the new one as full. Otherwise `truncate -s 1T` would evade
                // any quota.
                let start = u64::from(expected_count.max(request.last_index))
                    * u64::from(read::settings(view)?.chunk_bytes.raw());
                let bytes = start.saturating_sub(entry.length().unwrap_or(start));
                if bytes > 0 {
                    quota::check_growth(view, &entry, bytes)?;
                }
            }
            Ok((entry, existing))
        };
        let ((entry, existing), _) = self.context.read_state(None, lookup).await?;
        let (index, handle) = match existing {
            // The chunk exists, so no command is needed. This works even if the masters' disks are nearly full.
            Some((index, chunk)) => (index, chunk.handle),
            None => {
                let position = ChunkPosition { file, index: wanted };
                self.context.parts.leases.end_appends_before(&reign, position).await?;
                let (members, primary) = place_new_chunk(&self.context, entry.replication, &[])?;
                let command = Command::AddChunk { file, expected_count, members, primary };
                let applied = self.context.propose_mutation(request.request, command).await?.applied;
                let Applied::ChunkAdded { index, handle, .. } = applied else {
                    return Err(convert::unexpected_answer_error(&applied).into());
                };
                (index, handle)
            }
        };
        let position = ChunkPosition { file, index };
        let leased = self.context.parts.leases.unshare_and_lease_chunk(&reign, position, handle, None).await;
        let lease = Some(self.lease_for_writer(leased, file)?);
        let rev = self.applied_rev();
        Ok(Response::new(pb::AddChunkReply { index: index.raw(), lease, rev }))
    }

    async fn find_lease(&self, request: Request<pb::FindLeaseRequest>) -> Answer<pb::FindLeaseReply> {
        let request = request.into_inner();
        let reign = self.context.require_leadership()?;
        let position = convert::parse_chunk_position(&request)?;
        let wanted = if request.reads { DataUse::Read } else { DataUse::Write };
        if request.reads {
            note_lookup_by_id("read", position.file);
        } else {
            let file = position.file;
            self.context.note_write(file, format_args!("write chunk {} of {file}", request.index));
        }
        let chunk = |view: &ReadView| {
            permissions::check_file(view, position.file, wanted)?;
            if !request.reads {
                quota::check_write(view, position.file, position.index)?;
            }
            Ok(read::file_chunks(view, position.file, position.index, 1)?.into_iter().next())
        };
        let (chunk, rev) = self.context.read_state(None, chunk).await?;
        let what = || format!("chunk {} of file {}", request.index, request.file);
        let (_, chunk) = chunk.ok_or_else(|| Error::NotFound { what: what() })?;
        if request.reads && chunk.references > 1 {
            return Ok(Response::new(pb::FindLeaseReply { lease: None, rev }));
        }
        let handle = chunk.handle;
        if request.renews
            && (request.handle != handle.raw() || self.context.parts.leases.running_lease(handle)?.is_none())
        {
            return Ok(Response::new(pb::FindLeaseReply { lease: None, rev }));
        }
        let hint = convert::parse_failure_hint(&request, handle);
        if request.reads {
            self.context.parts.primaries.ensure_active_primary(&reign, handle).await?;
            return Ok(Response::new(pb::FindLeaseReply { lease: None, rev: self.applied_rev() }));
        }
        let leased = self.context.parts.leases.unshare_and_lease_chunk(&reign, position, handle, hint).await;
        let lease = Some(self.lease_for_writer(leased, position.file)?);
        Ok(Response::new(pb::FindLeaseReply { lease, rev: self.applied_rev() }))
    }

    async fn locate(&self, request: Request<pb::LocateRequest>) -> Answer<pb::LocateReply> {
        let request = request.into_inner();
        // Guard link_reads_other_files: a link has no actor, so no mode would stop it.
        if let Caller::Link(secret) = current_call().caller {
            return Ok(Response::new(Box::pin(self.sharing.locate_shared_file(secret, request)).await?));
        }
        let file = EntryId::from_raw(request.file);
        note_lookup_by_id("locate the data of", file);
        let (page, rev) =
            self.context.read_state(request.freshness, |view| chunks_to_locate(view, &request)).await?;
        Ok(Response::new(self.chunks.locate_reply(&page, rev)?))
    }

    async fn check_chunks(&self, request: Request<pb::CheckChunksRequest>) -> Answer<pb::CheckChunksReply> {
        Ok(Response::new(self.admin.find_unhealthy_chunks(request.into_inner()).await?))
    }

    async fn inspect_chunk(
        &self,
        request: Request<pb::InspectChunkRequest>,
    ) -> Answer<pb::InspectChunkReply> {
        Ok(Response::new(self.admin.inspect_chunk_replicas(request.into_inner()).await?))
    }

    async fn accept_replica(
        &self,
        request: Request<pb::AcceptReplicaRequest>,
    ) -> Answer<pb::AcceptReplicaReply> {
        Ok(Response::new(self.admin.accept_partial_replica(request.into_inner()).await?))
    }

    async fn list_orphans(&self, request: Request<pb::ListOrphansRequest>) -> Answer<pb::ListOrphansReply> {
        Ok(Response::new(self.admin.list_orphans_page(&request.into_inner()).await?))
    }

    async fn release_orphans(&self, request: Request<pb::ReleaseOrphansRequest>) -> Answer<pb::RevReply> {
        self.context.require_leadership()?;
        self.files.check_no_orphan_is_locked().await?;
        let request = request.into_inner().request;
        let rev = self.context.propose_mutation(request, Command::ReleaseSkipped {}).await?.rev;
        tracing::warn!("an operator let chunkservers delete all orphans");
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn cluster_status(&self, _: Request<pb::ClusterStatusRequest>) -> Answer<pb::ClusterStatusReply> {
        Ok(Response::new(self.admin.status_reply().await?))
    }

    async fn cluster_details(
        &self,
        _: Request<pb::ClusterDetailsRequest>,
    ) -> Answer<pb::ClusterDetailsReply> {
        Ok(Response::new(self.admin.details_reply().await?))
    }

    async fn set_min_replicas(&self, request: Request<pb::SetMinReplicasRequest>) -> Answer<pb::RevReply> {
        let request = request.into_inner();
        let replicas = request.replicas;
        if !(1..=REPLICATION_MAX).contains(&replicas) {
            let what =
                format!("the minimum number of replicas that a write needs must be 1 to {REPLICATION_MAX}");
            return Err(Error::bad_argument(what).into());
        }
        let rev =
            self.context.propose_mutation(request.request, Command::SetMinReplicas { replicas }).await?.rev;
        tracing::info!(replicas, "an operator changed the number of live replicas that a write needs");
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn disk_free(&self, _: Request<pb::DiskFreeRequest>) -> Answer<pb::DiskFreeReply> {
        self.context.require_leadership()?;
        let ((), rev) = self.context.read_state(None, |_| Ok(())).await?;
        Ok(Response::new(pb::DiskFreeReply { servers: self.context.server_statuses()?, rev }))
    }

    async fn misplaced_chunks(
        &self,
        request: Request<pb::MisplacedChunksRequest>,
    ) -> Answer<pb::MisplacedChunksReply> {
        Ok(Response::new(self.admin.list_misplaced_chunks(request.into_inner()).await?))
    }

    async fn forget_server(&self, request: Request<pb::ForgetServerRequest>) -> Answer<pb::RevReply> {
        Ok(Response::new(self.admin.forget_lost_server(request.into_inner()).await?))
    }

    async fn hold_version(&self, request: Request<pb::HoldVersionRequest>) -> Answer<pb::HoldVersionReply> {
        let hold = request.into_inner().hold;
        note_change(if hold { "hold the cluster version" } else { "let the cluster version rise" });
        let version = self.context.node.hold_version(hold).await?;
        if hold {
            tracing::info!(version, "an operator keeps the cluster version from rising");
        } else {
            tracing::info!(version, "an operator lets the cluster version rise");
        }
        Ok(Response::new(pb::HoldVersionReply { version }))
    }
}

impl MasterService {
    pub(crate) fn new(
        context: Arc<Context>,
        admin: Arc<AdminService>,
        chunks: Arc<ChunkAccess>,
        files: Arc<FileService>,
        sharing: Arc<SharingService>,
        traces: Arc<TraceService>,
    ) -> Self {
        Self { context, admin, chunks, files, sharing, traces }
    }

    /// A client that makes a hole asks for several chunks at a time, but they can only be added in order.
    async fn wait_for_earlier_chunks(&self, file: EntryId, expected_count: u32) {
        let mut applied = self.context.node.watch_applied_index();
        let is_early = || {
            permissions::file_for(&self.context.caller_view(), file, DataUse::Write).is_ok_and(|entry| {
                (1..=EARLIER_CHUNKS_MAX).contains(&expected_count.saturating_sub(entry.chunk_count))
            })
        };
        let in_turn = async { while expected_count > 0 && is_early() && applied.changed().await.is_ok() {} };
        // After the timeout, the command refuses the request.
        tokio::time::timeout(EARLIER_CHUNKS_WAIT, in_turn).await.ok();
    }

    /// The log index that is returned with a new lease. The state at this index includes the lease's grant. A client
    /// never reads a state before an index that it has seen, so it always sees the grant (promise P8).
    fn applied_rev(&self) -> u64 {
        self.context.view().applied().raw()
    }

    fn lease_for_writer(&self, leased: Result<ClientLease>, file: EntryId) -> Result<pb::Lease> {
        let leased = leased.map_err(|error| blame_full_servers(&self.context, error))?;
        let describe = |server: &ServerId| self.context.soft.describe_server(*server);
        let lease = pb::Lease {
            handle: leased.handle.raw(),
            version: leased.version.raw(),
            primary: leased.primary.raw(),
            replicas: leased.members.iter().map(describe).collect(),
            remaining_ms: to_millis(leased.remaining),
            decisions: read::decision_count(&self.context.view(), leased.handle).unwrap_or_default(),
            passes: Vec::new(),
        };
        self.chunks.with_write_chunk_tokens(lease, file)
    }
}

/// Chooses servers for the replicas of a new chunk; the first of them is the primary.
pub(super) fn place_new_chunk(
    context: &Context,
    goal: u32,
    late: &[ServerId],
) -> Result<(Vec<ServerId>, ServerId)> {
    let salt = context.environment.random.bits64();
    let placed = context.soft.with(|cluster, view, now| {
        let chunk_bytes = read::settings(view)?.chunk_bytes.raw();
        let new = NewReplicas { members: &[], goal, chunk_bytes, salt };
        let mut candidates = cluster.nearby_candidates(new, &BTreeSet::new(), now);
        for server in plan::placement::mark_late_servers(&mut candidates, late, goal as usize) {
            metrics::counter!("gfs_late_server_reports_total", "server" => server.to_string()).increment(1);
        }
        let enough = goal.min(read::min_replicas(view)?);
        let wanted = Wanted { goal: goal as usize, least: enough as usize };
        let members = plan::placement::pick_for_new_chunk(&candidates, wanted, salt);
        match members.first().copied() {
            Some(primary) if members.len() >= enough as usize => {
                cluster.servers.count_placements(&members);
                Ok((members, primary))
            }
            Some(_) | None => {
                let alive = u32::try_from(members.len()).unwrap_or(u32::MAX);
                Err(Error::NotEnoughServers { wanted: enough, alive })
            }
        }
    });
    placed.map_err(|error| blame_full_servers(context, error))
}

/// Turns a lack of servers into [`Error::DiskFull`] if they are full. Clients give up at once after that error.
fn blame_full_servers(context: &Context, error: Error) -> Error {
    let is_starting = !context.soft.servers_had_time_to_report();
    let full = context.soft.with(|cluster, view, now| {
        let chunk_bytes = read::settings(view).ok()?.chunk_bytes.raw();
        if let Error::NoReplica { handle } = error {
            return cluster.servers.full_member_to_blame(
                &read::chunk(view, handle).ok()?.members,
                chunk_bytes,
                now,
            );
        }
        let Error::NotEnoughServers { wanted, alive } = error else { return None };
        let mut rows = if is_starting { read::servers(view).ok()? } else { Vec::new() };
        rows.retain(|row| !row.is_forgotten() && cluster.server(row.server).is_none());
        let shortage = Shortage { wanted: wanted as usize, usable: alive as usize, unheard: rows.len() };
        cluster.full_server_to_blame(shortage, chunk_bytes, now)
    });
    full.map_or(error, |server| Error::DiskFull { server })
}
