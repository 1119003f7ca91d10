//! Free space on the masters' disks (decision 0025).
//!
//! A master with a full disk has to stop, and since all masters hold the same state, their disks fill up at
//! nearly the same time. So each master keeps a headroom free and reports to the leader how much more space
//! is free. The leader refuses commands that make the state grow unless a majority of the voters has space.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::tasks::Task;
use gfs_proto::time::{Clock, Moment};
use gfs_proto::work::Workers;
use gfs_proto::{Error, Result, fault};
use parking_lot::Mutex;

use super::clock::{VoterSource, store_bounded_report};
use crate::identity::DataDir;
use crate::storage::headroom::{BOUNDLESS, free_bytes_above_headroom};

const LOG_TARGET: &str = "gfs_master::raft::reports::disk_space";

/// How often this master checks the free space on its own disk.
const MEASURE_PERIOD: Duration = Duration::from_secs(1);
/// A report about free space is ignored after this long. The limit allows for requests that are delayed by seconds.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);
/// While the disk is nearly full, the maximum size of the log is divided by this.
const FULL_PART: u64 = 4;

/// The free space that the masters have reported.
pub(crate) struct FreeSpace {
    id: MasterId,
    clock: Arc<dyn Clock>,
    voters: VoterSource,
    /// Locked for a few instructions only.
    reports: Mutex<BTreeMap<MasterId, SpaceReport>>,
}

/// A master's report, and when it arrived.
#[derive(Clone, Copy)]
struct SpaceReport {
    at: Moment,
    /// Free bytes beyond the headroom that must stay free.
    free_bytes: u64,
}

impl FreeSpace {
    pub(crate) fn new(id: MasterId, clock: Arc<dyn Clock>, voters: VoterSource) -> Self {
        Self { id, clock, voters, reports: Mutex::default() }
    }

    /// Records how many free bytes beyond the headroom a master has on its disk. The master may be this one.
    pub(crate) fn record_report(&self, master: MasterId, free_bytes: u64) {
        let report = SpaceReport { at: self.clock.moment(), free_bytes };
        let voters = || (self.voters)().unwrap_or_default();
        store_bounded_report(&mut self.reports.lock(), master, report, voters);
    }

    #[cfg(any(test, fuzzing))]
    pub(crate) fn report_count(&self) -> usize {
        self.reports.lock().len()
    }

    /// Free bytes on a master's disk, beyond the headroom that must stay free. `None` if the master has not
    /// reported them lately.
    pub(crate) fn free_bytes(&self, master: MasterId) -> Option<u64> {
        let report = *self.reports.lock().get(&master)?;
        let young = self.clock.moment().since(report.at) <= REPORT_AGE_MAX;
        // Our own report counts even if it is old: a disk that hangs does not gain space meanwhile.
        (young || master == self.id).then_some(report.free_bytes)
    }

    /// The maximum size of the log: `bytes_max`, or less while this master's disk is nearly full. The masters still
    /// accept commands that don't make the state grow, and the log must not fill the headroom with them (decision
    /// 0025).
    pub(crate) fn log_bytes_max(&self, bytes_max: u64) -> u64 {
        if self.free_bytes(self.id) == Some(0) { bytes_max / FULL_PART } else { bytes_max }
    }

    /// Free bytes beyond the headroom that must stay free, for display. `None` without a recent report, or if
    /// the disk's size is unknown.
    pub(crate) fn known_free_bytes(&self, master: MasterId) -> Option<u64> {
        self.free_bytes(master).filter(|free_bytes| *free_bytes < BOUNDLESS)
    }

    /// On the leader: fails with [`Error::MastersFull`] if a voter has only its headroom left and no majority is known
    /// to have more space.
    pub(crate) fn check_room_to_grow(&self) -> Result<()> {
        // Fast path: this runs for every command that makes the state grow.
        if self.reports.lock().values().all(|report| report.free_bytes > 0) {
            return Ok(());
        }
        let Some(voters) = (self.voters)() else { return Ok(()) };
        let free: Vec<_> = voters.iter().map(|voter| (*voter, self.free_bytes(*voter))).collect();
        let full: Vec<MasterId> =
            free.iter().filter(|(_, free_bytes)| *free_bytes == Some(0)).map(|(voter, _)| *voter).collect();
        // A silent voter may be dead, so it does not count as one with space.
        let with_room = free.iter().filter(|(_, free_bytes)| free_bytes.is_some_and(|free| free > 0)).count();
        if full.is_empty() || with_room > voters.len() / 2 {
            return Ok(());
        }
        Err(Error::MastersFull { masters: full })
    }
}

pub(crate) struct OwnDisk {
    room: Arc<FreeSpace>,
    /// Directories of the node. Each one may be on a different filesystem.
    directories: Vec<PathBuf>,
    headroom_bytes: Option<u64>,
    workers: Workers,
    /// Whether the disk was full at the last check.
    was_full: AtomicBool,
}

/// Checks this master's disk until `stop`. Logs when it becomes nearly full, and when it has space again.
pub(crate) async fn watch_own_disk(disk: Arc<OwnDisk>, task: Task) {
    task.every(MEASURE_PERIOD, || disk.measure_and_record()).await;
}

impl OwnDisk {
    /// The disks that hold the data directory `data_dir`. Only [`watch_own_disk`] checks them.
    pub(crate) fn new(
        room: Arc<FreeSpace>,
        data_dir: &DataDir,
        headroom_bytes: Option<u64>,
        workers: &Workers,
    ) -> Self {
        let directories = vec![data_dir.dir().to_owned(), data_dir.log_dir(), data_dir.state_dir()];
        Self { room, directories, headroom_bytes, workers: workers.clone(), was_full: AtomicBool::new(false) }
    }

    async fn measure_and_record(&self) -> Result<()> {
        let measured = self.measure_free_bytes().await;
        let free_bytes = measured.inspect_err(|error| {
            tracing::warn!(target: LOG_TARGET, %error, "can't get the free space of this master's disk");
        })?;
        self.room.record_report(self.room.id, free_bytes);
        let is_full = free_bytes == 0;
        let was_full = self.was_full.swap(is_full, Ordering::Relaxed);
        if is_full && !was_full {
            let directories = &self.directories;
            tracing::warn!(
                target: LOG_TARGET,
                ?directories,
                "this master's disk is nearly full: free some space, or no files can be created"
            );
        }
        if was_full && !is_full {
            tracing::info!(target: LOG_TARGET, "this master's disk has space again");
        }
        Ok(())
    }

    /// Free bytes on the fullest disk of the directories, beyond the headroom that must stay free.
    async fn measure_free_bytes(&self) -> Result<u64> {
        if fault::try_reach("raft::room::look").await.is_err() {
            return Ok(0);
        }
        let Some(headroom_bytes) = self.headroom_bytes else { return Ok(BOUNDLESS) };
        let directories = self.directories.clone();
        let measure = move || -> Result<u64> {
            let room = |directory: &PathBuf| free_bytes_above_headroom(directory, headroom_bytes);
            directories.iter().map(room).try_fold(BOUNDLESS, |least, room| Ok(least.min(room?)))
        };
        self.workers.run(measure).await?
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::Environment;
    use gfs_proto::time::ManualClock;

    use super::*;
    use crate::reports::clock::MASTERS_MAX;
    use crate::storage::headroom::HEADROOM_PART;

    const FULL: Option<u64> = Some(0);
    const ROOM: Option<u64> = Some(1);

    fn id(master: u64) -> MasterId {
        MasterId::from_raw(master)
    }

    /// A [`FreeSpace`] without reports, for master 1 as the leader of this many voters.
    fn leader(voters: u64) -> (Arc<ManualClock>, FreeSpace) {
        let clock = Arc::new(ManualClock::default());
        let all: Vec<MasterId> = (1..=voters).map(id).collect();
        (clock.clone(), FreeSpace::new(id(1), clock, Box::new(move || Some(all.clone()))))
    }

    #[test]
    fn state_grows_while_most_voters_have_space() {
        let cases: [(&[Option<u64>], &[u64]); 11] = [
            (&[None], &[]),
            (&[FULL], &[1]),
            (&[ROOM, None, None], &[]),
            (&[ROOM, ROOM, ROOM], &[]),
            (&[ROOM, ROOM, FULL], &[]),
            (&[FULL, ROOM, ROOM], &[]),
            (&[ROOM, FULL, FULL], &[2, 3]),
            (&[FULL, FULL, ROOM], &[1, 2]),
            // The third master may be dead. If the second one stops because its disk is full, the quorum is lost.
            (&[ROOM, FULL, None], &[2]),
            (&[ROOM, ROOM, ROOM, FULL, FULL], &[]),
            (&[ROOM, ROOM, FULL, FULL, None], &[3, 4]),
        ];
        for (reported, full) in cases {
            let (_, room) = leader(reported.len() as u64);
            for (master, free_bytes) in (1..).zip(reported) {
                free_bytes.iter().for_each(|free_bytes| room.record_report(id(master), *free_bytes));
            }
            let masters: Vec<MasterId> = full.iter().copied().map(id).collect();
            let expected = if full.is_empty() { Ok(()) } else { Err(Error::MastersFull { masters }) };
            assert_eq!(room.check_room_to_grow(), expected, "{reported:?}");
        }
    }

    #[test]
    fn old_reports_and_non_voter_reports_are_ignored() {
        let (clock, room) = leader(3);
        for master in [2, 3] {
            room.record_report(id(master), 0);
        }
        assert!(room.check_room_to_grow().is_err());
        clock.advance(REPORT_AGE_MAX + Duration::from_millis(1));
        assert_eq!(room.check_room_to_grow(), Ok(()));
        assert_eq!(room.free_bytes(id(2)), None);
        room.record_report(id(4), 0);
        room.record_report(id(1), 7);
        assert_eq!(room.check_room_to_grow(), Ok(()), "a shadow's disk does not count");
        clock.advance(REPORT_AGE_MAX * 2);
        assert_eq!(room.free_bytes(id(1)), Some(7), "our own report stays valid");

        let follower = FreeSpace::new(id(1), clock, Box::new(|| None));
        follower.record_report(id(1), 0);
        assert_eq!(follower.check_room_to_grow(), Ok(()));
    }

    #[test]
    fn log_limit_shrinks_while_the_disk_is_full() {
        let (_, room) = leader(2);
        room.record_report(id(2), 0);
        assert_eq!(room.log_bytes_max(100), 100, "only its own disk counts");
        room.record_report(id(1), 0);
        assert_eq!(room.log_bytes_max(100), 25);
        room.record_report(id(1), 1);
        assert_eq!(room.log_bytes_max(100), 100);
    }

    #[test]
    fn number_of_free_space_reports_is_bounded() {
        let (_, room) = leader(3);
        for stranger in 1_000..2_000 {
            room.record_report(id(stranger), 5);
        }
        assert!(room.reports.lock().len() <= MASTERS_MAX);
        for voter in 1..=3 {
            room.record_report(id(voter), voter);
            assert_eq!(room.free_bytes(id(voter)), Some(voter));
            assert_eq!(room.known_free_bytes(id(voter)), Some(voter));
        }
        room.record_report(id(1), BOUNDLESS);
        assert_eq!((room.free_bytes(id(1)), room.known_free_bytes(id(1))), (Some(BOUNDLESS), None));
        assert!(room.reports.lock().len() <= MASTERS_MAX);
    }

    #[tokio::test]
    async fn small_disk_keeps_a_tenth_free() {
        let directory = tempfile::tempdir().unwrap();
        let environment = Environment::real();
        let data_dir = DataDir::open(directory.path(), &*environment.random).unwrap();
        std::fs::create_dir_all(data_dir.log_dir()).unwrap();
        std::fs::create_dir_all(data_dir.state_dir()).unwrap();
        let free_bytes = async |headroom_bytes| {
            let disk = OwnDisk::new(Arc::new(leader(1).1), &data_dir, headroom_bytes, &environment.workers);
            disk.measure_free_bytes().await.unwrap()
        };
        let disk = rustix::fs::statvfs(directory.path()).unwrap();
        let (all, part) = (free_bytes(Some(0)).await, disk.f_blocks * disk.f_frsize / HEADROOM_PART);
        assert!(all > 0, "this test needs some free space");
        // Allow a difference, because other processes use the disk meanwhile.
        let is_near = |one: u64, other: u64| one.abs_diff(other) <= 256 << 20;
        let most = all.saturating_sub(part);
        assert!(is_near(free_bytes(Some(u64::MAX)).await, most));
        assert!(is_near(free_bytes(Some(1 << 20)).await, all.saturating_sub(1 << 20)));
        assert_eq!(free_bytes(None).await, BOUNDLESS);
    }

    #[tokio::test]
    async fn disks_of_log_and_state_are_both_checked() {
        let (_, room) = leader(1);
        let (directory, environment) = (tempfile::tempdir().unwrap(), Environment::real());
        let data_dir = DataDir::open(directory.path(), &*environment.random).unwrap();
        let disk = OwnDisk::new(Arc::new(room), &data_dir, Some(0), &environment.workers);
        // Remove a directory: the check must then fail, which shows that this directory is checked.
        for missing in [data_dir.log_dir(), data_dir.state_dir()] {
            std::fs::create_dir_all(data_dir.log_dir()).unwrap();
            std::fs::create_dir_all(data_dir.state_dir()).unwrap();
            assert_eq!(disk.measure_and_record().await, Ok(()));
            std::fs::remove_dir(missing).unwrap();
            assert!(disk.measure_and_record().await.is_err());
        }
    }
}
