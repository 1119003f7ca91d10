//! One run, from its seed to its report. Each process does only one run, because the standard library and
//! tokio keep state per process, which would make runs differ.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::thread::JoinHandle;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use gfs_jepsen::{Validity, name_of_this_process, remove_leftovers};
use gfs_proto::fault;
use mad_turmoil::time::SimClocksGuard;
use serde::{Deserialize, Serialize};
use turmoil::{Builder, Sim};

use crate::clients::{Phase, Stage, verdicts};
use crate::counts::{self, Counts};
use crate::disk_errors;
use crate::environment;
use crate::fail_points;
use crate::forms::Conversions;
use crate::hosts::Servers;
use crate::invariants::Probe;
use crate::leases::Leases;
use crate::nemesis::Nemesis;
use crate::plan::Plan;
use crate::startup::ClientNet;
use crate::trace::{Trace, panics};

/// How often all states are checked.
const PROBE_PERIOD: Duration = Duration::from_millis(500);
/// Maximum simulated time of a run in addition to the clients' time.
const EXTRA_TIME_MAX: Duration = Duration::from_secs(900);
/// Simulated time after the last check of the files, in which the masters apply the last log entries.
const LAST_TIME: Duration = Duration::from_secs(2);
/// Maximum number of messages queued at a socket.
const TCP_CAPACITY: usize = 65_536;
/// The file system for the masters' databases, and the prefix of their directories.
const MEMORY: &str = "/dev/shm";
const DATA: &str = "gfs-sim-";
/// Maximum length of each list in a report: violations, doubts and notes.
const LINES_MAX: usize = 100;
/// Stack of the thread that runs all hosts.
const STACK_BYTES: usize = 64 << 20;

/// The result of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    /// The current commit. Only sweeps set it.
    pub(crate) commit: String,
    /// Simulated time in which clients worked.
    pub(crate) time_ms: u64,
    pub(crate) good: bool,
    pub(crate) simulated_ms: u64,
    pub(crate) real_ms: u64,
    pub(crate) acknowledged: u64,
    pub(crate) failed: u64,
    pub(crate) unknown: u64,
    pub(crate) snapshots: u64,
    /// Volumes that were made and removed while faults happened.
    pub(crate) volumes_removed: u64,
    pub(crate) conversions: Conversions,
    pub(crate) probes: u64,
    pub(crate) faults: BTreeMap<String, u64>,
    /// How often each fail point was passed, and how often it triggered.
    pub(crate) points: BTreeMap<String, (u64, u64)>,
    /// Hash of the trace and the histories.
    pub(crate) hash: String,
    pub(crate) findings: Vec<String>,
    pub(crate) doubts: Vec<String>,
    pub(crate) notes: Vec<String>,
}

impl Report {
    /// Whether the only complaint is that a workload had no success while the faults lasted.
    pub(crate) fn lacks_only_load(&self) -> bool {
        self.findings.is_empty()
            && !self.doubts.is_empty()
            && self.doubts.iter().all(|doubt| doubt.ends_with(" was acknowledged"))
    }

    /// Truncates long lists, and says by how much.
    fn shorten(&mut self) {
        for lines in [&mut self.findings, &mut self.doubts, &mut self.notes] {
            let left_off = lines.len().saturating_sub(LINES_MAX);
            if left_off > 0 {
                lines.truncate(LINES_MAX);
                lines.push(format!("and {left_off} more"));
            }
        }
    }
}

/// Runs a plan in `directory`, which keeps trace and histories.
pub(crate) fn run(plan: Plan, directory: PathBuf, filter: &str) -> Result<Report> {
    let leases = Leases::default();
    let trace = Trace::start(&directory.join("trace.log"), filter, leases.clone())?;
    let runner = start_seeded_thread(plan.seed, move || run_here(plan, &directory, &trace, &leases))?;
    runner.join().unwrap_or_else(|_| {
        let findings = panics().into_iter().map(|panic| format!("panic: {panic}")).collect();
        Ok(Report { findings, ..Report::default() })
    })
}

/// Counts the costs of a create with this many groups.
pub(crate) fn count(groups: usize) -> Result<Counts> {
    let plan = Plan::for_counts(groups);
    let runner = start_seeded_thread(plan.seed, move || counts::count(plan, &std::env::temp_dir()))?;
    runner.join().map_err(|_| anyhow::anyhow!("the simulation panicked"))?
}

/// Uses a new thread, because the thread-local state of this thread may already be seeded.
fn start_seeded_thread<T: Send + 'static>(
    seed: u64,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>> {
    mad_turmoil::rand::set_rng(<rand::rngs::StdRng as rand::SeedableRng>::seed_from_u64(seed));
    Ok(std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        let _clocks = SimClocksGuard::init();
        work()
    })?)
}

struct Run<'a> {
    sim: Sim<'a>,
    plan: Rc<Plan>,
    servers: Servers,
    stage: Rc<Stage>,
    nemesis: Nemesis,
    probe: Probe,
}

fn run_here(plan: Plan, directory: &Path, trace: &Trace, leases: &Leases) -> Result<Report> {
    let started = uptime_ms();
    let plan = Rc::new(plan);
    trace.note(&format!("{plan:?}"));
    fail_points::simulate();
    let data = data_directory(directory)?;
    let mut run = prepare(&plan, data.path(), directory, trace);
    let broken = run.go().err().map(|error| format!("the simulation failed: {error:#}"));
    let report = run.report(trace, leases);
    drop(run);
    fail_points::end();
    let mut report = report?;
    if let Some(broken) = broken {
        report.findings.push(broken);
    }
    report.good = report.findings.is_empty() && report.doubts.is_empty();
    report.real_ms = uptime_ms().saturating_sub(started);
    Ok(report)
}

/// Creates the directory for the masters' databases, in memory if possible. The name contains the process id,
/// so that it is free at the first attempt. A second attempt would change the run's later random choices.
pub(crate) fn data_directory(beside: &Path) -> Result<tempfile::TempDir> {
    let memory = Path::new(MEMORY);
    let parent = if memory.is_dir() { memory } else { beside };
    Ok(tempfile::Builder::new().prefix(&name_of_this_process(DATA)).tempdir_in(parent)?)
}

/// Deletes databases left in memory by killed runs.
pub(crate) fn remove_dead_data() -> Result<()> {
    let memory = Path::new(MEMORY);
    if memory.is_dir() { remove_leftovers(memory, DATA) } else { Ok(()) }
}

/// A simulation with the hosts of all servers.
pub(crate) fn start_hosts<'a>(plan: &Rc<Plan>, data: &Path) -> (Sim<'a>, Servers) {
    let mut sim = Builder::new()
        .rng_seed(plan.seed)
        .tick_duration(plan.tick)
        .epoch(UNIX_EPOCH)
        .simulation_duration(plan.time + EXTRA_TIME_MAX)
        .min_message_latency(plan.latency.0)
        .max_message_latency(plan.latency.1)
        .tcp_capacity(TCP_CAPACITY)
        .build();
    let servers = Servers::new(plan, data);
    for server in servers.all.values() {
        let server = server.clone();
        let servers = servers.clone();
        sim.host(server.name.clone(), move || {
            let server = server.clone();
            let servers = servers.clone();
            async move {
                server.run(servers).await;
                Ok(())
            }
        });
    }
    (sim, servers)
}

fn prepare<'a>(plan: &Rc<Plan>, data: &Path, directory: &Path, trace: &Trace) -> Run<'a> {
    let (mut sim, servers) = start_hosts(plan, data);
    let net = ClientNet::new(environment::environment(plan, plan.seed ^ 0xC11E, 0, &Default::default()));
    let stage = Stage::new(&net, &servers, directory);
    let hosts = plan.client_hosts as u64;
    let mut names = Vec::new();
    for host in 0..hosts {
        let stage = stage.clone();
        let clients = plan.clients;
        let name = format!("client-{}", host + 1);
        names.push(name.clone());
        sim.client(name, async move {
            stage.client_host(host, hosts, clients).await;
            Ok(())
        });
    }
    let copier = stage.clone();
    names.push("client-snapshot".to_owned());
    sim.client("client-snapshot", async move {
        copier.snapshot_client().await;
        Ok(())
    });
    if plan.volumes.is_some() {
        let operator = stage.clone();
        names.push("client-operator".to_owned());
        sim.client("client-operator", async move {
            operator.volume_operator().await;
            Ok(())
        });
    }
    if let Some(code) = plan.code {
        let owner = stage.clone();
        names.push("client-cold".to_owned());
        sim.client("client-cold", async move {
            owner.cold_client(code).await;
            Ok(())
        });
    }
    let judge = stage.clone();
    sim.client("judge", async move {
        judge.judge().await;
        Ok(())
    });
    let nemesis = Nemesis::new(plan, &servers, &names, trace);
    Run { sim, plan: plan.clone(), servers, stage, nemesis, probe: Probe::default() }
}

impl Run<'_> {
    fn go(&mut self) -> Result<()> {
        let mut raging_since = None;
        let mut next_probe = Duration::ZERO;
        let mut done_at = None;
        self.nemesis.begin(&self.sim)?;
        loop {
            self.sim.step().map_err(|error| anyhow::anyhow!("{error}"))?;
            let now = self.sim.elapsed();
            let phase = self.stage.phase.get();
            if phase == Phase::Rage {
                let since = *raging_since.get_or_insert(now);
                if now >= since + self.plan.time {
                    self.nemesis.heal(&mut self.sim)?;
                    self.stage.stop()?;
                }
            }
            self.nemesis.act(&mut self.sim, phase)?;
            self.probe.forms.is_counting = phase == Phase::Rage;
            self.probe.check_step(&self.servers);
            if now >= next_probe {
                next_probe = now + PROBE_PERIOD;
                self.probe.check_states(&self.servers, now);
                self.nemesis.look_at_disks(&self.sim);
            }
            if !panics().is_empty() || !self.probe.findings.is_empty() {
                return Ok(());
            }
            if phase == Phase::Done && now >= *done_at.get_or_insert(now) + LAST_TIME {
                self.probe.check_end(&self.servers, now);
                return Ok(());
            }
        }
    }

    fn report(&mut self, trace: &Trace, leases: &Leases) -> Result<Report> {
        let mut report = Report {
            seed: self.plan.seed,
            time_ms: u64::try_from(self.plan.time.as_millis())?,
            simulated_ms: u64::try_from(self.sim.elapsed().as_millis())?,
            snapshots: self.stage.snapshots_made.get(),
            volumes_removed: self.stage.volumes_removed.get(),
            conversions: self.probe.forms.conversions,
            probes: self.probe.checks,
            faults: self.nemesis.counts.clone(),
            points: fault::counts()
                .into_iter()
                .map(|(point, count)| (point.to_owned(), (count.passed, count.struck)))
                .collect(),
            findings: self.stage.findings.take(),
            doubts: self.stage.doubts.take(),
            notes: self.stage.notes.take(),
            ..Report::default()
        };
        report.findings.extend(panics().into_iter().map(|panic| format!("panic: {panic}")));
        report.findings.append(&mut self.probe.findings);
        report.findings.append(&mut self.nemesis.wrong_exits);
        if self.plan.has_disk_errors() {
            report
                .findings
                .extend(self.servers.all.values().flat_map(|server| disk_errors::failed_disks(server)));
            report.faults.extend(disk_errors::count_failures(self.servers.all.values()));
        }
        report.notes.append(&mut self.nemesis.allowed_exits);
        for (group, count) in &self.probe.kept_replicas.deleted {
            report.notes.push(format!("{count} replicas of {group} were deleted when it did not need them"));
        }
        let ended = self.stage.phase.get() == Phase::Done;
        for (name, verdict) in verdicts(&self.stage, leases).context("the histories can't be judged")? {
            report.acknowledged += verdict.ok;
            report.failed += verdict.failed;
            report.unknown += verdict.unknown;
            let hash = serde_json::to_string(&verdict)?;
            trace.note(&format!("{name}: {hash}"));
            report.findings.extend(verdict.findings.iter().map(|violation| format!("{name}: {violation}")));
            if ended || verdict.validity == Validity::Bad {
                report.doubts.extend(verdict.doubts.iter().map(|doubt| format!("{name}: {doubt}")));
            }
        }
        let least = self.plan.time.as_secs();
        if ended && report.acknowledged < least {
            let acknowledged = report.acknowledged;
            report.doubts.push(format!("too little load: {acknowledged} acknowledged, {least} needed"));
        }
        if ended && self.probe.last_round.is_none() {
            report
                .notes
                .push("the masters never compared all their rows: one of them was always silent".to_owned());
        }
        report.notes.extend(trace.errors().into_iter().take(20).map(|line| format!("logged: {line}")));
        report.shorten();
        report.hash = trace.hash();
        Ok(report)
    }
}

/// Real time since the start of this machine. The clocks of this process show simulated time only.
pub(crate) fn uptime_ms() -> u64 {
    let text = std::fs::read_to_string("/proc/uptime").unwrap_or_default();
    let seconds: f64 = text.split(' ').next().and_then(|text| text.parse().ok()).unwrap_or(0.0);
    Duration::try_from_secs_f64(seconds).map_or(0, |uptime| u64::try_from(uptime.as_millis()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lack_of_load_excuses_nothing_else() {
        let idle = || vec!["cells: no write was acknowledged".to_owned()];
        let other = || vec!["the run was aborted".to_owned()];
        assert!(Report { doubts: idle(), ..Report::default() }.lacks_only_load());
        assert!(!Report { doubts: idle(), findings: other(), ..Report::default() }.lacks_only_load());
        assert!(!Report { doubts: [idle(), other()].concat(), ..Report::default() }.lacks_only_load());
        assert!(!Report::default().lacks_only_load());
    }

    #[test]
    fn a_long_report_is_truncated_with_a_count() {
        let doubts: Vec<String> = (0..LINES_MAX + 7).map(|number| number.to_string()).collect();
        let mut report = Report { doubts, ..Report::default() };
        report.shorten();
        assert_eq!(report.doubts.len(), LINES_MAX + 1);
        assert_eq!(report.doubts[LINES_MAX], "and 7 more");
        assert!(report.findings.is_empty(), "shortening adds nothing to empty lists");
    }
}
