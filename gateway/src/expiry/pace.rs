//! How fast a gateway removes what has expired, and the periods of its runs.

use std::num::NonZeroU32;
use std::time::Duration;

use gfs_proto::pacing::RateLimiter;
use gfs_proto::time::{Clock, Moment, SystemClock};
use parking_lot::Mutex;

use crate::lifecycle::Calendar;

/// Tests make days so many seconds long with this variable.
const DAY_VARIABLE: &str = "GFS_TEST_DAY_SECONDS";
/// Most removals between two checks of the rules.
const PAGE_MAX: u32 = 100;
/// With a backlog, pages grow with the rate up to this size.
const BACKLOG_PAGE_MAX: u32 = 1000;
/// Bounds of the calls that a run makes at a time. The masters commit waiting removals with one sync. The upper bound is
/// half of the changes that a client sends at a time, because S3 requests use the same client.
const CALLS_MIN: usize = 50;
const CALLS_MAX: usize = 128;
/// With a backlog, a second allows this part of what was removed since the last pause. So the rate doubles every 40 s.
const BACKLOG_PART: u32 = 60;
const BACKLOG_PAUSE: Duration = Duration::from_secs(60);

pub(crate) struct Pace {
    pub(super) calendar: Calendar,
    /// Removals a second, of all buckets together.
    rate: NonZeroU32,
    /// Whether `rate` is only where a run begins.
    follows_backlog: bool,
    clock: SystemClock,
    /// With the number of removals since the last pause.
    limiter: Mutex<(RateLimiter, u32)>,
}

impl Pace {
    pub(crate) fn new(rate: NonZeroU32, follows_backlog: bool) -> Self {
        let short_day = std::env::var(DAY_VARIABLE).ok().and_then(|seconds| seconds.parse().ok());
        if let Some(seconds) = short_day {
            tracing::warn!(seconds, "days of lifecycles are short, because {DAY_VARIABLE} is set");
        }
        let calendar = short_day.map_or(Calendar::UTC, Calendar::with_day_of);
        Self { calendar, rate, follows_backlog, clock: SystemClock::new(), limiter: Mutex::default() }
    }

    /// Pause between two searches for runs that are due. It is also how often a run stores its progress.
    pub(super) fn tick(&self) -> Duration {
        Duration::from_secs(10).min(self.calendar.day() / 5)
    }
    /// A run that has stored no progress for this long is taken over: its gateway may be dead.
    pub(super) fn silence_max(&self) -> Duration {
        (6 * self.tick()).max(Duration::from_secs(5))
    }
    /// A gateway works on one bucket for at most this long, so that a large one doesn't keep others waiting. It also
    /// waits this long after a run has failed.
    pub(super) fn turn(&self) -> Duration {
        30 * self.tick()
    }

    /// How many entries a run removes at a time: at most those of a second.
    pub(super) fn page(&self) -> usize {
        let (limiter, removed) = *self.limiter.lock();
        let backlog_rate =
            if self.has_backlog(limiter, self.clock.moment()) { removed / BACKLOG_PART } else { 0 };
        let usual = self.rate.get().min(PAGE_MAX);
        backlog_rate.clamp(usual, BACKLOG_PAGE_MAX) as usize
    }
    /// How many calls a run makes at a time.
    pub(super) fn calls(&self) -> usize {
        (self.page() / 2).clamp(CALLS_MIN, CALLS_MAX)
    }

    fn has_backlog(&self, limiter: RateLimiter, now: Moment) -> bool {
        self.follows_backlog && limiter.idle_time(now) <= BACKLOG_PAUSE
    }

    /// Waits until so many removals are allowed.
    pub(super) async fn wait_for(&self, removals: usize) {
        if removals == 0 {
            return;
        }
        let wait = {
            let ((limiter, removed), now) = (&mut *self.limiter.lock(), self.clock.moment());
            if !self.has_backlog(*limiter, now) {
                *removed = 0;
            }
            let rate = self.rate.get().max(*removed / BACKLOG_PART);
            *removed = removed.saturating_add(removals.try_into().unwrap_or(u32::MAX));
            limiter.reserve(removals as u64, rate.into(), now)
        };
        tokio::time::sleep(wait).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn removals_keep_to_the_rate_also_after_a_pause() {
        let pace = Pace::new(NonZeroU32::new(50).unwrap(), false);
        tokio::time::sleep(Duration::from_secs(3600)).await;
        let began = Instant::now();
        for _ in 0..11 {
            pace.wait_for(pace.page()).await;
        }
        assert_eq!(began.elapsed().as_secs(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn batches_grow_with_a_backlog_unless_the_rate_is_fixed() {
        for (follows_backlog, grown) in [(true, (1000, 128)), (false, (100, 50))] {
            let pace = Pace::new(NonZeroU32::new(100).unwrap(), follows_backlog);
            assert_eq!((pace.page(), pace.calls()), (100, 50));
            for _ in 0..300 {
                pace.wait_for(pace.page()).await;
            }
            assert_eq!((pace.page(), pace.calls()), grown);
            tokio::time::sleep(2 * BACKLOG_PAUSE).await;
            assert_eq!((pace.page(), pace.calls()), (100, 50));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rate_grows_with_a_backlog_and_falls_after_it() {
        let pace = Pace::new(NonZeroU32::new(100).unwrap(), true);
        for (pages, seconds) in [(10_000, 360..380), (11, 10..11)] {
            tokio::time::sleep(2 * BACKLOG_PAUSE).await;
            let began = Instant::now();
            for _ in 0..pages {
                pace.wait_for(100).await;
            }
            assert!(seconds.contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
        }
    }
}
