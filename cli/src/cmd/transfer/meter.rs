//! Counts the bytes that a command reads, and limits their rate.

use std::num::NonZeroU64;
use std::time::Duration;

use indicatif::ProgressBar;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::exit::Interrupted;

/// Unused bandwidth is saved for this long, so that the time between two reads does not lower the rate.
const BURST: Duration = Duration::from_millis(100);

pub(crate) struct Meter {
    bar: ProgressBar,
    bytes_per_second: Option<NonZeroU64>,
    /// When the limit allows all bytes that were counted so far.
    due: Mutex<Instant>,
    stop: CancellationToken,
}

impl Meter {
    pub(crate) fn new(
        bar: &ProgressBar,
        bytes_per_second: Option<NonZeroU64>,
        stop: CancellationToken,
    ) -> Self {
        Self { bar: bar.clone(), bytes_per_second, due: Mutex::new(Instant::now()), stop }
    }

    /// Waits until the limit allows these bytes. Fails after a stop signal.
    pub(super) async fn admit(&self, bytes: usize) -> Result<(), Interrupted> {
        if let Some(rate) = self.bytes_per_second {
            let due = self.reserve(Duration::from_secs_f64(bytes as f64 / rate.get() as f64));
            tokio::time::timeout_at(due, self.stop.cancelled()).await.ok();
        }
        self.bar.inc(bytes as u64);
        if self.stop.is_cancelled() { Err(Interrupted) } else { Ok(()) }
    }

    fn reserve(&self, time: Duration) -> Instant {
        let mut due = self.due.lock();
        let idle = due.elapsed().saturating_sub(BURST);
        *due += idle + time;
        *due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transfers_share_the_limit_and_save_none_while_idle() {
        let stop = CancellationToken::new();
        let meter = Meter::new(&ProgressBar::hidden(), NonZeroU64::new(1000), stop.clone());
        tokio::time::sleep(Duration::from_secs(60)).await;
        let started = Instant::now();
        tokio::try_join!(meter.admit(2000), meter.admit(3500)).unwrap();
        assert_eq!(started.elapsed().as_secs(), 5);
        stop.cancel();
        meter.admit(1 << 20).await.unwrap_err();
        assert_eq!(started.elapsed().as_secs(), 5);
    }
}
