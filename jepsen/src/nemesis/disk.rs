//! Disks that lose power, are full, dead or slow.

use std::path::PathBuf;

use anyhow::{Context, Result};
use gfs_tests::{Cluster, Role};
use rand::RngExt;

use super::Nemesis;

/// How long the power is off, or a disk dead or full: sometimes shorter and sometimes longer than failure
/// detection takes.
const AWAY_MS: std::ops::Range<u64> = 100..5000;
/// How long a disk is slow.
const SLOW_MS: std::ops::Range<u64> = 500..8000;
/// How long each sync of a slow disk takes.
const SYNC_MS: std::ops::Range<u64> = 100..1000;
/// How long a sync stalls: longer than some timeouts of clients, but far shorter than the 10 s that count as a hang.
const STALL_MS: std::ops::Range<u64> = 1000..4000;
/// Fail points before the syncs of a server's disk.
const SYNCS: [&str; 5] = [
    "raft::log::before_sync",
    "store::log::before_sync",
    "store::file::before_sync",
    "store::names::before_sync",
    "store::table::before_sync",
];

/// A file that makes a disk slow. It is removed when this value is dropped, also at the end of the run.
struct SlowDiskFlag(PathBuf);

impl Drop for SlowDiskFlag {
    fn drop(&mut self) {
        std::fs::remove_file(&self.0).ok();
    }
}

impl Nemesis<'_> {
    /// Cuts the power of all servers at once.
    pub(super) async fn cut_power(&mut self) -> Result<()> {
        // In half of the cases the servers are frozen first. In the others they still run when their disks
        // fail, and see the errors.
        if self.dice.random() {
            self.cluster.freeze_all()?;
        }
        self.recorder.nemesis("power cut of everything")?;
        self.cluster.cut_power()?;
        self.struck();
        self.wait(0..1000).await;
        self.recorder.nemesis("start everything")?;
        self.cluster.restart_all()
    }

    /// Cuts the power of one server.
    pub(super) async fn cut_power_of_one(&mut self) -> Result<()> {
        let name = self.any_server()?;
        self.recorder.nemesis(&format!("power cut of {name}"))?;
        self.cluster.cut_power_of(&name)?;
        self.struck();
        self.wait(AWAY_MS).await;
        self.recorder.nemesis(&format!("start {name}"))?;
        self.cluster.restart(&name)
    }

    /// Every access to a disk fails while its server keeps running.
    pub(super) async fn kill_disk(&mut self) -> Result<()> {
        let name = self.any_server()?;
        self.recorder.nemesis(&format!("disk of {name} is dead"))?;
        self.cluster.kill_disk(&name)?;
        self.struck();
        self.wait(AWAY_MS).await;
        self.recorder.nemesis(&format!("restart {name}; its disk works again"))?;
        self.cluster.cut_power_of(&name)?;
        self.cluster.restart(&name)
    }

    /// Fills a chunkserver's disk completely, or until it has too little space left for chunks.
    pub(super) async fn fill_disk(&mut self) -> Result<()> {
        let name = self.any(Role::Chunkserver)?;
        let left_bytes = if self.dice.random() { 0 } else { 256 << 20 };
        self.recorder.nemesis(&format!("disk of {name} has {left_bytes} bytes left"))?;
        self.cluster.fill_disk(&name, left_bytes)?;
        self.struck();
        self.wait(AWAY_MS).await;
        self.recorder.nemesis(&format!("disk of {name} has space again"))?;
        self.cluster.empty_disk(&name)
    }

    /// Every sync of a server's disk is slow.
    pub(super) async fn slow_disk(&mut self) -> Result<()> {
        let name = self.any_server()?;
        let millis = self.dice.random_range(SYNC_MS);
        self.recorder.nemesis(&format!("each sync of {name} takes {millis} ms"))?;
        let points: String = SYNCS.iter().map(|point| format!("{point}=sleep({millis});")).collect();
        self.inside.as_ref().context(super::NO_INSIDE)?.arm(&name, &points)?;
        self.struck();
        self.wait(SLOW_MS).await;
        self.recorder.nemesis(&format!("syncs of {name} are fast"))?;
        self.inside.as_ref().context(super::NO_INSIDE)?.arm(&name, "")
    }

    /// The syncs of one server, or of all servers of a role, are slow or stall. Ordinary programs can suffer this.
    pub(super) async fn slow_syncs(&mut self) -> Result<()> {
        let role = if self.dice.random() { Role::Master } else { Role::Chunkserver };
        let names =
            if self.dice.random() { vec![self.any(role)?] } else { self.cluster.names_in_all_groups(role) };
        let (what, extension, time) =
            if self.dice.random() { ("are slow", "", SLOW_MS) } else { ("stall", "stalled", STALL_MS) };
        self.recorder.nemesis(&format!("syncs of {} {what}", names.join(", ")))?;
        let paths = names.iter().filter_map(|name| self.cluster.slow_disk_flag(name));
        let flags: Vec<_> = paths.map(|path| SlowDiskFlag(path.with_extension(extension))).collect();
        for flag in &flags {
            std::fs::write(&flag.0, "")?;
            self.struck();
        }
        self.wait(time).await;
        self.recorder.nemesis("syncs are fast")
    }

    /// Ends slow syncs.
    pub(super) fn quicken_disks(&self) -> Result<()> {
        let Some(inside) = &self.inside else { return Ok(()) };
        let names = [Role::Master, Role::Chunkserver]
            .into_iter()
            .flat_map(|role| self.cluster.names_in_all_groups(role));
        names.collect::<Vec<_>>().iter().try_for_each(|name| inside.arm(name, ""))
    }
}

/// Repairs all disks. Servers with a dead disk are killed.
pub(super) fn heal(cluster: &mut Cluster) -> Result<()> {
    cluster.mend_disks()
}
