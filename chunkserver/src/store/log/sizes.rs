//! The lengths of a log's segments. A log starts small and doubles with each new segment, until these have the full
//! length: 4, 4, 8, 16, 32, 64, 64 and 64 MiB by default.

use crate::store::types::options::Options;

/// Minimum length of a segment. One record can take a quarter of it, and the log must still have room for what a
/// checkpoint needs.
pub(crate) const SEGMENT_BYTES_MIN: u32 = 64 * 1024;
/// How often a log doubles until it is as long as one full segment.
const DOUBLINGS_MAX: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentSizes {
    full_bytes: u32,
    doublings: u32,
    count_max: usize,
}

impl SegmentSizes {
    pub(crate) fn new(options: &Options) -> Self {
        let doublings = (options.segment_bytes / SEGMENT_BYTES_MIN).max(1).ilog2().min(DOUBLINGS_MAX);
        let count_max = doublings as usize + options.segments as usize;
        Self { full_bytes: options.segment_bytes, doublings, count_max }
    }

    pub(crate) fn count_max(self) -> usize {
        self.count_max
    }

    /// The length of the segment with this index.
    pub(crate) fn bytes_of(self, index: usize) -> u32 {
        let doubled = u32::try_from(index.saturating_sub(1)).unwrap_or(u32::MAX);
        self.full_bytes >> self.doublings.saturating_sub(doubled)
    }

    /// The length of a log that has `count` segments.
    pub(crate) fn total_bytes(self, count: usize) -> u64 {
        (0..count).map(|index| u64::from(self.bytes_of(index))).sum()
    }

    /// The least that a checkpoint frees in a log of `count` segments. It can't free the current one, which may be the longest.
    pub(crate) fn recyclable_bytes(self, count: usize) -> u64 {
        self.total_bytes(count.saturating_sub(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lengths_kib(options: &Options) -> Vec<u32> {
        let sizes = SegmentSizes::new(options);
        (0..sizes.count_max()).map(|index| sizes.bytes_of(index) >> 10).collect()
    }

    #[test]
    fn log_doubles_until_segments_have_the_full_length() {
        assert_eq!(lengths_kib(&Options::default()), [4, 4, 8, 16, 32, 64, 64, 64].map(|mib| mib << 10));
        let with = |segment_bytes| Options { segment_bytes, segments: 2, ..Options::default() };
        assert_eq!(lengths_kib(&with(256 << 10)), [64, 64, 128, 256]);
        assert_eq!(lengths_kib(&with(64 << 10)), [64, 64]);
    }
}
