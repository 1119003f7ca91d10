//! Limits how fast chunks are coded and turned back, so that clients and repairs keep most of each server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;

/// Conversions get this part of the repair rate.
pub const RATE_DIVISOR: u64 = 10;
/// Conversions at one time for each server. The second one uses the time in which the first waits for commits.
const PER_SERVER_MAX: usize = 2;
/// Conversions at one time in the whole cluster. Each needs two grants, and clients must get grants, too.
const RUNNING_MAX: usize = 256;
/// A conversion may begin this early, because the next chance comes only with the next tick.
const AHEAD: Duration = Duration::from_millis(100);
/// The pause after a failure begins at a second, and doubles up to this. A chunk is safe while it waits.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// Maximum number of chunks whose failures are remembered. A forgotten one is only tried sooner.
const REMEMBERED_MAX: usize = 16_384;
/// A conversion is overdue once it is beyond all three limits.
const OVERDUE_AFTER_MIN: Duration = Duration::from_secs(3);
const OVERDUE_BELOW_BYTES_PER_SECOND: u64 = 250_000;
const OVERDUE_PLANNED_FACTOR: u32 = 4;
/// The servers of an overdue conversion are overloaded. They rest this many times as long as it was overdue, up to the limit.
const REST_FACTOR: u32 = 8;
const REST_MAX: Duration = Duration::from_secs(20);

/// The work that one conversion makes.
#[derive(Debug, Default)]
pub struct Load {
    pub sources: Vec<ServerId>,
    pub targets: Vec<ServerId>,
    pub bytes_per_target: u64,
}

#[derive(Debug, Default)]
pub struct CodingPace {
    running: BTreeMap<ChunkHandle, Conversion>,
    servers: BTreeMap<ServerId, ServerLoad>,
    backoffs: BTreeMap<ChunkHandle, Backoff>,
}

#[derive(Debug, Default)]
struct Conversion {
    servers: BTreeSet<ServerId>,
    due: Moment,
}

#[derive(Debug, Default)]
struct ServerLoad {
    conversions: usize,
    /// The end of the server's assigned writes at the allowed rate, or of its backoff after an overdue conversion.
    busy_until: Moment,
}

#[derive(Debug, Default)]
struct Backoff {
    failures: u32,
    paused_until: Moment,
    error: String,
}

impl CodingPace {
    pub fn is_running(&self, handle: ChunkHandle) -> bool {
        self.running.contains_key(&handle)
    }

    pub fn is_busy(&self, server: ServerId, now: Moment) -> bool {
        let is_full =
            |load: &ServerLoad| load.conversions >= PER_SERVER_MAX || load.busy_until.since(now) > AHEAD;
        self.running.len() >= RUNNING_MAX || self.servers.get(&server).is_some_and(is_full)
    }

    pub fn start(&mut self, handle: ChunkHandle, load: &Load, repair_rate: u64, now: Moment) {
        let micros = load.bytes_per_target.saturating_mul(RATE_DIVISOR * 1_000_000) / repair_rate.max(1);
        let planned = Duration::from_micros(micros);
        let servers: BTreeSet<ServerId> = load.sources.iter().chain(&load.targets).copied().collect();
        for id in &servers {
            let server = self.servers.entry(*id).or_default();
            server.conversions += 1;
            if load.targets.contains(id) {
                server.busy_until = server.busy_until.max(now).plus(planned);
            }
        }
        let allowed = Duration::from_secs(load.bytes_per_target / OVERDUE_BELOW_BYTES_PER_SECOND)
            .max(planned.saturating_mul(OVERDUE_PLANNED_FACTOR))
            .max(OVERDUE_AFTER_MIN);
        self.running.insert(handle, Conversion { servers, due: now.plus(allowed) });
    }

    pub fn finish(&mut self, handle: ChunkHandle, outcome: Result<(), String>, now: Moment) {
        let Conversion { servers, due } = self.running.remove(&handle).unwrap_or_default();
        let rest = now.since(due).saturating_mul(REST_FACTOR).min(REST_MAX);
        for id in servers {
            self.servers.entry(id).and_modify(|server| {
                server.conversions -= 1;
                server.busy_until = server.busy_until.max(now.plus(rest));
            });
        }
        if let Err(error) = outcome {
            if self.backoffs.len() >= REMEMBERED_MAX {
                self.backoffs.clear();
            }
            let backoff = self.backoffs.entry(handle).or_default();
            let pause = Duration::from_secs(2_u64.saturating_pow(backoff.failures)).min(PAUSE_MAX);
            (backoff.failures, backoff.paused_until, backoff.error) =
                (backoff.failures.saturating_add(1), now.plus(pause), error);
        } else {
            self.backoffs.remove(&handle);
        }
    }

    /// The error of the last conversion, during the pause after it.
    pub fn recent_failure(&self, handle: ChunkHandle, now: Moment) -> Option<&str> {
        self.backoffs
            .get(&handle)
            .filter(|backoff| now < backoff.paused_until)
            .map(|backoff| backoff.error.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(ms: u64) -> Moment {
        Moment::from_start(Duration::from_millis(ms))
    }

    #[test]
    fn server_writes_shards_at_a_tenth_of_the_repair_rate() {
        let (mut pace, server, handle) =
            (CodingPace::default(), ServerId::from_raw(1), ChunkHandle::from_raw(1));
        let load = Load { targets: vec![server], bytes_per_target: 16_000_000, ..Load::default() };
        let mut written = 0;
        for now in (0..160_000).step_by(100).map(at_ms) {
            if !pace.is_busy(server, now) {
                pace.start(handle, &load, 100_000_000, now);
                pace.finish(handle, Ok(()), now);
                written += 1;
            }
        }
        assert_eq!(written, 101);
    }

    #[test]
    fn slow_source_gets_two_conversions_at_a_time() {
        let (mut pace, server) = (CodingPace::default(), ServerId::from_raw(1));
        for handle in [1, 2].map(ChunkHandle::from_raw) {
            assert!(!pace.is_busy(server, at_ms(0)));
            pace.start(handle, &Load { sources: vec![server], ..Load::default() }, 1, at_ms(0));
        }
        assert!(pace.is_busy(server, at_ms(60_000)));
        pace.finish(ChunkHandle::from_raw(1), Ok(()), at_ms(60_000));
        assert!(!pace.is_busy(server, at_ms(60_000).plus(REST_MAX)));
    }

    #[test]
    fn servers_rest_after_an_overdue_conversion() {
        let rest_seconds = |bytes_per_target: u64, repair_rate: u64, took_ms: u64| {
            let (mut pace, handle) = (CodingPace::default(), ChunkHandle::from_raw(1));
            let [source, target, other] = [1, 2, 3].map(ServerId::from_raw);
            let load = Load { sources: vec![source], targets: vec![target], bytes_per_target };
            pace.start(handle, &load, repair_rate, at_ms(0));
            pace.finish(handle, Ok(()), at_ms(took_ms));
            [source, target, other].map(|server| {
                (0..100_u64).filter(|second| pace.is_busy(server, at_ms(took_ms + second * 1000))).count()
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
        (0..3).for_each(|_| pace.finish(handle, Err("full".to_owned()), at_ms(0)));
        assert_eq!([3999, 4000].map(|ms| pace.recent_failure(handle, at_ms(ms))), [Some("full"), None]);
    }
}
