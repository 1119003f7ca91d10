//! Lets coding give way to clients. While a server has clients, a pass over a shard takes one block at a time, and pauses
//! after each. A pass that is behind its schedule doesn't pause, so no load can starve it.

use std::ops::Range;
use std::time::Duration;

use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::{Moment, RECONCILE_TIMEOUT};

use crate::state::server::Chunkserver;

/// A server has clients for this long after a request of one.
const CLIENTS_STAY_FOR: Duration = Duration::from_millis(500);
/// The pause after a step is this many times as long as the step, so a pass takes a twentieth of the time.
const PAUSE_FACTOR: u32 = 19;
/// Pauses may slow a pass down to this part of its order's rate, so a higher repair rate still speeds coding up.
const SLOWDOWN_MAX: u64 = 12;
/// An order has up to two passes, and must end before its timeout.
const PASS_TIME_MAX: Duration = Duration::from_secs(RECONCILE_TIMEOUT.as_secs() / 3);
/// A pass that begins later in its order has no time for pauses.
pub(super) const PAUSES_BEGIN_WITHIN: Duration = Duration::from_secs(PASS_TIME_MAX.as_secs() + 5);
/// The step at full speed. A pass that fits into one never pauses.
const FULL_STEP_BYTES: u32 = 1 << 20;

/// Divides one pass over a shard into steps.
pub(super) struct Pass {
    length: u32,
    full_step_bytes: u32,
    /// What the schedule allows for each block.
    block_time: Duration,
    done: u32,
    began: Moment,
    step_began: Moment,
}

struct Step {
    pause_before: Duration,
    range: Range<u32>,
}

impl Pass {
    pub(super) fn new(length: u32, now: Moment) -> Self {
        let block_time = PASS_TIME_MAX / length.div_ceil(BLOCK_BYTES).max(1);
        Self { length, full_step_bytes: FULL_STEP_BYTES, block_time, done: 0, began: now, step_began: now }
    }

    pub(super) fn with_rate(self, bytes_per_second: u64) -> Self {
        let micros = SLOWDOWN_MAX * u64::from(BLOCK_BYTES) * 1_000_000 / bytes_per_second.max(1);
        Self { block_time: self.block_time.min(Duration::from_micros(micros)), ..self }
    }

    pub(super) fn in_one_step(length: u32, now: Moment) -> Self {
        Self { full_step_bytes: length, ..Self::new(length, now) }
    }

    /// Waits until the next step is due. The range begins at a block.
    pub(super) async fn next_range(&mut self, server: &Chunkserver) -> Option<Range<u32>> {
        let last_request = *server.shared.last_client_request.lock();
        let Step { pause_before, range } = self.plan_step(last_request, server.now())?;
        if !pause_before.is_zero() {
            tokio::time::sleep(pause_before).await;
        }
        self.step_began = server.now();
        Some(range)
    }

    fn plan_step(&mut self, last_request: Option<Moment>, now: Moment) -> Option<Step> {
        let start = self.done;
        if start >= self.length {
            return None;
        }
        let due = self.began.plus(self.block_time * (start / BLOCK_BYTES));
        let gives_way = self.length > self.full_step_bytes
            && last_request.is_some_and(|at| now.since(at) < CLIENTS_STAY_FOR)
            && now.since(due) < self.block_time * (FULL_STEP_BYTES / BLOCK_BYTES);
        let (bytes, pause_before) = if gives_way {
            (BLOCK_BYTES, (now.since(self.step_began) * PAUSE_FACTOR).min(due.since(now)))
        } else {
            (self.full_step_bytes, Duration::ZERO)
        };
        self.done = self.length.min(start + bytes);
        Some(Step { pause_before, range: start..self.done })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds that a pass takes if each block needs `block_ms`, and the last request is always `silence` ago.
    fn seconds_of_pass(length: u32, block_ms: u64, silence: Duration) -> u64 {
        let mut elapsed = Duration::ZERO;
        let at = |elapsed: Duration| Moment::from_start(silence + elapsed);
        let (mut pass, mut end) = (Pass::new(length, at(elapsed)), 0);
        while let Some(step) = pass.plan_step(Some(Moment::from_start(elapsed)), at(elapsed)) {
            assert_eq!(step.range.start, end);
            elapsed += step.pause_before;
            pass.step_began = at(elapsed);
            elapsed += Duration::from_millis(block_ms) * (step.range.end - end).div_ceil(BLOCK_BYTES);
            end = step.range.end;
        }
        assert_eq!(end, length);
        elapsed.as_secs()
    }

    #[test]
    fn only_long_passes_beside_clients_pause() {
        assert_eq!(seconds_of_pass((16 << 20) - 1, 2, Duration::ZERO), 10);
        assert_eq!(seconds_of_pass((16 << 20) - 1, 2, CLIENTS_STAY_FOR), 0);
        assert_eq!(seconds_of_pass(FULL_STEP_BYTES, 10, Duration::ZERO), 0);
    }

    #[test]
    fn higher_rate_shortens_the_schedule() {
        let block_ms = |rate| Pass::new(16 << 20, Moment::default()).with_rate(rate).block_time.as_millis();
        assert_eq!([1_000_000, 10_000_000, 100_000_000].map(block_ms), [78, 78, 7]);
    }

    #[test]
    fn clients_never_starve_a_pass() {
        assert_eq!(seconds_of_pass(16 << 20, 50, Duration::ZERO), 19);
        assert_eq!(seconds_of_pass(512 << 20, 1, Duration::ZERO), 19);
        assert_eq!(seconds_of_pass(16 << 20, 100, Duration::ZERO), 25, "it needs that long without pauses");
    }
}
