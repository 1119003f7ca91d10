//! Counts the bytes that a connection transfers, to tell a slow link from a dead peer.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection makes progress each time it has transferred this many more bytes.
const STEP_BYTES: u64 = 16 * 1024;
/// Tolerance for transferred bytes that are not payload in flight: frame heads, and answers to cancelled calls.
const OVERHEAD_BYTES: u64 = 2 << 20;

/// Bytes transferred by a connection, in both directions.
#[derive(Debug, Default)]
pub(super) struct TransferCounter {
    bytes: AtomicU64,
    /// When the connection last made progress (see [`STEP_BYTES`]), in milliseconds.
    at_ms: AtomicU64,
}

impl TransferCounter {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn add_bytes(&self, count: usize, now_ms: impl FnOnce() -> u64) {
        let before = self.bytes.fetch_add(count as u64, Ordering::Relaxed);
        if before / STEP_BYTES != (before + count as u64) / STEP_BYTES {
            self.at_ms.store(now_ms(), Ordering::Relaxed);
        }
    }

    /// When the connection last made progress, in milliseconds. `None` once the connection has transferred all payload
    /// that was in flight when the call was sent: the call then waits for the peer, not for a slow link.
    /// `before` and `asked` are the bytes transferred and the payload in flight (with the call's own) at that time.
    pub(super) fn last_progress_ms(&self, before: u64, asked: u64) -> Option<u64> {
        let is_ahead = self.bytes().saturating_sub(before) <= asked.saturating_add(OVERHEAD_BYTES);
        is_ahead.then(|| self.at_ms.load(Ordering::Relaxed))
    }
}

/// One half of a connection whose bytes are counted.
pub(super) struct CountingHalf<'a, T, C> {
    pub(super) half: T,
    pub(super) transferred: &'a TransferCounter,
    /// Set to the current time whenever bytes are read.
    pub(super) last_received_ms: Option<&'a AtomicU64>,
    pub(super) now_ms: C,
}

impl<T: AsyncRead + Unpin, C: Fn() -> u64 + Unpin> AsyncRead for CountingHalf<'_, T, C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.half).poll_read(cx, buf))?;
        let now_ms = (self.now_ms)();
        if let Some(last_received_ms) = self.last_received_ms {
            last_received_ms.store(now_ms, Ordering::Relaxed);
        }
        self.transferred.add_bytes(buf.filled().len() - before, || now_ms);
        Poll::Ready(Ok(()))
    }
}
impl<T: AsyncWrite + Unpin, C: Fn() -> u64 + Unpin> AsyncWrite for CountingHalf<'_, T, C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.half).poll_write(cx, buf))?;
        self.transferred.add_bytes(count, &self.now_ms);
        Poll::Ready(Ok(count))
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_shutdown(cx)
    }
}
