//! Counts of a connection's reads.

/// The reads that a connection has sent to chunkservers. Each asks for at most 1 MiB.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ReadCounts {
    /// Requests without the hedges, and without those that wait for new records.
    pub requests: u64,
    /// Extra requests that went to another replica because an answer was late.
    pub hedges: u64,
    /// Hedges that were answered first.
    pub hedges_won: u64,
}
