//! The locked ranges of one file, with the rules of `fcntl`: a new lock replaces what its owner had there, and an owner's
//! neighbouring locks of one mode are merged. Pure, and generic over the owner, which may be a program or a whole host.

/// The bytes from `start` up to, but without, `end`. Never empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span {
    start: u64,
    end: u64,
}

impl Span {
    /// One above the highest offset of Linux. A span with this end covers the file however it grows.
    pub const END: u64 = 1 << 63;
    pub const WHOLE: Self = Self { start: 0, end: Self::END };

    /// Cuts `end` to [`Self::END`]. `None` if no byte is left.
    pub fn new(start: u64, end: u64) -> Option<Self> {
        let end = end.min(Self::END);
        (start < end).then_some(Self { start, end })
    }

    /// The kernel's form, which includes `last`.
    pub fn inclusive(first: u64, last: u64) -> Option<Self> {
        Self::new(first, last.saturating_add(1))
    }

    pub fn start(self) -> u64 {
        self.start
    }

    pub fn end(self) -> u64 {
        self.end
    }

    pub fn last(self) -> u64 {
        self.end - 1
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.intersection(other).is_some()
    }

    pub fn intersection(self, other: Self) -> Option<Self> {
        Self::new(self.start.max(other.start), self.end.min(other.end))
    }

    /// The parts before and after `other`.
    pub fn without(self, other: Self) -> impl Iterator<Item = Self> {
        let before = Self::new(self.start, self.end.min(other.start));
        let after = Self::new(self.start.max(other.end), self.end);
        before.into_iter().chain(after)
    }
}

/// The stronger mode is the greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LockMode {
    Shared,
    Exclusive,
}

impl LockMode {
    pub fn conflicts_with(self, other: Self) -> bool {
        self == Self::Exclusive || other == Self::Exclusive
    }
}

/// A lock that is held or wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RangeLock<O> {
    pub span: Span,
    pub mode: LockMode,
    pub owner: O,
}

impl<O: PartialEq> RangeLock<O> {
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.owner != other.owner && self.span.overlaps(other.span) && self.mode.conflicts_with(other.mode)
    }
}

/// Why a call has changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockRefusal<O> {
    /// The first lock of another owner that is in the way.
    Held(RangeLock<O>),
    /// The owner would have more than [`MAX_RANGES_PER_OWNER`].
    TooManyRanges,
}

/// In one file. Each call passes over all ranges of the file, so their number must stay small.
pub const MAX_RANGES_PER_OWNER: usize = 1000;

/// Sorted by start. No two locks conflict, and two of one owner neither overlap nor touch in one mode. So the same locked bytes
/// always give the same value, whatever the calls were.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockRanges<O> {
    locks: Vec<RangeLock<O>>,
}

impl<O> Default for LockRanges<O> {
    fn default() -> Self {
        Self { locks: Vec::new() }
    }
}

impl<O: Copy + Ord> LockRanges<O> {
    pub fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = RangeLock<O>> {
        self.locks.iter().copied()
    }

    pub fn owned_by(&self, owner: O) -> impl Iterator<Item = RangeLock<O>> {
        self.iter().filter(move |lock| lock.owner == owner)
    }

    /// The locks of other owners that are in the way of `wanted`.
    pub fn conflicts(&self, wanted: RangeLock<O>) -> impl Iterator<Item = RangeLock<O>> {
        self.iter().filter(move |lock| lock.conflicts_with(&wanted))
    }

    /// Whether the owner has every byte of `wanted`, in that mode or a stronger one.
    pub fn covers(&self, wanted: RangeLock<O>) -> bool {
        let mut reached = wanted.span.start;
        for lock in self.owned_by(wanted.owner).filter(|lock| lock.mode >= wanted.mode) {
            if lock.span.start <= reached {
                reached = reached.max(lock.span.end);
            }
        }
        reached >= wanted.span.end
    }

    /// Replaces what the owner has in the span, also by a weaker mode.
    pub fn lock(&mut self, wanted: RangeLock<O>) -> Result<(), LockRefusal<O>> {
        if let Some(held) = self.conflicts(wanted).next() {
            return Err(LockRefusal::Held(held));
        }
        let mut own = self.owned_outside(wanted.owner, wanted.span);
        let mut span = wanted.span;
        own.retain(|lock| {
            let touches = lock.span.end == wanted.span.start || lock.span.start == wanted.span.end;
            let merges = touches && lock.mode == wanted.mode;
            if merges {
                span = Span { start: span.start.min(lock.span.start), end: span.end.max(lock.span.end) };
            }
            !merges
        });
        own.push(RangeLock { span, ..wanted });
        self.replace(wanted.owner, own)
    }

    /// Fails only if it splits a lock of an owner that is at the limit.
    pub fn unlock(&mut self, owner: O, span: Span) -> Result<(), LockRefusal<O>> {
        self.replace(owner, self.owned_outside(owner, span))
    }

    pub fn unlock_all(&mut self, owner: O) {
        self.locks.retain(|lock| lock.owner != owner);
    }

    fn owned_outside(&self, owner: O, span: Span) -> Vec<RangeLock<O>> {
        self.owned_by(owner)
            .flat_map(|lock| lock.span.without(span).map(move |span| RangeLock { span, ..lock }))
            .collect()
    }

    fn replace(&mut self, owner: O, own: Vec<RangeLock<O>>) -> Result<(), LockRefusal<O>> {
        if own.len() > MAX_RANGES_PER_OWNER {
            return Err(LockRefusal::TooManyRanges);
        }
        self.unlock_all(owner);
        self.locks.extend(own);
        self.locks.sort();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::LockMode::{Exclusive, Shared};
    use super::*;

    const BYTES: u64 = 12;
    const OWNERS: usize = 3;

    /// The naive model: each owner's mode for each byte.
    #[derive(Default)]
    struct Bytes([[Option<LockMode>; 12]; OWNERS]);

    impl Bytes {
        fn modes(&mut self, owner: usize, span: Span) -> &mut [Option<LockMode>] {
            &mut self.0[owner][usize::try_from(span.start).unwrap()..usize::try_from(span.end).unwrap()]
        }

        /// The longest runs of one owner and mode.
        fn runs(&self) -> Vec<RangeLock<usize>> {
            let mut runs = Vec::new();
            for (owner, modes) in self.0.iter().enumerate() {
                let mut start = 0;
                for run in modes.chunk_by(PartialEq::eq) {
                    let span = Span { start, end: start + run.len() as u64 };
                    runs.extend(run[0].map(|mode| RangeLock { span, mode, owner }));
                    start = span.end;
                }
            }
            runs.sort();
            runs
        }
    }

    proptest! {
        #[test]
        fn random_calls_agree_with_a_table_of_bytes(
            calls in prop::collection::vec((0..OWNERS, 0..BYTES, 0..BYTES, 0..4_usize), 0..60)
        ) {
            let (mut ranges, mut bytes) = (LockRanges::default(), Bytes::default());
            for (owner, a, b, call) in calls {
                let span = Span::inclusive(a.min(b), a.max(b)).unwrap();
                if let Some(&mode) = [Shared, Exclusive].get(call) {
                    let wanted = RangeLock { span, mode, owner };
                    let is_covered = bytes.modes(owner, span).iter().all(|held| *held >= Some(mode));
                    prop_assert_eq!(ranges.covers(wanted), is_covered);
                    let is_free = (0..OWNERS).filter(|other| *other != owner).all(|other| {
                        bytes.modes(other, span).iter().flatten().all(|held| (*held, mode) == (Shared, Shared))
                    });
                    prop_assert_eq!(ranges.lock(wanted).is_ok(), is_free);
                    if is_free {
                        bytes.modes(owner, span).fill(Some(mode));
                    }
                } else {
                    ranges.unlock(owner, span).unwrap();
                    bytes.modes(owner, span).fill(None);
                }
                prop_assert_eq!(ranges.iter().collect::<Vec<_>>(), bytes.runs());
            }
        }
    }

    #[test]
    fn spans_end_at_the_highest_offset_of_linux() {
        assert_eq!(Span::inclusive(0, u64::MAX), Some(Span::WHOLE));
        assert_eq!(Span::WHOLE.last(), i64::MAX.unsigned_abs());
        assert_eq!(Span::new(5, 5), None);
        assert_eq!(Span::inclusive(Span::END, u64::MAX), None);
    }

    #[test]
    fn owner_at_the_limit_can_merge_but_not_split() {
        let lock = |start, end, owner| RangeLock { span: Span { start, end }, mode: Shared, owner };
        let mut ranges = LockRanges::default();
        for i in 0..MAX_RANGES_PER_OWNER as u64 {
            ranges.lock(lock(10 * i, 10 * i + 3, 1)).unwrap();
        }
        let before = ranges.clone();
        assert_eq!(ranges.lock(lock(5, 6, 1)), Err(LockRefusal::TooManyRanges));
        assert_eq!(ranges.unlock(1, Span { start: 1, end: 2 }), Err(LockRefusal::TooManyRanges));
        assert_eq!(ranges, before);
        ranges.lock(lock(5, 6, 2)).unwrap();
        ranges.lock(lock(3, 10, 1)).unwrap();
        assert_eq!(ranges.owned_by(1).count(), MAX_RANGES_PER_OWNER - 1);
        ranges.unlock_all(1);
        assert_eq!(ranges.iter().collect::<Vec<_>>(), [lock(5, 6, 2)]);
    }
}
