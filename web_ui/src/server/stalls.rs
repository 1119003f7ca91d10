//! Notices that a receiver has stopped reading. A body can't: hyper does not poll it while the socket is full.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

/// A connection is cut if its receiver takes nothing for this long.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Whether the receiver of a connection reads, and the means to cut it off.
#[derive(Default)]
pub(super) struct Receiver {
    stalled_since: Mutex<Option<Instant>>,
    is_cut: CancellationToken,
}

impl Receiver {
    /// How long the socket has been full.
    pub(super) fn stall(&self, now: Instant) -> Duration {
        self.stalled_since.lock().map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    pub(super) fn note_write<T>(&self, written: Poll<T>) -> Poll<T> {
        let mut since = self.stalled_since.lock();
        *since = written.is_pending().then(|| since.unwrap_or_else(Instant::now));
        written
    }

    pub(super) fn cut(&self) {
        self.is_cut.cancel();
    }

    pub(super) fn is_cut(&self) -> bool {
        self.is_cut.is_cancelled()
    }

    /// Returns when the connection must be closed.
    pub(super) async fn wait_for_cut(&self) {
        while let Some(left) = STALL_MAX.checked_sub(self.stall(Instant::now()))
            && tokio::time::timeout(left, self.is_cut.cancelled()).await.is_err()
        {}
    }
}

pub(super) struct WatchedSocket {
    pub(super) socket: TcpStream,
    pub(super) receiver: Arc<Receiver>,
}

impl AsyncRead for WatchedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for WatchedSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.receiver.note_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
