//! The conversions that are under way or have failed. They take their bytes from the servers' budgets (`copy_limits.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::pacing::{ExponentialBackoff, time_for};
use gfs_proto::time::Moment;

use crate::copy_limits::{CopyTraffic, Direction, Ended, Priority, Share, Transfer};
use crate::failed_chunks::FailedChunks;

/// Conversions get the repair rate divided by this, unless space is short.
pub const RATE_DIVISOR: u64 = 10;
/// Conversions at one time for each server. The second one uses the time in which the first waits for commits.
const PER_SERVER_MAX: usize = 2;
/// Conversions at one time in the whole cluster. Each needs two grants, and clients must get grants, too.
const RUNNING_MAX: usize = 256;
const SHARE: Share = Share { priority: Priority::Coding, slots: 1 };
/// The pause after a failure begins at a second, and doubles up to this. A chunk is safe while it waits.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// Maximum number of chunks whose failures are remembered. A forgotten one is only tried sooner.
const REMEMBERED_MAX: usize = 16_384;
/// A conversion is overdue once it is beyond all three limits.
const OVERDUE_AFTER_MIN: Duration = Duration::from_secs(3);
const OVERDUE_BELOW_BYTES_PER_SECOND: u64 = 250_000;
const OVERDUE_PLANNED_FACTOR: u32 = 4;

/// The work that one conversion makes.
#[derive(Debug, Default)]
pub struct Load {
    pub sources: Vec<ServerId>,
    pub targets: Vec<ServerId>,
    pub bytes_per_target: u64,
    /// Of each target.
    pub bytes_per_second: u64,
}

impl Load {
    fn servers(&self) -> BTreeSet<ServerId> {
        self.sources.iter().chain(&self.targets).copied().collect()
    }

    /// The sources are not charged for their bytes: there are fewer of them, and they would set the pace.
    fn transfers(&self) -> impl Iterator<Item = Transfer> {
        let sent = self.sources.iter().map(|server| (*server, Direction::Out, 0));
        sent.chain(self.targets.iter().map(|server| (*server, Direction::In, self.bytes_per_target)))
    }
}

#[derive(Debug, Default)]
pub struct CodingPace {
    /// Each with the moment from which it is overdue.
    running: BTreeMap<ChunkHandle, (Load, Moment)>,
    /// The number of conversions of each server.
    servers: BTreeMap<ServerId, usize>,
    backoffs: FailedChunks<REMEMBERED_MAX>,
}

impl Default for FailedChunks<REMEMBERED_MAX> {
    fn default() -> Self {
        Self::new(ExponentialBackoff::new(Duration::from_secs(1), PAUSE_MAX))
    }
}

impl CodingPace {
    pub fn is_running(&self, handle: ChunkHandle) -> bool {
        self.running.contains_key(&handle)
    }

    pub fn is_busy(&self, traffic: &CopyTraffic, server: ServerId, now: Moment) -> bool {
        let has_budget = |direction| traffic.can_start_copy(server, direction, Priority::Coding, now);
        self.running.len() >= RUNNING_MAX
            || self.servers.get(&server).is_some_and(|conversions| *conversions >= PER_SERVER_MAX)
            || !(has_budget(Direction::In) && has_budget(Direction::Out))
    }

    pub fn start(&mut self, traffic: &mut CopyTraffic, handle: ChunkHandle, load: Load, now: Moment) {
        load.servers().into_iter().for_each(|server| *self.servers.entry(server).or_default() += 1);
        traffic.start(load.transfers(), SHARE, load.bytes_per_second, now);
        let planned = time_for(load.bytes_per_target, load.bytes_per_second);
        let allowed = Duration::from_secs(load.bytes_per_target / OVERDUE_BELOW_BYTES_PER_SECOND)
            .max(planned.saturating_mul(OVERDUE_PLANNED_FACTOR))
            .max(OVERDUE_AFTER_MIN);
        self.running.insert(handle, (load, now.plus(allowed)));
    }

    pub fn finish(
        &mut self,
        traffic: &mut CopyTraffic,
        handle: ChunkHandle,
        outcome: Result<(), String>,
        now: Moment,
    ) {
        if let Some((load, due)) = self.running.remove(&handle) {
            for server in load.servers() {
                self.servers.entry(server).and_modify(|conversions| *conversions -= 1);
            }
            traffic.finish(load.transfers(), SHARE, Ended { due, now, has_failed: outcome.is_err() });
        }
        self.record_outcome(handle, outcome, now);
    }

    /// A failure makes the chunk back off before its next attempt. A success resets that.
    pub fn record_outcome(&mut self, handle: ChunkHandle, outcome: Result<(), String>, now: Moment) {
        match outcome {
            Ok(()) => drop(self.backoffs.failures.remove(&handle)),
            Err(error) => self.backoffs.record_error(handle, error, now),
        }
    }

    /// The error of the last conversion, during the pause after it.
    pub fn recent_failure(&self, handle: ChunkHandle, now: Moment) -> Option<&str> {
        let is_paused = self.backoffs.failures_unless_paused(handle, now).is_none();
        is_paused.then(|| self.backoffs.last_error(handle).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    #[test]
    fn server_writes_shards_at_the_rate_of_the_conversions() {
        let (mut pace, mut traffic) = (CodingPace::default(), CopyTraffic::default());
        let (server, handle) = (ServerId::from_raw(1), ChunkHandle::from_raw(1));
        let mut written = 0;
        for now in (0..160_000).step_by(100).map(at_ms) {
            if !pace.is_busy(&traffic, server, now) {
                let load = Load {
                    targets: vec![server],
                    bytes_per_target: 16_000_000,
                    bytes_per_second: 10_000_000,
                    sources: vec![],
                };
                pace.start(&mut traffic, handle, load, now);
                pace.finish(&mut traffic, handle, Ok(()), now);
                written += 1;
            }
        }
        assert_eq!(written, 101);
    }

    #[test]
    fn slow_source_gets_two_conversions_at_a_time() {
        let (mut pace, mut traffic, server) =
            (CodingPace::default(), CopyTraffic::default(), ServerId::from_raw(1));
        for handle in [1, 2].map(ChunkHandle::from_raw) {
            assert!(!pace.is_busy(&traffic, server, at_ms(0)));
            pace.start(&mut traffic, handle, Load { sources: vec![server], ..Load::default() }, at_ms(0));
        }
        assert!(pace.is_busy(&traffic, server, at_ms(60_000)));
        pace.finish(&mut traffic, ChunkHandle::from_raw(1), Ok(()), at_ms(60_000));
        assert!(!pace.is_busy(&traffic, server, at_ms(60_000).plus(crate::copy_limits::REST_MAX)));
    }

    #[test]
    fn servers_rest_after_an_overdue_conversion() {
        let rest_seconds = |bytes_per_target: u64, repair_rate: u64, took_ms: u64| {
            let (mut pace, mut traffic, handle) =
                (CodingPace::default(), CopyTraffic::default(), ChunkHandle::from_raw(1));
            let [source, target, other] = [1, 2, 3].map(ServerId::from_raw);
            let bytes_per_second = repair_rate / RATE_DIVISOR;
            let load =
                Load { sources: vec![source], targets: vec![target], bytes_per_target, bytes_per_second };
            pace.start(&mut traffic, handle, load, at_ms(0));
            pace.finish(&mut traffic, handle, Ok(()), at_ms(took_ms));
            [source, target, other].map(|server| {
                (0..100_u64)
                    .filter(|second| pace.is_busy(&traffic, server, at_ms(took_ms + second * 1000)))
                    .count()
            })
        };
        assert_eq!(rest_seconds(500_000, 100_000_000, 3000), [0, 0, 0]);
        assert_eq!(rest_seconds(500_000, 100_000_000, 4000), [8, 8, 0]);
        assert_eq!(rest_seconds(500_000, 100_000_000, 14_000), [20, 20, 0]);
        assert_eq!(rest_seconds(500_000, 1_000_000, 14_000), [0, 0, 0], "the repair rate is low");
        assert_eq!(rest_seconds(16 << 20, 100_000_000, 60_000), [0, 0, 0], "a large shard may take longer");
    }

    #[test]
    fn pause_doubles_with_each_failure() {
        let (mut pace, handle) = (CodingPace::default(), ChunkHandle::from_raw(1));
        (0..3).for_each(|_| pace.record_outcome(handle, Err("full".to_owned()), at_ms(0)));
        assert_eq!([3999, 4000].map(|ms| pace.recent_failure(handle, at_ms(ms))), [Some("full"), None]);
    }
}
