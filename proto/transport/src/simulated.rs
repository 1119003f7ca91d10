//! An [`Environment`] for tests that wait for timers. It has no sockets and no threads, so a paused tokio clock jumps to the next timer.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_types::time::{Clock, Moment, SystemClock, UnixMs, to_millis};
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;

use crate::Environment;
use crate::net::{Connection, Listener, Net, Stream};
use crate::work::Workers;

const PIPE_BYTES: usize = 256 * 1024;
const BACKLOG: usize = 64;
/// How long each operation of a disk takes.
const DISK_TIME: Duration = Duration::from_millis(1);

/// As in a real network, all of a process share the addresses.
static LISTENERS: Mutex<BTreeMap<SocketAddr, mpsc::Sender<Connection>>> = Mutex::new(BTreeMap::new());
static NEXT_PORT: AtomicU16 = AtomicU16::new(1024);

thread_local! {
    /// All servers of a test have the same wall clock.
    static CLOCK: Arc<RuntimeClock> = {
        let system = SystemClock::new();
        Arc::new(RuntimeClock { start: system.wall(), system })
    };
}

impl Environment {
    /// Simulated in a test with `start_paused = true`, and real in one with several threads.
    #[doc(hidden)]
    pub fn of_test() -> Self {
        if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
            return Self::real();
        }
        let workers = Workers::Inline(Arc::new(|| DISK_TIME));
        Self { net: Arc::new(MemoryNet), clock: CLOCK.with(Arc::clone), workers, ..Self::real() }
    }
}

struct RuntimeClock {
    start: UnixMs,
    system: SystemClock,
}

impl Clock for RuntimeClock {
    fn wall(&self) -> UnixMs {
        UnixMs::from_raw(self.start.raw() + to_millis(self.moment().since(Moment::default())))
    }
    fn moment(&self) -> Moment {
        self.system.moment()
    }
}

struct MemoryNet;

struct MemoryListener {
    address: SocketAddr,
    connections: mpsc::Receiver<Connection>,
}

impl Stream for DuplexStream {}

impl Net for MemoryNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let address: SocketAddr = address.parse().map_err(io::Error::other)?;
            let listener = LISTENERS.lock().get(&address).cloned().ok_or(io::ErrorKind::ConnectionRefused)?;
            let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
            let sent = listener.send(Connection::new(Box::new(theirs), None)).await;
            sent.map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(Connection::new(Box::new(ours), Some(address)))
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let mut address: SocketAddr = address.parse().map_err(io::Error::other)?;
            if address.port() == 0 {
                address.set_port(NEXT_PORT.fetch_add(1, Ordering::Relaxed));
            }
            let (sender, connections) = mpsc::channel(BACKLOG);
            LISTENERS.lock().insert(address, sender);
            Ok(Box::new(MemoryListener { address, connections }) as Box<dyn Listener>)
        })
    }
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async { self.connections.recv().await.ok_or_else(|| io::ErrorKind::NotConnected.into()) })
    }
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}
