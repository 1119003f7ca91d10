//! Counts the bytes that a command reads, and limits their rate.

use std::io;
use std::num::NonZeroU64;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use gfs_proto::pacing::{Moment, RateLimiter};
use indicatif::ProgressBar;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::exit::Interrupted;

/// Unused bandwidth is saved for this long, so that the time between two reads does not lower the rate.
const BURST: Duration = Duration::from_millis(100);

/// Clones share the limit.
#[derive(Clone)]
pub(crate) struct Meter {
    counter: Arc<dyn Fn(u64) + Send + Sync>,
    bytes_per_second: Option<NonZeroU64>,
    began: Instant,
    limiter: Arc<Mutex<RateLimiter>>,
    stop: CancellationToken,
}

impl Meter {
    pub(crate) fn new(
        bar: &ProgressBar,
        bytes_per_second: Option<NonZeroU64>,
        stop: CancellationToken,
    ) -> Self {
        let bar = bar.clone();
        Self { bytes_per_second, ..Self::unlimited(Arc::new(move |bytes| bar.inc(bytes)), stop) }
    }

    pub(crate) fn unlimited(counter: Arc<dyn Fn(u64) + Send + Sync>, stop: CancellationToken) -> Self {
        Self { counter, bytes_per_second: None, began: Instant::now(), limiter: Arc::default(), stop }
    }

    /// Shows progress without using bandwidth.
    pub(crate) fn count(&self, bytes: u64) {
        (self.counter)(bytes);
    }

    /// Waits until the limit allows these bytes. Fails after a stop signal.
    pub(crate) async fn admit(&self, bytes: usize) -> Result<(), Interrupted> {
        if let Some(due) = self.reserve(bytes) {
            tokio::time::timeout_at(due, self.stop.cancelled()).await.ok();
        }
        self.count(bytes as u64);
        if self.stop.is_cancelled() { Err(Interrupted) } else { Ok(()) }
    }

    /// Charges these bytes to the bandwidth limit, and returns the time to wait until; `None` without a limit.
    fn reserve(&self, bytes: usize) -> Option<Instant> {
        let (rate, now) = (self.bytes_per_second?.get(), Moment::from_start(self.began.elapsed()));
        let mut limiter = self.limiter.lock();
        limiter.reserve(bytes as u64, rate, now.minus(BURST));
        Some(self.began + limiter.backlog(Moment::default()))
    }
}

/// A source that pauses after each read as the limit demands. Its reads fail after a stop signal, so that an upload
/// removes its incomplete file.
pub(crate) struct MeteredReader {
    source: Pin<Box<dyn AsyncRead + Send>>,
    meter: Meter,
    pause: Option<Pin<Box<Sleep>>>,
    stopped: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl MeteredReader {
    pub(crate) fn new(source: impl AsyncRead + Send + 'static, meter: &Meter) -> Self {
        Self {
            source: Box::pin(source),
            meter: meter.clone(),
            pause: None,
            stopped: Box::pin(meter.stop.clone().cancelled_owned()),
        }
    }
}

impl AsyncRead for MeteredReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.stopped.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::Error::other(Interrupted)));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        let before = buf.filled().len();
        ready!(self.source.as_mut().poll_read(cx, buf))?;
        let bytes = buf.filled().len() - before;
        self.meter.count(bytes as u64);
        self.pause = self.meter.reserve(bytes).map(|due| Box::pin(tokio::time::sleep_until(due)));
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reader_keeps_the_limit_and_fails_after_a_stop() {
        let (bar, stop) = (ProgressBar::hidden(), CancellationToken::new());
        let meter = Meter::new(&bar, NonZeroU64::new(1000), stop.clone());
        let (mut reader, started) =
            (MeteredReader::new(tokio::io::repeat(7).take(3500), &meter), Instant::now());
        reader.read_to_end(&mut Vec::new()).await.unwrap();
        assert_eq!((started.elapsed().as_secs(), bar.position()), (3, 3500));
        stop.cancel();
        reader.read_to_end(&mut Vec::new()).await.unwrap_err();
    }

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
