//! Which program of this host has which lock on one file.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fuser::Errno;
use gfs_proto::locks::ranges::{LockRanges, RangeLock, Span};
use gfs_proto::locks::{Coverage, LockRange};
use tokio::time::Instant;

use crate::errno::KernelResult;

/// The kernel tells of the last `close` of a file in the background, so the news can come this long after `close` has returned.
const RELEASE_DELAY_MAX: Duration = Duration::from_millis(50);

/// The kernel's number for a process, or for an open file with `flock` and OFD locks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct LockOwner(pub(crate) u64);

/// Who makes a call on a lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Locker {
    pub(crate) owner: LockOwner,
    pub(crate) pid: u32,
    pub(crate) handle: u64,
}

/// A lock of another program that is in the way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conflict {
    pub(super) owner: LockOwner,
    pub(super) range: LockRange,
    pub(super) pid: u32,
}

#[derive(Debug, Default)]
pub(super) struct ProgramLocks {
    ranges: LockRanges<LockOwner>,
    /// An owner is listed while it has a lock.
    owners: BTreeMap<LockOwner, OwnerInfo>,
}

#[derive(Debug, Default)]
struct OwnerInfo {
    pid: u32,
    /// The handles through which it has locked.
    handles: BTreeSet<u64>,
    /// When a descriptor of one of them was last closed.
    closed: Option<Instant>,
}

impl ProgramLocks {
    pub(super) fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    pub(super) fn coverage(&self) -> Coverage {
        self.ranges.iter().map(|lock| LockRange { span: lock.span, mode: lock.mode }).collect()
    }

    /// The processes that have locks, each with a handle through which it has locked.
    pub(super) fn holders(&self) -> impl Iterator<Item = (u32, u64)> {
        self.owners.values().flat_map(|owner| owner.handles.iter().map(|handle| (owner.pid, *handle)))
    }

    pub(super) fn conflict(&self, owner: LockOwner, LockRange { span, mode }: LockRange) -> Option<Conflict> {
        let lock = self.ranges.conflicts(RangeLock { span, mode, owner }).next()?;
        let range = LockRange { span: lock.span, mode: lock.mode };
        Some(Conflict { owner: lock.owner, range, pid: self.owners.get(&lock.owner)?.pid })
    }

    /// Until when the locks in the way of `wanted` may still turn out to be closed. `None` if one of them is certainly in use.
    pub(super) fn closing_until(
        &self,
        owner: Option<LockOwner>,
        wanted: LockRange,
        now: Instant,
    ) -> Option<Instant> {
        let is_in_the_way = |lock: &RangeLock<LockOwner>| {
            Some(lock.owner) != owner && wanted.conflicts_with(LockRange { span: lock.span, mode: lock.mode })
        };
        let until =
            |lock: RangeLock<LockOwner>| Some(self.owners.get(&lock.owner)?.closed? + RELEASE_DELAY_MAX);
        self.ranges.iter().filter(is_in_the_way).map(until).min().flatten().filter(|until| *until > now)
    }

    /// The caller has seen that no other program is in the way.
    pub(super) fn lock(&mut self, locker: Locker, LockRange { span, mode }: LockRange) -> KernelResult<()> {
        self.ranges.lock(RangeLock { span, mode, owner: locker.owner }).map_err(|_| Errno::ENOLCK)?;
        let owner = self.owners.entry(locker.owner).or_default();
        (owner.pid, owner.closed) = (locker.pid, None);
        owner.handles.insert(locker.handle);
        Ok(())
    }

    /// Returns whether the owner had a lock.
    pub(super) fn unlock(&mut self, owner: LockOwner, span: Span) -> KernelResult<bool> {
        if !self.owners.contains_key(&owner) {
            return Ok(false);
        }
        self.ranges.unlock(owner, span).map_err(|_| Errno::ENOLCK)?;
        if self.ranges.owned_by(owner).next().is_none() {
            self.owners.remove(&owner);
        }
        Ok(true)
    }

    /// Notes that a program has closed a descriptor, perhaps the last one of this handle.
    pub(super) fn note_close(&mut self, handle: u64, now: Instant) {
        for owner in self.owners.values_mut().filter(|owner| owner.handles.contains(&handle)) {
            owner.closed = Some(now);
        }
    }

    /// Drops the locks of the owners that have locked only through this handle. Returns whether there were any.
    ///
    /// The kernel may have given the number of a closed file to a new one already, whose locks must stay.
    pub(super) fn release(&mut self, handle: u64) -> bool {
        let before = self.owners.len();
        let has_ended =
            |_: &LockOwner, owner: &mut OwnerInfo| owner.handles.remove(&handle) && owner.handles.is_empty();
        for (owner, _) in self.owners.extract_if(.., has_ended) {
            self.ranges.unlock_all(owner);
        }
        self.owners.len() < before
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::locks::ranges::{LockMode, MAX_RANGES_PER_OWNER};

    use super::*;

    const FIRST: Locker = Locker { owner: LockOwner(1), pid: 10, handle: 100 };
    const SECOND: Locker = Locker { owner: LockOwner(2), pid: 20, handle: 200 };

    fn bytes(start: u64, end: u64) -> LockRange {
        LockRange { span: Span::new(start, end).unwrap(), mode: LockMode::Exclusive }
    }

    fn two_holders() -> ProgramLocks {
        let mut locks = ProgramLocks::default();
        locks.lock(FIRST, bytes(0, 10)).unwrap();
        locks.lock(SECOND, bytes(10, 20)).unwrap();
        locks
    }

    #[test]
    fn owner_is_listed_until_its_last_byte_is_unlocked() {
        let mut locks = two_holders();
        assert_eq!(locks.coverage().iter().collect::<Vec<_>>(), [bytes(0, 20)]);
        assert_eq!(locks.unlock(FIRST.owner, bytes(0, 9).span), Ok(true));
        let conflict = locks.conflict(SECOND.owner, bytes(0, 20)).unwrap();
        assert_eq!((conflict.range, conflict.pid), (bytes(9, 10), FIRST.pid));
        assert_eq!(locks.unlock(FIRST.owner, bytes(9, 20).span), Ok(true));
        assert_eq!(locks.unlock(FIRST.owner, Span::WHOLE), Ok(false));
        assert_eq!(locks.holders().collect::<Vec<_>>(), [(SECOND.pid, SECOND.handle)]);
    }

    #[test]
    fn late_release_spares_a_new_file_with_the_same_owner_number() {
        let mut locks = two_holders();
        let reopened = Locker { handle: 101, ..FIRST };
        locks.lock(reopened, bytes(0, 10)).unwrap();
        assert!(!locks.release(FIRST.handle));
        assert!(locks.conflict(SECOND.owner, bytes(0, 10)).is_some());
        assert!(locks.release(reopened.handle));
        assert_eq!(locks.coverage().iter().collect::<Vec<_>>(), [bytes(10, 20)]);
    }

    #[test]
    fn locks_count_as_closing_only_if_all_in_the_way_are() {
        let (mut locks, now) = (two_holders(), Instant::now());
        let until = now + RELEASE_DELAY_MAX;
        locks.note_close(FIRST.handle, now);
        assert_eq!(locks.closing_until(None, bytes(0, 10), now), Some(until));
        assert_eq!(locks.closing_until(None, bytes(0, 20), now), None);
        assert_eq!(locks.closing_until(Some(SECOND.owner), bytes(0, 20), now), Some(until));
        assert_eq!(locks.closing_until(None, bytes(0, 10), until), None, "another descriptor is open");
        locks.lock(FIRST, bytes(0, 5)).unwrap();
        assert_eq!(locks.closing_until(None, bytes(0, 10), now), None, "the file is still in use");
    }

    #[test]
    fn too_many_ranges_fail_with_enolck_and_change_nothing() {
        let mut locks = ProgramLocks::default();
        for start in (0..).step_by(4).take(MAX_RANGES_PER_OWNER) {
            locks.lock(FIRST, bytes(start, start + 3)).unwrap();
        }
        let before = locks.coverage();
        assert_eq!(locks.lock(FIRST, bytes(1 << 40, 1 << 41)), Err(Errno::ENOLCK));
        assert_eq!(locks.unlock(FIRST.owner, bytes(1, 2).span), Err(Errno::ENOLCK));
        assert_eq!(locks.coverage(), before);
        assert!(locks.release(FIRST.handle) && locks.is_empty());
    }
}
