//! What clients and masters share about locks between hosts: their times, their targets, and what one holder has locked
//! (docs/develop/protocol.md, Locks).
//!
//! May use: `error`, `id`.

pub mod ranges;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::id::EntryId;
use crate::locks::ranges::{LockMode, Span};
use crate::{Error, Result, pb};

/// How long an answer of the leader lets a client rely on its locks, counted from when it asked.
pub const LOCK_VALIDITY: Duration = Duration::from_secs(30);
/// A holder that is silent for this long loses its locks if another client wants one.
// Guard slow_clock: a tenth longer than the validity, in case the holder's clock runs slower than the leader's.
pub const HOLDER_SILENCE: Duration = Duration::from_secs(33);
const _: () = assert!(10 * HOLDER_SILENCE.as_secs() >= 11 * LOCK_VALIDITY.as_secs());
/// The longest time that one call waits at the leader.
pub const LOCK_POLL: Duration = Duration::from_secs(1);
/// Lists of locks show a holder as silent after this time. A healthy one calls the leader every second.
pub const SILENCE_SHOWN_MS: u64 = 5000;
/// Maximum number of files in one request to give locks back.
pub const UNLOCKED_FILES_MAX: usize = 256;

/// As on Linux, locks of the two kinds don't exclude each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockKind {
    Flock,
    Fcntl,
}

/// The locks of one kind on one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockTarget {
    pub file: EntryId,
    pub kind: LockKind,
}

impl fmt::Display for LockTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {}", self.file, if self.kind == LockKind::Fcntl { "fcntl" } else { "flock" })
    }
}

impl From<pb::LockTarget> for LockTarget {
    fn from(target: pb::LockTarget) -> Self {
        let kind = if target.is_fcntl { LockKind::Fcntl } else { LockKind::Flock };
        Self { file: EntryId::from_raw(target.file), kind }
    }
}

impl From<LockTarget> for pb::LockTarget {
    fn from(target: LockTarget) -> Self {
        Self { file: target.file.raw(), is_fcntl: target.kind == LockKind::Fcntl }
    }
}

/// A lock without its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LockRange {
    pub span: Span,
    pub mode: LockMode,
}

impl LockRange {
    pub fn whole(mode: LockMode) -> Self {
        Self { span: Span::WHOLE, mode }
    }

    /// Whether two owners can't have these locks together.
    pub fn conflicts_with(self, other: Self) -> bool {
        self.span.overlaps(other.span) && self.mode.conflicts_with(other.mode)
    }

    pub fn parse(range: Option<pb::LockRange>) -> Result<Self> {
        let range = range.unwrap_or_default();
        let span = Span::new(range.start, range.end);
        let span = span.ok_or_else(|| Error::bad_argument("the byte range of a lock is empty"))?;
        Ok(Self { span, mode: if range.is_exclusive { LockMode::Exclusive } else { LockMode::Shared } })
    }
}

impl fmt::Display for LockRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.mode == LockMode::Exclusive { "exclusive" } else { "shared" })?;
        match self.span {
            Span::WHOLE => Ok(()),
            span => write!(f, " {}..{}", span.start(), span.end()),
        }
    }
}

impl From<LockRange> for pb::LockRange {
    fn from(LockRange { span, mode }: LockRange) -> Self {
        Self { start: span.start(), end: span.end(), is_exclusive: mode == LockMode::Exclusive }
    }
}

/// The strongest mode in which each byte of a file is locked. The ranges are sorted, don't overlap, and don't touch in one mode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(Vec<LockRange>);

impl Coverage {
    pub fn parse(ranges: &[pb::LockRange]) -> Result<Self> {
        ranges.iter().map(|range| LockRange::parse(Some(*range))).collect()
    }

    pub fn to_message(&self) -> Vec<pb::LockRange> {
        self.iter().map(Into::into).collect()
    }

    pub fn iter(&self) -> impl Iterator<Item = LockRange> {
        self.0.iter().copied()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether each byte of `wanted` is locked in its mode or a stronger one.
    pub fn covers(&self, wanted: LockRange) -> bool {
        let mut reached = wanted.span.start();
        for range in self.iter().filter(|range| range.mode >= wanted.mode) {
            if range.span.start() <= reached {
                reached = reached.max(range.span.end());
            }
        }
        reached >= wanted.span.end()
    }

    /// The first range that keeps another owner from `wanted`.
    pub fn conflict(&self, wanted: LockRange) -> Option<LockRange> {
        self.iter().find(|range| range.conflicts_with(wanted))
    }

    /// The bytes that both have, in the weaker mode.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        Self::of_depth(self.iter().chain(other.iter()), 2)
    }

    /// The bytes that at least `depth` of the ranges have, and exclusive where that many exclusive ones do.
    fn of_depth(ranges: impl IntoIterator<Item = LockRange>, depth: i64) -> Self {
        #[derive(Default)]
        struct Depth {
            all: i64,
            exclusive: i64,
        }
        let mut steps: BTreeMap<u64, Depth> = BTreeMap::new();
        for LockRange { span, mode } in ranges {
            for (at, step) in [(span.start(), 1), (span.end(), -1)] {
                let change = steps.entry(at).or_default();
                change.all += step;
                change.exclusive += if mode == LockMode::Exclusive { step } else { 0 };
            }
        }
        let (mut found, mut now, mut open) = (Vec::new(), Depth::default(), None);
        for (at, step) in steps {
            now = Depth { all: now.all + step.all, exclusive: now.exclusive + step.exclusive };
            let strongest = if now.exclusive >= depth { LockMode::Exclusive } else { LockMode::Shared };
            let mode = (now.all >= depth).then_some(strongest);
            if open.map(|(_, mode)| mode) != mode {
                found.extend(
                    open.and_then(|(start, mode)| Some(LockRange { span: Span::new(start, at)?, mode })),
                );
                open = mode.map(|mode| (at, mode));
            }
        }
        Self(found)
    }
}

impl FromIterator<LockRange> for Coverage {
    fn from_iter<I: IntoIterator<Item = LockRange>>(ranges: I) -> Self {
        Self::of_depth(ranges, 1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BYTES: u64 = 12;

    fn ranges() -> impl Strategy<Value = Vec<LockRange>> {
        let range = (0..BYTES, 1..5_u64, any::<bool>()).prop_map(|(start, length, is_exclusive)| {
            LockRange::parse(Some(pb::LockRange { start, end: start + length, is_exclusive })).unwrap()
        });
        prop::collection::vec(range, 0..6)
    }

    fn mode_at(ranges: impl IntoIterator<Item = LockRange>, byte: u64) -> Option<LockMode> {
        let has = |range: &LockRange| (range.span.start()..range.span.end()).contains(&byte);
        ranges.into_iter().filter(has).map(|range| range.mode).max()
    }

    proptest! {
        #[test]
        fn coverage_agrees_with_a_mode_for_each_byte(left in ranges(), right in ranges()) {
            let ours: Coverage = left.iter().copied().collect();
            let both = ours.intersection(&right.iter().copied().collect());
            for byte in 0..2 * BYTES {
                prop_assert_eq!(mode_at(ours.iter(), byte), mode_at(left.clone(), byte));
                prop_assert_eq!(mode_at(both.iter(), byte), mode_at(left.clone(), byte).min(mode_at(right.clone(), byte)));
            }
            for pair in ours.0.windows(2) {
                prop_assert!(pair[0].span.end() < pair[1].span.start() || pair[0].mode != pair[1].mode);
            }
            for wanted in right {
                let has = |byte| mode_at(left.clone(), byte) >= Some(wanted.mode);
                prop_assert_eq!(ours.covers(wanted), (wanted.span.start()..wanted.span.end()).all(has));
            }
        }
    }
}
