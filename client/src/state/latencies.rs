//! What a client has observed of the chunkservers: the usual latency, and which servers were slow. Also keeps the
//! budget for hedged reads (docs/run/slow-requests.md).

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gfs_types::id::ServerId;
use gfs_types::pacing::{AvoidedPeers, LatencyEstimator};
use gfs_types::size::BLOCK_BYTES;
use gfs_types::time::Moment;
use parking_lot::Mutex;

use crate::values::entry::Server;
use crate::values::read_counts::ReadCounts;

/// When a small read is late while there is no median. That leaves time to connect.
const FIRST_READS_LATE_AFTER: Duration = Duration::from_millis(50);

/// A server that has recovered is used again after this time at the latest.
const SLOW_FOR_MAX: Duration = Duration::from_secs(30);

/// Another server would fetch a shard's bytes from its holder too, until it has waited long enough to decode them. So only a wait
/// of this length is worth asking it.
pub(crate) const HOLDER_STALLS_AFTER: Duration = Duration::from_millis(100);

/// This many requests pay for one hedge.
const REQUESTS_PER_HEDGE: u32 = 40;
/// The budget at the start and at most. A stall hits all pieces that a stream has in flight.
const HEDGES_AT_START: u32 = 16;
const HEDGES_MAX: u32 = 32;

/// Reads whose latencies can be compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ReadSize {
    Small,
    Medium,
    Large,
}

impl ReadSize {
    pub(crate) fn of(bytes: u32) -> Self {
        match bytes.div_ceil(BLOCK_BYTES) {
            0..=1 => Self::Small,
            2..=4 => Self::Medium,
            _ => Self::Large,
        }
    }
    /// Shorter waits are common on healthy machines.
    fn late_after_min(self) -> Duration {
        Duration::from_millis(match self {
            Self::Small => 2,
            Self::Medium => 5,
            Self::Large => 25,
        })
    }
}

#[derive(Debug, Default)]
struct Table {
    estimators: BTreeMap<ReadSize, LatencyEstimator>,
    slow: AvoidedPeers<ServerId>,
    /// Those of `slow` that have caused a wait of [`HOLDER_STALLS_AFTER`].
    stalled: AvoidedPeers<ServerId>,
    /// The budget for hedges, counted in the requests that have paid for it.
    credit: u32,
    counts: ReadCounts,
}

/// Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct Latencies(OnceLock<Arc<Mutex<Table>>>);

impl Latencies {
    fn table(&self) -> &Arc<Mutex<Table>> {
        let credit = HEDGES_AT_START * REQUESTS_PER_HEDGE;
        self.0.get_or_init(|| Arc::new(Mutex::new(Table { credit, ..Table::default() })))
    }
    /// Uses the table of another connection. Has no effect after the first use.
    pub(crate) fn join(&self, other: &Self) {
        self.0.set(other.table().clone()).ok();
    }

    /// Notes how long a server took for a successful answer.
    pub(crate) fn record(&self, size: ReadSize, took: Duration) {
        self.table().lock().estimators.entry(size).or_default().record(took);
    }
    /// When an answer is late; `None` until enough answers are recorded.
    fn late_after(&self, size: ReadSize) -> Option<Duration> {
        self.table()
            .lock()
            .estimators
            .get(&size)
            .filter(|it| it.is_settled())?
            .late_after(size.late_after_min())
    }

    /// Notes that a server has caused this wait while one of its peers was quick.
    pub(crate) fn mark_slow(&self, server: ServerId, waited: Duration, now: Moment) {
        let mut table = self.table().lock();
        table.slow.avoid_for_delay(server, waited, SLOW_FOR_MAX, now);
        if waited >= HOLDER_STALLS_AFTER {
            table.stalled.avoid_for_delay(server, waited, SLOW_FOR_MAX, now);
        }
    }
    /// Moves slow servers to the end, the worst last. The others keep their order, and so does the `holder` of the wanted shard
    /// unless it stalls.
    pub(crate) fn move_slow_last(&self, servers: &mut [Server], holder: Option<ServerId>, now: Moment) {
        let table = self.table().lock();
        let avoided = |id| if Some(id) == holder { &table.stalled } else { &table.slow };
        servers.sort_by_key(|server| avoided(server.id).until(server.id, now));
    }

    /// When to hedge a read. `None` for the first large reads: the client's own link may be what is slow.
    pub(crate) fn hedge_after(&self, size: ReadSize) -> Option<Duration> {
        let late = self.late_after(size).or((size == ReadSize::Small).then_some(FIRST_READS_LATE_AFTER))?;
        // The last hedges are kept for the longest waits, so that jitter can't use them up.
        let hedges_left = self.table().lock().credit / REQUESTS_PER_HEDGE;
        Some(late.saturating_mul(match hedges_left {
            0..4 => 8,
            4..8 => 4,
            8..12 => 2,
            _ => 1,
        }))
    }
    /// Counts a read that is no hedge, and adds its share to the budget.
    pub(crate) fn count_read(&self) {
        let mut table = self.table().lock();
        table.counts.requests += 1;
        table.credit = (table.credit + 1).min(HEDGES_MAX * REQUESTS_PER_HEDGE);
    }
    /// Takes one hedge from the budget. False if there is none.
    pub(crate) fn take_hedge(&self) -> bool {
        let mut table = self.table().lock();
        let Some(credit) = table.credit.checked_sub(REQUESTS_PER_HEDGE) else { return false };
        table.credit = credit;
        table.counts.hedges += 1;
        true
    }
    pub(crate) fn count_won_hedge(&self) {
        self.table().lock().counts.hedges_won += 1;
    }
    pub(crate) fn read_counts(&self) -> ReadCounts {
        self.table().lock().counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn slow_third_of_the_answers_does_not_delay_hedges() {
        let latencies = Latencies::default();
        for took in [MS, MS, 300 * MS].repeat(40) {
            latencies.record(ReadSize::Small, took);
        }
        assert_eq!(latencies.hedge_after(ReadSize::Small), Some(4 * MS));
        assert_eq!(latencies.hedge_after(ReadSize::Large), None);
        (0..32).for_each(|_| latencies.record(ReadSize::Small, 100 * MS));
        assert_eq!(latencies.hedge_after(ReadSize::Small), Some(400 * MS), "all servers are slow");
    }

    #[test]
    fn joined_connections_share_one_bounded_budget() {
        let (first, second) = (Latencies::default(), Latencies::default());
        second.join(&first);
        let hedges_after = |reads: u32| {
            (0..reads).for_each(|_| first.count_read());
            (0..100).filter(|_| second.take_hedge()).count()
        };
        assert_eq!([0, 39, 1, 10_000].map(hedges_after), [16, 0, 1, 32]);
        assert_eq!(first.hedge_after(ReadSize::Small), Some(8 * FIRST_READS_LATE_AFTER));
    }

    #[test]
    fn server_is_slow_in_proportion_to_the_wait() {
        let latencies = Latencies::default();
        for (server, waited) in [(1, 9000 * MS), (1, MS), (2, 10 * MS)] {
            latencies.mark_slow(ServerId::from_raw(server), waited, Moment::default());
        }
        let server = |id| Server { id: ServerId::from_raw(id), address: String::new(), rack: String::new() };
        for (ms, order) in [(999_u32, [3, 2, 1]), (1000, [2, 3, 1]), (30_000, [1, 2, 3])] {
            let mut servers = [1, 2, 3].map(server);
            latencies.move_slow_last(&mut servers, None, Moment::from_start(ms * MS));
            assert_eq!(servers, order.map(server));
        }
    }
}
