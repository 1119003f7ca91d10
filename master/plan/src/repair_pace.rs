//! How many repairs the leader of a large cluster begins in one step (docs/develop/decisions/0083).
//!
//! The number grows slowly while the leader's timers are on time, and falls quickly when they are late.

use std::time::Duration;

use gfs_proto::coding::Code;

/// Repair goes on at this pace however busy the leader is, once all chunks are counted.
const STARTS_MIN: usize = 4;
/// More would hold up lookups even if they all fit into the step.
const STARTS_MAX: usize = 128;
/// If a timer is later than this, calls wait as long.
const LATE: Duration = Duration::from_millis(5);

/// As how many starts the repair of a coded chunk counts. Each member gets an order and sends a report, and the limits above
/// are for three members.
pub fn repair_weight(code: Code) -> usize {
    usize::from(code.shards()).div_ceil(3)
}

#[derive(Debug)]
pub struct RepairPace(usize);

impl Default for RepairPace {
    fn default() -> Self {
        Self(STARTS_MIN)
    }
}

impl RepairPace {
    pub fn starts_per_step(&self) -> usize {
        self.0.max(STARTS_MIN)
    }

    /// The count takes half of the leader's time, and finds the chunks that need their repair first.
    pub fn starts_while_counting(&self) -> usize {
        self.0
    }

    /// `delay` is how late the pause after a step has ended.
    pub fn note_step(&mut self, started: usize, delay: Duration) {
        let next = if delay > LATE { self.0 * 3 / 4 } else { self.0 + usize::from(started >= self.0) };
        self.0 = next.clamp(1, STARTS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The starts and the longest delay in 500 steps of 20 ms, if each repair takes the leader this long.
    fn run(pace: &mut RepairPace, cost: Duration) -> (usize, Duration) {
        let (mut started, mut backlog, mut longest) = (0, Duration::ZERO, Duration::ZERO);
        for _ in 0..500 {
            let starts = pace.starts_per_step();
            backlog =
                (backlog + cost * u32::try_from(starts).unwrap()).saturating_sub(Duration::from_millis(20));
            pace.note_step(starts, backlog);
            (started, longest) = (started + starts, longest.max(backlog));
        }
        (started, longest)
    }

    #[test]
    fn late_leader_leaves_its_time_to_the_count() {
        let mut pace = RepairPace::default();
        (0..10).for_each(|_| pace.note_step(STARTS_MIN, 2 * LATE));
        assert_eq!((pace.starts_while_counting(), pace.starts_per_step()), (1, STARTS_MIN));
    }

    #[test]
    fn pace_follows_what_the_leader_can_do() {
        let mut pace = RepairPace::default();
        for cost_us in [2000, 500] {
            let (started, longest) = run(&mut pace, Duration::from_micros(cost_us));
            assert!(started as u64 * cost_us > 7_000_000 && longest < 3 * LATE, "{started}, {longest:?}");
        }
        run(&mut pace, Duration::from_secs(1));
        assert_eq!(pace.starts_per_step(), STARTS_MIN);
    }

    #[test]
    fn pace_that_was_never_tried_is_not_allowed() {
        let mut pace = RepairPace::default();
        (0..500).for_each(|_| pace.note_step(1, Duration::ZERO));
        assert_eq!(pace.starts_per_step(), STARTS_MIN);
    }
}
