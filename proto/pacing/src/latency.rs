//! What counts as slow, and which peers to avoid for it. Reads, writes and shards keep separate instances of these types,
//! because a peer that is slow at one kind of work can be quick at another.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::Moment;

/// The usual latency is the median of this many answers. A high percentile would follow the slow peer.
const SAMPLES_MAX: usize = 32;
/// The median is computed after every this many answers.
const SAMPLES_STEP: usize = 8;
/// A peer is avoided for this many times the delay that it has caused, so trying it again costs about 1 % of the time.
const AVOIDED_FACTOR: u32 = 100;
/// Maximum number of avoided peers. Beyond it, the one whose time ends first is forgotten.
const AVOIDED_MAX: usize = 1024;

/// When an answer is late enough for a hedged request, if answers usually take `usual`.
pub fn late_limit(usual: Duration, at_least: Duration) -> Duration {
    usual.saturating_mul(4).max(at_least)
}

/// When a server or disk counts as slow, if its peers take `peers` for the same work. So none is slow if all are.
pub fn slow_limit(peers: Duration, at_least: Duration) -> Duration {
    peers.saturating_mul(5).max(at_least)
}

#[derive(Debug, Default)]
pub struct LatencyEstimator {
    latest: VecDeque<Duration>,
    median: Option<Duration>,
}

impl LatencyEstimator {
    pub fn record(&mut self, took: Duration) {
        if self.latest.len() == SAMPLES_MAX {
            self.latest.drain(..SAMPLES_STEP);
        }
        self.latest.push_back(took);
        if !self.is_settled() || self.latest.len().is_multiple_of(SAMPLES_STEP) {
            let mut sorted: Vec<Duration> = self.latest.iter().copied().collect();
            sorted.sort_unstable();
            self.median = sorted.get(sorted.len() / 2).copied();
        }
    }

    /// Whether enough answers are recorded that a few unusual ones don't decide the estimate.
    pub fn is_settled(&self) -> bool {
        self.latest.len() >= SAMPLES_STEP
    }

    /// The [`late_limit`] of the latest answers; `None` before the first.
    pub fn late_after(&self, at_least: Duration) -> Option<Duration> {
        self.median.map(|median| late_limit(median, at_least))
    }
}

/// Peers that are asked last, each until some moment.
#[derive(Debug)]
pub struct AvoidedPeers<P>(BTreeMap<P, Moment>);

impl<P> Default for AvoidedPeers<P> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<P: Ord + Copy> AvoidedPeers<P> {
    /// Never shortens an earlier avoidance. Returns whether the peer was not avoided before.
    pub fn avoid(&mut self, peer: P, time: Duration, now: Moment) -> bool {
        self.0.retain(|_, until| now < *until);
        let earlier = self.0.remove(&peer);
        self.0.insert(peer, now.plus(time).max(earlier.unwrap_or_default()));
        if self.0.len() > AVOIDED_MAX
            && let Some((&first_to_end, _)) = self.0.iter().min_by_key(|(_, until)| **until)
        {
            self.0.remove(&first_to_end);
        }
        earlier.is_none()
    }

    /// Like [`Self::avoid`], for a time in proportion to the delay that the peer has caused.
    pub fn avoid_for_delay(&mut self, peer: P, delay: Duration, at_most: Duration, now: Moment) -> bool {
        self.avoid(peer, delay.saturating_mul(AVOIDED_FACTOR).min(at_most), now)
    }

    /// `None` if the peer is not avoided. As a sort key, this puts avoided peers last, and the worst at the very end.
    pub fn until(&self, peer: P, now: Moment) -> Option<Moment> {
        self.0.get(&peer).copied().filter(|until| now < *until)
    }

    pub fn contains(&self, peer: P, now: Moment) -> bool {
        self.until(peer, now).is_some()
    }

    pub fn worst_first(&self, now: Moment) -> Vec<P> {
        let mut peers: Vec<P> = self.0.keys().copied().filter(|peer| self.contains(*peer, now)).collect();
        peers.sort_by_key(|peer| Reverse(self.until(*peer, now)));
        peers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_few_slow_answers_leave_the_estimate_alone() {
        let mut estimator = LatencyEstimator::default();
        assert_eq!(estimator.late_after(ms(1)), None);
        (1..SAMPLES_STEP).for_each(|_| estimator.record(ms(10)));
        assert_eq!((estimator.late_after(ms(1)), estimator.is_settled()), (Some(ms(40)), false));
        (0..100).for_each(|at| estimator.record(ms(if at % 4 == 0 { 5000 } else { 10 })));
        assert_eq!([1, 50].map(|min| estimator.late_after(ms(min))), [Some(ms(40)), Some(ms(50))]);
        (0..SAMPLES_MAX).for_each(|_| estimator.record(ms(100)));
        assert_eq!(estimator.late_after(ms(1)), Some(ms(400)));
    }

    #[test]
    fn full_list_keeps_the_worst_peers() {
        let (mut avoided, now) = (AvoidedPeers::default(), Moment::default());
        assert!(avoided.avoid(0, ms(9000), now) && !avoided.avoid(0, ms(1), now));
        (1..3 * AVOIDED_MAX).for_each(|peer| _ = avoided.avoid_for_delay(peer, ms(50), ms(1000), now));
        assert_eq!((avoided.worst_first(now).len(), avoided.worst_first(now)[0]), (AVOIDED_MAX, 0));
        assert_eq!(avoided.worst_first(now.plus(ms(1000))), [0]);
    }
}
