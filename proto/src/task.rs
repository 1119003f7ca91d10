//! Periodic background work.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// Calls `tick` every `period` until `stop` is cancelled. Calls don't overlap. Errors are only logged, so `tick`
/// must find unfinished work again by itself at its next call.
pub async fn every<F, T, E>(name: &'static str, period: Duration, stop: CancellationToken, mut tick: F)
where
    F: FnMut() -> T,
    T: Future<Output = Result<(), E>>,
    E: std::fmt::Display,
{
    let mut interval = tokio::time::interval(period);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // After a slow call the next one is due at once, and must not go before the stop.
            biased;
            () = stop.cancelled() => return,
            _ = interval.tick() => {}
        }
        if let Err(error) = tick().instrument(tracing::debug_span!("tick", name)).await {
            tracing::debug!(name, %error, "background work failed, trying again later");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
