//! Incoming connections of a master: limited in number, and dropped if the peer sends nothing.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use gfs_proto::access::{Credential, Gate};
use gfs_proto::heartbeat_link::GREETING;
use gfs_proto::net::{Connection, Listener};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::admission_queue::{AdmissionQueue, WAIT_MAX};
use super::overflow::{self, Overflow};
use super::queued_close::QueuedClose;

/// Pause after a connection could not be accepted, for example because file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long a peer may take to send its first bytes. Clients of a master send them at once.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A TLS handshake takes about a millisecond.
const HANDSHAKES_PER_PASS: usize = 16;
const CLOSINGS_PER_PASS: usize = 32;

/// Answers the heartbeats on a link until it ends.
pub(super) type LinkServer = Arc<dyn Fn(Connection) -> BoxFuture<'static, ()> + Send + Sync>;

struct Acceptor {
    listener: Box<dyn Listener>,
    gate: Arc<Gate>,
    permits: Arc<Semaphore>,
    connections_max: usize,
    handshakes: Arc<AdmissionQueue>,
    closings: Arc<AdmissionQueue>,
    serve_link: LinkServer,
    overflow: Overflow,
    silence_max: Duration,
    /// Connections that have sent nothing yet, and heartbeat links. Each has a task of its own, so that
    /// handshakes don't delay the connections of other servers.
    tasks: JoinSet<Option<Connection>>,
}

/// Accepts connections. Continues after an error, and drops connections that send nothing.
///
/// The number of connections is limited, to leave file descriptors for the database. If the database gets none, the
/// master stops. Its clients would then connect to the next master, which would stop for the same reason.
pub(super) fn accept_connections(
    listener: Box<dyn Listener>,
    gate: Arc<Gate>,
    connections_max: usize,
    silence_max: Duration,
    serve_link: LinkServer,
    overflow: Overflow,
) -> impl Stream<Item = io::Result<QueuedClose>> {
    let permits = Arc::new(Semaphore::new(connections_max));
    let handshakes = AdmissionQueue::new(HANDSHAKES_PER_PASS);
    let acceptor = Acceptor {
        listener,
        gate,
        permits,
        connections_max,
        handshakes,
        closings: AdmissionQueue::new(CLOSINGS_PER_PASS),
        serve_link,
        overflow,
        silence_max,
        tasks: JoinSet::new(),
    };
    futures::stream::unfold(acceptor, |mut acceptor| async move {
        let connection = acceptor.next_connection().await;
        Some((Ok(QueuedClose::new(connection, acceptor.closings.clone())), acceptor))
    })
}

impl Acceptor {
    /// The next connection for gRPC that has sent something, and stays on this runtime.
    async fn next_connection(&mut self) -> Connection {
        loop {
            tokio::select! {
                taken = self.listener.accept() => match taken {
                    Ok(connection) => self.admit_connection(connection),
                    Err(error) => {
                        tracing::warn!(%error, "could not accept a connection");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(spoken) = self.tasks.join_next() => {
                    let Ok(Some(connection)) = spoken else { continue };
                    if !self.is_overflowing() || matches!(connection.credential(), Credential::Server(_)) {
                        return connection;
                    }
                    // There is room for all connections, so this fails only while the master stops.
                    self.overflow.connections.try_send(QueuedClose::new(connection, self.closings.clone())).ok();
                }
            }
        }
    }

    fn is_overflowing(&self) -> bool {
        self.connections_max - self.permits.available_permits() >= self.overflow.from
    }

    fn admit_connection(&mut self, connection: Connection) {
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            gfs_proto::monitor::count_refused_connection();
            tracing::warn!("too many connections: dropping a new one");
            return;
        };
        let mut connection = connection.holding(permit);
        let (gate, handshakes, serve_link) =
            (self.gate.clone(), self.handshakes.clone(), self.serve_link.clone());
        // Keep the last quarter of the connections for gRPC. Heartbeat links only save time, and clients have no other way in.
        let has_room_for_link = self.permits.available_permits() >= self.connections_max / 4;
        let handshake = async move {
            connection.sniff().await.ok()?;
            handshakes.admit_within(WAIT_MAX).await.ok()?;
            gate.accept(connection).await.ok()
        };
        // Create the timer on the runtime that polls it: polling a timer of a stopped runtime panics.
        let silence_max = self.silence_max;
        let accept = async move { timeout(silence_max, handshake).await };
        let other_runtime = self.is_overflowing().then(overflow::runtime);
        self.tasks.spawn(async move {
            let accepted = match other_runtime {
                Some(runtime) => runtime.spawn(accept).await.ok()?,
                None => accept.await,
            };
            let (connection, first) = accepted.ok()??;
            if first != GREETING {
                return Some(connection);
            }
            if has_room_for_link {
                serve_link(connection).await;
            }
            None
        });
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use futures::StreamExt;
    use gfs_proto::net::{Net, TcpNet};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    /// Time limit of each step. It is long, because the machine may be busy.
    const TIMEOUT: Duration = Duration::from_secs(30);

    /// A listener that admits one connection at a time, and its address.
    async fn one_place(silence_max: Duration) -> (impl Stream<Item = io::Result<QueuedClose>>, SocketAddr) {
        let listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap();
        (
            accept_connections(
                listener,
                Gate::in_memory(&gfs_proto::Environment::real()),
                1,
                silence_max,
                Arc::new(|_| Box::pin(async {})),
                Overflow::never(),
            ),
            address,
        )
    }

    #[tokio::test]
    async fn open_connections_count_against_the_limit() {
        let (connections, address) = one_place(TIMEOUT).await;
        let mut connections = std::pin::pin!(connections);
        let mut first = TcpStream::connect(address).await.unwrap();
        first.write_all(b"PRI * and more").await.unwrap();
        let mut taken = timeout(TIMEOUT, connections.next()).await.unwrap().unwrap().unwrap();
        let mut said = [0; 14];
        taken.read_exact(&mut said).await.unwrap();
        assert_eq!(&said, b"PRI * and more");

        let mut second = TcpStream::connect(address).await.unwrap();
        let refused = async {
            tokio::select! {
                _ = connections.next() => panic!("the limit is one connection"),
                ended = second.read(&mut said) => ended,
            }
        };
        assert!(matches!(timeout(TIMEOUT, refused).await.unwrap(), Ok(0) | Err(_)));
        drop(taken);
        let mut third = TcpStream::connect(address).await.unwrap();
        third.write_all(b"PRI *").await.unwrap();
        timeout(TIMEOUT, connections.next()).await.unwrap().unwrap().unwrap();
    }

    #[tokio::test]
    async fn further_clients_are_served_on_other_threads() {
        let listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap();
        let (sender, overflowing) = tokio::sync::mpsc::channel(8);
        let mut connections = std::pin::pin!(accept_connections(
            listener,
            Gate::in_memory(&gfs_proto::Environment::real()),
            8,
            TIMEOUT,
            Arc::new(|_| Box::pin(async {})),
            Overflow { from: 2, connections: sender },
        ));
        let mut first = TcpStream::connect(address).await.unwrap();
        first.write_all(b"PRI *").await.unwrap();
        let _stays = timeout(TIMEOUT, connections.next()).await.unwrap().unwrap().unwrap();

        let mut second = TcpStream::connect(address).await.unwrap();
        second.write_all(b"PRI * second").await.unwrap();
        let raft_thread = std::thread::current().id();
        let serving = overflow::serve(overflowing, |mut incoming| {
            Box::pin(async move {
                let (mut connection, mut said) = (incoming.next().await.unwrap().unwrap(), [0; 12]);
                connection.read_exact(&mut said).await.unwrap();
                assert_eq!(&said, b"PRI * second");
                assert_ne!(std::thread::current().id(), raft_thread);
                Ok(())
            })
        });
        tokio::select! {
            _ = connections.next() => panic!("the second connection has stayed"),
            served = timeout(TIMEOUT, serving) => served.unwrap().unwrap(),
        }
    }

    #[tokio::test]
    async fn silent_connection_is_dropped() {
        let (connections, address) = one_place(Duration::from_millis(100)).await;
        let mut connections = std::pin::pin!(connections);
        let _silent = TcpStream::connect(address).await.unwrap();
        let speaks = async {
            loop {
                let mut other = TcpStream::connect(address).await.unwrap();
                other.write_all(b"PRI *").await.unwrap();
                tokio::select! {
                    taken = connections.next() => return taken,
                    () = sleep(Duration::from_millis(20)) => {}
                }
            }
        };
        timeout(TIMEOUT, speaks).await.unwrap().unwrap().unwrap();
    }
}
