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
            let mortal = Box::new(Mortal { connection, until: Instant::now() + life });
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
}

impl Mortal {
    fn check(&self) -> io::Result<()> {
        if Instant::now() < self.until { Ok(()) } else { Err(io::ErrorKind::ConnectionReset.into()) }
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
        if read.is_ready()
            && let Err(error) = self.check()
        {
            buf.set_filled(before);
            return Poll::Ready(Err(error));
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
