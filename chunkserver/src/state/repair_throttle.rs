//! Spreads the bytes that this server receives for repairs over time, so that its network and disks have room
//! for clients. The masters plan as many copies as the set rate allows, but without this throttle each copy
//! would come in a burst.

use std::time::Duration;

use gfs_proto::pacing::RateLimiter;
use gfs_proto::time::{Moment, RECONCILE_TIMEOUT};
use parking_lot::Mutex;

/// A copy may exceed the set rate in order to finish within this time. The masters would give up on a slower copy.
const COPY_TIME_MAX: Duration = Duration::from_secs(30);
const _: () = assert!(COPY_TIME_MAX.as_millis() < RECONCILE_TIMEOUT.as_millis());

/// Limits the rate of all copies that this server receives.
#[derive(Debug, Default)]
pub(crate) struct Throttle(Mutex<RateLimiter>);

impl Throttle {
    /// How long to wait before a piece of a copy is fetched. `copy` is the length of the whole copy. A rate
    /// of 0 means no limit.
    pub(crate) fn reserve_slot_and_get_delay(
        &self,
        piece: u32,
        copy: u32,
        bytes_per_second: u64,
        now: Moment,
    ) -> Duration {
        if bytes_per_second == 0 {
            return Duration::ZERO;
        }
        let rate = bytes_per_second.max(u64::from(copy) / COPY_TIME_MAX.as_secs());
        self.0.lock().reserve(piece.into(), rate, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_fetched_at_the_set_rate() {
        let (throttle, now) = (Throttle::default(), Moment::from_start(Duration::from_secs(5)));
        let pause =
            |rate, now| throttle.reserve_slot_and_get_delay(1_000_000, 1_000_000, rate, now).as_millis();
        assert_eq!([(); 3].map(|()| pause(10_000_000, now)), [0, 100, 200]);
        assert_eq!(pause(0, now), 0, "a rate of 0 means no limit");
        assert_eq!(pause(10_000_000, now.plus(Duration::from_secs(9))), 0, "unused time is not saved up");
        assert_eq!(pause(10_000_000, now.plus(Duration::from_secs(9))), 100);
    }

    #[test]
    fn large_chunk_is_copied_before_the_masters_give_up() {
        let (throttle, now, chunk) = (Throttle::default(), Moment::default(), 1 << 30);
        let pieces = (0..1024).map(|_| throttle.reserve_slot_and_get_delay(1 << 20, chunk, 1_000_000, now));
        assert!(pieces.max().unwrap() <= COPY_TIME_MAX);
    }
}
