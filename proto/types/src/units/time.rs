//! Time. All other code reads clocks through [`Clock`], so that tests can control them.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub use gfs_pacing::Moment;
use serde::{Deserialize, Serialize};

/// How long a replica may serve reads after a heartbeat that the leader has answered, counted from the moment
/// the chunkserver sent the heartbeat. The leader uses the same time to decide when a silent server has
/// stopped serving (docs/develop/protocol.md, Fence).
pub const VALIDITY: Duration = Duration::from_secs(3);
/// How often a chunkserver sends a heartbeat to each master.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_millis(500);
/// For this long primaries add up the time that each member takes for mutations. Masters compare the members as often.
pub const MEMBER_TIMINGS_PERIOD: Duration = Duration::from_secs(10);
/// Timeout of the leader's orders that copy a whole chunk, long enough for slow disks. The leader doesn't wait this
/// long for a dead primary: it notices the missing heartbeats much earlier.
pub const RECONCILE_TIMEOUT: Duration = Duration::from_secs(60);

/// Whole milliseconds, as messages carry them.
#[inline]
pub fn to_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Wall-clock time in milliseconds since 1970. It can jump: use it only for display, and for dates in the
/// masters' commands, such as the end of a lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UnixMs(u64);

impl UnixMs {
    pub const fn from_raw(raw: u64) -> Self {
        Self(raw)
    }
    /// Milliseconds since 1970.
    pub const fn raw(self) -> u64 {
        self.0
    }
    #[inline]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(to_millis(duration)))
    }
    /// The time since `earlier`; zero if `earlier` is the later of the two.
    #[inline]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}
impl fmt::Display for UnixMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// This machine's monotonic clock in nanoseconds. Unlike [`Moment`]s it can be compared between processes. It
/// is for traces only: no decision may depend on it.
pub fn machine_ns() -> u64 {
    read_clock_ns(rustix::time::ClockId::Monotonic)
}

/// Microseconds since 1970 by this machine's clock, for the call log, which only real processes write.
pub fn machine_date_us() -> u64 {
    u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or(u64::MAX)
}

/// Tells the time. To sleep, use tokio, whose time the simulation controls.
pub trait Clock: Send + Sync {
    fn wall(&self) -> UnixMs;
    /// Monotonic time.
    fn moment(&self) -> Moment;
}

/// The clocks of this machine. Monotonic time is tokio's clock plus the time for which the machine was
/// suspended, because tokio's clock stops during a suspension.
#[derive(Debug)]
pub struct SystemClock {
    start: tokio::time::Instant,
    /// Time suspended since boot, in nanoseconds, when this clock was created.
    suspended_before: u64,
    /// Time suspended since boot at the latest reading, in nanoseconds.
    suspended: AtomicU64,
}

impl SystemClock {
    #[expect(clippy::new_without_default, reason = "reads the clock, which a default should not")]
    pub fn new() -> Self {
        let suspended = suspended_ns();
        let start = tokio::time::Instant::now();
        Self { start, suspended_before: suspended, suspended: AtomicU64::new(suspended) }
    }

    /// The current moment, if the machine has been suspended for `suspended_ns` since boot.
    fn moment_with_suspension(&self, suspended_ns: u64) -> Moment {
        // `suspended_ns` is the difference of two clocks. A thread that is interrupted between the two
        // readings gets too small a value, so keep the largest one: time must not go back.
        let known = self.suspended.load(Ordering::Relaxed);
        if suspended_ns > known {
            self.suspended.fetch_max(suspended_ns, Ordering::Relaxed);
        }
        let suspended = known.max(suspended_ns);
        let suspended = Duration::from_nanos(suspended.saturating_sub(self.suspended_before));
        Moment::from_start(self.start.elapsed().saturating_add(suspended))
    }
}

/// Time for which this machine has been suspended since boot, in nanoseconds; perhaps a little too small.
fn suspended_ns() -> u64 {
    let with = read_clock_ns(rustix::time::ClockId::Boottime);
    with.saturating_sub(read_clock_ns(rustix::time::ClockId::Monotonic))
}

fn read_clock_ns(clock: rustix::time::ClockId) -> u64 {
    let now = rustix::time::clock_gettime(clock);
    let seconds = now.tv_sec.cast_unsigned();
    let rest = now.tv_nsec.cast_unsigned();
    seconds.saturating_mul(1_000_000_000).saturating_add(rest)
}
impl Clock for SystemClock {
    fn wall(&self) -> UnixMs {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        UnixMs(to_millis(since))
    }
    fn moment(&self) -> Moment {
        self.moment_with_suspension(suspended_ns())
    }
}

/// A clock that only moves when a test advances it.
#[derive(Debug, Default)]
pub struct ManualClock {
    now: parking_lot::Mutex<Duration>,
}

impl ManualClock {
    /// Advances wall and monotonic time.
    pub fn advance(&self, duration: Duration) {
        *self.now.lock() += duration;
    }
}
impl Clock for ManualClock {
    fn wall(&self) -> UnixMs {
        UnixMs(0).plus(*self.now.lock())
    }
    fn moment(&self) -> Moment {
        Moment::from_start(*self.now.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn clock_includes_suspension_and_never_goes_back() {
        let clock = SystemClock::new();
        let before = clock.moment();
        tokio::time::advance(Duration::from_secs(1)).await;
        let passed = clock.moment().since(before);
        let second = Duration::from_secs(1)..Duration::from_millis(1500);
        assert!(second.contains(&passed), "one second was advanced, {passed:?} passed");
        let woken = clock.moment_with_suspension(clock.suspended_before + 3_600_000_000_000);
        assert!(woken.since(before) >= Duration::from_secs(3601));
        // An interrupted reading of the clocks gives a smaller value, which is ignored.
        assert_eq!(clock.moment_with_suspension(clock.suspended_before + 5), woken);
        assert_eq!(clock.moment(), woken);
    }
}
