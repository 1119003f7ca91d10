//! A clock that can be set wrong while its process runs. Only in builds with the feature `faults`.
//!
//! The file that `GFS_CLOCK_FILE` names contains the clock's error, as `wall_ms=-5000 rate_ppm=40000`. Without this
//! file the clock is right. A thread polls the file, so reading the time costs a lock and never a file access.
//!
//! Timers are not affected: they use tokio's clock. Only decisions that compare times can go wrong.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gfs_types::time::{Clock, Moment, SystemClock, UnixMs};
use gfs_types::{Error, Result};
use parking_lot::Mutex;

use super::enabled::{POLL, apply_file_on_change};

/// Largest offset of a wall clock, a day. A larger value is refused as a likely typo.
const WALL_MS_MAX: i64 = 24 * 3600 * 1000;
/// Largest error of a clock's rate: the clock must still run forward.
const RATE_PPM_MAX: i64 = 900_000;

/// The clock of this process, if it can be set wrong.
static CLOCK: OnceLock<Arc<SkewedClock<SystemClock>>> = OnceLock::new();

/// The error of a clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Skew {
    /// Offset of the wall clock.
    wall_ms: i64,
    /// How much faster the wall clock and the monotonic clock run than real time, in parts per million.
    rate_ppm: i64,
}

impl Skew {
    fn parse(text: &str) -> Result<Self> {
        let mut skew = Self::default();
        for part in text.split_whitespace() {
            let bad = || {
                let valid = format!("wall_ms=N (up to {WALL_MS_MAX}) or rate_ppm=N (up to {RATE_PPM_MAX})");
                Error::bad_argument(format!("invalid clock setting {part:?}: write {valid}"))
            };
            let (name, value) = part.split_once('=').ok_or_else(bad)?;
            let value: i64 = value.parse().map_err(|_| bad())?;
            let (field, most) = match name {
                "wall_ms" => (&mut skew.wall_ms, WALL_MS_MAX),
                "rate_ppm" => (&mut skew.rate_ppm, RATE_PPM_MAX),
                _ => return Err(bad()),
            };
            if !(-most..=most).contains(&value) {
                return Err(bad());
            }
            *field = value;
        }
        Ok(skew)
    }
}

/// A clock error and the moment at which it began. The time of the wrong clock is computed from this moment.
#[derive(Clone, Copy, Debug, Default)]
struct SkewPeriod {
    skew: Skew,
    /// The real time when the error began, and the time that the wrong clock showed then.
    real: Moment,
    shown: Moment,
}

impl SkewPeriod {
    fn shown_at(&self, real: Moment) -> Moment {
        let passed = real.since(self.real);
        let more =
            i128::from(self.skew.rate_ppm) * i128::try_from(passed.as_nanos()).unwrap_or(0) / 1_000_000;
        let nanos = i128::try_from(passed.as_nanos()).unwrap_or(0) + more;
        self.shown.plus(Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)))
    }
}

/// A clock that adds an error to a correct clock. Its monotonic time never goes back, whatever error is set.
#[derive(Debug)]
struct SkewedClock<C> {
    real_clock: C,
    /// Locked briefly by every reading of the clock, and by the thread that polls `GFS_CLOCK_FILE`.
    period: Mutex<SkewPeriod>,
}

impl<C: Clock> SkewedClock<C> {
    fn new(real_clock: C) -> Self {
        Self { real_clock, period: Mutex::default() }
    }

    fn set(&self, skew: Skew) {
        let mut period = self.period.lock();
        let real = self.real_clock.moment();
        *period = SkewPeriod { skew, real, shown: period.shown_at(real) };
    }
}

impl<C: Clock> Clock for SkewedClock<C> {
    fn wall(&self) -> UnixMs {
        let period = self.period.lock();
        let real = self.real_clock.moment();
        let shown = period.shown_at(real);
        let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
        let drifted = ms(shown.since(real)) - ms(real.since(shown));
        UnixMs::from_raw(self.real_clock.wall().raw().saturating_add_signed(drifted + period.skew.wall_ms))
    }
    fn moment(&self) -> Moment {
        let period = self.period.lock();
        period.shown_at(self.real_clock.moment())
    }
}

/// The clock of a process. It can be set wrong if `start` was called with a file.
pub fn clock() -> Arc<dyn Clock> {
    match CLOCK.get() {
        Some(clock) => clock.clone(),
        None => Arc::new(SystemClock::new()),
    }
}

/// Reads from this file how wrong the clock is, and starts a thread that follows changes of the file.
pub(super) fn start(path: &Path) -> Result<()> {
    let clock = CLOCK.get_or_init(|| Arc::new(SkewedClock::new(SystemClock::new()))).clone();
    apply_file_on_change("clock", POLL, path, move |text| Skew::parse(text).map(|skew| clock.set(skew)))
}

#[cfg(test)]
mod tests {
    use gfs_types::time::ManualClock;

    use super::*;

    fn clock() -> SkewedClock<ManualClock> {
        SkewedClock::new(ManualClock::default())
    }
    fn shown_ms(clock: &SkewedClock<ManualClock>) -> u128 {
        clock.moment().since(Moment::default()).as_millis()
    }
    fn skew(text: &str) -> Skew {
        Skew::parse(text).unwrap()
    }

    #[test]
    fn clock_settings_are_parsed_or_refused() {
        assert_eq!(skew("wall_ms=-5000 rate_ppm=40000\n"), Skew { wall_ms: -5000, rate_ppm: 40_000 });
        assert_eq!(skew(""), Skew::default());
        for bad in
            ["wall_ms", "wall_ms=x", "rate=1", "rate_ppm=1000000", "rate_ppm=-900001", "wall_ms=86400001"]
        {
            assert!(Skew::parse(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn rate_error_changes_wall_and_monotonic_time() {
        let clock = clock();
        let second = Duration::from_secs(1);
        clock.real_clock.advance(10 * second);
        clock.set(skew("rate_ppm=-500000"));
        assert_eq!(shown_ms(&clock), 10_000);
        clock.real_clock.advance(10 * second);
        assert_eq!((shown_ms(&clock), clock.wall().raw()), (15_000, 15_000));
        clock.set(skew("rate_ppm=100000"));
        assert_eq!(shown_ms(&clock), 15_000);
        clock.real_clock.advance(10 * second);
        assert_eq!((shown_ms(&clock), clock.wall().raw()), (26_000, 26_000));
        clock.set(Skew::default());
        clock.real_clock.advance(second);
        assert_eq!((shown_ms(&clock), clock.wall().raw()), (27_000, 27_000));
    }

    #[test]
    fn jump_changes_only_the_wall_clock() {
        let clock = clock();
        clock.real_clock.advance(Duration::from_secs(100));
        clock.set(skew("wall_ms=-60000"));
        assert_eq!((shown_ms(&clock), clock.wall().raw()), (100_000, 40_000));
        clock.set(skew("wall_ms=60000"));
        assert_eq!((shown_ms(&clock), clock.wall().raw()), (100_000, 160_000));
        // A wall clock can't show times before 1970.
        clock.set(skew("wall_ms=-600000"));
        assert_eq!(clock.wall().raw(), 0);
    }
}
