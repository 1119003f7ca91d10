//! Finds chunkservers that are far slower than their peers at the same work. Primaries report how long each
//! member of their chunks took for the same mutations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::pacing::{ExponentialBackoff, slow_limit};
use gfs_proto::time::{MEMBER_TIMINGS_PERIOD, Moment};

use super::freezing_servers::{FreezeTracker, Freezes};
use super::server_table::ServerTable;

/// How often the reports are evaluated.
const PERIOD: Duration = MEMBER_TIMINGS_PERIOD;
/// A server is judged only by periods with at least this many mutations, or with [`BUSY_MIN`] of work.
const MUTATIONS_MIN: u64 = 10;
/// Fewer mutations are enough if they took this long in total: a very slow server completes only a few in a period.
const BUSY_MIN: Duration = Duration::from_secs(5);
/// A server counts as slow after this many bad periods in a row: periods in which it was slow compared with the slowest other member.
const SLOW_PERIODS: u32 = 3;

/// In a bad period, a mutation takes at least this long on average: shorter delays disturb nobody.
const SLOW_MIN: Duration = Duration::from_millis(50);
/// A slow server counts as normal again when its mutations take less than this many times the slowest other
/// member's time.
const FINE_TIMES: u32 = 2;
/// A slow server counts as normal again if no primary has reported its mutation times for this long.
const REMEMBERED: Duration = Duration::from_secs(600);
/// A period can also be bad if the server's stalls add up to this time.
const STALLED_MIN: Duration = Duration::from_secs(2);
/// A slow server gets new chunks on trial after this long without mutations. Only work shows whether it has recovered.
const TRIAL_AFTER: Duration = Duration::from_secs(60);
/// Each failed trial doubles that time. The last trial still comes before [`REMEMBERED`] has passed.
const TRIALS: ExponentialBackoff = ExponentialBackoff::new(TRIAL_AFTER, TRIAL_AFTER.saturating_mul(8));
/// Maximum number of written chunks that wait for the next step of repair. Heartbeats name the others again.
const WRITTEN_MAX: usize = 256;

/// A server's pace: a number of mutations, and how long they took on this server and on its peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Pace {
    pub(crate) mutations: u64,
    /// Total time until this server had applied these mutations.
    pub(crate) own: Duration,
    /// Total time until the slowest other member had applied these mutations.
    pub(crate) others: Duration,
    /// The part of `own` that comes from long mutations that the other members applied far sooner.
    pub(crate) stalled: Duration,
}

impl Pace {
    /// Average time of a mutation on this server, and on the slowest other member.
    pub(crate) fn average_times(&self) -> (Duration, Duration) {
        let count = u32::try_from(self.mutations.max(1)).unwrap_or(u32::MAX);
        (self.own / count, self.others / count)
    }

    /// Whether stalls take a third of the server's time, and make it half as slow again as its peers. The average hides
    /// them: a writer that waits for each answer sends many mutations between two stalls, and one during a stall.
    fn has_many_stalls(&self) -> bool {
        self.stalled >= STALLED_MIN.max(self.own / 3) && self.own / 3 >= self.others / 2
    }
}

#[derive(Debug, Default)]
pub(crate) struct PaceTracker {
    /// The last period that each primary has reported.
    last_periods: BTreeMap<ServerId, u64>,
    /// For each server, the total of the mutation counts and times that were reported since the last evaluation.
    sums: BTreeMap<ServerId, Pace>,
    judged: Moment,
    verdicts: BTreeMap<ServerId, PaceVerdict>,
    freezes: FreezeTracker,
    /// These count as slow too. They need no trial: their reports show a recovery.
    freezing: BTreeMap<ServerId, Freezes>,
    /// The slow servers that are not on trial.
    avoided: BTreeSet<ServerId>,
    /// Chunks that are being written, and have a replica on an avoided server.
    written: BTreeSet<ChunkHandle>,
}

#[derive(Debug, Default)]
struct PaceVerdict {
    /// Number of periods in a row in which the server was slow.
    periods: u32,
    /// The server's last pace, if it counts as slow.
    slow: Option<Pace>,
    last_heard: Moment,
    failed_trials: u32,
}

impl PaceVerdict {
    fn is_avoided(&self, now: Moment) -> bool {
        self.slow.is_some() && now.since(self.last_heard) < TRIALS.pause_after(self.failed_trials)
    }

    /// Judges the pace of one period. Returns whether the verdict has changed.
    fn judge_period(&mut self, pace: Pace, now: Moment) -> bool {
        let was_slow = self.slow.is_some();
        if was_slow && !self.is_avoided(now) {
            self.failed_trials = self.failed_trials.saturating_add(1);
        }
        self.last_heard = now;
        let (own, others) = pace.average_times();
        // The period in which writes leave a server has only a few stalls, but that is no recovery.
        let still_stalls = pace.stalled > pace.own / 10 && own > others;
        if own >= slow_limit(others, SLOW_MIN) || pace.has_many_stalls() {
            self.periods += 1;
        } else if !was_slow || (!still_stalls && (own < SLOW_MIN || own < others * FINE_TIMES)) {
            (self.periods, self.slow, self.failed_trials) = (0, None, 0);
        }
        if self.periods >= SLOW_PERIODS {
            self.slow = Some(pace);
        }
        self.slow.is_some() != was_slow
    }
}

impl PaceTracker {
    /// Adds a primary's report about one period. Primaries repeat a report in several heartbeats; repeats are ignored.
    pub(crate) fn add_pace_report(
        &mut self,
        servers: &ServerTable,
        primary: ServerId,
        period: u64,
        members: &[(ServerId, Pace)],
    ) {
        if self.last_periods.insert(primary, period) == Some(period) {
            return;
        }
        for (server, pace) in members.iter().filter(|(server, _)| servers.get(server).is_some()) {
            let sum = self.sums.entry(*server).or_default();
            sum.mutations = sum.mutations.saturating_add(pace.mutations);
            sum.own = sum.own.saturating_add(pace.own);
            sum.others = sum.others.saturating_add(pace.others);
            sum.stalled = sum.stalled.saturating_add(pace.stalled);
        }
    }

    pub(crate) fn add_freeze_report(&mut self, server: ServerId, count: u32, total: Duration) {
        self.freezes.record(server, Freezes { count, total });
    }

    fn update_freezing_servers(&mut self) {
        let freezing = self.freezes.judge_period();
        for (server, freezes) in &freezing {
            if self.freezing.remove(server).is_none() {
                tracing::warn!(%server, ?freezes, "chunkserver's process often stalls: writes avoid it");
            }
        }
        for server in std::mem::replace(&mut self.freezing, freezing).into_keys() {
            tracing::info!(%server, "chunkserver no longer reports that its process stands still");
        }
    }

    /// Decides once per `PERIOD` which servers are slow.
    pub(super) fn update_slow_servers(&mut self, now: Moment) {
        if now.since(self.judged) < PERIOD {
            return;
        }
        self.judged = now;
        self.update_freezing_servers();
        for (server, pace) in std::mem::take(&mut self.sums) {
            let verdict = self.verdicts.entry(server).or_default();
            let has_enough_work = pace.mutations >= MUTATIONS_MIN || pace.own >= BUSY_MIN;
            if !has_enough_work || !verdict.judge_period(pace, now) {
                continue;
            }
            let (own, others) = pace.average_times();
            if verdict.slow.is_some() {
                tracing::warn!(%server, ?own, ?others, "chunkserver is far slower than its peers: writes avoid it");
            } else {
                tracing::info!(%server, ?own, ?others, "chunkserver keeps up with its peers again");
            }
        }
        self.verdicts.retain(|_, verdict| now.since(verdict.last_heard) < REMEMBERED);
        let avoided = self.verdicts.iter().filter(|(_, verdict)| verdict.is_avoided(now));
        self.avoided = avoided.map(|(server, _)| *server).collect();
        self.avoided.extend(self.freezing.keys().copied());
    }

    /// Whether writes avoid a server: it is slow, and not on trial.
    pub(crate) fn is_avoided(&self, server: ServerId) -> bool {
        self.avoided.contains(&server)
    }

    /// Takes note of the chunks whose leases a primary uses.
    pub(crate) fn note_written_chunks(
        &mut self,
        servers: &ServerTable,
        handles: impl Iterator<Item = ChunkHandle>,
    ) {
        for handle in handles {
            let has_replica =
                |id: &ServerId| servers.get(id).is_some_and(|server| server.replicas.get(handle).is_some());
            if self.written.len() < WRITTEN_MAX && self.avoided.iter().any(has_replica) {
                self.written.insert(handle);
            }
        }
    }

    pub(crate) fn take_slowly_written_chunks(&mut self) -> BTreeSet<ChunkHandle> {
        std::mem::take(&mut self.written)
    }

    pub(crate) fn is_slow(&self, server: ServerId) -> bool {
        self.pace_if_slow(server).is_some()
    }

    /// The last pace of a server, if it is far slower than its peers. A freeze counts as a mutation that waits for its end.
    pub(crate) fn pace_if_slow(&self, server: ServerId) -> Option<Pace> {
        self.verdicts.get(&server).and_then(|verdict| verdict.slow).or_else(|| {
            let Freezes { count, total } = *self.freezing.get(&server)?;
            Some(Pace { mutations: count.into(), own: total, others: Duration::ZERO, stalled: total })
        })
    }

    pub(crate) fn slow_servers(&self) -> impl Iterator<Item = ServerId> {
        let slow = self.verdicts.iter().filter(|(_, verdict)| verdict.slow.is_some());
        let mut servers: BTreeSet<ServerId> = slow.map(|(server, _)| *server).collect();
        servers.extend(self.freezing.keys().copied());
        servers.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::Epoch;

    use super::*;
    use crate::cluster::Cluster;
    use crate::cluster::Registration;

    const SLOW: ServerId = ServerId::from_raw(3);

    /// Returns a cluster of three servers after these periods, and the time in seconds. Each period has two
    /// average times in milliseconds: that of the slow server, and that of the others.
    fn after(periods: &[(u64, u64)]) -> (Cluster, u64) {
        let mut cluster = Cluster::default();
        for id in 1..=3 {
            let registration =
                Registration { address: format!("h{id}:1"), rack: String::new(), epoch: Epoch::from_raw(1) };
            cluster.register(ServerId::from_raw(id), registration, Moment::default());
        }
        let mut second = 0;
        for (period, (own, others)) in (1..).zip(periods) {
            second += PERIOD.as_secs();
            let [own, others] = [own, others].map(|ms| Duration::from_millis(100 * ms));
            let fine = Pace { mutations: 100, own: others, others: own, ..Pace::default() };
            let slow = Pace { mutations: 100, own, others, ..Pace::default() };
            let reported = [(ServerId::from_raw(1), fine), (SLOW, slow), (ServerId::from_raw(99), slow)];
            // A server repeats its last report in every heartbeat until it has a new one.
            for _ in 0..3 {
                cluster.paces.add_pace_report(&cluster.servers, ServerId::from_raw(1), period, &reported);
            }
            cluster.paces.update_slow_servers(Moment::from_start(Duration::from_secs(second)));
        }
        (cluster, second)
    }

    #[test]
    fn server_is_slow_after_three_bad_periods() {
        assert!(!after(&[(500, 10); 2]).0.paces.is_slow(SLOW));
        let (cluster, _) = after(&[(500, 10); 3]);
        assert_eq!(cluster.paces.slow_servers().collect::<Vec<_>>(), [SLOW]);
        let averages = cluster.paces.pace_if_slow(SLOW).unwrap().average_times();
        assert_eq!(averages, (Duration::from_millis(500), Duration::from_millis(10)));
        // 500 ms is less than five times 200 ms. 20 ms is below the 50 ms from which a server can count as
        // slow.
        assert!(
            !after(&[(500, 200); 9]).0.paces.is_slow(SLOW) && !after(&[(20, 1); 9]).0.paces.is_slow(SLOW)
        );
    }

    #[test]
    fn few_mutations_count_only_if_they_take_long() {
        for (seconds, is_slow) in [(9, true), (2, false)] {
            let (mut cluster, _) = after(&[]);
            let pace = Pace { mutations: 6, own: Duration::from_secs(seconds), ..Pace::default() };
            for period in 1..=SLOW_PERIODS {
                cluster.paces.add_pace_report(
                    &cluster.servers,
                    ServerId::from_raw(1),
                    u64::from(period),
                    &[(SLOW, pace)],
                );
                cluster.paces.update_slow_servers(Moment::from_start(PERIOD.saturating_mul(period)));
            }
            assert_eq!(cluster.paces.is_avoided(SLOW), is_slow);
        }
    }

    #[test]
    fn stalls_count_although_the_average_is_low() {
        let is_slow = |seconds: [u64; 3]| {
            let [own, others, stalled] = seconds.map(Duration::from_secs);
            let (mut verdict, pace) =
                (PaceVerdict::default(), Pace { mutations: 2000, own, others, stalled });
            (0..SLOW_PERIODS).any(|_| verdict.judge_period(pace, Moment::default()))
        };
        assert!(is_slow([10, 3, 7]));
        assert!(!is_slow([10, 9, 7]), "the others stall too");
        assert!(!is_slow([2, 1, 1]) && !is_slow([30, 15, 3]), "too few stalls");
    }

    #[test]
    fn short_period_with_stalls_is_no_recovery() {
        let stays_slow = |millis: [u64; 3]| {
            let [own, others, stalled] = millis.map(Duration::from_millis);
            let pace = Pace { mutations: 100, own, others, stalled };
            let mut verdict =
                PaceVerdict { periods: SLOW_PERIODS, slow: Some(pace), ..PaceVerdict::default() };
            !verdict.judge_period(pace, Moment::default())
        };
        assert!(stays_slow([800, 200, 600]));
        assert!(!stays_slow([200, 200, 0]) && !stays_slow([800, 900, 600]));
    }

    #[test]
    fn freezing_server_is_slow_without_any_mutation() {
        let (mut cluster, _) = after(&[]);
        for (period, seconds) in (1..).zip([6, 6, 6, 0]) {
            (1..=2)
                .for_each(|raw| cluster.paces.add_freeze_report(ServerId::from_raw(raw), 0, Duration::ZERO));
            cluster.paces.add_freeze_report(SLOW, 20, Duration::from_secs(seconds));
            cluster.paces.update_slow_servers(Moment::from_start(PERIOD.saturating_mul(period)));
            let is_listed = cluster.paces.slow_servers().any(|server| server == SLOW);
            assert_eq!(
                [is_listed, cluster.paces.is_slow(SLOW), cluster.paces.is_avoided(SLOW)],
                [period == 3; 3]
            );
        }
    }

    #[test]
    fn idle_slow_server_is_tried_at_growing_intervals() {
        let (mut cluster, mut second) = after(&[(500, 10); 3]);
        let pace = cluster.paces.pace_if_slow(SLOW).unwrap();
        let mut is_avoided_after = |seconds: u64, reported: &[(ServerId, Pace)]| {
            second += seconds;
            cluster.paces.add_pace_report(&cluster.servers, ServerId::from_raw(1), second, reported);
            cluster.paces.update_slow_servers(Moment::from_start(Duration::from_secs(second)));
            assert!(cluster.paces.is_slow(SLOW), "the finding stays during a trial");
            cluster.paces.is_avoided(SLOW)
        };
        for pause in [60, 120, 240, 480, 480] {
            assert!(is_avoided_after(pause - 10, &[]));
            assert!(!is_avoided_after(10, &[]));
            assert!(is_avoided_after(10, &[(SLOW, pace)]));
        }
    }

    #[test]
    fn slow_server_counts_as_normal_after_a_good_period() {
        let bad = [(500, 10); 3];
        assert!(
            after(&[&bad[..], &[(500, 200)]].concat()).0.paces.is_slow(SLOW),
            "still more than twice as slow"
        );
        assert!(!after(&[&bad[..], &[(300, 200)]].concat()).0.paces.is_slow(SLOW));
        let (mut cluster, second) = after(&bad);
        cluster.paces.update_slow_servers(Moment::from_start(Duration::from_secs(second) + REMEMBERED));
        assert!(!cluster.paces.is_slow(SLOW), "nothing was heard of its pace for a long time");
    }
}
