//! Spreads work over time.

use std::time::Duration;

use crate::Moment;

/// How long `amount` takes at this rate. A rate of 0 counts as 1.
pub fn time_for(amount: u64, per_second: u64) -> Duration {
    let nanos = u128::from(amount) * 1_000_000_000 / u128::from(per_second.max(1));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// Gives each piece of work its turn. Idle time is not saved up, and each piece may have another rate.
#[derive(Clone, Copy, Debug, Default)]
pub struct RateLimiter {
    busy_until: Moment,
}

impl RateLimiter {
    /// Books `amount`, and returns how long the caller must wait before it begins.
    pub fn reserve(&mut self, amount: u64, per_second: u64, now: Moment) -> Duration {
        let wait = self.backlog(now);
        self.busy_until = self.busy_until.max(now).plus(time_for(amount, per_second));
        wait
    }

    /// How long the booked work still takes.
    pub fn backlog(self, now: Moment) -> Duration {
        self.busy_until.since(now)
    }

    /// The time since the booked work has ended.
    pub fn idle_time(self, now: Moment) -> Duration {
        now.since(self.busy_until)
    }

    /// Lets no work begin before `end`.
    pub fn pause_until(&mut self, end: Moment) {
        self.busy_until = self.busy_until.max(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_waits_for_earlier_work_but_gains_nothing_from_idle_time() {
        let (mut limiter, at) =
            (RateLimiter::default(), |seconds| Moment::from_start(Duration::from_secs(seconds)));
        let waits = [10, 10, 11, 100, 100].map(|now| limiter.reserve(200, 100, at(now)).as_secs());
        assert_eq!(waits, [0, 2, 3, 0, 2]);
        assert_eq!((limiter.backlog(at(101)).as_secs(), limiter.idle_time(at(110)).as_secs()), (3, 6));
        limiter.pause_until(at(120));
        assert_eq!(limiter.reserve(u64::MAX, 0, at(110)).as_secs(), 10);
    }
}
