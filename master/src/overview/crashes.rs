//! Counts how often servers have crashed lately. A crash counts when the server starts again, and a clean stop ends the
//! count.
//!
//! The leader counts for chunkservers, because they tell it when they stop. A master counts for itself: while it runs,
//! its directory has the file `running`, with the date of each recent crash on a line. The file is not synced, and a
//! line that can't be read is skipped.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::pb::ChunkserverCrashes;
use gfs_proto::time::UnixMs;

pub(crate) const FILE_NAME: &str = "running";
/// How long a crash counts.
const COUNTS_FOR: Duration = Duration::from_secs(3600);
/// Maximum number of crashes that are kept of one server.
const CRASHES_MAX: usize = 100;
/// No file that a master wrote is longer.
const FILE_BYTES_MAX: u64 = 4096;

/// The dates of one server's crashes, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Crashes(VecDeque<u64>);

impl Crashes {
    fn add(&mut self, at_ms: u64) {
        if self.0.len() == CRASHES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(at_ms);
    }

    fn recent(&self, now: UnixMs) -> impl Iterator<Item = u64> {
        self.0.iter().copied().filter(move |at_ms| now.raw().abs_diff(*at_ms) / 1000 < COUNTS_FOR.as_secs())
    }

    pub(crate) fn count(&self, now: UnixMs) -> u32 {
        u32::try_from(self.recent(now).count()).unwrap_or(u32::MAX)
    }

    /// Notes in the file that this master runs, and returns its crashes. Blocks on the disk.
    pub(crate) fn mark_running(path: &Path, now: UnixMs) -> io::Result<Self> {
        let (mut crashes, mut bytes) = (Self::default(), Vec::new());
        match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            opened => {
                opened?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
                crashes = Self::parse(&bytes);
                crashes.add(now.raw());
            }
        }
        fs::write(path, crashes.to_text(now))?;
        Ok(crashes)
    }

    fn parse(file: &[u8]) -> Self {
        let (mut crashes, text) = (Self::default(), String::from_utf8_lossy(file));
        text.lines().filter_map(|line| line.parse().ok()).for_each(|at_ms| crashes.add(at_ms));
        crashes
    }

    fn to_text(&self, now: UnixMs) -> String {
        self.recent(now).map(|at_ms| format!("{at_ms}\n")).collect()
    }
}

/// Fuzz target: the next start reads all recent crashes of any file `running`, and writes them as they were.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_running(data: &[u8]) {
    let mut crashes = Crashes::parse(data);
    for now in [0, crashes.0.back().copied().unwrap_or(0), u64::MAX].map(UnixMs::from_raw) {
        crashes.add(now.raw());
        let text = crashes.to_text(now);
        assert!(text.len() as u64 <= FILE_BYTES_MAX && crashes.0.len() <= CRASHES_MAX);
        let again = Crashes::parse(text.as_bytes());
        assert_eq!((again.count(now), again.to_text(now)), (crashes.count(now), text));
    }
}

#[derive(Debug, Default)]
pub(crate) struct CrashCounts {
    /// Of this master.
    pub(crate) own: Crashes,
    chunkservers: BTreeMap<ServerId, Crashes>,
    /// The boot id of each chunkserver's process, unless that has announced its stop.
    running: BTreeMap<ServerId, [u8; 16]>,
}

impl CrashCounts {
    /// Notes a registration. `knew_leader` says whether the server's last process knew this master as the leader, and so
    /// would have told it of a clean stop.
    pub(crate) fn note_start(&mut self, server: ServerId, boot: [u8; 16], knew_leader: bool, now: UnixMs) {
        if self.running.insert(server, boot).is_some_and(|last| last != boot) && knew_leader {
            self.chunkservers.entry(server).or_default().add(now.raw());
        }
    }

    pub(crate) fn note_clean_stop(&mut self, server: ServerId) {
        self.running.remove(&server);
        self.chunkservers.remove(&server);
    }

    pub(crate) fn of_chunkservers(&self, now: UnixMs) -> Vec<ChunkserverCrashes> {
        let all = self.chunkservers.iter();
        all.map(|(server, crashes)| ChunkserverCrashes {
            server: server.raw(),
            at_ms: crashes.recent(now).collect(),
        })
        .filter(|crashes| !crashes.at_ms.is_empty())
        .collect()
    }

    /// Takes the leader's counts, to go on with them if this master leads next.
    pub(crate) fn adopt(&mut self, leaders: Vec<ChunkserverCrashes>) {
        let entry = |ChunkserverCrashes { server, at_ms }| {
            (ServerId::from_raw(server), Crashes(at_ms.into_iter().take(CRASHES_MAX).collect()))
        };
        self.chunkservers = leaders.into_iter().map(entry).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: ServerId = ServerId::from_raw(1);

    fn minute(number: u64) -> UnixMs {
        UnixMs::from_raw(number * 60_000)
    }

    fn count(counts: &CrashCounts, now: UnixMs) -> usize {
        counts.of_chunkservers(now).iter().map(|crashes| crashes.at_ms.len()).sum()
    }

    #[test]
    fn only_unannounced_restarts_of_the_last_hour_count() {
        let mut counts = CrashCounts::default();
        // The first start, a second registration of that process, a stop that another leader has seen, two crashes.
        for (at, (boot, knew_leader)) in (0..).zip([(1, true), (1, true), (2, false), (3, true), (4, true)]) {
            counts.note_start(SERVER, [boot; 16], knew_leader, minute(at));
        }
        assert_eq!([5, 63, 64].map(|at| count(&counts, minute(at))), [2, 1, 0]);

        let mut next_leader = CrashCounts::default();
        next_leader.adopt(counts.of_chunkservers(minute(5)));
        assert_eq!(count(&next_leader, minute(5)), 2);

        counts.note_clean_stop(SERVER);
        counts.note_start(SERVER, [5; 16], true, minute(6));
        assert_eq!(count(&counts, minute(6)), 0);
    }

    #[test]
    fn file_that_is_left_behind_counts_as_a_crash() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        let start = |at| Crashes::mark_running(&path, minute(at)).unwrap().count(minute(at));
        assert_eq!([0, 1, 2, 61].map(start), [0, 1, 2, 2]);
        assert_eq!(fs::read_to_string(&path).unwrap(), "120000\n3660000\n");
        fs::write(&path, b"\xff\0\n3660000\n").unwrap();
        assert_eq!(start(62), 2);
    }
}
