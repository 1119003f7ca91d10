//! Finds the times in which this process could not take up a call. A call that waits in the socket of a busy server would
//! otherwise look like a slow link.
//!
//! Two tickers record when they are late. A thread is late only if the whole process gets no processor. A task is also late
//! if the runtime has too much to do, or if its threads wait for a disk. While the task is on time, it ticks for both.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use gfs_types::pb;
use parking_lot::Mutex;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};
use tokio::time::Instant;

use super::to_micros;
use crate::task::{BEAT, end_of_period};

const LOG_TARGET: &str = "gfs_proto::trace::stalls";

/// The tickers' period. A stall is measured up to this much too short.
const PERIOD: Duration = Duration::from_millis(50);
/// Their period in an idle process, whose other timers wake it as often.
const IDLE_PERIOD: Duration = BEAT;
/// A process is idle when it has timed no operation for this many seconds.
const IDLE_AFTER_S: u64 = 3;
/// How late the ticker task may be before the ticker thread is woken.
const HEAD_START: Duration = Duration::from_millis(4);
/// A tick that is later than this was stalled.
const LATE_US: u64 = 25_000;
/// Stalls that are less than this apart may hold up the same request.
const GAP_US: u64 = 150_000;
/// A request passes this many tasks, at most, before its timing begins. Each may meet a stall.
const HOPS: usize = 4;
/// Stalls that are remembered: those of ten seconds, at least.
const STALLS_MAX: usize = 128;
/// Shorter stalls of the whole process are not reported as freezes: they are usual on a busy machine.
const FREEZE_MIN_US: u64 = 100_000;

static STARTED: OnceLock<Instant> = OnceLock::new();
/// The last second since the start in which an operation was timed.
static LAST_USE_S: AtomicU64 = AtomicU64::new(0);
static OF_THREAD: Stalls = Stalls::new();
static OF_TASK: Stalls = Stalls::new();

/// Starts the tickers, which run until the process ends. Without them, as in tests and the simulation, there are no stalls.
pub fn watch_for_stalls(runtime: &tokio::runtime::Handle) {
    if STARTED.set(Instant::now()).is_err() {
        return;
    }
    let now = || since_start(Instant::now()).unwrap_or_default();
    let alarm = Alarm::spawn_waiting_thread(move || OF_THREAD.tick(now(), PERIOD)).inspect_err(
        |error| tracing::debug!(target: LOG_TARGET, %error, "can't start the thread that looks for stalls"),
    );
    runtime.spawn(async move {
        loop {
            let next = end_of_period(period_at(now(), LAST_USE_S.load(Ordering::Relaxed)));
            let left = next.duration_since(Instant::now());
            OF_TASK.tick(now(), left);
            if alarm.as_ref().is_ok_and(|alarm| alarm.restart(left).is_ok()) {
                OF_THREAD.tick(now(), left);
            }
            tokio::time::sleep_until(next).await;
        }
    });
}

fn period_at(now_us: u64, last_use_s: u64) -> Duration {
    if now_us / 1_000_000 > last_use_s + IDLE_AFTER_S { IDLE_PERIOD } else { PERIOD }
}

/// Records that an operation was timed at this moment, so that the tickers keep their short period.
pub(super) fn note_use(moment: Instant) {
    let second = since_start(moment).unwrap_or_default() / 1_000_000;
    // Read first: a write by each call would make the processors contend for this memory.
    if second > LAST_USE_S.load(Ordering::Relaxed) {
        LAST_USE_S.store(second, Ordering::Relaxed);
    }
}

/// A kernel timer that wakes the ticker thread. The ticker task restarts it at each tick, so it fires only if the task is late.
struct Alarm(OwnedFd);

impl Alarm {
    fn spawn_waiting_thread(on_ring: impl Fn() + Send + 'static) -> io::Result<Self> {
        let alarm = Self(timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?);
        let mut rings = File::from(alarm.0.try_clone()?);
        std::thread::Builder::new().name("stalls".to_owned()).spawn(move || {
            while rings.read_exact(&mut [0; 8]).is_ok() {
                on_ring();
            }
        })?;
        Ok(alarm)
    }

    fn restart(&self, next_tick_in: Duration) -> io::Result<()> {
        let convert = |time: Duration| time.try_into().map_err(io::Error::other);
        let times =
            Itimerspec { it_value: convert(next_tick_in + HEAD_START)?, it_interval: convert(PERIOD)? };
        timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &times)?;
        Ok(())
    }
}

fn since_start(moment: Instant) -> Option<u64> {
    STARTED.get().map(|start| to_micros(moment.duration_since(*start)))
}

fn measure(time: Range<Instant>, stalled: impl FnOnce(Range<u64>) -> u64) -> Duration {
    note_use(time.end);
    let time = since_start(time.start).zip(since_start(time.end));
    Duration::from_micros(time.map_or(0, |(start, end)| stalled(start..end)))
}

/// For how much of this time the whole process stood still.
pub(super) fn frozen(time: Range<Instant>) -> Duration {
    measure(time, |time| OF_THREAD.within(time))
}

/// The freezes of the whole process within this time before now. `None` without the tickers.
pub fn recent_freezes(time: Duration) -> Option<pb::Freezes> {
    let now = since_start(Instant::now())?;
    Some(OF_THREAD.freezes(&(now.saturating_sub(to_micros(time))..now)))
}

/// For how much of this time the runtime was behind.
pub(super) fn behind(time: Range<Instant>) -> Duration {
    measure(time, |time| OF_TASK.within(time))
}

/// How long a request may have waited that was taken up at this moment.
pub(super) fn before(moment: Instant) -> Duration {
    Duration::from_micros(since_start(moment).map_or(0, |moment| OF_TASK.before(moment)))
}

/// The stalls of one ticker. Times are microseconds since the start.
struct Stalls {
    /// When the next tick is due. With `last_end`, it spares calls the lock while there are no stalls.
    due: AtomicU64,
    last_end: AtomicU64,
    recent: Mutex<VecDeque<Range<u64>>>,
}

impl Stalls {
    const fn new() -> Self {
        Self {
            due: AtomicU64::new(u64::MAX),
            last_end: AtomicU64::new(0),
            recent: Mutex::new(VecDeque::new()),
        }
    }

    fn tick(&self, now: u64, next_in: Duration) {
        let mut recent = self.recent.lock();
        if let Some(stall) = self.overdue(now) {
            if recent.len() == STALLS_MAX {
                recent.pop_front();
            }
            recent.push_back(stall);
            self.last_end.store(now, Ordering::Release);
        }
        self.due.store(now + to_micros(next_in), Ordering::Release);
    }

    /// The stall that the ticker has not recorded yet: after a stall, calls may run before it does.
    fn overdue(&self, now: u64) -> Option<Range<u64>> {
        let due = self.due.load(Ordering::Acquire);
        (now > due.saturating_add(LATE_US)).then_some(due..now)
    }

    /// The stalls that touch this time, the latest first.
    fn touching(&self, time: &Range<u64>) -> Vec<Range<u64>> {
        if self.overdue(time.end).is_none() && self.last_end.load(Ordering::Acquire) <= time.start {
            return Vec::new();
        }
        let recent = self.recent.lock();
        let all = self.overdue(time.end).into_iter().chain(recent.iter().rev().cloned());
        all.filter(|stall| stall.start < time.end && stall.end > time.start).collect()
    }

    fn within(&self, time: Range<u64>) -> u64 {
        self.touching(&time).iter().map(|stall| stall.end.min(time.end) - stall.start.max(time.start)).sum()
    }

    fn freezes(&self, time: &Range<u64>) -> pb::Freezes {
        let mut freezes = pb::Freezes::default();
        for stall in self.touching(time) {
            let length = stall.end.min(time.end).saturating_sub(stall.start.max(time.start));
            if length >= FREEZE_MIN_US {
                freezes.count += 1;
                freezes.total_us += length;
            }
        }
        freezes
    }

    fn before(&self, moment: u64) -> u64 {
        let (mut sum, mut reached) = (0, moment);
        for _ in 0..HOPS {
            let Some(stall) = self.touching(&(reached.saturating_sub(GAP_US)..reached)).into_iter().next()
            else {
                break;
            };
            sum += stall.end.min(reached) - stall.start;
            reached = stall.start;
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_ticks_are_stalls_even_before_they_happen() {
        let stalls = Stalls::new();
        for ms in [0, 50, 110, 560, 1010] {
            stalls.tick(ms * 1000, PERIOD);
        }
        assert_eq!(stalls.within(0..160_000), 0, "ten milliseconds are not late");
        assert_eq!(stalls.within(500_000..700_000), 60_000 + 90_000);
        assert_eq!(stalls.freezes(&(500_000..1_020_000)), pb::Freezes { count: 1, total_us: 400_000 });
        assert_eq!(stalls.before(1_020_000), 800_000, "stalls in a row add up");
        assert_eq!(stalls.before(1_360_000), 800_000 + 300_000, "the ticker has not run yet");
        (1060..1300).step_by(50).for_each(|ms| stalls.tick(ms * 1000, PERIOD));
        assert_eq!(stalls.before(1_300_000), 0, "a request that comes later has not waited");
    }

    #[test]
    fn rarer_ticks_of_an_idle_process_are_no_stalls() {
        assert_eq!([5_100_000, 8_900_000].map(|now| period_at(now, 5)), [PERIOD; 2]);
        assert_eq!(period_at(9_000_000, 5), IDLE_PERIOD);
        let stalls = Stalls::new();
        for ms in [0, 100, 200, 700] {
            stalls.tick(ms * 1000, IDLE_PERIOD);
        }
        assert_eq!(stalls.within(0..300_000), 0);
        assert_eq!(stalls.before(710_000), 400_000);
    }
}
