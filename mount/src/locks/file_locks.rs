//! The locks of one kind on one file: those of programs, the host lock around them, and what other hosts want.

use std::collections::BTreeMap;

use gfs_client::fs::HostRecall;
use gfs_proto::locks::ranges::{LockMode, MAX_RANGES_PER_OWNER};
use gfs_proto::locks::{Coverage, LockRange};
use tokio::sync::watch;
use tokio::time::Instant;

use super::program_locks::ProgramLocks;

/// Whom the locks of the programs exclude.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Reach {
    #[default]
    Cluster,
    /// This host, until the cluster has a version with locks.
    HostUntilUpgrade,
    /// This host: the file is gone, or another host has registered its lock first.
    Host,
}

/// A request to the masters that is under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ask {
    pub(super) range: LockRange,
    pub(super) waits: bool,
}

/// What the mount owes other hosts now.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Duty {
    /// Save, and give back all but these ranges.
    GiveBack(Coverage),
    /// Tell the sender of a recall that this lock is in use.
    Keep {
        recall: u64,
        range: LockRange,
    },
    LookAgain(Instant),
}

#[derive(Debug)]
pub(super) struct FileLocks {
    pub(super) programs: ProgramLocks,
    /// What programs may lock without a call. The masters may list more for this mount, but never less.
    pub(super) host: Coverage,
    /// The token of the newest grant that has arrived.
    pub(super) token: u64,
    pub(super) reach: Reach,
    /// Set for SQLite's shared memory: even a shared lock of one byte then needs an exclusive host lock on the whole file.
    pub(super) is_for_one_host: bool,
    /// Whether the masters may list a lock of this mount.
    pub(super) is_registered: bool,
    /// By their numbers, which rise.
    pub(super) asks: BTreeMap<u64, Ask>,
    /// Number of grants for which caches are being emptied.
    pub(super) refreshing: usize,
    pub(super) is_returning: bool,
    /// The log index at which the mount last gave back. That has undone earlier grants which it did not know.
    pub(super) returned_rev: u64,
    /// Each with the number of the first ask that began after it.
    pub(super) recalls: Vec<(HostRecall, u64)>,
    pub(super) used: Instant,
    /// Wakes the calls that wait.
    pub(super) changed: watch::Sender<()>,
}

impl Default for FileLocks {
    fn default() -> Self {
        Self {
            programs: ProgramLocks::default(),
            host: Coverage::default(),
            token: 0,
            reach: Reach::default(),
            is_for_one_host: false,
            is_registered: false,
            asks: BTreeMap::new(),
            refreshing: 0,
            is_returning: false,
            returned_rev: 0,
            recalls: Vec::new(),
            used: Instant::now(),
            changed: watch::Sender::new(()),
        }
    }
}

impl FileLocks {
    /// The host lock that a program's lock needs.
    pub(super) fn needed_for(&self, range: LockRange) -> LockRange {
        if self.is_for_one_host { LockRange::whole(LockMode::Exclusive) } else { range }
    }

    /// The host locks that the programs need now.
    pub(super) fn in_use(&self) -> Coverage {
        self.programs.coverage().iter().map(|range| self.needed_for(range)).collect()
    }

    /// Whether no program has or wants a lock, and nothing is under way.
    pub(super) fn is_idle(&self) -> bool {
        self.programs.is_empty() && self.asks.is_empty() && !self.is_returning && self.recalls.is_empty()
    }

    /// Takes the locks away from the programs that come next. The caller gives back all but the result.
    pub(super) fn begin_returning(&mut self) -> Coverage {
        let kept = self.host.intersection(&self.in_use());
        if kept.len() <= MAX_RANGES_PER_OWNER {
            self.host = kept;
        }
        self.is_returning = true;
        self.host.clone()
    }

    /// Handles the recalls that can be handled now. Call it after each change, before the next program gets a lock: so a host that
    /// waits has its turn first.
    pub(super) fn take_duties(&mut self, now: Instant) -> Vec<Duty> {
        if self.recalls.is_empty() || self.is_returning || self.refreshing > 0 {
            return Vec::new();
        }
        let (in_use, mut duties, mut gives_back) = (self.in_use(), Vec::new(), false);
        let first_ask = self.asks.keys().next().copied().unwrap_or(u64::MAX);
        self.recalls.retain(|(recall, next_ask)| {
            // The leader sends a new recall for each new grant.
            if recall.token < self.token {
                return false;
            }
            let is_for_unknown_grant = recall.token > self.token;
            if is_for_unknown_grant && first_ask < *next_ask {
                // The recall has overtaken the grant. The program gets its lock first, or two hosts could recall for ever.
                return true;
            }
            let Some(range) = in_use.conflict(recall.range) else {
                gives_back |= is_for_unknown_grant || self.host.conflict(recall.range).is_some();
                return false;
            };
            if recall.waits {
                return true;
            }
            let closing = self.programs.closing_until(
                None,
                if self.is_for_one_host { range } else { recall.range },
                now,
            );
            duties.push(closing.map_or(Duty::Keep { recall: recall.id, range }, Duty::LookAgain));
            closing.is_some()
        });
        if gives_back {
            duties.push(Duty::GiveBack(self.begin_returning()));
        }
        duties
    }
}

#[cfg(test)]
mod tests {
    use gfs_client::EntryId;
    use gfs_proto::locks::ranges::Span;
    use gfs_proto::locks::{LockKind, LockTarget};

    use super::*;
    use crate::locks::program_locks::{LockOwner, Locker};

    const LOCKER: Locker = Locker { owner: LockOwner(1), pid: 2, handle: 3 };

    fn bytes(start: u64, end: u64) -> LockRange {
        LockRange { span: Span::new(start, end).unwrap(), mode: LockMode::Exclusive }
    }

    /// The mount has the whole file by grant 5, and a program has the first ten bytes.
    fn in_use() -> FileLocks {
        let host = [LockRange::whole(LockMode::Exclusive)].into_iter().collect();
        let mut file = FileLocks { host, token: 5, ..FileLocks::default() };
        file.programs.lock(LOCKER, bytes(0, 10)).unwrap();
        file
    }

    fn recall(file: &mut FileLocks, range: LockRange, waits: bool, token: u64) -> Vec<Duty> {
        let target = LockTarget { file: EntryId::ROOT, kind: LockKind::Fcntl };
        file.recalls.push((HostRecall { id: 7, target, range, waits, token }, 2));
        file.take_duties(Instant::now())
    }

    #[test]
    fn unused_part_goes_back_at_once_and_the_rest_after_the_unlock() {
        let mut file = in_use();
        assert_eq!(
            recall(&mut file, bytes(20, 30), true, 5),
            [Duty::GiveBack([bytes(0, 10)].into_iter().collect())]
        );
        file.is_returning = false;
        assert_eq!(recall(&mut file, bytes(5, 30), true, 5), []);
        file.programs.unlock(LOCKER.owner, Span::WHOLE).unwrap();
        assert_eq!(file.take_duties(Instant::now()), [Duty::GiveBack(Coverage::default())]);
        assert!(file.host.is_empty(), "the next program must ask");
    }

    #[tokio::test(start_paused = true)]
    async fn host_that_does_not_wait_is_refused_unless_the_file_is_closing() {
        let mut file = in_use();
        file.programs.note_close(LOCKER.handle, Instant::now());
        let [Duty::LookAgain(until)] = recall(&mut file, bytes(5, 30), false, 5)[..] else { panic!() };
        assert_eq!(file.take_duties(until), [Duty::Keep { recall: 7, range: bytes(0, 10) }]);
        file.is_for_one_host = true;
        file.programs.lock(LOCKER, bytes(0, 10)).unwrap();
        let whole = LockRange::whole(LockMode::Exclusive);
        assert_eq!(recall(&mut file, bytes(20, 30), false, 5), [Duty::Keep { recall: 7, range: whole }]);
    }

    #[test]
    fn recall_waits_for_the_grant_that_it_has_overtaken() {
        let mut file = FileLocks::default();
        file.asks.insert(1, Ask { range: bytes(0, 10), waits: true });
        assert_eq!(recall(&mut file, bytes(0, 10), true, 5), []);
        // The answer was lost, and the program asks again.
        file.asks = [(2, Ask { range: bytes(0, 10), waits: true })].into();
        assert_eq!(file.take_duties(Instant::now()), [Duty::GiveBack(Coverage::default())]);
        assert_eq!(recall(&mut in_use(), bytes(20, 30), true, 4), [], "an older grant is gone already");
    }
}
