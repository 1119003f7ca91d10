//! Makes connections wait for their turn to close (docs/develop/decisions/0086).
//!
//! When a large job ends, thousands of clients leave together. Freeing all their buffers and sockets in one go would keep
//! a leader from Raft for long enough to be replaced.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use gfs_proto::net::Connection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::admission_queue::AdmissionQueue;

/// A connection that reports its end, or shuts down, only once the queue has admitted that.
pub(super) struct QueuedClose<C = Connection> {
    connection: C,
    /// Joins the queue when it is first polled. `None` after its turn.
    turn: Option<BoxFuture<'static, ()>>,
    /// The error or end of file that waits to be reported.
    last_read: Option<io::Result<()>>,
}

impl<C> QueuedClose<C> {
    pub(super) fn new(connection: C, queue: Arc<AdmissionQueue>) -> Self {
        let turn = Box::pin(async move { queue.wait_for_turn().await });
        Self { connection, turn: Some(turn), last_read: None }
    }

    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(turn) = &mut self.turn {
            ready!(turn.as_mut().poll(cx));
            self.turn = None;
        }
        Poll::Ready(())
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for QueuedClose<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        let read = match self.last_read.take() {
            Some(read) => read,
            None => ready!(Pin::new(&mut self.connection).poll_read(cx, buf)),
        };
        let has_ended = room > 0 && buf.remaining() == room;
        if has_ended && self.poll_turn(cx).is_pending() {
            self.last_read = Some(read);
            return Poll::Pending;
        }
        Poll::Ready(read)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for QueuedClose<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_turn(cx));
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

impl Connected for QueuedClose {
    type ConnectInfo = <Connection as Connected>::ConnectInfo;
    fn connect_info(&self) -> Self::ConnectInfo {
        self.connection.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn heartbeat_overtakes_clients_that_leave_together() {
        let (queue, closed) = (AdmissionQueue::new(8), Arc::new(AtomicUsize::new(0)));
        let mut tasks = JoinSet::new();
        for number in 0..1000 {
            let mut connection = QueuedClose::new(tokio::io::duplex(1).0, queue.clone());
            let closed = closed.clone();
            tasks.spawn(async move {
                if number % 2 == 0 {
                    assert_eq!(connection.read(&mut [0]).await.unwrap(), 0);
                } else {
                    connection.shutdown().await.unwrap();
                }
                closed.fetch_add(1, Ordering::Relaxed);
            });
        }
        assert_eq!(tokio::spawn(async move { closed.load(Ordering::Relaxed) }).await.unwrap(), 8);
        tasks.join_all().await;
    }
}
