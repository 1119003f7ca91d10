//! Periodic background work.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// The periodic work of a process comes due at multiples of this time, so that one wake-up serves all of it.
pub(crate) const BEAT: Duration = Duration::from_millis(50);

static FIRST_BEAT: OnceLock<Instant> = OnceLock::new();

/// Lets the periods of this process end on common beats. Not for tests and the simulation, which have clocks of their own.
pub fn start_common_beat() {
    FIRST_BEAT.get_or_init(Instant::now);
}

/// Now plus `period`. If `period` is a multiple of 50 ms, the result is rounded down to a beat of this process.
pub fn end_of_period(period: Duration) -> Instant {
    let now = Instant::now();
    now + FIRST_BEAT.get().map_or(period, |first| shorten_to_beat(period, now - *first))
}

fn shorten_to_beat(period: Duration, since_first_beat: Duration) -> Duration {
    let past_beat = |time: Duration| Duration::from_nanos_u128(time.as_nanos() % BEAT.as_nanos());
    if past_beat(period).is_zero() { period.saturating_sub(past_beat(since_first_beat)) } else { period }
}

/// Calls `tick` every `period` until `stop` is cancelled. Calls don't overlap. Errors are only logged, so `tick`
/// must find unfinished work again by itself at its next call.
pub async fn every<F, T, E>(name: &'static str, period: Duration, stop: CancellationToken, mut tick: F)
where
    F: FnMut() -> T,
    T: Future<Output = Result<(), E>>,
    E: std::fmt::Display,
{
    let mut interval = tokio::time::interval(period);
    loop {
        tokio::select! {
            // After a slow call the next one is due at once, and must not go before the stop.
            biased;
            () = stop.cancelled() => return,
            _ = interval.tick() => interval.reset_at(end_of_period(period)),
        }
        if let Err(error) = tick().instrument(tracing::debug_span!("tick", name)).await {
            tracing::debug!(name, %error, "background work failed, trying again later");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_periods_of_whole_beats_end_on_a_beat() {
        let ms = Duration::from_millis;
        for (period, now, shortened) in
            [(50, 1001, 49), (500, 1049, 451), (500, 1000, 500), (20, 1049, 20), (0, 7, 0)]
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
