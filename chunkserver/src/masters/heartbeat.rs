//! Sends registrations, heartbeats and reports to every master and shadow (GFS §2.6.2). The masters' answers
//! say which chunks this server may serve (docs/develop/protocol.md, Fence).

#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod link_slot;
mod report_progress;
mod thrift;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ClusterId, Epoch, ServerId, Term};
use gfs_proto::leader::MasterChannel;
use gfs_proto::pb::registry_client::RegistryClient;
use gfs_proto::size::MESSAGE_BYTES_MAX;
use gfs_proto::task::Ticker;
use gfs_proto::time::{HEARTBEAT_PERIOD, Moment, VALIDITY};
use gfs_proto::volume::VolumeState;
use gfs_proto::{Error, Result, fault, net, pb};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use self::link_slot::LinkSlot;
use self::report_progress::{Batch, Position, ReportProgress, Turn};
use self::thrift::Thrift;
use super::credentials::{note_refused_certificate, take_access_update};
use super::stamp_renewal::describe_directories;
use crate::masters::crash_reporter::{CrashReporter, Farewell};
use crate::masters::master_list::{KnownMasters, MasterList, SilenceMonitor, SilenceNotice};
use crate::masters::registration::RegistrationStatus;
use crate::replica::{ANSWER_OVERDUE, ChangeNumber, Denied, HeartbeatAnswer};
use crate::state::groups::{Groups, StoredVolume};
use crate::state::inventory::ReplicaPage;
use crate::state::server::Chunkserver;
use crate::state::upkeep::{build_heartbeat, start_new_epoch_if_expired};

/// How long an urgent heartbeat or report is delayed, so that one covers many events.
const HURRY_PAUSE: Duration = Duration::from_millis(10);
/// Pause between heartbeats to a master that may be about to become the leader.
const SUCCESSOR_PAUSE: Duration = Duration::from_millis(100);
/// How long one heartbeat may take: less than a third of the time for which its answer is valid, so that one
/// lost answer does no harm.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(900);
const _: () = assert!(HEARTBEAT_PERIOD.as_millis() < HEARTBEAT_TIMEOUT.as_millis());
const _: () = assert!(3 * HEARTBEAT_TIMEOUT.as_millis() < VALIDITY.as_millis());
const REGISTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one batch of a report may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of calls to a master with many chunkservers. It is long, because retries and new connections would add to its load.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(120);
/// Replicas in one batch of a report.
const BATCH: usize = 2000;
/// A full report of more replicas begins with a batch of [`FIRST_BATCH`], because the master may let that wait, or refuse it.
const SHORT_REPORT: usize = 256;
const FIRST_BATCH: usize = 8;
/// Maximum number of lists of masters that wait to be applied.
const MASTER_LISTS_MAX: usize = 16;
/// Pause after a failed heartbeat to a removed volume, whose masters may be gone for good.
const REMOVED_VOLUME_PAUSE: Duration = Duration::from_secs(5);

/// What the server tells masters about itself.
#[derive(Clone)]
pub(crate) struct ServerInfo {
    pub(crate) groups: Arc<Groups>,
    /// `host:port` at which others reach the server.
    pub(crate) address: String,
    pub(crate) rack: String,
    /// Release and git commit of the program.
    pub(crate) release: String,
    /// Random id of this process. Two ids for one server show the masters that a second process runs on a copy of
    /// its data directories.
    pub(crate) boot: [u8; 16],
    /// Whether the root group accepts the server.
    pub(crate) registration: Arc<RegistrationStatus>,
    /// The masters that the operator configured.
    pub(crate) masters: MasterChannel,
    /// Cached id of the cluster that `masters` belong to. A new server sends it in its first registration.
    pub(crate) cluster: Arc<OnceCell<String>>,
    pub(crate) crash_reporter: Option<Arc<CrashReporter>>,
}

impl ServerInfo {
    /// The id of the cluster that a new server must join. The server names it when it first registers, so that a
    /// master that has created a second cluster by mistake refuses it. Empty if only one master is configured.
    async fn find_cluster(&self) -> Result<String> {
        let ask = || async { Ok(self.masters.identify_cluster(REGISTER_TIMEOUT).await?.cluster) };
        if self.masters.addresses().len() < 2 {
            return Ok(String::new());
        }
        self.cluster.get_or_try_init(ask).await.cloned()
    }
}

/// Talks to all masters of the root group until `stop`: the configured ones, and those that the leader names.
pub(crate) async fn run_root_connections(info: ServerInfo, configured: Vec<String>, stop: CancellationToken) {
    let (master_lists, received_lists) = mpsc::channel(MASTER_LISTS_MAX);
    run_connections(info.groups.root.clone(), info, configured, master_lists, received_lists, stop).await;
}

/// Talks to all masters of a volume until `stop`: those that the root group lists, and those that the leader names.
pub(crate) async fn run_volume_connections(
    volume: Arc<StoredVolume>,
    info: ServerInfo,
    stop: CancellationToken,
) {
    let (master_lists, received_lists) = mpsc::channel(MASTER_LISTS_MAX);
    let mut listed = volume.listed.subscribe();
    let first = listed.borrow_and_update().masters.clone();
    let follow_list = async {
        while listed.changed().await.is_ok() {
            let masters = listed.borrow_and_update().masters.clone();
            master_lists.send(MasterList::Listed(masters)).await.ok();
        }
    };
    let server = volume.server.clone();
    let talk = run_connections(server, info, first, master_lists.clone(), received_lists, stop.clone());
    futures::future::join(talk, stop.run_until_cancelled(follow_list)).await;
}

async fn run_connections(
    server: Arc<Chunkserver>,
    info: ServerInfo,
    configured: Vec<String>,
    master_lists: mpsc::Sender<MasterList>,
    mut received_lists: mpsc::Receiver<MasterList>,
    stop: CancellationToken,
) {
    let mut tasks = JoinSet::new();
    let mut masters = KnownMasters::new(configured);
    let silence_monitor = Arc::new(Mutex::new(SilenceMonitor::new(server.now())));
    loop {
        for (address, end) in masters.cancel_old_and_list_new(&stop) {
            match MasterConnection::new(&server, &info, &silence_monitor, &address, master_lists.clone()) {
                Ok(master) => {
                    let master = Arc::new(master);
                    tasks.spawn(master.clone().run_heartbeats(end.clone()));
                    tasks.spawn(master.clone().run_link(end.clone()));
                    tasks.spawn(master.run_reports(end));
                }
                Err(error) => tracing::debug!(address, %error, "invalid address of a master"),
            }
        }
        tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = tasks.join_next() => {}
            Some(list) = received_lists.recv() => masters.update(list),
        }
    }
    while tasks.join_next().await.is_some() {}
}

/// What the answer to a heartbeat refers to.
#[derive(Clone, Copy, Debug)]
struct SentHeartbeat {
    at: Moment,
    lock_marks_changed: u64,
}

struct MasterConnection {
    server: Arc<Chunkserver>,
    /// `None` for a master of the root group.
    volume: Option<Arc<StoredVolume>>,
    info: ServerInfo,
    /// Shared by the connections to all masters of the group. Never held across an await.
    silence_monitor: Arc<Mutex<SilenceMonitor>>,
    address: String,
    client: Mutex<RegistryClient<Channel>>,
    /// Whether `client` has a [patient channel](net::patient_channel).
    is_patient: AtomicBool,
    link: LinkSlot,
    master_lists: mpsc::Sender<MasterList>,
    /// Locked only briefly, because heartbeats and reports must not wait for each other (trap T47).
    progress: Mutex<ReportProgress>,
    thrift: Mutex<Thrift>,
    report_wanted: tokio::sync::Notify,
    /// A very crowded master gets routine reports only together with heartbeats.
    report_due: tokio::sync::Notify,
    report_answered: tokio::sync::Notify,
    /// Whether the master was the leader when it last answered.
    is_leader: AtomicBool,
    /// Value of `Shared::stamp_count` when this master last accepted the stamps, by which it recognises an
    /// older copy of a data directory (`stamp_renewal.rs`). If the count has changed since, the leader needs the new
    /// stamps.
    accepted_stamp_count: AtomicU64,
}

impl MasterConnection {
    fn new(
        server: &Arc<Chunkserver>,
        info: &ServerInfo,
        silence_monitor: &Arc<Mutex<SilenceMonitor>>,
        address: &str,
        master_lists: mpsc::Sender<MasterList>,
    ) -> Result<Self> {
        let channel = net::channel(server.environment.net.clone(), address, REPORT_TIMEOUT)?;
        Ok(Self {
            server: server.clone(),
            volume: info.groups.volume(server.group).cloned(),
            info: info.clone(),
            silence_monitor: silence_monitor.clone(),
            address: address.to_owned(),
            client: Mutex::new(registry_client(channel)),
            is_patient: AtomicBool::new(false),
            link: LinkSlot::default(),
            master_lists,
            progress: Mutex::default(),
            thrift: Mutex::default(),
            report_wanted: tokio::sync::Notify::new(),
            report_due: tokio::sync::Notify::new(),
            report_answered: tokio::sync::Notify::new(),
            is_leader: AtomicBool::new(false),
            accepted_stamp_count: AtomicU64::new(0),
        })
    }

    /// Registers, then sends a heartbeat each period. The leader gets an extra one when something is urgent, and
    /// after it has answered a report: a newly reported chunk is readable only once a later heartbeat is answered.
    async fn run_heartbeats(self: Arc<Self>, stop: CancellationToken) {
        let mut urgent = self.server.leader.heartbeat_requests();
        let mut ticker = Ticker::new(HEARTBEAT_PERIOD);
        let mut sequence = 0;
        let mut next_search = Instant::now();
        loop {
            let is_urgent = tokio::select! {
                () = stop.cancelled() => return,
                () = ticker.tick() => false,
                () = tokio::time::sleep_until(next_search), if self.may_be_successor() => false,
                Ok(()) = urgent.changed() => true,
                () = self.report_answered.notified() => true,
            };
            if is_urgent {
                if !self.is_leader.load(Ordering::Relaxed) {
                    continue;
                }
                // Wait a moment, so that one heartbeat covers many chunks.
                tokio::time::sleep(HURRY_PAUSE).await;
                urgent.mark_unchanged();
            } else if self.can_skip_heartbeat() {
                continue;
            } else if self.thrift.lock().is_very_crowded {
                self.report_due.notify_one();
            }
            sequence += 1;
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.beat(sequence) => {}
            }
            next_search = Instant::now() + SUCCESSOR_PAUSE;
        }
    }

    /// Whether to look for a new leader here between the usual heartbeats: it may be lost, too, before the next of those.
    /// A crowded master gets no extra heartbeats.
    fn may_be_successor(&self) -> bool {
        !self.is_leader.load(Ordering::Relaxed)
            && !self.is_patient.load(Ordering::Relaxed)
            && self.server.fence().is_running_out(self.server.now())
    }

    async fn run_link(self: Arc<Self>, stop: CancellationToken) {
        stop.run_until_cancelled(self.link.open_on_request(&self.server.environment, &self.address)).await;
    }

    fn client(&self) -> RegistryClient<Channel> {
        self.client.lock().clone()
    }

    fn become_patient(&self) {
        if !self.is_patient.swap(true, Ordering::Relaxed)
            && let Ok(channel) =
                net::patient_channel(self.server.environment.net.clone(), &self.address, CROWDED_TIMEOUT)
        {
            *self.client.lock() = registry_client(channel);
        }
    }

    fn can_skip_heartbeat(&self) -> bool {
        let does_leader_answer = self.server.fence().has_answer_within(ANSWER_OVERDUE, self.server.now());
        !self.is_leader.load(Ordering::Relaxed) && self.thrift.lock().skips_follower(does_leader_answer)
    }

    /// After `time_limit`, the master counts as silent. A crowded one is awaited all the same.
    async fn call<T>(
        &self,
        time_limit: Duration,
        call: impl Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T> {
        let mut call = std::pin::pin!(call);
        let late = || Error::unavailable("the master did not answer in time");
        for _ in 0..CROWDED_TIMEOUT.as_millis() / time_limit.as_millis() {
            if let Ok(reply) = timeout(time_limit, &mut call).await {
                return Ok(reply?.into_inner());
            }
            if !self.is_patient.load(Ordering::Relaxed) {
                break;
            }
            start_new_epoch_if_expired(&self.server);
            match &self.volume {
                None => self.log_heartbeat_outcome(Err(late())),
                Some(volume) => self.log_volume_heartbeat_outcome(volume, Err(late())),
            }
        }
        Err(late())
    }

    async fn beat(&self, sequence: u64) {
        match &self.volume {
            None => self.log_heartbeat_outcome(self.beat_at_root_group(sequence).await),
            Some(volume) => {
                let outcome = self.beat_at_volume(volume, sequence).await;
                if outcome.is_err() && volume.listed.borrow().state == VolumeState::Removed {
                    tokio::time::sleep(REMOVED_VOLUME_PAUSE).await;
                } else {
                    self.log_volume_heartbeat_outcome(volume, outcome);
                }
            }
        }
    }

    async fn beat_at_root_group(&self, sequence: u64) -> Result<()> {
        let registered = self.register().await;
        self.info.registration.record_answer(&registered, &self.address, self.server.now());
        registered?;
        self.send_heartbeat(sequence).await
    }

    async fn beat_at_volume(&self, volume: &StoredVolume, sequence: u64) -> Result<()> {
        self.info.groups.check_access_is_current(volume)?;
        // Guard refused_by_volume: only a refusal of the root group ends the process.
        self.register().await?;
        self.send_heartbeat(sequence).await
    }

    fn log_volume_heartbeat_outcome(&self, volume: &StoredVolume, outcome: Result<()>) {
        let master = &self.address;
        if let Err(error) = &outcome {
            tracing::debug!(master, %error, "heartbeat to a volume failed");
        }
        let outcome = outcome.map_err(|error| error.to_string());
        let Some(notice) = self.silence_monitor.lock().record_heartbeat(outcome, self.server.now()) else {
            return;
        };
        let volume = volume.listed.borrow().path.clone();
        match notice {
            SilenceNotice::Silent(silence, error) => tracing::warn!(
                %volume,
                master,
                ?silence,
                error,
                "no master of a volume accepts heartbeats, so this server does not serve it: see `gfs volume list`"
            ),
            SilenceNotice::Back => tracing::info!(%volume, master, "a master of a volume answers again"),
        }
    }

    fn log_heartbeat_outcome(&self, outcome: Result<()>) {
        if let Err(error) = &outcome {
            tracing::debug!(master = self.address, %error, "heartbeat failed");
            if matches!(error, Error::NotLoggedIn { .. }) {
                note_refused_certificate(&self.server);
            }
        }
        let outcome = outcome.map_err(|error| error.to_string());
        match self.silence_monitor.lock().record_heartbeat(outcome, self.server.now()) {
            Some(SilenceNotice::Silent(silence, error)) => tracing::warn!(
                master = self.address,
                ?silence,
                error,
                "no master answers, so this server serves nothing: is a master running, and is --masters right?"
            ),
            Some(SilenceNotice::Back) => tracing::info!(master = self.address, "a master answers again"),
            None => {}
        }
    }

    /// Registers this server at the master, once in each epoch. Registers again at the leader if the data
    /// directories have new stamps (ids by which masters recognise an older copy of a directory, see
    /// `stamp_renewal.rs`).
    async fn register(&self) -> Result<()> {
        let server = &self.server;
        let epoch = server.epoch();
        let is_registered = self.progress.lock().epoch() == Some(epoch);
        let stamped = server.shared.stamp_count.load(Ordering::Relaxed);
        let has_new_stamps = self.is_leader.load(Ordering::Relaxed)
            && self.accepted_stamp_count.load(Ordering::Relaxed) != stamped;
        if is_registered && !has_new_stamps {
            return Ok(());
        }
        let (cluster, id) = match server.identity() {
            Ok((cluster, id)) => (cluster.to_string(), id.raw()),
            Err(_) => match server.store.identity().cluster {
                Some(cluster) => (cluster.to_string(), 0),
                None => (self.info.find_cluster().await?, 0),
            },
        };
        let request = pb::RegisterRequest {
            cluster,
            uuid: server.store.identity().uuid.bytes().to_vec().into(),
            server: id,
            address: self.info.address.clone(),
            rack: self.info.rack.clone(),
            epoch: epoch.raw(),
            boot: self.info.boot.to_vec().into(),
            directories: describe_directories(server),
            release: self.info.release.clone(),
            earlier_reports: self.progress.lock().begin_registration(epoch),
        };
        fault::try_reach("heartbeat::before_register").await?;
        let reply = match self.call(REGISTER_TIMEOUT, self.client().register(request)).await {
            Ok(reply) => reply,
            Err(Error::NotLeader { leader: Some(leader) }) => {
                self.try_share_master_list(MasterList::Partial(vec![leader]));
                return Err(Error::NotLeader { leader: None });
            }
            // Not fatal for a new server: the other configured masters can register it.
            Err(error @ Error::WrongCluster { .. }) if id == 0 => return Err(Error::unavailable(error)),
            Err(error) => return Err(error),
        };
        fault::try_reach("heartbeat::registered").await?;
        if !reply.outdated.is_empty() {
            self.info.groups.mark_directories_outdated(&reply.outdated)?;
            return Err(Error::unavailable(
                "the master reported that a data directory of this chunkserver is outdated, so the chunkserver must register again",
            ));
        }
        self.accepted_stamp_count.store(stamped, Ordering::Relaxed);
        if is_registered {
            return Ok(());
        }
        self.handle_register_reply(epoch, reply)?;
        tracing::debug!(master = self.address, %epoch, "registered at a master");
        Ok(())
    }

    fn handle_register_reply(&self, epoch: Epoch, reply: pb::RegisterReply) -> Result<()> {
        let cluster = ClusterId::from_hex(&reply.cluster);
        let cluster = cluster
            .ok_or_else(|| Error::unavailable("the master's registration reply has no valid cluster id"))?;
        if reply.server == 0 {
            return Err(Error::unavailable("this master has not assigned an id to this chunkserver yet"));
        }
        self.server.store_or_check_registration(cluster, ServerId::from_raw(reply.server))?;
        self.try_share_master_list(MasterList::Partial(reply.masters));
        self.progress.lock().note_registration(epoch, reply.continues_reports);
        self.report_wanted.notify_one();
        Ok(())
    }

    fn try_share_master_list(&self, list: MasterList) {
        if self.master_lists.try_send(list).is_err() {
            tracing::debug!("ignoring a list of masters: the queue is full");
        }
    }

    async fn send_heartbeat(&self, sequence: u64) -> Result<()> {
        let server = &self.server;
        let now = server.now();
        start_new_epoch_if_expired(server);
        let epoch = server.epoch();
        let reported = {
            let progress = self.progress.lock();
            if progress.epoch() != Some(epoch) {
                return Err(Error::unavailable(
                    "this chunkserver must register with the master again before it can send heartbeats",
                ));
            }
            progress.reported()
        };
        let mut request = build_heartbeat(server, epoch, sequence, reported)?;
        self.thrift.lock().shorten(&mut request);
        // Guard from_receipt: the answer's permission to serve reads is timed from now, not from its arrival.
        let sent = SentHeartbeat { at: now, lock_marks_changed: request.lock_marks_changed };
        fault::try_reach("heartbeat::before_send").await?;
        let send = async {
            match self.link.call(&request).await {
                Some(reply) => Ok(tonic::Response::new(reply)),
                None => Box::pin(self.client().heartbeat(request)).await,
            }
        };
        let reply = self.call(HEARTBEAT_TIMEOUT, send).await;
        self.is_leader.store(reply.as_ref().is_ok_and(|reply| reply.leader), Ordering::Relaxed);
        let reply = reply?;
        if reply.is_crowded {
            self.become_patient();
        }
        let is_validated = server.fence().is_valid(now);
        // Open the link only after validation, so that handshakes don't delay the reports to a master that has just started.
        if reply.is_crowded && is_validated {
            self.link.request_link();
        }
        let was_very_crowded = self.thrift.lock().is_very_crowded;
        self.thrift.lock().note_answer(&reply, is_validated);
        // Wake `run_reports`, whose ticker is off while the master is very crowded.
        if was_very_crowded && !reply.is_very_crowded {
            self.report_due.notify_one();
        }
        fault::try_reach("heartbeat::answered").await?;
        if let Some(crash_reporter) = self.info.crash_reporter.as_ref().filter(|_| reply.leader) {
            let (cluster, id) = server.identity()?;
            let request = pb::LeaveRequest {
                cluster: cluster.to_string(),
                server: id.raw(),
                epoch: epoch.raw(),
                crashed: true,
            };
            crash_reporter.set_farewell(Farewell { leader: self.address.clone(), request });
        }
        self.handle_heartbeat_reply(sent, reply);
        Ok(())
    }

    fn handle_heartbeat_reply(&self, sent: SentHeartbeat, reply: pb::HeartbeatReply) {
        let server = &self.server;
        server.siblings.note_master(&self.address, self.client(), reply.leader, server.now());
        if reply.leader {
            server.leader.set(Some(self.client()), reply.is_very_crowded);
        }
        if reply.allows_packs && server.store.lacks_packs() {
            server.shared.packs_allowed.notify_one();
        }
        if reply.allows_links && self.volume.is_none() {
            server.store.allow_links();
        }
        if reply.allows_fills && self.volume.is_none() {
            server.store.allow_fills();
        }
        let groups = &self.info.groups;
        if let Some(volume) = &self.volume {
            if reply.leader || reply.access.is_some() {
                groups.compare_access(volume, reply.access.as_ref());
            }
        } else {
            if let Some(update) = reply.access {
                take_access_update(server, update, &reply.masters);
            }
            if reply.leader
                && !reply.volumes.is_empty()
                && Term::from_raw(reply.term) >= server.fence().term()
            {
                groups.offer_volumes(reply.volumes);
            }
        }
        if reply.register_wanted {
            self.progress.lock().forget_registration();
        }
        if reply.full_report_wanted {
            self.progress.lock().ask_for_full_report();
            self.report_wanted.notify_one();
        }
        if reply.leader && !reply.masters.is_empty() {
            self.try_share_master_list(MasterList::Complete(reply.masters.clone()));
        }
        if self.volume.as_ref().is_some_and(|volume| groups.check_access_is_current(volume).is_err()) {
            return;
        }
        // Ignore the answer if the master has no full report yet. Applying it would stop reads of all replicas
        // that the master has not heard of.
        let Some(reported) = self.progress.lock().last_change_covered_by(reply.reported) else { return };
        let answer = HeartbeatAnswer {
            leader: reply.leader,
            term: Term::from_raw(reply.term),
            epoch: Epoch::from_raw(reply.epoch),
            sent: sent.at,
            reported,
            denied: parse_denied(&reply.denied, &reply.denied_ranges),
        };
        server.apply_heartbeat_answer(answer, reply.lock_marks.unwrap_or_default(), sent.lock_marks_changed);
    }

    /// Sends a full report unless the master has one, then the changes.
    async fn run_reports(self: Arc<Self>, stop: CancellationToken) {
        let mut urgent = self.server.leader.heartbeat_requests();
        let mut ticker = Ticker::new(HEARTBEAT_PERIOD);
        loop {
            let is_very_crowded = self.thrift.lock().is_very_crowded;
            let wants_heartbeat = tokio::select! {
                () = stop.cancelled() => return,
                () = ticker.tick(), if !is_very_crowded => true,
                () = self.report_due.notified() => false,
                () = self.report_wanted.notified() => true,
                Ok(()) = urgent.changed(), if self.is_leader.load(Ordering::Relaxed) => {
                    tokio::time::sleep(HURRY_PAUSE).await;
                    urgent.mark_unchanged();
                    true
                }
            };
            tokio::select! {
                () = stop.cancelled() => return,
                result = self.send_pending_reports(wants_heartbeat) => if let Err(error) = result {
                    tracing::debug!(master = self.address, %error, "report failed");
                }
            }
        }
    }

    async fn send_pending_reports(&self, wants_heartbeat: bool) -> Result<()> {
        let (cluster, server) = self.server.identity()?;
        loop {
            let epoch = self.server.epoch();
            let Some(mut turn) = self.progress.lock().next_turn(epoch) else { return Ok(()) };
            let is_repeat = turn.unanswered.is_some();
            let Some(batch) = turn.unanswered.take().or_else(|| self.make_batch(&turn)) else {
                return Ok(());
            };
            let Some(request) = self.progress.lock().begin_sending(&turn, batch) else { continue };
            let request = pb::ReportRequest { cluster: cluster.to_string(), server: server.raw(), ..request };
            let catches_up = request.catches_up && !is_repeat;
            fault::try_reach("report::before_send").await?;
            let reply = self.call(REPORT_TIMEOUT, self.client().report(request)).await;
            fault::reach("report::answered").await;
            let is_taken = !reply?.full_report_wanted;
            self.progress.lock().note_answer(&turn, is_taken);
            if wants_heartbeat {
                self.report_answered.notify_one();
            }
            // A busy server always has further changes. They can wait for the next report.
            if catches_up && is_taken {
                return Ok(());
            }
        }
    }

    /// `None` if the master knows everything.
    fn make_batch(&self, turn: &Turn) -> Option<Batch> {
        let mut journal = self.server.journal.lock();
        let changes = match turn.position {
            Position::Change(seen) => journal.changes_since(seen, BATCH),
            Position::Listed { .. } | Position::Nothing => None,
        };
        let (listed, seen) = match turn.position {
            Position::Listed { up_to, began } => (Some(up_to), began),
            Position::Change(seen) if changes.is_some() => (None, seen),
            Position::Change(_) | Position::Nothing => (None, journal.last_change()),
        };
        journal.note_reader(&self.address, seen, self.server.now());
        drop(journal);
        let Some((changes, reached)) = changes else {
            return Some(self.make_part_of_full_report(listed, seen));
        };
        (!changes.is_empty() || turn.is_behind).then(|| {
            let mut request = pb::ReportRequest { catches_up: changes.len() < BATCH, ..Default::default() };
            for (handle, _) in changes {
                match self.server.inventory().describe(handle) {
                    Some(replica) => request.replicas.push(replica),
                    None => request.removed.push(handle.raw()),
                }
            }
            Batch { request, reaches: Position::Change(reached) }
        })
    }

    fn make_part_of_full_report(&self, after: Option<ChunkHandle>, began: ChangeNumber) -> Batch {
        if after.is_none() {
            tracing::debug!(master = self.address, "beginning a full report");
        }
        let size = if after.is_none() { SHORT_REPORT } else { BATCH };
        let ReplicaPage { mut replicas, mut up_to } = self.server.inventory().page_after(after, size);
        if after.is_none() && up_to.is_some() && replicas.len() > FIRST_BATCH {
            replicas.truncate(FIRST_BATCH);
            up_to = replicas.last().map(|last| ChunkHandle::from_raw(last.handle));
        }
        let request = pb::ReportRequest {
            full: true,
            first: after.is_none(),
            last: up_to.is_none(),
            replicas,
            ..Default::default()
        };
        Batch {
            request,
            reaches: up_to.map_or(Position::Change(began), |up_to| Position::Listed { up_to, began }),
        }
    }
}

fn registry_client(channel: Channel) -> RegistryClient<Channel> {
    RegistryClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

fn parse_denied(handles: &[u64], ranges: &[u64]) -> Denied {
    let all = handles.iter().map(|handle| [*handle; 2]).chain(ranges.as_chunks().0.iter().copied());
    Denied::new(all.map(|[first, last]| ChunkHandle::from_raw(first)..=ChunkHandle::from_raw(last)))
}
