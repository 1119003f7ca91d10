//! The cluster of a sweep: servers built with fail points, each controlled by a file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_proto::fault::{self, Count};
use gfs_tests::{Cluster, Loopback, Role, Shape};
use rand::seq::IndexedRandom;

use crate::hosts::injected_faults::Inside;

/// Constants that are smaller than usual, so that a short run includes rare events: checkpoints of the
/// masters, a checkpoint sent to a master that was away, a full log of a chunkserver, extended leases and
/// expired sessions.
const TUNED: &str =
    "checkpoint_every=100,log_keep=30,segment_bytes=524288,extend_below_ms=59000,session_s=5,compare_ms=2000";
/// How long a master must be away to need a checkpoint.
const ABSENCE: Duration = Duration::from_millis(2500);
/// How long a chunkserver must be silent to be excluded: masters count it as dead after 3 s.
const SILENCE: Duration = Duration::from_millis(3500);
/// How long servers take to read the file that arms their fail points.
const ARMING: Duration = Duration::from_millis(100);
/// Makes a secondary fall behind: it delays mutations until the primary is lost and replaced, which takes
/// three seconds.
const SLOW: &str = "replica::apply_received=sleep(4500)*20";
/// How long mutations queue up at the slow secondary before another chunkserver is killed.
const PILED_UP: Duration = Duration::from_millis(400);
/// Time between killing the followers and killing the leader. Meanwhile the leader logs commands that no
/// follower gets.
const UNHEARD: Duration = Duration::from_millis(300);

/// An event that makes servers pass a fail point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Provocation {
    /// No event: the load alone makes servers pass the fail point.
    None,
    /// A chunkserver restarts, perhaps with an empty directory.
    Start { emptied: bool },
    /// A chunkserver dies. The other chunkservers get new grants and new replicas.
    Loss,
    /// The leader restarts.
    Election,
    /// A follower is away until it needs a checkpoint.
    Absence,
    /// The primary dies while one secondary lacks mutations that the other secondary has.
    Behind,
    /// A chunkserver is paused until other chunkservers have new grants that exclude it, and then resumes.
    Silence,
    /// The leader dies with log entries that no other master has, and returns when another leads.
    Overwrite,
}

/// The event for each fail point, selected by the beginning of the fail point's name. The first match counts.
const PROVOCATIONS: [(&str, Provocation); 27] = [
    ("store::identity", Provocation::Start { emptied: true }),
    ("store::segment", Provocation::Start { emptied: true }),
    ("store::recover", Provocation::Start { emptied: false }),
    ("store::table", Provocation::Start { emptied: false }),
    ("heartbeat::before_register", Provocation::Start { emptied: false }),
    ("heartbeat::registered", Provocation::Start { emptied: false }),
    ("registry::registered", Provocation::Start { emptied: false }),
    ("reconcile", Provocation::Loss),
    ("store::adopt::before_sync", Provocation::Behind),
    ("store::adopt", Provocation::Loss),
    ("store::version", Provocation::Loss),
    ("store::emptied", Provocation::Loss),
    ("grant::before_exclude", Provocation::Silence),
    ("grant", Provocation::Loss),
    ("replica::excluded", Provocation::Silence),
    ("replica::fetch", Provocation::Loss),
    ("replica::before_outcome", Provocation::Loss),
    ("replica::before_activate", Provocation::Loss),
    ("raft::log::before_vote", Provocation::Election),
    ("raft::log::vote_saved", Provocation::Election),
    ("raft::log::before_truncate", Provocation::Overwrite),
    ("raft::rpc::vote_received", Provocation::Election),
    ("raft::rpc::before_vote_reply", Provocation::Election),
    ("raft::install", Provocation::Absence),
    ("raft::transfer", Provocation::Absence),
    ("raft::checkpoint::renamed", Provocation::Absence),
    ("raft::rpc::before_install_reply", Provocation::Absence),
];

impl Provocation {
    fn of(point: &str) -> Self {
        let known = PROVOCATIONS.iter().find(|(start, _)| point.starts_with(start));
        known.map_or(Self::None, |(_, provocation)| *provocation)
    }
}

/// The cluster and its fail points.
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    /// The files that control the fail points and return their counts.
    faults: Inside,
    kept: PathBuf,
}

impl Stage {
    pub(super) async fn start() -> Result<Self> {
        let faults = Inside::new()?;
        let hosts = faults.hosts(Arc::new(Loopback), TUNED);
        let trash = Duration::from_millis(500);
        let shape = Shape { masters: 3, chunkservers: 4, trash, ..Shape::default() };
        let mut cluster = Cluster::start_on(shape, hosts).await?;
        // Only panics are reported: errors and ended servers are expected here.
        cluster.judge_elsewhere();
        cluster.expect_ends();
        let kept = cluster.keep();
        Ok(Self { cluster, faults, kept })
    }

    pub(super) fn directory(&self) -> PathBuf {
        self.kept.clone()
    }

    fn role(point: &str) -> Role {
        match point.split("::").next() {
            Some("raft" | "grant" | "leader" | "registry") => Role::Master,
            _ => Role::Chunkserver,
        }
    }

    /// The server on which a fail point is armed at first. If it doesn't trigger there, it is armed on all
    /// servers of the same role.
    pub(super) async fn victim(&self, point: &str) -> Result<String> {
        let role = Self::role(point);
        if Provocation::of(point) == (Provocation::Start { emptied: true }) {
            // Always empties the same server, because the replicas that it lost last time may not be restored
            // yet.
            return self.cluster.names(role).pop().with_context(|| format!("the cluster has no {role:?}"));
        }
        if role == Role::Chunkserver {
            return self
                .cluster
                .names(role)
                .choose(&mut rand::rng())
                .cloned()
                .context("the cluster has no chunkserver");
        }
        let leader = self.cluster.leader().await?;
        let follows = [
            "raft::rpc",
            "raft::install",
            "raft::transfer::received",
            "raft::log::before_vote",
            "raft::log::vote_saved",
        ];
        if follows.iter().any(|part| point.starts_with(part)) {
            return self
                .cluster
                .names(role)
                .into_iter()
                .find(|name| *name != leader)
                .context("the cluster has no follower");
        }
        Ok(leader)
    }

    /// Arms a fail point in the victim, or without a victim in all servers that have this fail point. Fail
    /// points of clients are armed in this process.
    pub(super) fn arm(&self, line: &str, victim: Option<&str>) -> Result<()> {
        if line.starts_with("client::") {
            return Ok(fault::arm(line)?);
        }
        match victim {
            Some(name) => self.faults.arm(name, line),
            None => {
                self.cluster.names(Self::role(line)).iter().try_for_each(|name| self.faults.arm(name, line))
            }
        }
    }

    /// Disarms all fail points.
    pub(super) fn disarm(&self) -> Result<()> {
        fault::arm("")?;
        self.names().iter().try_for_each(|name| self.faults.arm(name, ""))
    }

    fn names(&self) -> Vec<String> {
        [Role::Master, Role::Chunkserver].into_iter().flat_map(|role| self.cluster.names(role)).collect()
    }

    /// How often a fail point was passed and has triggered so far, in all servers and in this process.
    pub(super) fn count(&self, point: &str) -> Count {
        let mut sum = fault::counts().get(point).copied().unwrap_or_default();
        for name in self.names() {
            let here = self.count_in(&name, point, |_| true);
            sum = Count { passed: sum.passed + here.passed, struck: sum.struck + here.struck };
        }
        sum
    }

    /// Like [`Stage::count`], but for one server and the wanted process ids.
    fn count_in(&self, name: &str, point: &str, wanted: impl Fn(u32) -> bool) -> Count {
        let mut sum = Count::default();
        let files = std::fs::read_dir(self.faults.directory()).into_iter().flatten().flatten();
        // The counts of each process are in a file `name.PID`.
        let is_count = |file: &str| {
            file.rsplit_once('.').is_some_and(|(server, id)| server == name && id.parse().is_ok_and(&wanted))
        };
        for file in files.filter(|file| file.file_name().to_str().is_some_and(is_count)) {
            let text = std::fs::read_to_string(file.path()).unwrap_or_default();
            for line in text.lines() {
                let mut words = line.split(' ');
                if words.next() == Some(point) {
                    let mut number = || words.next().and_then(|word| word.parse::<u64>().ok()).unwrap_or(0);
                    sum.passed += number();
                    sum.struck += number();
                }
            }
        }
        sum
    }

    /// Causes the event that leads to a fail point. `line` arms the victim's fail points. If a server must be
    /// brought back later, returns its name and the time until then.
    pub(super) async fn provoke(
        &mut self,
        point: &str,
        victim: &str,
        line: &str,
    ) -> Result<Option<(String, Duration)>> {
        match Provocation::of(point) {
            Provocation::None => Ok(None),
            Provocation::Start { emptied } => {
                let name = self.chunkserver(point, victim)?;
                self.cluster.kill(&name)?;
                if emptied {
                    std::fs::remove_dir_all(self.cluster.data_of(&name))?;
                }
                self.cluster.restart(&name)?;
                Ok(None)
            }
            Provocation::Loss => {
                let name = self.other(Role::Chunkserver, victim)?;
                self.cluster.kill(&name)?;
                Ok(None)
            }
            Provocation::Election => {
                let leader = self.cluster.leader().await?;
                self.cluster.kill(&leader)?;
                self.cluster.restart(&leader)?;
                Ok(None)
            }
            Provocation::Absence => {
                let leader = self.cluster.leader().await?;
                let name = self.other(Role::Master, &leader)?;
                self.cluster.kill(&name)?;
                Ok(Some((name, ABSENCE)))
            }
            Provocation::Behind => {
                self.arm(&format!("{line};{SLOW}"), Some(victim))?;
                tokio::time::sleep(PILED_UP).await;
                let name = self.other(Role::Chunkserver, victim)?;
                self.cluster.kill(&name)?;
                Ok(None)
            }
            Provocation::Silence => {
                let name = self.chunkserver(point, victim)?;
                // Before it is paused, the server must have read the file that arms its fail points.
                tokio::time::sleep(ARMING).await;
                // The server may already be dead, if the fail point triggered early.
                Ok(self.cluster.pause(&name).is_ok().then_some((name, SILENCE)))
            }
            Provocation::Overwrite => {
                let followers: Vec<String> =
                    self.cluster.names(Role::Master).into_iter().filter(|name| name != victim).collect();
                // The followers are killed, not paused: paused followers would later read the entries that
                // the leader has sent.
                for name in &followers {
                    self.cluster.kill(name)?;
                }
                tokio::time::sleep(UNHEARD).await;
                self.cluster.kill(victim)?;
                for name in &followers {
                    self.cluster.restart(name)?;
                }
                // Wait for another leader. Otherwise the old one would lead again, with the entries that only
                // its log has.
                self.cluster.leader().await?;
                self.cluster.restart(victim)?;
                Ok(None)
            }
        }
    }

    /// Resumes or restarts a server.
    pub(super) fn bring_back(&mut self, name: &str) -> Result<()> {
        match self.cluster.process_id(name) {
            Some(_) => self.cluster.resume(name),
            None => self.cluster.restart(name),
        }
    }

    /// The victim if it is a chunkserver, else any chunkserver.
    fn chunkserver(&self, point: &str, victim: &str) -> Result<String> {
        if Self::role(point) == Role::Chunkserver {
            return Ok(victim.to_owned());
        }
        self.other(Role::Chunkserver, victim)
    }

    fn other(&self, role: Role, victim: &str) -> Result<String> {
        let others: Vec<String> =
            self.cluster.names(role).into_iter().filter(|name| name != victim).collect();
        others.choose(&mut rand::rng()).cloned().with_context(|| format!("the cluster has no other {role:?}"))
    }

    /// Kills the chunkservers in which a fail point has triggered, because only a new process uses a failed
    /// disk again.
    pub(super) fn bury(&mut self, point: &str) -> Result<()> {
        for name in self.cluster.names(Role::Chunkserver) {
            let lives = self.cluster.process_id(&name);
            if self.count_in(&name, point, |id| Some(id) == lives).struck > 0 {
                self.cluster.kill(&name)?;
            }
        }
        Ok(())
    }

    /// Restarts every server that died.
    pub(super) fn revive(&mut self) -> Result<()> {
        let dead: BTreeSet<String> = self
            .names()
            .into_iter()
            .filter(|name| self.cluster.process_id(name).is_some_and(is_dead))
            .collect();
        for name in &dead {
            // `kill` records that the process has ended.
            self.cluster.kill(name)?;
        }
        self.cluster.restart_all()
    }
}

/// Whether a child process has ended and wasn't waited for.
fn is_dead(id: u32) -> bool {
    let stat =
        std::fs::read_to_string(Path::new("/proc").join(id.to_string()).join("stat")).unwrap_or_default();
    stat.rsplit(')').next().is_none_or(|rest| rest.trim_start().starts_with('Z') || rest.is_empty())
}
