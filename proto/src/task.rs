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
            () = stop.cancelled() => return,
            _ = interval.tick() => {}
        }
        if let Err(error) = tick().instrument(tracing::debug_span!("tick", name)).await {
            tracing::debug!(name, %error, "background work failed, trying again later");
        }
    }
}
