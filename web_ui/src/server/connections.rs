//! Accepts connections, with or without TLS, and passes their requests on.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::trace::Timing;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;

use super::stalls::{Receiver, WatchedSocket};
use super::transfer::Body;
use super::turns::Turn;

/// A browser opens up to six connections. At this number, the oldest one of a stranger is closed; if there is none, further ones wait.
const CONNECTIONS_MAX: usize = 512;
/// How long a connection may be idle, and how long a handshake or the head of a request may take.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The buffer of a connection, and so the largest head of a request.
const BUFFER_BYTES: usize = 256 << 10;
/// Pause after a connection could not be accepted. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long running actions may take after the web UI was told to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Connection {
    pub(super) peer: IpAddr,
    pub(super) receiver: Arc<Receiver>,
    is_kept: AtomicBool,
    turn: OnceLock<Arc<Turn>>,
}

impl Connection {
    /// From now on, the connection is not closed to make room for others.
    pub(super) fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    /// Keeps the connection, and holds a turn until it ends.
    pub(super) fn keep_with(&self, turn: Arc<Turn>) {
        self.keep();
        self.turn.set(turn).ok();
    }
}

/// Answers a request.
pub(super) type Handler =
    Arc<dyn Fn(Parts, Incoming, Arc<Connection>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

pub(super) async fn serve(
    handler: Handler,
    actions: TaskTracker,
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    mut stop: BoxFuture<'static, ()>,
) {
    let (mut connections, mut strangers) = (JoinSet::new(), Vec::new());
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, peer)) => {
                    let connection = admit(&mut strangers, peer.ip(), connections.len());
                    connections.spawn(serve_until_cut(handler.clone(), socket, connection, tls.clone()));
                }
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            },
            Some(_) = connections.join_next() => {}
            () = &mut stop => break,
        }
    }
    // Closing the connections aborts running uploads, which then delete their partial files.
    connections.shutdown().await;
    actions.close();
    tokio::time::timeout(STOP_TIMEOUT, actions.wait()).await.ok();
}

/// Notes a new connection, and makes room for the next one. `strangers` are those that nothing keeps, the oldest first.
fn admit(strangers: &mut Vec<Weak<Connection>>, peer: IpAddr, open: usize) -> Arc<Connection> {
    strangers.retain(|other| {
        other
            .upgrade()
            .is_some_and(|other| !other.is_kept.load(Ordering::Relaxed) && !other.receiver.is_cut())
    });
    if open + 1 >= CONNECTIONS_MAX
        && let Some(oldest) = strangers.iter().find_map(Weak::upgrade)
    {
        oldest.receiver.cut();
    }
    let connection = Arc::new(Connection {
        peer,
        receiver: Arc::default(),
        is_kept: AtomicBool::new(false),
        turn: OnceLock::new(),
    });
    strangers.push(Arc::downgrade(&connection));
    connection
}

async fn serve_until_cut(
    handler: Handler,
    socket: TcpStream,
    connection: Arc<Connection>,
    tls: Option<TlsAcceptor>,
) {
    socket.set_nodelay(true).ok();
    let (peer, receiver) = (connection.peer, connection.receiver.clone());
    let socket = WatchedSocket { socket, receiver: receiver.clone() };
    tokio::select! {
        () = Box::pin(serve_socket(handler, socket, connection, tls)) => {}
        () = receiver.wait_for_cut() => tracing::debug!(%peer, "closing a stalled or idle connection"),
    }
}

async fn serve_socket(
    handler: Handler,
    socket: WatchedSocket,
    connection: Arc<Connection>,
    tls: Option<TlsAcceptor>,
) {
    let Some(tls) = tls else { return serve_connection(handler, socket, connection).await };
    match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(socket)).await {
        Ok(Ok(stream)) => serve_connection(handler, stream, connection).await,
        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => {}
    }
}

async fn serve_connection(
    handler: Handler,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    connection: Arc<Connection>,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let (request, body) = request.into_parts();
        let answer = handler(request, body, connection.clone());
        // Screens refresh all the time. With traces, they would fill `gfs slow` whenever the cluster is unwell.
        async move { Ok::<_, Infallible>(Timing::of_nobody().scope(answer).await) }
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(BUFFER_BYTES);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "connection ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_stranger_makes_room_for_a_connection() {
        let (mut strangers, peer) = (Vec::new(), IpAddr::from([127, 0, 0, 1]));
        let open = [0, 1, 2].map(|count| admit(&mut strangers, peer, count));
        let cut = || open.each_ref().map(|connection| connection.receiver.is_cut());
        open[0].keep();
        assert_eq!(cut(), [false; 3]);
        for expected in [[false, true, false], [false, true, true], [false, true, true]] {
            assert!(!admit(&mut strangers, peer, CONNECTIONS_MAX - 1).receiver.is_cut());
            assert_eq!(cut(), expected);
        }
    }
}
