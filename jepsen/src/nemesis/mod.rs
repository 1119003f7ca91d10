//! The faults. Each fault is a function that breaks something, waits, and repairs the damage. Each has a line
//! in [`FAULTS`].
//!
//! Each group of related faults is a file with more functions of [`Nemesis`].
//!
//! May use: `all_files`, `history`, `hosts`, `interfaces`.

mod access;
mod clock;
mod directory;
mod disk;
mod fault_counts;
mod holder;
mod master_log;
mod member;
mod metadata_rot;
mod net;
mod overload;
mod process;
mod rot;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use gfs_tests::{Cluster, ROOT_GROUP, Role};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::runtime::Handle;

use crate::all_files::wait_for_each_group;
use crate::history::recorder::Recorder;
use crate::hosts::injected_faults::Inside;
use crate::hosts::{Needs, Network};
use crate::interfaces::Interfaces;
use crate::interfaces::holders::Holders;

pub(crate) use fault_counts::{FaultCounts, STRUCK};
pub(crate) use rot::{Corruption, Fate, chunk_file};

/// A kind of fault.
pub struct Fault {
    /// Name of the fault on the command line.
    pub name: &'static str,
    /// What the fault requires.
    pub needs: Needs,
    /// Number of chunkservers in the clusters that this fault strikes.
    pub(crate) chunkservers: usize,
    /// Whether the fault is worse than the product promises to survive. Such a fault shows that the checkers
    /// detect damage. It strikes only if a user names it.
    pub beyond_promise: bool,
    strike: Strike,
}

/// Number of chunkservers in most clusters.
pub(crate) const CHUNKSERVERS: usize = 4;

type Strike = for<'a> fn(&'a mut Nemesis<'_>) -> LocalBoxFuture<'a, Result<()>>;

const fn needing(name: &'static str, needs: Needs, strike: Strike) -> Fault {
    Fault { name, needs, chunkservers: CHUNKSERVERS, beyond_promise: false, strike }
}

const fn fault(name: &'static str, strike: Strike) -> Fault {
    needing(name, Needs::Nothing, strike)
}

const fn network_fault(name: &'static str, strike: Strike) -> Fault {
    needing(name, Needs::Network, strike)
}

const fn disk_fault(name: &'static str, strike: Strike) -> Fault {
    needing(name, Needs::Disks, strike)
}

const fn chunk_fault(name: &'static str, strike: Strike) -> Fault {
    needing(name, Needs::Chunks, strike)
}

const fn inside_fault(name: &'static str, strike: Strike) -> Fault {
    needing(name, Needs::Inside, strike)
}

const fn holder_fault(name: &'static str, strike: Strike) -> Fault {
    needing(name, Needs::Holders, strike)
}

/// A fault for a cluster of three chunkservers, where each has a replica of every chunk.
const fn small_cluster_fault(name: &'static str, strike: Strike) -> Fault {
    Fault { chunkservers: 3, ..fault(name, strike) }
}

const fn beyond_promise(fault: Fault) -> Fault {
    Fault { beyond_promise: true, ..fault }
}

/// Every fault.
pub const FAULTS: &[Fault] = &[
    fault("kill", |nemesis| nemesis.kill(Role::Chunkserver).boxed_local()),
    fault("pause", |nemesis| nemesis.pause(Role::Chunkserver).boxed_local()),
    fault("leader", |nemesis| nemesis.kill_leader().boxed_local()),
    fault("leader-pause", |nemesis| nemesis.pause_leader().boxed_local()),
    fault("master", |nemesis| nemesis.kill(Role::Master).boxed_local()),
    fault("restart", |nemesis| nemesis.restart_everything().boxed_local()),
    fault("rolling", |nemesis| nemesis.restart_in_turn().boxed_local()),
    fault("storm", |nemesis| nemesis.restart_again_and_again().boxed_local()),
    fault("startup", |nemesis| nemesis.kill_while_it_starts().boxed_local()),
    disk_fault("power", |nemesis| nemesis.cut_power().boxed_local()),
    disk_fault("power-one", |nemesis| nemesis.cut_power_of_one().boxed_local()),
    disk_fault("disk-dead", |nemesis| nemesis.kill_disk().boxed_local()),
    disk_fault("disk-full", |nemesis| nemesis.fill_disk().boxed_local()),
    chunk_fault("bit-rot", |nemesis| nemesis.rot().boxed_local()),
    chunk_fault("log-damage", |nemesis| nemesis.damage_log().boxed_local()),
    fault("table-damage", |nemesis| nemesis.damage_table().boxed_local()),
    fault("master-log-damage", |nemesis| nemesis.damage_master_log().boxed_local()),
    needing("sync-slow", Needs::Compiler, |nemesis| nemesis.slow_syncs().boxed_local()),
    inside_fault("disk-slow", |nemesis| nemesis.slow_disk().boxed_local()),
    fault("disk-lost", |nemesis| nemesis.lose_directory().boxed_local()),
    fault("disk-swapped", |nemesis| nemesis.swap_directories().boxed_local()),
    fault("disk-cloned", |nemesis| nemesis.clone_directory().boxed_local()),
    small_cluster_fault("last-lost", |nemesis| nemesis.lose_last_server().boxed_local()),
    inside_fault("clock-jump", |nemesis| nemesis.jump_clock().boxed_local()),
    inside_fault("clock-drift", |nemesis| nemesis.drift_clocks().boxed_local()),
    fault("join-master", |nemesis| nemesis.join(Role::Master).boxed_local()),
    fault("join-shadow", |nemesis| nemesis.join(Role::Shadow).boxed_local()),
    fault("access", |nemesis| nemesis.change_access().boxed_local()),
    fault("replace", |nemesis| nemesis.replace().boxed_local()),
    network_fault("cut", |nemesis| nemesis.cut(Role::Chunkserver).boxed_local()),
    network_fault("cut-leader", |nemesis| nemesis.cut_leader().boxed_local()),
    network_fault("cut-master", |nemesis| nemesis.cut(Role::Master).boxed_local()),
    network_fault("halves", |nemesis| nemesis.cut_in_two(true).boxed_local()),
    network_fault("minority", |nemesis| nemesis.cut_in_two(false).boxed_local()),
    network_fault("bridge", |nemesis| nemesis.cut_to_a_bridge().boxed_local()),
    network_fault("ring", |nemesis| nemesis.cut_to_a_ring().boxed_local()),
    network_fault("deaf", |nemesis| nemesis.cut_one_way(false).boxed_local()),
    network_fault("mute", |nemesis| nemesis.cut_one_way(true).boxed_local()),
    network_fault("cut-clients", |nemesis| nemesis.cut_clients().boxed_local()),
    network_fault("cut-data", |nemesis| nemesis.cut_data().boxed_local()),
    network_fault("cut-heartbeats", |nemesis| nemesis.cut_heartbeats().boxed_local()),
    network_fault("cut-servers", |nemesis| nemesis.cut_from_servers().boxed_local()),
    network_fault("cut-groups", |nemesis| nemesis.cut_between_groups().boxed_local()),
    network_fault("flap", |nemesis| nemesis.flap().boxed_local()),
    network_fault("delay", |nemesis| nemesis.delay().boxed_local()),
    network_fault("loss", |nemesis| nemesis.lose().boxed_local()),
    network_fault("reorder", |nemesis| nemesis.reorder().boxed_local()),
    network_fault("duplicate", |nemesis| nemesis.duplicate().boxed_local()),
    network_fault("corrupt", |nemesis| nemesis.corrupt().boxed_local()),
    network_fault("forge", |nemesis| nemesis.forge().boxed_local()),
    network_fault("overload", |nemesis| nemesis.overload_links().boxed_local()),
    inside_fault("disk-overload", |nemesis| nemesis.overload_disks().boxed_local()),
    network_fault("slow", |nemesis| nemesis.slow().boxed_local()),
    needing("mount-pause", Needs::Mounts, |nemesis| nemesis.pause_mount().boxed_local()),
    needing("mount-hold", Needs::MountHosts, |nemesis| nemesis.hold_mount().boxed_local()),
    holder_fault("holder-cut-10s", |nemesis| nemesis.cut_holder(holder::SHORT_SILENCE).boxed_local()),
    holder_fault("holder-cut-60s", |nemesis| nemesis.cut_holder(holder::LONG_SILENCE).boxed_local()),
    holder_fault("holder-freeze-60s", |nemesis| nemesis.freeze_holder(holder::LONG_SILENCE).boxed_local()),
    beyond_promise(inside_fault("clock-beyond", |nemesis| nemesis.slow_clocks().boxed_local())),
];

const NO_INSIDE: &str = "the fault needs servers built with the feature `faults`";
/// How long the cluster may take to restore every replica while no fault is active.
const WHOLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time between two faults.
const QUIET_MS: std::ops::Range<u64> = 500..4000;

/// How the next fault is chosen.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Draw {
    Any,
    /// No fault comes again before all others have come.
    EachInTurn,
}

/// Causes the faults of a run.
pub(crate) struct Nemesis<'a> {
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) recorder: &'a Recorder,
    /// The network between the servers, unless they share the loopback.
    pub(crate) network: Option<Arc<Network>>,
    /// The runtime on the clients' host.
    pub(crate) clients: Handle,
    /// The files that control faults inside the servers, if the servers were built with the feature `faults`.
    pub(crate) inside: Option<Inside>,
    /// The hosts whose clients take locks, and how many faults have chosen one of them.
    pub(crate) holders: Option<Arc<Holders>>,
    pub(crate) holder_faults: usize,
    /// The mounts, if the workload uses two.
    pub(crate) interfaces: Option<Arc<Interfaces>>,
    pub(crate) dice: StdRng,
    pub(crate) fault_counts: FaultCounts,
    /// Broken promises that a fault's own checks have found.
    pub(crate) findings: Vec<String>,
    /// Damage done to chunk files.
    pub(crate) corruptions: Vec<Corruption>,
    /// A server that refuses to start, because a fault has emptied, copied or damaged its data directory.
    pub(crate) unusable: Option<String>,
}

impl Nemesis<'_> {
    /// Causes one fault after the other until this future is dropped. Then [`Nemesis::heal`] repairs the
    /// damage of the last fault.
    pub(crate) async fn strike_repeatedly(&mut self, faults: &[&Fault], draw: Draw) -> Result<()> {
        let mut candidates: Vec<&Fault> = Vec::new();
        loop {
            self.wait(QUIET_MS).await;
            if candidates.is_empty() {
                candidates = faults.to_vec();
            }
            let Some(fault) = candidates.choose(&mut self.dice).copied() else {
                return std::future::pending().await;
            };
            if draw == Draw::EachInTurn {
                candidates.retain(|other| other.name != fault.name);
            }
            // The report and the load check look for the lines `begin NAME` and `end NAME`.
            self.recorder.nemesis(&format!("begin {}", fault.name))?;
            self.fault_counts.begin(fault.name);
            (fault.strike)(self).await.with_context(|| format!("fault {}", fault.name))?;
            self.rest()?;
            self.recorder.nemesis(&format!("end {}", fault.name))?;
        }
    }

    /// Notes that the active fault has taken effect.
    fn struck(&mut self) {
        self.fault_counts.strike();
    }

    /// Ends the active fault, and notes in the history if it had no effect.
    fn rest(&mut self) -> Result<()> {
        match self.fault_counts.end() {
            Some(idle) => self.recorder.nemesis(&format!("{idle} began, but had no effect")),
            None => Ok(()),
        }
    }

    async fn wait(&mut self, range: std::ops::Range<u64>) {
        let time = Duration::from_millis(self.dice.random_range(range));
        tokio::time::sleep(time).await;
    }

    fn count(&mut self, what: &str, times: u64) {
        self.fault_counts.count(what, times);
    }

    /// Waits until every server is up and every chunk has its replicas.
    async fn wait_until_whole(&mut self) -> Result<()> {
        self.cluster.wait_for_all_groups().await?;
        let whole = |status: &gfs_client::ClusterStatusReply| {
            status.counted && status.chunks_below_goal == 0 && status.chunks_without_replica == 0
        };
        wait_for_each_group(self.cluster, "every chunk has its replicas", WHOLE_TIMEOUT, whole)
            .await
            .map(drop)
    }

    fn network(&self) -> Result<Arc<Network>> {
        self.network.clone().context("the fault needs servers on hosts of their own")
    }

    /// The path of a random group. Without volumes no choice is drawn.
    fn any_group(&mut self) -> String {
        let groups = self.cluster.groups();
        let drawn = if groups.len() > 1 { groups.choose(&mut self.dice) } else { None };
        drawn.map_or(ROOT_GROUP, String::as_str).to_owned()
    }

    /// The leader of a random group.
    async fn any_leader(&mut self) -> Result<String> {
        let group = self.any_group();
        self.cluster.leader_of(&group).await
    }

    fn any(&mut self, role: Role) -> Result<String> {
        let name = self.cluster.names_in_all_groups(role).choose(&mut self.dice).cloned();
        name.with_context(|| format!("the cluster has no {role:?}"))
    }

    /// Repairs everything that faults have broken. Servers are restarted last, when their disks work again.
    pub(crate) fn heal(&mut self) -> Result<()> {
        self.recorder.nemesis("heal")?;
        self.rest()?;
        if let Some(network) = &self.network {
            network.clear();
        }
        self.set_clocks_right()?;
        self.quicken_disks()?;
        disk::heal(self.cluster)?;
        self.empty_unusable()?;
        process::heal(self.cluster)
    }
}
