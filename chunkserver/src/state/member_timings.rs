//! The primary measures how long each member of a chunk takes for the same mutations. The masters use these times
//! to find servers that are far slower than their peers.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::pacing::slow_limit;
use gfs_proto::pb;
use gfs_proto::size::TIMED_SERVERS_MAX;
use gfs_proto::time::{MEMBER_TIMINGS_PERIOD, Moment};
use parking_lot::Mutex;

/// Durations are added up for this long, and then reported.
const PERIOD: Duration = MEMBER_TIMINGS_PERIOD;
/// Fewest members that can be compared: with two, it is unclear which of them is unusually slow or fast.
const MEMBERS_MIN: usize = 3;
/// A mutation is a stall of a member if it takes this long there, and is slow compared with the others.
const STALL_MIN: Duration = Duration::from_millis(100);

/// One member's mutations in one period: their number, and their times added up.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct MutationTimes {
    mutations: u64,
    /// Time until this member had applied the mutations.
    own: Duration,
    /// Time until the slowest of the other members had applied the mutations.
    others: Duration,
    /// The part of `own` that comes from stalls.
    stalled: Duration,
}

/// How fast the members of this server's chunks apply mutations.
#[derive(Debug, Default)]
pub(crate) struct MemberTimings {
    /// Locked for a few instructions after each mutation.
    inner: Mutex<PacePeriods>,
}

#[derive(Debug, Default)]
struct PacePeriods {
    began: Moment,
    running: BTreeMap<ServerId, MutationTimes>,
    /// Each member's added-up times in the last complete period.
    last: BTreeMap<ServerId, MutationTimes>,
    periods: u64,
}

impl PacePeriods {
    fn start_new_period_if_due(&mut self, now: Moment) {
        if now.since(self.began) >= PERIOD {
            self.last = std::mem::take(&mut self.running);
            self.periods += 1;
            self.began = now;
        }
    }
}

impl MemberTimings {
    pub(crate) fn record_mutation(&self, took: &[(ServerId, Duration)], now: Moment) {
        if took.len() < MEMBERS_MIN {
            return;
        }
        let mut inner = self.inner.lock();
        inner.start_new_period_if_due(now);
        for (server, own) in took {
            let others = took.iter().filter(|(other, _)| other != server).map(|(_, time)| *time);
            let others = others.max().unwrap_or_default();
            if inner.running.len() < TIMED_SERVERS_MAX || inner.running.contains_key(server) {
                let sum = inner.running.entry(*server).or_default();
                sum.mutations += 1;
                sum.own += *own;
                sum.others += others;
                if *own >= slow_limit(others, STALL_MIN) {
                    sum.stalled += *own;
                }
            }
        }
    }

    /// The number of the last complete period, and each member's count and total time of mutations in that period.
    pub(crate) fn report(&self, now: Moment) -> (u64, Vec<pb::MemberPace>) {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let mut inner = self.inner.lock();
        inner.start_new_period_if_due(now);
        let paces = inner.last.iter().map(|(server, sum)| pb::MemberPace {
            server: server.raw(),
            mutations: sum.mutations,
            own_us: micros(sum.own),
            others_us: micros(sum.others),
            stalled_us: micros(sum.stalled),
        });
        (inner.periods, paces.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_compared_with_the_slowest_other_member() {
        let at = |seconds| Moment::from_start(Duration::from_secs(seconds));
        let took = |times: &[u64]| -> Vec<(ServerId, Duration)> {
            (1..).map(ServerId::from_raw).zip(times.iter().copied().map(Duration::from_micros)).collect()
        };
        let paces = MemberTimings::default();
        paces.record_mutation(&took(&[5, 500]), at(1));
        paces.record_mutation(&took(&[5, 7, 500]), at(2));
        paces.record_mutation(&took(&[5, 7, 600]), at(3));
        assert_eq!(paces.report(at(4)), (0, vec![]), "the period is not over");
        let (period, reported) = paces.report(at(10));
        let reported: Vec<_> =
            reported.iter().map(|pace| (pace.mutations, pace.own_us, pace.others_us)).collect();
        assert_eq!((period, reported), (1, vec![(2, 10, 1100), (2, 14, 1100), (2, 1100, 14)]));
        assert_eq!(paces.report(at(20)), (2, vec![]));
        for times in [[5, 7, 90_000], [5, 7, 300_000], [5, 200_000, 400_000]] {
            paces.record_mutation(&took(&times), at(21));
        }
        let stalled: Vec<u64> = paces.report(at(30)).1.iter().map(|pace| pace.stalled_us).collect();
        assert_eq!(stalled, [0, 0, 300_000]);
    }
}
