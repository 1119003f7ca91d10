//! Periodic background work.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

const LOG_TARGET: &str = "gfs_proto::task";

/// The periodic work of a process comes due at multiples of this time, so that one wake-up serves all of it.
pub(crate) const BEAT: Duration = Duration::from_millis(100);

static FIRST_BEAT: OnceLock<Instant> = OnceLock::new();

/// Lets the periods of this process end on common beats. Not for tests and the simulation, which have clocks of their own.
pub fn start_common_beat() {
    FIRST_BEAT.get_or_init(Instant::now);
}

/// Now plus `period`. If `period` is 100 ms or longer, the result is rounded down to a beat of this process.
pub fn end_of_period(period: Duration) -> Instant {
    let now = Instant::now();
    now + FIRST_BEAT.get().map_or(period, |first| shorten_to_beat(period, now - *first))
}

fn shorten_to_beat(period: Duration, since_first_beat: Duration) -> Duration {
    let past_beat = Duration::from_nanos_u128((since_first_beat + period).as_nanos() % BEAT.as_nanos());
    if period >= BEAT { period - past_beat } else { period }
}

/// Comes due at once, and then after each period, on a beat of this process. Missed periods are not made up for.
#[derive(Debug)]
pub struct Ticker(tokio::time::Interval);

impl Ticker {
    pub fn new(period: Duration) -> Self {
        Self(tokio::time::interval(period))
    }

    /// # Cancel safety
    /// Cancel safe: no tick is lost.
    pub async fn tick(&mut self) {
        self.0.tick().await;
        self.0.reset_at(end_of_period(self.0.period()));
    }
}

/// Calls `tick` every `period` until `stop` is cancelled. Calls don't overlap. Errors are only logged, so `tick`
/// must find unfinished work again by itself at its next call.
pub async fn every<F, T, E>(name: &'static str, period: Duration, stop: CancellationToken, mut tick: F)
where
    F: FnMut() -> T,
    T: Future<Output = Result<(), E>>,
    E: std::fmt::Display,
{
    let mut ticker = Ticker::new(period);
    loop {
        tokio::select! {
            // After a slow call the next one is due at once, and must not go before the stop.
            biased;
            () = stop.cancelled() => return,
            () = ticker.tick() => {}
        }
        if let Err(error) = tick().instrument(tracing::debug_span!("tick", name)).await {
            tracing::debug!(target: LOG_TARGET, name, %error, "background work failed, trying again later");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn periods_of_a_beat_or_more_end_on_a_beat() {
        let ms = Duration::from_millis;
        for (period, now, shortened) in
            [(100, 1099, 1), (500, 1049, 451), (500, 1000, 500), (250, 1001, 199), (99, 1049, 99), (0, 7, 0)]
        {
            assert_eq!(shorten_to_beat(ms(period), ms(now)), ms(shortened));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_call_begins_after_the_stop() {
        for _ in 0..20 {
            let stop = CancellationToken::new();
            let slow = || {
                assert!(!stop.is_cancelled());
                stop.cancel();
                async {
                    tokio::time::sleep(Duration::from_secs(5)).await;
                    Ok::<_, String>(())
                }
            };
            every("slow", Duration::from_secs(1), stop.clone(), slow).await;
        }
    }
}
