//! The service `Insight`: measures the cluster, has it judged, and tells all who ask (docs/develop/decisions/0044).

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_plan::health_checks::{self, Facts, HeardVolume, MasterFaults, ServedVolume};
use gfs_proto::access::Mode;
use gfs_proto::id::{MasterId, ServerId};
use gfs_proto::leader::Master;
use gfs_proto::overview::{ClusterOverview, Color, Finding, FindingChange, Light, TrafficCurve};
use gfs_proto::tasks::FAILING_AFTER;
use gfs_proto::time::{Moment, UnixMs};
use gfs_proto::trace::{self, Place};
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::volumes::own_volume;
use gfs_state::lookup::{events, locks, read};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response};

use super::AdminService;
use super::checks::check_status;

use crate::overview::crashes::{self, Crashes};
use crate::overview::health_check_history::{FILE_NAME, HealthCheckHistory};
use crate::overview::traffic_meter::Source;
use crate::overview::{Measured, Meters, OverviewState};
use crate::service::context::Context;
use crate::service::events::queues::measure_webhooks;
use crate::service::locks::LockService;
use crate::service::traces::TraceService;
use crate::service::volumes::OverviewSource;
use crate::service::volumes::admission::may_serve;
use crate::service::volumes::updates::VolumeUpdater;
use crate::service::{Answer, to_millis};

/// Until the other masters have answered a new leader, their whole log counts as lag.
const LAG_KNOWN_AFTER: Duration = Duration::from_secs(5);
/// All who ask within this time get the same overview.
const SHARED_FOR: Duration = Duration::from_secs(1);
/// How often the leader makes an overview if nobody asks, and the other masters report to it.
const PERIOD: Duration = Duration::from_secs(2);
/// A master that has not reached a leader for this long notes that there is none. An election takes far less.
const LEADERLESS_AFTER: Duration = Duration::from_secs(4);
/// How long a master that stops waits for its disk to record that.
const MARK_STOPPED_TIMEOUT: Duration = Duration::from_secs(1);

/// The service `Insight`, and the tick that keeps its history.
pub(crate) struct OverviewService {
    pub(super) context: Arc<Context>,
    admin: Arc<AdminService>,
    locks: Arc<LockService>,
    pub(super) traces: Arc<TraceService>,
    volumes: Arc<VolumeUpdater>,
    meters: Arc<Meters>,
    state: OverviewState,
}

#[gfs_proto::boxed]
impl pb::insight_server::Insight for OverviewService {
    async fn overview(&self, _: Request<pb::OverviewRequest>) -> Answer<ClusterOverview> {
        Ok(Response::new(self.measure_as_leader().await?.overview.clone()))
    }

    async fn traffic(&self, request: Request<pb::TrafficRequest>) -> Answer<TrafficCurve> {
        self.context.require_leadership()?;
        Ok(Response::new(self.traffic_curve(request.into_inner().day)))
    }

    async fn finding_changes(
        &self,
        request: Request<pb::FindingChangesRequest>,
    ) -> Answer<pb::FindingChangesReply> {
        // Every master keeps the history, and answers: it is needed most when there is no leader.
        let changes = self.finding_changes(Duration::from_millis(request.into_inner().age_ms));
        Ok(Response::new(pb::FindingChangesReply { changes }))
    }

    async fn full_quotas(&self, _: Request<pb::FullQuotasRequest>) -> Answer<pb::FullQuotasReply> {
        self.context.require_leadership()?;
        Ok(Response::new(pb::FullQuotasReply { directories: self.context.list_full_quotas() }))
    }

    async fn space(&self, _: Request<pb::SpaceRequest>) -> Answer<pb::SpaceUsage> {
        Ok(Response::new(self.space_usage().await?))
    }

    async fn exchange(&self, request: Request<pb::MasterReport>) -> Answer<pb::ExchangeReply> {
        self.context.require_leadership()?;
        self.record_master_report(request.into_inner());
        // The leader's own tick keeps this fresh. Followers must not make it measure more often.
        let latest = self.state.latest.lock().await.clone();
        let is_fresh = |latest: &Arc<Measured>| self.context.moment().since(latest.at) < 2 * PERIOD;
        let latest = match latest.filter(is_fresh) {
            Some(latest) => latest,
            None => self.measure_as_leader().await?,
        };
        let masters = self.state.reports.lock().all();
        let crashes = self.meters.crashes.lock().of_chunkservers(self.context.wall());
        Ok(Response::new(pb::ExchangeReply { findings: latest.overview.findings.clone(), masters, crashes }))
    }
}

impl OverviewSource for OverviewService {
    fn measured(&self) -> BoxFuture<'_, Result<Arc<Measured>>> {
        Box::pin(self.measure_as_leader())
    }
}

impl OverviewService {
    pub(crate) fn new(
        context: Arc<Context>,
        admin: Arc<AdminService>,
        locks: Arc<LockService>,
        traces: Arc<TraceService>,
        volumes: Arc<VolumeUpdater>,
        meters: Arc<Meters>,
    ) -> Self {
        Self { context, admin, locks, traces, volumes, meters, state: OverviewState::default() }
    }

    /// The overview for this master's own page: a follower fetches it from the leader.
    pub(crate) async fn overview_for_viewers(&self) -> ClusterOverview {
        let fetch = async {
            let ask = |master: Master| async move { master.insight().overview(pb::OverviewRequest {}).await };
            let overview = match self.context.node.ask_leader(ask).await {
                // The leader is of an older release.
                Err(Error::Internal { .. }) => {
                    let ask = |mut master: Master| async move {
                        master.cluster_details(pb::ClusterDetailsRequest {}).await
                    };
                    let details = self.context.node.ask_leader(ask).await?;
                    ClusterOverview::of_older_leader(&details, self.context.wall())
                }
                answer => answer?,
            };
            Ok(Measured { at: self.context.moment(), overview, ..Measured::default() })
        };
        let measured = match self.context.require_leadership() {
            Ok(_) => self.measure_as_leader().await,
            Err(_) => self.share(&self.state.fetched, fetch).await,
        };
        measured
            .map_or_else(|error| self.overview_without_leader(&error), |measured| measured.overview.clone())
    }

    pub(crate) fn count_call(&self, is_fault: bool) {
        self.state.own_traffic.count_call(is_fault);
    }

    pub(crate) fn traffic_curve(&self, is_day: bool) -> TrafficCurve {
        self.meters.traffic.lock().curve(is_day, self.context.wall())
    }

    pub(crate) fn finding_changes(&self, age: Duration) -> Vec<FindingChange> {
        let since_ms = self.context.wall().raw().saturating_sub(to_millis(age));
        self.state.history.lock().changes_since(since_ms)
    }

    /// The overview of the last second, unless servers have come or gone since. It would contradict a newer list of them.
    pub(crate) async fn measure_as_leader(&self) -> Result<Arc<Measured>> {
        self.context.require_leadership()?;
        let measured = self.share(&self.state.latest, self.measure()).await?;
        let with_space = |is_alive: bool, total_bytes: u64| {
            usize::from(is_alive) + usize::from(is_alive && total_bytes > 0)
        };
        let then: usize =
            measured.overview.chunkservers.iter().map(|it| with_space(it.alive, it.total_bytes)).sum();
        let is_outdated = self.context.soft.with(|cluster, _, now| {
            let servers =
                cluster.servers.values().map(|it| with_space(it.is_alive(now), it.space.total_bytes));
            !cluster.is_crowded() && servers.sum::<usize>() != then
        });
        if !is_outdated {
            return Ok(measured);
        }
        self.state.latest.lock().await.take_if(|latest| Arc::ptr_eq(latest, &measured));
        self.share(&self.state.latest, self.measure()).await
    }

    async fn share(
        &self,
        latest: &tokio::sync::Mutex<Option<Arc<Measured>>>,
        measure: impl Future<Output = Result<Measured>>,
    ) -> Result<Arc<Measured>> {
        // The caller ahead holds the lock for long only while it waits for a majority.
        let waiting = trace::waiting(Place::Commit);
        let mut latest = latest.lock().await;
        drop(waiting);
        match latest.clone().filter(|latest| self.context.moment().since(latest.at) < SHARED_FOR) {
            Some(shared) => Ok(shared),
            None => Ok(latest.insert(Arc::new(Box::pin(measure).await?)).clone()),
        }
    }

    /// Asks no chunkserver, and scans no chunks.
    async fn measure(&self) -> Result<Measured> {
        let reign = self.context.require_leadership()?;
        // This confirms with a majority that this master still leads.
        let details = self.admin.details_reply().await?;
        let (now, date) = (self.context.moment(), self.context.wall());
        let mut overview = ClusterOverview::from_details(&details, date);
        overview.closed = self.context.access.gate.mode() == Mode::Closed;
        overview.replication = read::settings(&self.context.view())?.replication;
        overview.lock_holders = locks::summary(&self.context.view())?.holders;
        overview.lock_waits = u32::try_from(self.locks.wait_count()).unwrap_or(u32::MAX);
        overview.coding = self.context.leader.duties().coder.totals();
        overview.tasks = self.context.leader.duties().health.list();
        {
            let traffic = self.meters.traffic.lock();
            overview.traffic = traffic.latest();
            for server in &mut overview.chunkservers {
                server.traffic = traffic.latest_of(Source::Chunkserver(ServerId::from_raw(server.id)));
            }
        }
        let mut facts = Facts { details, reign: now.since(reign.started), ..Facts::default() };
        self.add_facts_of_chunkservers(&mut overview, &mut facts, date);
        facts.idle_drains = self.state.disk_drains.lock().update(&facts.details.servers, now);
        self.add_facts_of_masters(&mut facts, now);
        facts.failing_tasks = self.context.leader.duties().health.failing();
        facts.full_quotas = self.context.list_full_quotas().len() as u64;
        facts.chunks_by_machine = self.context.leader.duties().machines.last_result();
        facts.webhooks = measure_webhooks(&self.context)?;
        let stored = events::totals(&self.context.view())?.unwrap_or_default();
        facts.checks = check_status(&self.context)?;
        self.add_facts_of_interfaces(&mut overview, &mut facts);
        let of_gateways =
            facts.doors.iter().map(|door| (format!("{} {}", door.kind, door.name), door.tasks.clone()));
        overview.server_tasks = self.meters.tasks.lock().list(of_gateways, now);
        self.add_facts_of_volumes(&mut facts, now)?;
        if facts.served_volume.is_none() {
            facts.expiry = self.state.expiry.lock().advance(&self.context.view(), date)?;
            facts.standby = crate::overview::standby_freshness(&self.context.view())?;
        }
        health_checks::judge(&mut overview, &facts);
        let changes = self.state.history.lock().update(&mut overview.findings, date);
        changes.iter().filter_map(|change| change.finding.as_ref()).for_each(log_change);
        Ok(Measured {
            at: now,
            overview,
            details: facts.details,
            checks: facts.checks,
            volumes: facts.volumes,
            webhooks: facts.webhooks,
            event_bytes: stored.watched_bytes + stored.webhook_bytes,
            expiry: facts.expiry,
            standby: facts.standby,
        })
    }

    fn add_facts_of_chunkservers(&self, overview: &mut ClusterOverview, facts: &mut Facts, date: UnixMs) {
        let alive = overview.chunkservers.iter().filter(|server| server.alive);
        let alive: Vec<ServerId> = alive.map(|server| ServerId::from_raw(server.id)).collect();
        let silent = u32::try_from(overview.chunkservers.len() - alive.len()).unwrap_or(u32::MAX);
        self.context.soft.with(|cluster, view, now| {
            let is_known = overview.chunks_unreadable.is_some() && {
                let first_count = *self.state.first_count.get_or_init(|| now);
                silent > 0 || !cluster.counted.has_doubtful_chunks(first_count, now)
            };
            facts.chunks = is_known.then(|| cluster.chunk_faults(silent, view, now));
            facts.failing_deletions =
                cluster.servers.failing_deletions(now).filter(|(_, time)| *time >= FAILING_AFTER).collect();
            let servers = alive.iter().filter_map(|id| cluster.server(*id));
            overview.replica_bytes =
                servers.map(|server| server.replica_bytes()).fold(0, u64::saturating_add);
        });
        let crashes = self.meters.crashes.lock().of_chunkservers(date);
        facts.chunkserver_crashes = crashes.iter().map(|it| (it.server, it.at_ms.len() as u64)).collect();
        let reports = self.context.access.reports.lock();
        let expiry =
            |id: &ServerId| Some((*id, UnixMs::from_raw(reports.get(id)?.0.certificate_end_ms?).since(date)));
        facts.certificates = alive.iter().filter_map(expiry).collect();
    }

    fn add_facts_of_masters(&self, facts: &mut Facts, now: Moment) {
        let Some(status) = &facts.details.status else { return };
        let reports = self.state.reports.lock();
        let overdue = reports.overdue_index(now);
        for master in &status.masters {
            let report = reports.report_of(master.id);
            let report = report.as_ref();
            let has_in_log =
                master.lag.map(|lag| self.context.node.applied_index().raw().saturating_sub(lag));
            // The lag counts entries that the leader has not applied yet, so it errs only upwards by a few.
            let lacks_entries = facts.reign >= LAG_KNOWN_AFTER
                && has_in_log.is_some_and(|index| index < overdue)
                && master.lag > Some(0);
            let faults = MasterFaults {
                is_behind: lacks_entries || report.is_some_and(|report| report.applied < overdue),
                clock_ahead_ms: self.context.node.wrong_clock_ms(MasterId::from_raw(master.id)),
                audit_lines_lost: report.map_or(0, |report| report.audit_lines_lost),
                disk_hangs_for: self.context.node.disk_hangs_for(MasterId::from_raw(master.id)),
                is_last_voter: self.context.node.is_last_voter(MasterId::from_raw(master.id)),
            };
            facts.masters.insert(master.id, faults);
            facts.master_crashes.extend(report.map(|report| (master.id, report.crashes.into())));
        }
    }

    fn add_facts_of_interfaces(&self, overview: &mut ClusterOverview, facts: &mut Facts) {
        for reporting in self.traces.reporting_interfaces() {
            let pb::DoorReport { kind, name, release, calls, errors, .. } = reporting.report.clone();
            let mut door = pb::DoorOverview::default();
            (door.kind, door.name, door.release) = (kind, name, release);
            (door.calls, door.errors, door.silent_ms) = (calls, errors, to_millis(reporting.silent));
            overview.doors.push(door);
            facts.doors.push(reporting.report);
        }
    }

    fn add_facts_of_volumes(&self, facts: &mut Facts, now: Moment) -> Result<()> {
        if let Some(own) = own_volume(&self.context.view())? {
            facts.served_volume =
                Some(ServedVolume { path: own.path.to_string(), may_serve: may_serve(&self.context) });
            return Ok(());
        }
        facts.unlisted_volumes = self.volumes.unlisted_volumes()?;
        for answer in self.volumes.volume_answers()? {
            let seen_at = *self.state.volumes_seen.lock().entry(answer.volume.group).or_insert(now);
            facts.volumes.push(HeardVolume {
                silence: answer.answered_at.map(|at| now.since(at)),
                known_for: now.since(seen_at).min(facts.reign),
                volume: answer.volume,
                overview: answer.overview,
                problem: answer.problem,
            });
        }
        if !facts.volumes.is_empty() {
            facts.earlier = self.state.history.lock().current().to_vec();
            self.meters.traffic.lock().record_volumes(health_checks::calls_at_masters(&facts.volumes), now);
        }
        Ok(())
    }

    fn overview_without_leader(&self, error: &Error) -> ClusterOverview {
        let why = format!("{} says: {error}", self.context.node.id().name());
        let (cluster, now) = (self.context.node.cluster().to_string(), self.context.wall());
        let mut overview = ClusterOverview::without_leader(cluster, &why, now);
        // The history knows when the leader was lost, and which masters are missing.
        if let Some(known) =
            self.state.history.lock().current().iter().find(|known| known.is(Light::NoLeader))
        {
            overview.findings = vec![known.clone()];
        }
        overview
    }

    fn record_master_report(&self, mut report: pb::MasterReport) {
        let (id, now) = (MasterId::from_raw(report.master), self.context.moment());
        if self.context.node.membership().iter().any(|member| member.id == id) {
            self.meters.traffic.lock().record(Source::Master(id), report.totals.unwrap_or_default(), now);
            if !report.tasks.is_empty() {
                let name = format!("master {}", id.name());
                self.meters.tasks.lock().record(name, std::mem::take(&mut report.tasks), now);
            }
            self.state.reports.lock().record(report, now);
        }
    }

    /// Keeps the curves and the history of health checks up to date until `stop`, whether anybody looks or not.
    pub(crate) async fn keep_overview(&self, stop: CancellationToken) {
        let (path, started) = (self.context.access.dir.join(FILE_NAME), self.context.moment());
        let loaded_from = path.clone();
        if let Ok(history) =
            self.context.environment.workers.run(move || HealthCheckHistory::load(&loaded_from)).await
        {
            *self.state.history.lock() = history;
        }
        self.mark_running().await;
        let tick = || async {
            let Some(outcome) = stop.run_until_cancelled(self.tick_overview(started)).await else {
                return Ok(());
            };
            let Some(unsaved) = self.state.history.lock().take_unsaved() else { return outcome };
            let path = path.clone();
            let written = self.context.environment.workers.run(move || unsaved.write(&path)).await?;
            written.inspect_err(|_| self.state.history.lock().mark_file_damaged()).map_err(Error::unavailable)
        };
        self.context
            .node
            .tasks()
            .task("overview", "keeps the health checks up to date", &stop)
            .every(PERIOD, tick)
            .await;
        if self.context.node.until_failed().now_or_never().is_none() {
            self.mark_stopped().await;
        }
    }

    async fn mark_running(&self) {
        let (path, now) = (self.context.access.dir.join(crashes::FILE_NAME), self.context.wall());
        match self.context.environment.workers.run(move || Crashes::mark_running(&path, now)).await {
            Ok(Ok(crashes)) => self.meters.crashes.lock().own = crashes,
            Ok(Err(error)) => tracing::warn!(%error, "can't count the crashes of this master"),
            Err(error) => tracing::debug!(%error, "can't count the crashes of this master"),
        }
    }

    async fn mark_stopped(&self) {
        let path = self.context.access.dir.join(crashes::FILE_NAME);
        let removal = self.context.environment.workers.run(move || std::fs::remove_file(path));
        if !matches!(tokio::time::timeout(MARK_STOPPED_TIMEOUT, removal).await, Ok(Ok(Ok(())))) {
            tracing::debug!("can't record the clean stop: it will count as a crash");
        }
    }

    async fn tick_overview(&self, started: Moment) -> Result<()> {
        let (now, applied) = (self.context.moment(), self.context.node.applied_index().raw());
        let lost_lines = crate::audit::lost_lines();
        let audit_lines_lost = {
            let mut reports = self.state.reports.lock();
            reports.tick(applied, now);
            reports.recent_audit_losses(lost_lines, now)
        };
        let totals = Some(self.state.own_traffic.totals());
        let crashes = self.meters.crashes.lock().own.count(self.context.wall());
        let master = self.context.node.id().raw();
        let tasks = self.context.node.tasks().list();
        let own = pb::MasterReport { master, totals, applied, audit_lines_lost, crashes, tasks };
        self.record_master_report(own.clone());
        self.meters.traffic.lock().sample(now, self.context.wall());
        let outcome = match self.context.require_leadership() {
            Ok(_) => self.measure_as_leader().await.map(drop),
            Err(_) => self.exchange_with_leader(own).await,
        };
        if let Err(error) = &outcome
            && self.context.moment().since(self.context.fresh_at().unwrap_or(started)) >= LEADERLESS_AFTER
        {
            let why = self.context.node.explain_lack_of_leader(error).await;
            let mut findings =
                ClusterOverview::without_leader(String::new(), &why, UnixMs::default()).findings;
            findings.iter_mut().for_each(|finding| finding.since_ms = 0);
            self.state.history.lock().update(&mut findings, self.context.wall());
        }
        outcome
    }

    async fn exchange_with_leader(&self, own: pb::MasterReport) -> Result<()> {
        let own = &own;
        let ask = |master: Master| async move { master.insight().exchange(own.clone()).await };
        let mut reply = match self.context.node.ask_leader(ask).await {
            // An older leader has no health checks, but it is there.
            Err(Error::Internal { .. }) => pb::ExchangeReply::default(),
            reply => reply?,
        };
        self.meters.crashes.lock().adopt(reply.crashes);
        for report in reply.masters.into_iter().filter(|report| report.master != own.master) {
            self.record_master_report(report);
        }
        self.state.history.lock().update(&mut reply.findings, self.context.wall());
        Ok(())
    }
}

fn log_change(finding: &Finding) {
    let Finding { light, subject, text, .. } = finding;
    match finding.color() {
        Color::Green => tracing::info!(light, subject, "health check passes again"),
        color @ (Color::Grey | Color::Yellow | Color::Red) => {
            tracing::info!(light, subject, color = color.name(), text, "health check failed")
        }
    }
}
