//! Notices that this master's disk hangs, and lets another master lead (docs/develop/decisions/0074).

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::task::Ticker;
use gfs_proto::work::Workers;
use rustix::fs::{Timespec, Timestamps, UTIME_NOW};
use tokio::sync::watch;

use super::Leadership;
use super::hand_over::HAND_OVER_TIMEOUT;
use super::membership::{
    Members, PROMOTE_LAG_MAX, answering_members, list_members, list_voters, replication_lags,
};
use super::reports::hanging_disks::DiskCondition;
use super::storage::activity::DiskActivity;

const LOG_TARGET: &str = "gfs_master::raft::disk_watch";

/// Waits are counted in ticks, not by a clock: a process that was paused has not waited for its disk.
const TICK: Duration = Duration::from_secs(1);
/// An idle master writes nothing, so it tries its disk after this many ticks.
const PROBE_TICKS: u64 = 5;
/// For this many ticks after a hang, a master does not take over from a leader whose disk hangs. So disks that stall by
/// turns don't pass the leadership around.
const HANG_MEMORY_TICKS: u32 = 60;
/// A voter whose disk has kept it waiting this long may be about to hang, too, as on shared storage.
const DOUBTFUL_WAIT_S: u32 = 2;

pub(super) struct DiskWatch {
    pub(super) members: Arc<Members>,
    pub(super) leadership: watch::Receiver<Leadership>,
    /// The log's writer and the state machine.
    pub(super) stores: [DiskActivity; 2],
    /// The directories of the log and of the state, which may be on different disks.
    pub(super) directories: [PathBuf; 2],
}

/// Turns one look per tick into the condition of the disk.
#[derive(Default)]
struct Waits {
    /// For each activity: its operation at the last tick, and the ticks since that was first seen.
    operations: [(Option<u64>, u32); 3],
    memory_left: u32,
}

impl Waits {
    fn observe(&mut self, current: [Option<u64>; 3]) -> DiskCondition {
        for ((known, ticks), current) in self.operations.iter_mut().zip(current) {
            *ticks = if current.is_some() && *known == current { ticks.saturating_add(1) } else { 0 };
            *known = current;
        }
        let wait_s = self.operations.iter().map(|(_, ticks)| *ticks).max().unwrap_or(0);
        let hangs = DiskCondition { wait_s, has_hung: false }.hangs();
        self.memory_left = if hangs { HANG_MEMORY_TICKS } else { self.memory_left.saturating_sub(1) };
        DiskCondition { wait_s, has_hung: self.memory_left > 0 }
    }
}

/// Another voter that answers the leader.
#[derive(Clone, Copy)]
struct Candidate {
    id: MasterId,
    lag: u64,
    disk: DiskCondition,
}

/// `None` unless the candidates can elect one of them without the leader, which can't store its vote.
fn choose_successor(candidates: &[Candidate], voters: usize) -> Option<MasterId> {
    let working = || candidates.iter().filter(|candidate| candidate.disk.wait_s < DOUBTFUL_WAIT_S);
    let fit = working().filter(|candidate| !candidate.disk.has_hung && candidate.lag < PROMOTE_LAG_MAX);
    let best = fit.min_by_key(|candidate| candidate.lag).map(|candidate| candidate.id);
    best.filter(|_| working().count() > voters / 2)
}

impl DiskWatch {
    /// Never returns.
    pub(super) async fn run(self) {
        let network = &self.members.network;
        let (mut waits, probe) = (Waits::default(), DiskActivity::default());
        let mut ticker = Ticker::new(TICK);
        for tick in 1..u64::MAX {
            ticker.tick().await;
            let [log, state] = &self.stores;
            let (before, now) =
                (network.disks.own(), waits.observe([log, state, &probe].map(DiskActivity::current)));
            network.disks.set_own(now);
            if now.hangs() != before.hangs() {
                // Start no election while the disk hangs: after a hand-over has timed out, this master could be elected again.
                self.members.raft.runtime_config().elect(!now.hangs());
            }
            if now.hangs() && self.leadership.borrow().leading {
                self.hand_over().await;
            }
            let directories = &self.directories;
            match (before.hangs(), now.hangs()) {
                (false, true) => tracing::error!(
                    target: LOG_TARGET,
                    ?directories,
                    wait_s = now.wait_s,
                    "this master's disk hangs: check the disk; this master rejoins the quorum when the disk answers"
                ),
                (true, false) => {
                    tracing::info!(target: LOG_TARGET, wait_s = before.wait_s, "this master's disk answers again")
                }
                (true, true) | (false, false) => {}
            }
            // A lone master has nobody to hand over to, and its idle disk should be able to sleep.
            let has_peers = || list_members(&self.members.metrics()).len() > 1;
            if tick % PROBE_TICKS == 0 && probe.current().is_none() && has_peers() {
                self.start_probe(&probe);
            }
        }
    }

    fn start_probe(&self, probe: &DiskActivity) {
        // A simulated disk does not hang in a system call.
        let workers @ Workers::Threads = &self.members.network.environment.workers else { return };
        let (operation, directories) = (probe.begin(), self.directories.clone());
        workers.start(move || {
            // The stores deal with errors when they meet them.
            if let Err(error) = directories.iter().try_for_each(|directory| touch_and_sync(directory)) {
                tracing::debug!(target: LOG_TARGET, %error, "probing the disk failed");
            }
            drop(operation);
        });
    }

    async fn hand_over(&self) {
        let metrics = self.members.metrics();
        let voters = list_voters(&metrics);
        let answering = answering_members(&metrics);
        let candidates: Vec<Candidate> = replication_lags(&metrics, &self.members.network)
            .into_iter()
            .filter(|(id, _)| voters.contains(id) && answering.contains(id))
            .map(|(id, lag)| Candidate { id, lag, disk: self.members.network.disk_of(id) })
            .collect();
        let Some(successor) = choose_successor(&candidates, voters.len()) else { return };
        let transfer = self.members.start_hand_over(successor);
        if let Ok(Ok(())) = tokio::time::timeout(HAND_OVER_TIMEOUT, transfer).await {
            tracing::warn!(target: LOG_TARGET, to = %successor.name(), "handing over leadership: this master's disk hangs");
        }
    }
}

/// Makes the disk write, without needing space.
fn touch_and_sync(directory: &Path) -> io::Result<()> {
    let directory = File::open(directory)?;
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    rustix::fs::futimens(&directory, &Timestamps { last_access: now, last_modification: now })?;
    directory.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_disk_that_is_always_busy_does_not_hang() {
        let mut waits = Waits::default();
        for tick in 0..100 {
            let disk = waits.observe([Some(tick / 9), None, Some(tick / 7)]);
            assert!(!disk.hangs() && !disk.has_hung, "{tick}");
        }
    }

    #[test]
    fn hang_ends_with_its_operation_and_is_remembered() {
        let mut waits = Waits::default();
        let first = (0..100).position(|tick| waits.observe([Some(tick), Some(1), None]).hangs());
        assert_eq!(first, Some(10));
        assert_eq!(waits.observe([None, Some(3), None]), DiskCondition { wait_s: 0, has_hung: true });
        assert_eq!((2..100).find(|_| !waits.observe([None; 3]).has_hung), Some(HANG_MEMORY_TICKS));
    }

    #[test]
    fn successor_needs_a_majority_of_working_disks() {
        let candidate = |id, lag, wait_s, has_hung| Candidate {
            id: MasterId::from_raw(id),
            lag,
            disk: DiskCondition { wait_s, has_hung },
        };
        let choose =
            |candidates: &[Candidate], voters| choose_successor(candidates, voters).map(MasterId::raw);
        let (near, far) = (candidate(2, 0, 0, false), candidate(3, 5, 1, false));
        assert_eq!(choose(&[far, near], 3), Some(2));
        assert_eq!(choose(&[near], 3), None, "the third master is silent");
        assert_eq!(choose(&[near], 2), None, "the successor would need the leader's vote");
        assert_eq!(choose(&[near, candidate(3, 0, 4, false)], 3), None, "another disk stalls, too");
        assert_eq!(choose(&[candidate(2, 0, 0, true), far], 3), Some(3));
        assert_eq!(choose(&[candidate(2, 0, 0, true), candidate(3, 0, 0, true)], 3), None);
    }
}
