//! The masters' common wall clock: the median of the voters' clocks (decision 0023).
//!
//! Every other master asks the leader for its read index every 200 ms. The request reports the master's own
//! wall time, and the answer contains the masters' common time. Between two requests, each side extrapolates
//! the received time with its monotonic clock. So a leader with a wrong clock is outvoted, and a new leader
//! knows the masters' common time already.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::MasterId;
use gfs_proto::time::{Clock, Moment, UnixMs};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::storage::types::{Raft, is_leader};

const LOG_TARGET: &str = "gfs_master::raft::reports::clock";

/// A reported time is ignored after this long. The limit allows for requests that are delayed by seconds.
const READING_AGE_MAX: Duration = Duration::from_secs(10);
/// How long the masters' common time is extrapolated before it is computed again.
const GROUP_AGE_MAX: Duration = Duration::from_secs(1);
/// Maximum number of masters whose reported clocks are kept. Reports of voters are always kept.
pub const MASTERS_MAX: usize = 64;
/// How long commands wait for the masters' common time after a start.
const TIMEOUT: Duration = Duration::from_secs(1);
/// If our own clock is this close to the common time, use our own: the common time lags by a network delay.
const NEAR: Duration = Duration::from_secs(5);
/// A clock further than this from the median is logged as wrong. Once within half of this, it is logged as right.
const OFF: Duration = Duration::from_secs(30);

/// Returns the voters, or `None` if this master doesn't lead.
pub(crate) type VoterSource = Box<dyn Fn() -> Option<Vec<MasterId>> + Send + Sync>;

/// A clock with the masters' common wall time and this machine's monotonic time.
pub(crate) struct GroupClock {
    own: Arc<dyn Clock>,
    id: MasterId,
    voters: VoterSource,
    /// Locked for a few instructions only.
    readings: Mutex<Readings>,
    /// Whether the masters' common time is known.
    known: watch::Sender<bool>,
}

#[derive(Default)]
struct Readings {
    /// The other masters' clocks, as they reported them.
    others: BTreeMap<MasterId, Reading>,
    /// The masters' common clock, as last known.
    group: Option<Reading>,
    /// Masters whose clocks were logged as wrong.
    off: BTreeSet<MasterId>,
    /// When the masters' common time was first needed, but was unknown.
    waiting_since: Option<Moment>,
}

/// The wall time that some clock showed at a moment of our monotonic clock.
#[derive(Clone, Copy)]
struct Reading {
    at: Moment,
    wall: UnixMs,
}

impl Reading {
    /// The wall time that the clock of this reading shows at `now`, if it runs as fast as ours.
    fn wall_time_at(self, now: Moment) -> UnixMs {
        self.wall.plus(now.since(self.at))
    }
    fn is_younger_than(self, age: Duration, now: Moment) -> bool {
        now.since(self.at) <= age
    }
}

fn time_between(one: UnixMs, other: UnixMs) -> Duration {
    one.since(other).max(other.since(one))
}

/// The voters according to openraft's metrics, while this node leads.
pub(crate) fn voter_source(raft: Raft) -> VoterSource {
    Box::new(move || {
        use openraft::async_runtime::WatchReceiver as _;
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        is_leader(&metrics).then(|| metrics.membership_config.voter_ids().map(MasterId::from_raw).collect())
    })
}

/// Stores a master's latest report in `known`. A full map admits only a voter, and drops all non-voters for it.
pub(crate) fn store_bounded_report<T>(
    known: &mut BTreeMap<MasterId, T>,
    master: MasterId,
    report: T,
    voters: impl FnOnce() -> Vec<MasterId>,
) {
    if known.len() >= MASTERS_MAX && !known.contains_key(&master) {
        let voters = voters();
        if !voters.contains(&master) {
            return;
        }
        known.retain(|other, _| voters.contains(other));
    }
    known.insert(master, report);
}

impl GroupClock {
    pub(crate) fn new(own: Arc<dyn Clock>, id: MasterId, voters: VoterSource) -> Self {
        let known = watch::Sender::new(false);
        Self { own, id, voters, readings: Mutex::default(), known }
    }

    /// On the leader: records a master's clock (`wall`) and its view of the common time (`group`); updates the median.
    pub(crate) fn record_report(&self, master: MasterId, wall: UnixMs, group: Option<UnixMs>) {
        let Some(voters) = (self.voters)() else { return };
        let now = self.own.moment();
        store_bounded_report(&mut self.readings.lock().others, master, Reading { at: now, wall }, || {
            voters.clone()
        });
        if let Some(group) = group.filter(|_| !*self.known.borrow()) {
            self.set_common_time(group);
        }
        let clocks = self.voter_times(&voters, now);
        let Some(median) = self.median_time(&clocks, voters.len(), now) else { return };
        self.set_common_time(median);
        // If only two clocks are known and they differ, either one may be wrong.
        if clocks.len() > 2 && voters.contains(&master) {
            self.log_clock_status_change(master, wall, median);
            self.log_clock_status_change(self.id, self.own.wall(), median);
        }
    }

    /// Logs once that a master's clock is wrong, and once that it is right again.
    fn log_clock_status_change(&self, master: MasterId, wall: UnixMs, median: UnixMs) {
        let by = time_between(wall, median);
        let off = &mut self.readings.lock().off;
        if by > OFF && off.len() < MASTERS_MAX && off.insert(master) {
            let way = if wall > median { "ahead" } else { "behind" };
            tracing::warn!(target: LOG_TARGET, master = %master.name(), ?by, way, "wall clock of a master is wrong and outvoted by the others: correct that clock");
        }
        if by < OFF / 2 && off.remove(&master) {
            tracing::info!(target: LOG_TARGET, master = %master.name(), "wall clock of a master is right again");
        }
    }

    /// On the leader: how far a master's clock is ahead of the common time, if that is more than [`OFF`] either way.
    pub(crate) fn wrong_clock_ms(&self, master: MasterId) -> Option<i64> {
        let common = self.common_time()?;
        let wall = *self.voter_times(&[master], self.own.moment()).first()?;
        (time_between(wall, common) > OFF).then(|| wall.raw().wrapping_sub(common.raw()).cast_signed())
    }

    #[cfg(any(test, fuzzing))]
    pub(crate) fn report_count(&self) -> usize {
        self.readings.lock().others.len()
    }

    /// Sets the masters' common time, which the leader has sent or this node has computed.
    pub(crate) fn set_common_time(&self, wall: UnixMs) {
        let at = self.own.moment();
        self.readings.lock().group = Some(Reading { at, wall });
        self.known.send_if_modified(|known| !std::mem::replace(known, true));
    }

    /// The known clocks of the voters, sorted.
    fn voter_times(&self, voters: &[MasterId], now: Moment) -> Vec<UnixMs> {
        let readings = self.readings.lock();
        let shown = |voter: &MasterId| {
            if *voter == self.id {
                return Some(self.own.wall());
            }
            let reading = readings.others.get(voter)?;
            reading.is_younger_than(READING_AGE_MAX, now).then(|| reading.wall_time_at(now))
        };
        let mut clocks: Vec<UnixMs> = voters.iter().filter_map(shown).collect();
        clocks.sort_unstable();
        clocks
    }

    /// The median, if the clocks of a majority are known. An even number of clocks has two middle ones: take
    /// the one closer to the previous common time. If that time is unknown, wait briefly for another clock,
    /// then take the lower one.
    fn median_time(&self, clocks: &[UnixMs], voters: usize, now: Moment) -> Option<UnixMs> {
        if clocks.len() <= voters / 2 {
            return None;
        }
        let lower = *clocks.get((clocks.len() - 1) / 2)?;
        let upper = *clocks.get(clocks.len() / 2)?;
        let expected = self.readings.lock().group.map(|group| group.wall_time_at(now));
        match expected {
            Some(expected) if time_between(upper, expected) < time_between(lower, expected) => Some(upper),
            None if time_between(upper, lower) > OFF && !self.start_or_get_wait_left(now).is_zero() => None,
            Some(_) | None => Some(lower),
        }
    }

    /// How much longer to wait for other masters to report their clocks. The first call starts the wait.
    fn start_or_get_wait_left(&self, now: Moment) -> Duration {
        let since = *self.readings.lock().waiting_since.get_or_insert(now);
        TIMEOUT.saturating_sub(now.since(since))
    }

    pub(crate) fn common_time(&self) -> Option<UnixMs> {
        let now = self.own.moment();
        let group = self.readings.lock().group;
        // Reuse the cached common time while it is fresh.
        let young = group.filter(|group| group.is_younger_than(GROUP_AGE_MAX, now));
        let counted = || {
            let voters = (self.voters)()?;
            self.median_time(&self.voter_times(&voters, now), voters.len(), now)
        };
        let last = || group.map(|group| group.wall_time_at(now));
        let time = young.map(|group| group.wall_time_at(now)).or_else(counted).or_else(last)?;
        let own = self.own.wall();
        Some(if time_between(own, time) <= NEAR { own } else { time })
    }

    /// The timestamp for a new command: the masters' common time, or 1970 while that is unknown (which expires
    /// nothing). A newly started leader first waits briefly for the common time: a session opened with 1970 would get
    /// the time of the last command before the restart, and expire as soon as a command has the real time.
    pub(crate) async fn date(&self) -> UnixMs {
        if let Some(time) = self.common_time() {
            return time;
        }
        let timeout = self.start_or_get_wait_left(self.own.moment());
        // Only the leader waits: commands from other masters are refused anyway.
        if !timeout.is_zero() && (self.voters)().is_some() {
            let mut known = self.known.subscribe();
            if tokio::time::timeout(timeout, known.wait_for(|known| *known)).await.is_err() {
                tracing::debug!(target: LOG_TARGET, "the masters' common time is unknown: too few clocks known, or two differ");
            }
        }
        self.common_time().unwrap_or_default()
    }
}

impl Clock for GroupClock {
    /// The masters' common time; while that is unknown, our own. Our own time is good enough for display and
    /// for leases, whose safety does not depend on clocks.
    fn wall(&self) -> UnixMs {
        self.common_time().unwrap_or_else(|| self.own.wall())
    }
    fn moment(&self) -> Moment {
        self.own.moment()
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::time::ManualClock;
    use proptest::prelude::*;

    use super::*;

    /// Wall time at the start of each test.
    const START_MS: u64 = 1_000_000;
    const YEAR_MS: i64 = 365 * 24 * 3_600_000;

    /// A clock whose wall time can be shifted.
    #[derive(Default)]
    struct Odd {
        time: ManualClock,
        off_ms: Mutex<i64>,
    }
    impl Clock for Odd {
        fn wall(&self) -> UnixMs {
            let right = START_MS + self.time.wall().raw();
            UnixMs::from_raw(right.saturating_add_signed(*self.off_ms.lock()))
        }
        fn moment(&self) -> Moment {
            self.time.moment()
        }
    }

    /// Clock of master 1, the leader of this many voters.
    fn leader(voters: u64) -> (Arc<Odd>, GroupClock) {
        let own = Arc::new(Odd::default());
        let all: Vec<MasterId> = (1..=voters).map(MasterId::from_raw).collect();
        let clock = GroupClock::new(own.clone(), MasterId::from_raw(1), Box::new(move || Some(all.clone())));
        (own, clock)
    }

    fn right(own: &Odd) -> UnixMs {
        UnixMs::from_raw(START_MS).plus(own.moment().since(Moment::default()))
    }

    fn off(right: UnixMs, off_ms: i64) -> UnixMs {
        UnixMs::from_raw(right.raw().saturating_add_signed(off_ms))
    }

    #[test]
    fn one_wrong_clock_of_three_is_outvoted() {
        for off_ms in [YEAR_MS, -YEAR_MS, 6_000] {
            for wrong in 1..=3 {
                let (own, clock) = leader(3);
                let shows = |master| off(right(&own), if master == wrong { off_ms } else { 0 });
                *own.off_ms.lock() = if wrong == 1 { off_ms } else { 0 };
                for master in [2, 3] {
                    clock.record_report(MasterId::from_raw(master), shows(master), None);
                }
                for later in [0, 3, 3600] {
                    own.time.advance(Duration::from_secs(later));
                    assert_eq!(clock.common_time(), Some(right(&own)), "{wrong} {off_ms}");
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leader_clock_jump_does_not_change_common_time() {
        let (own, clock) = leader(3);
        for master in [2, 3] {
            clock.record_report(MasterId::from_raw(master), right(&own), None);
        }
        own.time.advance(Duration::from_secs(5));
        *own.off_ms.lock() = YEAR_MS;
        assert_eq!(clock.wall(), right(&own));
        assert_eq!(clock.date().await, right(&own));
    }

    #[test]
    fn common_time_decides_which_of_two_clocks_is_right() {
        for off_ms in [YEAR_MS, -YEAR_MS] {
            let (own, clock) = leader(3);
            clock.set_common_time(right(&own));
            *own.off_ms.lock() = off_ms;
            own.time.advance(Duration::from_secs(60));
            clock.record_report(MasterId::from_raw(2), right(&own), None);
            assert_eq!(
                clock.common_time(),
                Some(right(&own)),
                "the leader knew the masters' common time before"
            );

            let (own, clock) = leader(3);
            *own.off_ms.lock() = off_ms;
            clock.record_report(MasterId::from_raw(2), right(&own), Some(right(&own)));
            assert_eq!(
                clock.common_time(),
                Some(right(&own)),
                "the other master knew the masters' common time"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lower_of_two_differing_clocks_wins_without_a_third() {
        for (off_ms, third) in [(YEAR_MS, true), (-YEAR_MS, true), (YEAR_MS, false), (-YEAR_MS, false)] {
            let (own, clock) = leader(3);
            *own.off_ms.lock() = off_ms;
            clock.record_report(MasterId::from_raw(2), right(&own), None);
            assert_eq!(clock.common_time(), None);
            own.time.advance(TIMEOUT - Duration::from_millis(1));
            clock.record_report(MasterId::from_raw(2), right(&own), None);
            assert_eq!(clock.common_time(), None);
            if third {
                clock.record_report(MasterId::from_raw(3), right(&own), None);
                assert_eq!(clock.date().await, right(&own));
            } else {
                own.time.advance(Duration::from_millis(1));
                clock.record_report(MasterId::from_raw(2), right(&own), None);
                assert_eq!(clock.date().await, own.wall().min(right(&own)));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn commands_are_dated_1970_until_other_clocks_are_known() {
        let (own, clock) = leader(3);
        *own.off_ms.lock() = YEAR_MS;
        let begun = tokio::time::Instant::now();
        let heard = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            for master in [2, 3] {
                clock.record_report(MasterId::from_raw(master), right(&own), None);
            }
        };
        assert_eq!(tokio::join!(clock.date(), heard).0, right(&own));
        assert_eq!(begun.elapsed(), Duration::from_millis(200));

        let (own, clock) = leader(3);
        // A caller that retries does not wait longer in total.
        for (later, waits) in [(600, 1000), (399, 400), (1, 1), (0, 0)] {
            let begun = tokio::time::Instant::now();
            assert_eq!(clock.date().await, UnixMs::default());
            assert_eq!(begun.elapsed(), Duration::from_millis(waits));
            own.time.advance(Duration::from_millis(later));
        }
        assert_eq!(clock.wall(), own.wall());
    }

    #[tokio::test(start_paused = true)]
    async fn single_masters_and_followers_never_wait_for_clocks() {
        let begun = tokio::time::Instant::now();
        let (own, clock) = leader(1);
        for off_ms in [77, YEAR_MS, 0] {
            *own.off_ms.lock() = off_ms;
            assert_eq!(clock.date().await, own.wall());
        }

        let own = Arc::new(Odd::default());
        let clock = GroupClock::new(own.clone(), MasterId::from_raw(1), Box::new(|| None));
        assert_eq!(
            clock.date().await,
            UnixMs::default(),
            "a follower without common time dates commands 1970"
        );
        clock.record_report(MasterId::from_raw(2), right(&own), None);
        assert_eq!(clock.common_time(), None, "a follower ignores the reports of other masters");
        assert_eq!(clock.wall(), own.wall());
        clock.set_common_time(off(own.wall(), 9_000));
        own.time.advance(Duration::from_secs(3600));
        assert_eq!(clock.wall(), off(own.wall(), 9_000));
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[test]
    fn own_clock_near_common_time_is_used_as_is() {
        let (own, clock) = leader(3);
        for master in [2, 3] {
            clock.record_report(MasterId::from_raw(master), off(right(&own), -1_900), None);
        }
        assert_eq!(clock.wall(), own.wall(), "1.9 s is a usual delay of a report");
    }

    #[test]
    fn old_reports_and_non_voter_reports_are_ignored() {
        let (own, clock) = leader(3);
        for master in [2, 3] {
            clock.record_report(MasterId::from_raw(master), off(right(&own), 9_000), None);
        }
        own.time.advance(READING_AGE_MAX + Duration::from_millis(1));
        clock.record_report(MasterId::from_raw(4), right(&own), None);
        assert_eq!(clock.voter_times(&(clock.voters)().unwrap(), own.moment()), [right(&own)]);
        assert_eq!(clock.wall(), off(right(&own), 9_000), "the masters' common time is extrapolated");
    }

    proptest! {
        #[test]
        fn three_right_clocks_of_five_outvote_two_wrong_ones(
            strangers in prop::collection::vec(6..u64::MAX, 0..2 * MASTERS_MAX),
            rounds in prop::collection::vec((4..100_u64, any::<u64>(), 0..9_000_u64), 1..100),
        ) {
            let (own, clock) = leader(5);
            for stranger in strangers {
                clock.record_report(MasterId::from_raw(stranger), UnixMs::from_raw(stranger), None);
            }
            for (liar, wall, later_ms) in rounds {
                for master in [2, 3] {
                    clock.record_report(MasterId::from_raw(master), right(&own), None);
                }
                clock.record_report(MasterId::from_raw(liar), UnixMs::from_raw(wall), None);
                own.time.advance(Duration::from_millis(later_ms));
                let wrong = time_between(clock.wall(), right(&own));
                prop_assert!(wrong <= NEAR, "{wrong:?}");
            }
            let readings = clock.readings.lock();
            prop_assert!(readings.others.len() <= MASTERS_MAX && readings.off.len() <= MASTERS_MAX);
        }
    }
}
