//! How a mount divides its memory between unsaved writes and reading ahead.

/// Size of a *unit*: the piece of a file that one request fetches. Chunkservers can send it without copying.
pub(crate) const UNIT_BYTES: u64 = MIB;
/// What the writer of a sequentially written file keeps in memory: data in flight, and data that is not synced yet.
const STREAM_BYTES: u64 = 40 * MIB;
/// The shares at the default limit: five files that are written sequentially, and the read-ahead of five programs.
const STREAMS: u64 = 5;
const BUFFERED_BYTES: u64 = 64 * MIB;
const UNITS: u64 = 192;
/// The default limit.
pub(crate) const MEMORY_BYTES: u64 = STREAMS * STREAM_BYTES + BUFFERED_BYTES + UNITS * UNIT_BYTES;
/// The lowest limit. Below it most reads and writes would wait for the network one by one.
pub const MEMORY_BYTES_MIN: u64 = 32 * MIB;
const MIB: u64 = 1 << 20;

/// What each part of a mount may use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MemoryShares {
    /// Number of files that can have a pipelined sequential writer at a time.
    pub(crate) streams: usize,
    /// Bytes for all other buffered writes: small, scattered or appended ones.
    pub(crate) buffered: usize,
    /// Number of units of 1 MiB that are read ahead.
    pub(crate) units: usize,
}

impl MemoryShares {
    pub(crate) fn split_limit(bytes: u64) -> Self {
        let share = |parts: u64| {
            let share = u128::from(bytes) * u128::from(parts) / u128::from(MEMORY_BYTES);
            usize::try_from(share).unwrap_or(usize::MAX)
        };
        Self { streams: share(STREAMS), buffered: share(BUFFERED_BYTES), units: share(UNITS) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_fit_into_the_limit() {
        assert_eq!(MEMORY_BYTES, 456 * MIB);
        assert_eq!(
            MemoryShares::split_limit(MEMORY_BYTES),
            MemoryShares { streams: 5, buffered: 64 << 20, units: 192 }
        );
        for bytes in [MEMORY_BYTES_MIN, 100 * MIB, 333 * MIB, 2 * MEMORY_BYTES, 100_000 * MIB] {
            let MemoryShares { streams, buffered, units } = MemoryShares::split_limit(bytes);
            let used = streams as u64 * 40 * MIB + buffered as u64 + units as u64 * MIB;
            assert!(used <= bytes && buffered > 0 && units > 1, "{bytes}: {used}");
        }
    }
}
