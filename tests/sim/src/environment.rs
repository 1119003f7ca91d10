//! The simulated environment of a host: network, clocks, randomness and the timing of disks.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::Environment;
use gfs_proto::net::{CONNECT_TIMEOUT, Connection, Listener, Net, Stream, WriteStream};
use gfs_proto::random::{Random, SeededRandom};
use gfs_proto::time::{Clock, Moment, UnixMs};
use gfs_proto::work::Workers;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use turmoil::net::{TcpListener, TcpStream};

use crate::plan::Plan;

/// Number of writes to connections, by the addresses of sender and receiver.
static SENT: Mutex<BTreeMap<(IpAddr, IpAddr), u64>> = Mutex::new(BTreeMap::new());

pub(crate) fn messages_sent() -> BTreeMap<(IpAddr, IpAddr), u64> {
    SENT.lock().clone()
}

/// How often the connections between two hosts were reset. The key is both addresses in ascending order.
static RESETS: LazyLock<Mutex<BTreeMap<(IpAddr, IpAddr), u64>>> = LazyLock::new(Mutex::default);

fn resets_between(a: IpAddr, b: IpAddr) -> u64 {
    RESETS.lock().get(&(a.min(b), a.max(b))).copied().unwrap_or(0)
}

/// Breaks all connections between two hosts at their next use. The simulator Turmoil never retransmits, so a
/// connection that has lost a message would stay silent for ever. A real one would continue or be reset.
pub(crate) fn reset_between(a: IpAddr, b: IpAddr) {
    *RESETS.lock().entry((a.min(b), a.max(b))).or_default() += 1;
}

/// Both addresses of a connection, the number of resets between them when the connection began, and the
/// [`Knobs`] of the local host.
#[derive(Clone)]
struct Ends(IpAddr, IpAddr, u64, Arc<Knobs>);

impl Ends {
    fn of(stream: &TcpStream, knobs: &Arc<Knobs>) -> io::Result<Self> {
        let local = stream.local_addr()?.ip();
        let peer = stream.peer_addr()?.ip();
        Ok(Self(local, peer, resets_between(local, peer), knobs.clone()))
    }
    fn count_if_sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if matches!(written, Poll::Ready(Ok(_))) {
            *SENT.lock().entry((self.0, self.1)).or_default() += 1;
        }
        written
    }
    fn check(&self) -> io::Result<()> {
        let Self(local, peer, resets, knobs) = self;
        if resets_between(*local, *peer) == *resets && !knobs.dead.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err(io::ErrorKind::ConnectionReset.into())
        }
    }
}

/// Properties of a running host that faults can change.
#[derive(Debug, Default)]
pub(crate) struct Knobs {
    /// Offset of the host's wall clock.
    pub(crate) wall_ms: AtomicI64,
    /// Slowdown factor of the host's disks; 0 counts as 1.
    pub(crate) slow: AtomicU32,
    /// Extra delay of the next disk access.
    pub(crate) stall_us: AtomicU64,
    /// Number of batches of disk operations. A master syncs its log once for each.
    pub(crate) disk_batches: AtomicU64,
    /// The host has died at a fail point: its tasks may still run, but must have no effect.
    pub(crate) dead: AtomicBool,
}

/// Creates the simulated environment for one run of a host. After a restart, the host gets a new one.
pub(crate) fn environment(plan: &Plan, seed: u64, rate_ppm: i64, knobs: &Arc<Knobs>) -> Environment {
    let paces = SeededRandom::new(seed ^ 0xD15C);
    let slow = knobs.clone();
    let (least, most) = plan.disk;
    let pace = move || {
        slow.disk_batches.fetch_add(1, Ordering::Relaxed);
        let spread = u64::try_from((most - least).as_micros()).unwrap_or(0) + 1;
        // The square of a random fraction, so that most disk accesses are fast.
        let fraction = paces.below(1000);
        let extra = Duration::from_micros(spread * fraction * fraction / 1_000_000);
        let stall = Duration::from_micros(slow.stall_us.swap(0, Ordering::Relaxed));
        (least + extra) * slow.slow.load(Ordering::Relaxed).max(1) + stall
    };
    Environment {
        net: Arc::new(SimNet(knobs.clone())),
        clock: Arc::new(SimClock { epoch_ms: plan.epoch_ms(), rate_ppm, knobs: knobs.clone() }),
        random: Arc::new(SeededRandom::new(seed)),
        workers: Workers::Inline(Arc::new(pace)),
    }
}

/// Simulated time, as one host's clocks show it.
struct SimClock {
    epoch_ms: u64,
    rate_ppm: i64,
    knobs: Arc<Knobs>,
}

impl SimClock {
    fn elapsed(&self) -> Duration {
        let real = turmoil::sim_elapsed().unwrap_or_default();
        let nanos = i128::try_from(real.as_nanos()).unwrap_or(0);
        let shown = nanos + nanos * i128::from(self.rate_ppm) / 1_000_000;
        Duration::from_nanos(u64::try_from(shown).unwrap_or(0))
    }
}

impl Clock for SimClock {
    fn wall(&self) -> UnixMs {
        let now = self.epoch_ms + u64::try_from(self.elapsed().as_millis()).unwrap_or(0);
        UnixMs::from_raw(now.saturating_add_signed(self.knobs.wall_ms.load(Ordering::Relaxed)))
    }
    fn moment(&self) -> Moment {
        Moment::from_start(self.elapsed())
    }
}

/// The simulated network, as one host sees it.
struct SimNet(Arc<Knobs>);

impl Net for SimNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            if self.0.dead.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address))
                .await
                .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            let ends = Ends::of(&stream, &self.0)?;
            let peer = stream.peer_addr().ok();
            Ok(Connection::new(Box::new(SimStream(stream, ends)), peer))
        })
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener: Box<dyn Listener> =
                Box::new(SimListener(TcpListener::bind(address).await?, self.0.clone()));
            Ok(listener)
        })
    }
}

struct SimListener(TcpListener, Arc<Knobs>);

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async move {
            let (stream, peer) = self.0.accept().await?;
            let ends = Ends::of(&stream, &self.1)?;
            Ok(Connection::new(Box::new(SimStream(stream, ends)), Some(peer)))
        })
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

struct SimStream(TcpStream, Ends);

impl Stream for SimStream {
    fn halves(self: Box<Self>) -> (Box<dyn AsyncRead + Send + Unpin>, Box<dyn WriteStream>) {
        let (reader, writer) = self.0.into_split();
        (Box::new(SimReader(reader, self.1.clone())), Box::new(SimWriter(writer, self.1)))
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.1.check()?;
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.1.check()?;
        let written = Pin::new(&mut self.0).poll_write(cx, buf);
        self.1.count_if_sent(written)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

struct SimReader(OwnedReadHalf, Ends);

impl AsyncRead for SimReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.1.check()?;
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

struct SimWriter(OwnedWriteHalf, Ends);

impl WriteStream for SimWriter {}

impl AsyncWrite for SimWriter {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.1.check()?;
        let written = Pin::new(&mut self.0).poll_write(cx, buf);
        self.1.count_if_sent(written)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
