//! A network for tests, with pipes in memory as connections.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_transport::net::{Connection, Listener, Net, Stream};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep_until};

const PIPE_BYTES: usize = 256 * 1024;
/// Number of bytes that a slow link transfers at a time.
const PACKET_BYTES: usize = 16 * 1024;

/// A network whose addresses are plain names. Connecting to a name without a listener is refused.
#[derive(Default)]
pub(crate) struct FakeNet {
    listeners: Mutex<BTreeMap<String, mpsc::Sender<Connection>>>,
    /// The link between all clients and the chunkservers.
    link: Arc<FakeLink>,
}

/// Bandwidth shared by all connections to chunkservers, in bytes per second in each direction; 0: no limit.
#[derive(Default)]
struct FakeLink {
    bytes_per_second: AtomicU64,
    /// When the link is free again, for each direction.
    free: [Mutex<Option<Instant>>; 2],
}

impl FakeLink {
    /// Starts to transfer these bytes in one direction. Returns a timer that ends when they have arrived;
    /// `None` if the bandwidth is not limited.
    fn take(&self, way: usize, count: usize) -> Option<Pin<Box<Sleep>>> {
        let rate = self.bytes_per_second.load(Ordering::Relaxed);
        if rate == 0 {
            return None;
        }
        let mut free = self.free[way].lock();
        let now = Instant::now();
        let until = free.map_or(now, |free| free.max(now))
            + Duration::from_secs(1) * u32::try_from(count).unwrap() / u32::try_from(rate).unwrap();
        *free = Some(until);
        Some(Box::pin(sleep_until(until)))
    }
}

struct FakeListener(mpsc::Receiver<Connection>);

/// One end of a connection.
struct Pipe {
    end: DuplexStream,
    link: Option<Arc<FakeLink>>,
    /// For each direction: a timer that ends when the last bytes have been transferred.
    passing: [Option<Pin<Box<Sleep>>>; 2],
}

impl Pipe {
    fn new(end: DuplexStream, link: Option<Arc<FakeLink>>) -> Self {
        Self { end, link, passing: [None, None] }
    }
    fn poll_passed(&mut self, way: usize, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(passing) = &mut self.passing[way] {
            ready!(passing.as_mut().poll(cx));
            self.passing[way] = None;
        }
        Poll::Ready(())
    }
    fn pass(&mut self, way: usize, count: usize) {
        self.passing[way] = self.link.as_ref().and_then(|link| link.take(way, count));
    }
}

impl FakeNet {
    /// Limits the bandwidth between clients and chunkservers.
    pub(crate) fn slow_down(&self, bytes_per_second: u64) {
        self.link.bytes_per_second.store(bytes_per_second, Ordering::Relaxed);
    }
}

impl Net for FakeNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let listener = self.listeners.lock().get(address).cloned().ok_or_else(refused)?;
            let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
            let theirs = Connection::new(Box::new(Pipe::new(theirs, None)), None);
            listener.send(theirs).await.map_err(|_| refused())?;
            let link = address.starts_with('s').then(|| self.link.clone());
            Ok(Connection::new(Box::new(Pipe::new(ours, link)), None))
        })
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let (sender, receiver) = mpsc::channel(16);
            self.listeners.lock().insert(address.to_owned(), sender);
            let listener: Box<dyn Listener> = Box::new(FakeListener(receiver));
            Ok(listener)
        })
    }
}
impl Listener for FakeListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async { self.0.recv().await.ok_or_else(|| io::ErrorKind::NotConnected.into()) })
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Stream for Pipe {}
impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_passed(1, cx));
        let mut packet = [0; PACKET_BYTES];
        let room = buf.remaining().min(PACKET_BYTES);
        let mut packet = ReadBuf::new(&mut packet[..room]);
        ready!(Pin::new(&mut self.end).poll_read(cx, &mut packet))?;
        buf.put_slice(packet.filled());
        self.pass(1, packet.filled().len());
        Poll::Ready(Ok(()))
    }
}
impl AsyncWrite for Pipe {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_passed(0, cx));
        let count = ready!(Pin::new(&mut self.end).poll_write(cx, &buf[..buf.len().min(PACKET_BYTES)]))?;
        self.pass(0, count);
        Poll::Ready(Ok(count))
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.end).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.end).poll_shutdown(cx)
    }
}
