//! A network whose connections break after a short while, so that clients lose answers and repeat requests.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_proto::Environment;
use gfs_proto::net::{Connection, Listener, Net, Stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// How long a connection lives. Many connections break within a few calls.
const LIFE_MS: std::ops::Range<u64> = 20..700;
/// One connection in this many does not break during its first [`SPARED_READS`] reads.
/// Otherwise, no call would finish on a slow machine.
const SPARED_ONE_IN: u32 = 4;
/// Enough for the start of HTTP/2 and one answer.
const SPARED_READS: u32 = 8;

/// Returns the same environment, but with connections that break.
pub(crate) fn flaky(environment: &Environment) -> Environment {
    Environment { net: Arc::new(FlakyNet(environment.net.clone())), ..environment.clone() }
}

struct FlakyNet(Arc<dyn Net>);

impl Net for FlakyNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        async move {
            let connection = self.0.connect(address).await?;
            let peer = connection.peer();
            let life = Duration::from_millis(rand::random_range(LIFE_MS));
            let credential = connection.is_encrypted().then(|| connection.credential().clone());
            let spared_reads = if rand::random_ratio(1, SPARED_ONE_IN) { SPARED_READS } else { 0 };
            let mortal = Box::new(Mortal { connection, until: Instant::now() + life, spared_reads });
            Ok(match credential {
                Some(credential) => Connection::encrypted(mortal, peer, credential),
                None => Connection::new(mortal, peer),
            })
        }
        .boxed()
    }

    fn connect_plain<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.0.connect_plain(address)
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }
}

/// A connection that fails after a deadline. Data that arrives later is lost, even the answer to an earlier
/// request.
struct Mortal {
    connection: Connection,
    until: Instant,
    /// The deadline counts only after this many further reads.
    spared_reads: u32,
}

impl Mortal {
    fn check(&self) -> io::Result<()> {
        if self.spared_reads > 0 || Instant::now() < self.until {
            Ok(())
        } else {
            Err(io::ErrorKind::ConnectionReset.into())
        }
    }
}

impl AsyncRead for Mortal {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = Pin::new(&mut self.connection).poll_read(cx, buf);
        if read.is_ready() {
            if let Err(error) = self.check() {
                buf.set_filled(before);
                return Poll::Ready(Err(error));
            }
            self.spared_reads = self.spared_reads.saturating_sub(1);
        }
        read
    }
}

impl AsyncWrite for Mortal {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        // Data written before the deadline is sent; only the answer gets lost.
        self.check()?;
        Pin::new(&mut self.connection).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

impl Stream for Mortal {}
