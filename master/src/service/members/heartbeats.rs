//! Registrations, reports and heartbeats of chunkservers, which every master gets (GFS §2.6.2).

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::access::{Caller, CheckedRoutes, current_call, server_chunk_token_key};
use gfs_proto::heartbeat_link::HeartbeatLink;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, Epoch, ServerId};
use gfs_proto::size::{ASKED_SESSIONS_MAX, HEARTBEAT_ENTRIES_MAX};
use gfs_proto::volume::Group;
use gfs_proto::{Error, Result, fault, pb};
use gfs_raft::ReadView;
use gfs_raft::reports::cluster_version::BEFORE_FILES;
use gfs_state::lookup::{read, volumes};
use gfs_state::schema::command::{DATA_PATH_LEVEL, GROUPS_LEVEL, SHARED_FILES_LEVEL, WriteReport};
use gfs_state::{Applied, Command, Point, Rejected, Server};
use tonic::{Request, Response};

use super::data_directories;
use super::report_admission::ReportAdmission;
use crate::access::policy_of;
use crate::cluster::{Admission, Denials, EarlierReports, HeartbeatHead, HeartbeatRefusal, Registration};
use crate::leader::lease_extension_threshold;
use crate::overview::Meters;
use crate::overview::traffic_meter::Source;
use crate::service::chunk_tokens::ChunkAccess;
use crate::service::connections::LinkServer;
use crate::service::context::Context;
use crate::service::locks::LockService;
use crate::service::messages::convert;
use crate::service::volumes::list::volume_messages;
use crate::service::volumes::updates::VolumeUpdater;
use crate::service::{Answer, to_millis};

/// How long a client's request may be under way in the network. Chunkservers keep the request ids of an ended
/// session at least this long, because its last requests may still arrive (decision 0012).
const REQUEST_TRAVEL_MAX: Duration = Duration::from_secs(60);

/// The service `Registry`.
pub(crate) struct RegistryService {
    pub(super) context: Arc<Context>,
    pub(super) chunks: Arc<ChunkAccess>,
    locks: Arc<LockService>,
    volumes: Arc<VolumeUpdater>,
    meters: Arc<Meters>,
    report_admission: ReportAdmission,
}

#[gfs_proto::boxed]
impl pb::registry_server::Registry for RegistryService {
    async fn register(&self, request: Request<pb::RegisterRequest>) -> Answer<pb::RegisterReply> {
        let request = request.into_inner();
        self.context.check_cluster(&request.cluster)?;
        if matches!(current_call().caller, Caller::Server(caller) if caller.uuid.bytes() != request.uuid[..])
        {
            return Err(other_server_error().into());
        }
        let server = self.find_or_register_server(&request).await?;
        crate::service::audit::note_change(format_args!("register {server} at {}", request.address));
        let outdated = self.find_outdated_or_record_dirs(server, &request).await?;
        fault::try_reach("registry::registered").await?;
        let mut continues_reports = false;
        if outdated.is_empty() {
            let boot = convert::parse_boot_id(&request);
            let epoch = Epoch::from_raw(request.epoch);
            let registration = Registration { address: request.address.clone(), rack: request.rack, epoch };
            let (term, date) = (self.current_term(), self.context.wall());
            // Check again: another process with the same identity may have registered since the first check.
            let admission = self.context.soft.with(|cluster, _, now| {
                let admission = cluster.processes.admit_process(
                    &cluster.servers,
                    server,
                    boot,
                    &registration.address,
                    now,
                );
                if admission == Admission::Admitted {
                    let answered = cluster.server(server).and_then(|known| known.answered);
                    let knew_leader = answered.is_some_and(|(answered_in, _)| answered_in.raw() == term);
                    self.meters.crashes.lock().note_start(server, boot, knew_leader, date);
                    match request.earlier_reports {
                        Some(pb::EarlierReports { epoch, last_sent }) => {
                            let earlier = EarlierReports { epoch: Epoch::from_raw(epoch), last_sent };
                            continues_reports = cluster.register_again(server, registration, earlier, now);
                        }
                        None => cluster.register(server, registration, now),
                    }
                    cluster.servers.set_release(server, convert::truncate_text(&request.release));
                }
                admission
            });
            admission_to_result(server, admission, &request.address)?;
        }
        let chunk_bytes = read::settings(&self.context.view()).map_err(Error::from)?.chunk_bytes.raw();
        Ok(Response::new(pb::RegisterReply {
            cluster: self.context.node.cluster().to_string(),
            server: server.raw(),
            term: self.current_term(),
            chunk_bytes,
            masters: self.context.master_addresses(),
            outdated,
            continues_reports,
        }))
    }

    async fn report(&self, request: Request<pb::ReportRequest>) -> Answer<pb::ReportReply> {
        let request = request.into_inner();
        self.context.check_cluster(&request.cluster)?;
        let mut report = convert::parse_report(&request)?;
        // Guard foreign_garbage: the sweep deletes replicas that it doesn't know, so it must never see another group's.
        if let Some(group) = volumes::group_with_range(&self.context.view()).map_err(Error::from)? {
            report.replicas.retain(|(handle, _)| group.owns(handle.raw()));
        }
        let server = ServerId::from_raw(request.server);
        self.check_caller_is_server(server)?;
        drop(request);
        let turn = self.report_admission.admit(server, &report).await?;
        let taken =
            self.context.soft.with(|cluster, view, now| cluster.add_report(server, &report, view, now));
        drop(turn);
        fault::try_reach("registry::before_report_reply").await?;
        Ok(Response::new(pb::ReportReply { term: self.current_term(), full_report_wanted: !taken }))
    }

    async fn heartbeat(&self, request: Request<pb::HeartbeatRequest>) -> Answer<pb::HeartbeatReply> {
        let request = request.into_inner();
        self.context.check_cluster(&request.cluster)?;
        let server = ServerId::from_raw(request.server);
        let epoch = Epoch::from_raw(request.epoch);
        let has_certificate = self.check_caller_is_server(server)?;
        let mut space = convert::parse_disk_space(&request);
        fault::try_reach("registry::heartbeat_received").await?;
        self.volumes.note_reported_volumes(&request.volumes);
        let (known, is_crowded, is_very_crowded) = self.context.soft.with(|cluster, _, now| {
            if request.omits_disks {
                space.disks = cluster.servers.take_disks(server, epoch);
            }
            let known = cluster.servers.record_heartbeat(server, epoch, space, now);
            if known {
                cluster.servers.set_knows_shards(server, request.knows_shards);
                cluster.servers.set_knows_parts_and_xxh3(server, request.knows_parts_and_xxh3);
                let paces = convert::parse_paces(&request);
                cluster.paces.add_pace_report(&cluster.servers, server, request.pace_period, &paces);
                if let Some(freezes) = &request.freezes {
                    let total = Duration::from_micros(freezes.total_us);
                    cluster.paces.add_freeze_report(server, freezes.count, total);
                }
                let in_use = request.extend.iter().take(HEARTBEAT_ENTRIES_MAX);
                let handles = in_use.map(|lease| ChunkHandle::from_raw(lease.handle));
                cluster.paces.note_written_chunks(&cluster.servers, handles);
            }
            (known, cluster.is_crowded(), cluster.is_very_crowded())
        });
        if known && !request.tasks.is_empty() {
            let name = format!("chunkserver {server}");
            self.meters.tasks.lock().record(name, request.tasks.clone(), self.context.moment());
        }
        if let Some(totals) = request.traffic.filter(|_| known) {
            self.meters.traffic.lock().record(Source::Chunkserver(server), totals, self.context.moment());
        }
        let mut reply = pb::HeartbeatReply {
            term: self.current_term(),
            epoch: request.epoch,
            sequence: request.sequence,
            reported: request.reported,
            register_wanted: !known,
            is_crowded,
            is_very_crowded,
            masters: self.context.master_addresses(),
            ..pb::HeartbeatReply::default()
        };
        if known && let Err(error) = self.add_leader_heartbeat_fields(&request, &mut reply).await {
            tracing::trace!(%server, %error, "could not answer a heartbeat as the leader");
        }
        // Guard policy_of_old_leader: only a leader that a quorum has confirmed knows the present access policy.
        if known && (reply.leader || reply.full_report_wanted) {
            reply.access = self.access_update(server, request.access.as_ref(), has_certificate)?;
            reply.volumes = volume_messages(&self.context)?;
        }
        fault::try_reach("registry::before_heartbeat_reply").await?;
        Ok(Response::new(reply))
    }

    async fn leave(&self, request: Request<pb::LeaveRequest>) -> Answer<pb::LeaveReply> {
        let request = request.into_inner();
        self.context.check_cluster(&request.cluster)?;
        let server = ServerId::from_raw(request.server);
        let epoch = Epoch::from_raw(request.epoch);
        self.check_caller_is_server(server)?;
        crate::service::audit::note_change(format_args!("{server} stops"));
        if self.context.soft.with(|cluster, _, _| cluster.servers.mark_left(server, epoch))
            && !request.crashed
        {
            self.meters.crashes.lock().note_clean_stop(server);
        }
        tracing::info!(%server, "a chunkserver is stopping or has ended");
        Ok(Response::new(pb::LeaveReply {}))
    }

    async fn locate_shards(
        &self,
        request: Request<pb::LocateShardsRequest>,
    ) -> Answer<pb::LocateShardsReply> {
        Ok(Response::new(self.locate_siblings(&request.into_inner())?))
    }

    async fn expired_clients(
        &self,
        request: Request<pb::ExpiredClientsRequest>,
    ) -> Answer<pb::ExpiredClientsReply> {
        let request = request.into_inner();
        self.context.check_cluster(&request.cluster)?;
        if request.clients.len() > ASKED_SESSIONS_MAX {
            return Err(Error::bad_argument("the request asks about too many client sessions").into());
        }
        // Read a state that is newer than this request. All sessions in the request were opened before it was sent, so
        // a session that is missing in this state has ended.
        let lookup = |view: &ReadView| {
            let mut expired = Vec::new();
            // Skip session ids that were not given out yet: a client can send any id with a write. If such an id
            // counted as expired, the chunkserver would refuse the writes of the session that gets it later.
            let newest = read::first_id_after_skip(view)?.saturating_add(view.applied().raw());
            // Guard foreign_sessions: another group's session is not missing here because it has ended.
            let oldest = volumes::group_with_range(view)?.map_or(0, |group| group.ids().start);
            for client in request.clients.iter().filter(|client| (oldest..=newest).contains(*client)) {
                match read::session(view, ClientId::from_raw(*client)) {
                    Err(Rejected::SessionExpired { .. }) => expired.push(*client),
                    other => other.map(drop)?,
                }
            }
            Ok((expired, read::settings(view)?.session_ms))
        };
        let ((expired, session_ms), _) = self.context.read_state(None, lookup).await?;
        let keep = Duration::from_millis(session_ms) + REQUEST_TRAVEL_MAX;
        let keep_ms = to_millis(keep);
        Ok(Response::new(pb::ExpiredClientsReply { expired, keep_ms }))
    }
}

impl RegistryService {
    pub(crate) fn new(
        context: Arc<Context>,
        chunks: Arc<ChunkAccess>,
        locks: Arc<LockService>,
        volumes: Arc<VolumeUpdater>,
        meters: Arc<Meters>,
    ) -> Self {
        Self { context, chunks, locks, volumes, meters, report_admission: Default::default() }
    }

    pub(crate) fn heartbeat_link_server(self: Arc<Self>, routes: CheckedRoutes) -> LinkServer {
        Arc::new(move |connection| {
            let (service, routes) = (self.clone(), routes.clone());
            Box::pin(async move {
                let answer = |request| {
                    let reply = pb::registry_server::Registry::heartbeat(&*service, Request::new(request));
                    async { Ok(reply.await?.into_inner()) }
                };
                metrics::counter!("gfs_master_heartbeat_links_total").increment(1);
                let ended = HeartbeatLink::serve(connection, &routes, answer).await;
                tracing::debug!(?ended, "heartbeat link closed");
            })
        })
    }

    fn current_term(&self) -> u64 {
        self.context.node.leadership().borrow().term.raw()
    }

    /// The id of a server, from the replicated state. The leader registers a new server, and a new address or
    /// rack; the other masters learn them from the log.
    #[expect(clippy::wildcard_enum_match_arm, reason = "each command has one kind of answer")]
    async fn find_or_register_server(&self, request: &pb::RegisterRequest) -> Result<ServerId> {
        let uuid = convert::check_registration(request)?;
        let stated_id = ServerId::from_raw(request.server);
        let (by_id, by_uuid) = {
            let view = self.context.view();
            (read::server(&view, stated_id)?, read::server_by_uuid(&view, uuid)?)
        };
        if let Some(own) = self.context.own_volume()? {
            if request.cluster.is_empty() {
                return Err(own.wrong_group_error());
            }
            // Guard servers_numbered_twice: only the root group registers servers. The next update brings the row.
            let is_copied =
                |row: &Server| (row.uuid, &row.address, &row.rack) == (uuid, &request.address, &request.rack);
            let row = by_id.filter(is_copied);
            let row = row.ok_or_else(|| {
                Error::unavailable("this volume's masters don't know this chunkserver yet: the root group (the cluster's main masters) has not told them about it")
            })?;
            return self.admit_process(&row, request).map(|()| row.server);
        }
        if by_id.is_some_and(|row| row.uuid != uuid) {
            return Err(Error::WrongServer { ours: 0, theirs: request.server });
        }
        if let Some(row) = &by_uuid {
            let is_current = row.address == request.address && row.rack == request.rack;
            if !is_current {
                self.context.require_leadership()?;
            }
            self.admit_process(row, request)?;
            if is_current && (request.server == 0 || row.server == stated_id) {
                return Ok(row.server);
            }
        }
        self.context.require_leadership()?;
        if by_uuid.is_none() {
            let view = self.context.view();
            let mut known = Vec::new();
            for row in read::servers(&view)? {
                let directories = read::server_directories(&view, row.server)?;
                known.extend(directories.map(|directories| (row, directories)));
            }
            data_directories::parse_directories(request)?.check_mounted(&request.address, &known)?;
        }
        let address = request.address.clone();
        let rack = request.rack.clone();
        let is_lost = by_uuid.is_none() && request.server != 0;
        let command = if is_lost && self.context.leader.check_cluster_version(BEFORE_FILES).is_ok() {
            Command::ReadmitServer { server: stated_id, uuid, address, rack }
        } else {
            Command::RegisterServer { uuid, address, rack }
        };
        match self.context.commit(command).await?.applied {
            Applied::ServerRegistered { server } if request.server == 0 || server == stated_id => Ok(server),
            Applied::ServerRegistered { server } => {
                Err(Error::WrongServer { ours: server.raw(), theirs: request.server })
            }
            other => Err(convert::unexpected_answer_error(&other)),
        }
    }

    /// On the leader: returns the data directories of a server that were restored from an older copy. If
    /// there are none, stores the list of directories in the state.
    async fn find_outdated_or_record_dirs(
        &self,
        server: ServerId,
        request: &pb::RegisterRequest,
    ) -> Result<Vec<pb::OutdatedDirectory>> {
        let reported = data_directories::parse_directories(request)?;
        let (known, level) = {
            let view = self.context.view();
            (read::server_directories(&view, server)?, read::cluster_level(&view)?)
        };
        // Only the leader compares the directories with the state: the state of other masters may be old, so
        // that a current directory looks outdated.
        if self.context.require_leadership().is_err() || level < BEFORE_FILES {
            return Ok(Vec::new());
        }
        let mut outdated = known.as_ref().map(|known| reported.find_outdated(known)).unwrap_or_default();
        if outdated.is_empty() && reported.has_directory_added_since_last_start(known.as_ref()) {
            outdated = self.find_outdated_or_take_over(server, &reported).await?;
        }
        if !outdated.is_empty() {
            tracing::warn!(
                %server,
                directories = outdated.len(),
                "a chunkserver uses an older copy of its data: comparing its replicas before they are read"
            );
            return Ok(outdated);
        }
        let directories = reported.merge_with_known(known.as_ref());
        if known.as_ref() != Some(&directories) {
            self.context.commit(Command::NoteDirectories { server, directories }).await?;
        }
        Ok(Vec::new())
    }

    /// On the leader: hands the directories that other servers had before over to this server, unless some of them are
    /// older copies. These are returned.
    async fn find_outdated_or_take_over(
        &self,
        server: ServerId,
        reported: &data_directories::ReportedDirectories,
    ) -> Result<Vec<pb::OutdatedDirectory>> {
        let mut former = Vec::new();
        {
            let view = self.context.view();
            for row in read::servers(&view)?.into_iter().filter(|row| row.server != server) {
                let Some(known) = read::server_directories(&view, row.server)? else { continue };
                former.extend(reported.take_over_from(&known).map(|changed| (row.server, known, changed)));
            }
        }
        let had_time = self.context.soft.servers_had_time_to_register();
        for (other, known, _) in &former {
            // Guard moved_while_used: a copy lacks the mutations that the original takes later.
            if let Some(path) = reported.find_used_by(known)
                && (!had_time
                    || self.context.soft.with(|cluster, _, now| cluster.servers.is_alive(*other, now)))
            {
                return Err(Error::unavailable(format!(
                    "{other} may still run with the data directory {path}, or with the original of which this directory is a copy: waiting until \
                     that server has stopped responding, or has restarted without that directory"
                )));
            }
            let outdated = reported.find_outdated(known);
            if !outdated.is_empty() {
                return Ok(outdated);
            }
        }
        for (other, _, directories) in former {
            self.context.commit(Command::NoteDirectories { server: other, directories }).await?;
            tracing::info!(%server, from = %other, "a chunkserver has taken over a data directory");
        }
        Ok(Vec::new())
    }

    /// Whether the leader has checked that a server's current process has no data directory restored from an older
    /// copy. The check is missing if the process registered before this master led, or before all masters were
    /// upgraded.
    fn has_checked_directories(&self, server: ServerId) -> Result<bool> {
        let view = self.context.view();
        if read::cluster_level(&view)? < BEFORE_FILES {
            return Ok(true);
        }
        let known = read::server_directories(&view, server)?;
        let boot = self.context.soft.with(|cluster, _, _| cluster.processes.registered_boot_id(server));
        Ok(boot.is_none_or(|boot| known.is_some_and(|known| known.boot == boot)))
    }

    /// Decides whether a process may run as a known server. Two processes can have the same identity,
    /// because a copied data directory contains the identity of the original.
    fn admit_process(&self, row: &Server, request: &pb::RegisterRequest) -> Result<()> {
        let server = row.server;
        let address = &request.address;
        let had_time = self.context.soft.servers_had_time_to_register();
        let admission = self.context.soft.with(|cluster, _, now| {
            if cluster.server(server).is_none() && row.address != *address && !had_time {
                return Admission::Wait(row.address.clone());
            }
            let boot = convert::parse_boot_id(request);
            cluster.processes.admit_process(&cluster.servers, server, boot, address, now)
        });
        admission_to_result(server, admission, address)
    }

    /// Fills in the parts of the answer that only a leader may give.
    async fn add_leader_heartbeat_fields(
        &self,
        request: &pb::HeartbeatRequest,
        reply: &mut pb::HeartbeatReply,
    ) -> Result<()> {
        let reign = self.context.require_leadership()?;
        let server = ServerId::from_raw(request.server);
        if !self.has_checked_directories(server)? {
            reply.register_wanted = true;
            return Ok(());
        }
        // Guard answer_without_quorum: the read index is requested after the heartbeat arrived. It confirms
        // that this master leads, and tells how new the state must be.
        let confirmed = match reply.is_crowded {
            true => self.context.node.leader_read_index_for_crowd().await?,
            false => self.context.node.leader_read_index().await?,
        };
        if confirmed.term != reign.term {
            return Err(self.context.leader.not_leader_error());
        }
        self.context.node.until_applied(confirmed.index).await?;
        // A new server gets replicas after its first heartbeat, even if that one validates nothing.
        let level = read::cluster_level(&self.context.view())?;
        (reply.allows_packs, reply.allows_links) = (level >= GROUPS_LEVEL, level >= SHARED_FILES_LEVEL);
        reply.allows_fills = level >= DATA_PATH_LEVEL;
        let head = HeartbeatHead {
            epoch: Epoch::from_raw(request.epoch),
            reported: request.reported,
            takes_ranges: request.takes_short_answers,
        };
        let soft = &self.context.soft;
        let denied = soft.with(|cluster, _, now| {
            cluster.servers.record_answer_and_list_denied(server, head, reign.term, now)
        });
        // If the state could not be read, `denied` is not valid.
        self.context.view().check()?;
        let denied = match denied {
            Ok(denied) => denied,
            Err(HeartbeatRefusal::ReportsMissing) => {
                reply.full_report_wanted = true;
                return Ok(());
            }
            Err(HeartbeatRefusal::NotExamined) => return Ok(()),
            Err(HeartbeatRefusal::DeniesTooMany) => {
                tracing::warn!(%server, "too many replicas to delete: the chunkserver can't serve reads until some are deleted");
                return Ok(());
            }
        };
        self.take_lease_and_failure_reports(server, request, reply);
        Denials { handles: reply.denied, ranges: reply.denied_ranges } = denied;
        reply.lock_marks = self.locks.lock_marks(request.lock_marks_changed, request.takes_short_answers)?;

        reply.term = reign.term.raw();
        reply.leader = true;
        Ok(())
    }

    fn take_lease_and_failure_reports(
        &self,
        server: ServerId,
        request: &pb::HeartbeatRequest,
        reply: &mut pb::HeartbeatReply,
    ) {
        let view = std::cell::LazyCell::new(|| self.context.view());
        for lease in request.extend.iter().take(HEARTBEAT_ENTRIES_MAX) {
            let handle = ChunkHandle::from_raw(lease.handle);
            let version = ChunkVersion::from_raw(lease.version);
            let remaining = self.context.parts.leases.remaining_lease_time(&*view, server, handle, version);
            let Some(remaining) = remaining else { continue };
            if let Some(length) = lease.length {
                let point = Point { version, serial: lease.serial };
                self.context.parts.lengths.add_write_report(WriteReport { handle, point, length });
            }
            if remaining < lease_extension_threshold() {
                self.context.leader.duties().request_extension(handle, version);
            }
            reply.extended.push(pb::LeaseExtension {
                handle: lease.handle,
                version: lease.version,
                remaining_ms: to_millis(remaining),
            });
        }
        for failure in request.failures.iter().take(HEARTBEAT_ENTRIES_MAX) {
            let handle = ChunkHandle::from_raw(failure.handle);
            let version = ChunkVersion::from_raw(failure.version);
            let failed = ServerId::from_raw(failure.server);
            self.context.leader.duties().add_failure_report(server, handle, version, failed);
        }
    }

    /// Refuses a caller with another chunkserver's certificate. Returns whether the caller has `server`'s certificate.
    pub(crate) fn check_caller_is_server(&self, server: ServerId) -> Result<bool> {
        let Caller::Server(caller) = current_call().caller else { return Ok(false) };
        match read::server(&self.context.view(), server)? {
            Some(row) if row.uuid == caller.uuid => Ok(true),
            Some(_) => Err(other_server_error()),
            // Don't refuse an unknown id: the server may register again, or this master may be behind the log.
            None => Ok(false),
        }
    }

    /// Stores a heartbeat's access report, and returns the leader's update for the server, such as a changed policy.
    pub(crate) fn access_update(
        &self,
        server: ServerId,
        report: Option<&pb::AccessReport>,
        has_certificate: bool,
    ) -> Result<Option<pb::AccessUpdate>> {
        // Guard policy_of_volume: a volume may lag, and would reopen the server or bring back a revoked key.
        let Some(report) = report.filter(|_| self.context.group().is_ok_and(Group::is_root)) else {
            return Ok(None);
        };
        self.context.access.reports.lock().insert(server, (report.clone(), self.context.moment()));
        let Some(settings) = self.context.access.settings()?.filter(|found| !found.is_temporary()) else {
            return Ok(None);
        };
        let mut update = pb::AccessUpdate::default();
        if report.serial != settings.serial.raw() {
            let view = self.context.view();
            update.policy = Some(policy_of(&view, &settings)?);
            view.check()?;
        }
        if has_certificate {
            update.pass_key = server_chunk_token_key(&settings.pass_root.0, server).to_vec().into();
            update.oldest_pass_epoch = settings.oldest_pass_epoch();
        }
        Ok(Some(update))
    }
}

fn admission_to_result(server: ServerId, admission: Admission, address: &str) -> Result<()> {
    match admission {
        Admission::Admitted => Ok(()),
        Admission::Wait(at) => Err(Error::unavailable(format!(
            "another process may still run as {server} at {at}: waiting until its heartbeats stop"
        ))),
        Admission::Refused(at) => {
            tracing::warn!(%server, address, registered = at, "refusing a second server with the same identity");
            Err(Error::bad_argument(format!(
                "{server} runs at {at} already, so this data directory is a copy of that server's directory. To move that server here, stop it first. \
                 To add a new server, start with an empty directory. If this directory is one of that server's disks and you want to move only this disk, run \
                 `gfs detach-disk` on it first"
            )))
        }
    }
}

fn other_server_error() -> Error {
    Error::Denied {
        what: "the certificate belongs to another chunkserver: was the `tls` directory copied?".to_owned(),
    }
}
