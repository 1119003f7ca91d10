//! How fast a gateway removes what has expired, and the periods of its runs.

use std::num::NonZeroU32;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::lifecycle::Calendar;

/// Tests make days so many seconds long with this variable.
const DAY_VARIABLE: &str = "GFS_TEST_DAY_SECONDS";
/// Most removals between two checks of the rules.
const PAGE_MAX: u32 = 100;

pub(crate) struct Pace {
    pub(super) calendar: Calendar,
    /// Removals a second, of all buckets together.
    rate: NonZeroU32,
    /// When the removals that were allowed so far have used up their time.
    busy_until: Mutex<Instant>,
}

impl Pace {
    pub(crate) fn new(rate: NonZeroU32) -> Self {
        let short_day = std::env::var(DAY_VARIABLE).ok().and_then(|seconds| seconds.parse().ok());
        if let Some(seconds) = short_day {
            tracing::warn!(seconds, "days of lifecycles are short, because {DAY_VARIABLE} is set");
        }
        let calendar = short_day.map_or(Calendar::UTC, Calendar::with_day_of);
        Self { calendar, rate, busy_until: Mutex::new(Instant::now()) }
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
        self.rate.get().min(PAGE_MAX) as usize
    }

    /// Waits until so many removals are allowed.
    pub(super) async fn wait_for(&self, removals: usize) {
        if removals == 0 {
            return;
        }
        let needed = Duration::from_secs(removals as u64) / self.rate.get();
        let start = {
            let mut busy_until = self.busy_until.lock();
            let start = Instant::now().max(*busy_until);
            *busy_until = start + needed;
            start
        };
        tokio::time::sleep_until(start).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn removals_keep_to_the_rate_also_after_a_pause() {
        let pace = Pace::new(NonZeroU32::new(50).unwrap());
        tokio::time::sleep(Duration::from_secs(3600)).await;
        let began = Instant::now();
        for _ in 0..11 {
            pace.wait_for(pace.page()).await;
        }
        assert_eq!(began.elapsed().as_secs(), 10);
    }
}
