//! Finds chunkservers that are far slower than their peers at the same work. Primaries report how long each
//! member of their chunks took for the same mutations.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::time::{MEMBER_TIMINGS_PERIOD, Moment};

use super::Cluster;

/// How often the reports are evaluated.
const PERIOD: Duration = MEMBER_TIMINGS_PERIOD;
/// A server is not judged by a period with fewer mutations than this.
const MUTATIONS_MIN: u64 = 10;
/// A server counts as slow after this many bad periods in a row. `SLOW_TIMES` and `SLOW_MIN` define a bad period.
const SLOW_PERIODS: u32 = 3;
/// In a bad period, mutations take at least this many times as long on a server as on the slowest other member.
const SLOW_TIMES: u32 = 5;
/// In a bad period, a mutation takes at least this long on average: shorter delays disturb nobody.
const SLOW_MIN: Duration = Duration::from_millis(50);
/// A slow server counts as normal again when its mutations take less than this many times the slowest other
/// member's time.
const FINE_TIMES: u32 = 2;
/// A slow server counts as normal again if no primary has reported its mutation times for this long.
const REMEMBERED: Duration = Duration::from_secs(600);

/// A server's pace: a number of mutations, and how long they took on this server and on its peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Pace {
    pub(crate) mutations: u64,
    /// Total time until this server had applied these mutations.
    pub(crate) own: Duration,
    /// Total time until the slowest other member had applied these mutations.
    pub(crate) others: Duration,
}

impl Pace {
    /// Average time of a mutation on this server, and on the slowest other member.
    pub(crate) fn average_times(&self) -> (Duration, Duration) {
        let count = u32::try_from(self.mutations.max(1)).unwrap_or(u32::MAX);
        (self.own / count, self.others / count)
    }
}

#[derive(Debug, Default)]
pub(super) struct PaceTracker {
    /// The last period that each primary has reported.
    last_periods: BTreeMap<ServerId, u64>,
    /// For each server, the total of the mutation counts and times that were reported since the last evaluation.
    sums: BTreeMap<ServerId, Pace>,
    judged: Moment,
    verdicts: BTreeMap<ServerId, PaceVerdict>,
}

#[derive(Debug, Default)]
struct PaceVerdict {
    /// Number of periods in a row in which the server was slow.
    periods: u32,
    /// The server's last pace, if it counts as slow.
    slow: Option<Pace>,
    last_heard: Moment,
}

impl PaceVerdict {
    /// Judges the pace of one period. Returns whether the verdict has changed.
    fn judge_period(&mut self, pace: Pace, now: Moment) -> bool {
        let was_slow = self.slow.is_some();
        self.last_heard = now;
        let (own, others) = pace.average_times();
        if own >= SLOW_MIN && own >= others * SLOW_TIMES {
            self.periods += 1;
        } else if !was_slow || own < SLOW_MIN || own < others * FINE_TIMES {
            (self.periods, self.slow) = (0, None);
        }
        if self.periods >= SLOW_PERIODS {
            self.slow = Some(pace);
        }
        self.slow.is_some() != was_slow
    }
}

impl Cluster {
    /// Adds a primary's report about one period. Primaries repeat a report in several heartbeats; repeats are ignored.
    pub(crate) fn add_pace_report(&mut self, primary: ServerId, period: u64, members: &[(ServerId, Pace)]) {
        if self.paces.last_periods.insert(primary, period) == Some(period) {
            return;
        }
        for (server, pace) in members.iter().filter(|(server, _)| self.servers.get(server).is_some()) {
            let sum = self.paces.sums.entry(*server).or_default();
            sum.mutations = sum.mutations.saturating_add(pace.mutations);
            sum.own = sum.own.saturating_add(pace.own);
            sum.others = sum.others.saturating_add(pace.others);
        }
    }

    /// Decides once per `PERIOD` which servers are slow.
    pub(super) fn update_slow_servers(&mut self, now: Moment) {
        if now.since(self.paces.judged) < PERIOD {
            return;
        }
        self.paces.judged = now;
        for (server, pace) in std::mem::take(&mut self.paces.sums) {
            let verdict = self.paces.verdicts.entry(server).or_default();
            if pace.mutations < MUTATIONS_MIN || !verdict.judge_period(pace, now) {
                continue;
            }
            let (own, others) = pace.average_times();
            if verdict.slow.is_some() {
                tracing::warn!(%server, ?own, ?others, "chunkserver is far slower than its peers: it gets no new chunks");
            } else {
                tracing::info!(%server, ?own, ?others, "chunkserver keeps up with its peers again");
            }
        }
        self.paces.verdicts.retain(|_, verdict| now.since(verdict.last_heard) < REMEMBERED);
    }

    pub(crate) fn is_slow(&self, server: ServerId) -> bool {
        self.pace_if_slow(server).is_some()
    }

    /// The last pace of a server, if it is far slower than its peers.
    pub(crate) fn pace_if_slow(&self, server: ServerId) -> Option<Pace> {
        self.paces.verdicts.get(&server)?.slow
    }

    pub(crate) fn slow_servers(&self) -> impl Iterator<Item = ServerId> {
        self.paces.verdicts.iter().filter(|(_, verdict)| verdict.slow.is_some()).map(|(server, _)| *server)
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::Epoch;

    use super::*;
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
            let fine = Pace { mutations: 100, own: others, others: own };
            let slow = Pace { mutations: 100, own, others };
            let reported = [(ServerId::from_raw(1), fine), (SLOW, slow), (ServerId::from_raw(99), slow)];
            // A server repeats its last report in every heartbeat until it has a new one.
            for _ in 0..3 {
                cluster.add_pace_report(ServerId::from_raw(1), period, &reported);
            }
            cluster.update_slow_servers(Moment::from_start(Duration::from_secs(second)));
        }
        (cluster, second)
    }

    #[test]
    fn server_is_slow_after_three_bad_periods() {
        assert!(!after(&[(500, 10); 2]).0.is_slow(SLOW));
        let (cluster, _) = after(&[(500, 10); 3]);
        assert_eq!(cluster.slow_servers().collect::<Vec<_>>(), [SLOW]);
        let averages = cluster.pace_if_slow(SLOW).unwrap().average_times();
        assert_eq!(averages, (Duration::from_millis(500), Duration::from_millis(10)));
        // 500 ms is less than five times 200 ms. 20 ms is below the 50 ms from which a server can count as
        // slow.
        assert!(!after(&[(500, 200); 9]).0.is_slow(SLOW) && !after(&[(20, 1); 9]).0.is_slow(SLOW));
    }

    #[test]
    fn slow_server_counts_as_normal_after_a_good_period() {
        let bad = [(500, 10); 3];
        assert!(after(&[&bad[..], &[(500, 200)]].concat()).0.is_slow(SLOW), "still more than twice as slow");
        assert!(!after(&[&bad[..], &[(300, 200)]].concat()).0.is_slow(SLOW));
        let (mut cluster, second) = after(&bad);
        cluster.update_slow_servers(Moment::from_start(Duration::from_secs(second) + REMEMBERED));
        assert!(!cluster.is_slow(SLOW), "nothing was heard of its pace for a long time");
    }
}
