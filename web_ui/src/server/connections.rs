//! Accepts connections, with or without TLS, and passes their requests on.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::trail::Timing;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;

use super::transfer::Body;

/// A browser opens up to six connections. Further ones than this wait.
const CONNECTIONS_MAX: usize = 512;
/// How long a connection may be idle, and how long a handshake or the head of a request may take.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The buffer of a connection, and so the largest head of a request.
const BUFFER_BYTES: usize = 256 << 10;
/// Pause after a connection could not be accepted. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long running actions may take after the web UI was told to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) trait Handler: Send + Sync {
    fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
        peer: IpAddr,
    ) -> BoxFuture<'static, Response<Body>>;
    fn actions(&self) -> &TaskTracker;
}

pub(super) async fn serve(
    handler: Arc<dyn Handler>,
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    mut stop: BoxFuture<'static, ()>,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((socket, peer)) => drop(connections.spawn(serve_socket(handler.clone(), socket, peer.ip(), tls.clone()))),
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            },
            Some(_) = connections.join_next() => {}
            () = &mut stop => break,
        }
    }
    // Closing the connections aborts running uploads, which then delete their partial files.
    connections.shutdown().await;
    handler.actions().close();
    tokio::time::timeout(STOP_TIMEOUT, handler.actions().wait()).await.ok();
}

async fn serve_socket(handler: Arc<dyn Handler>, socket: TcpStream, peer: IpAddr, tls: Option<TlsAcceptor>) {
    socket.set_nodelay(true).ok();
    let Some(tls) = tls else { return serve_connection(handler, socket, peer).await };
    match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(socket)).await {
        Ok(Ok(stream)) => serve_connection(handler, stream, peer).await,
        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => {}
    }
}

async fn serve_connection(
    handler: Arc<dyn Handler>,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: IpAddr,
) {
    let service = service_fn(move |request| {
        let answer = handler.clone().answer(request, peer);
        // Screens refresh all the time. With traces, they would fill `gfs slow` whenever the cluster is unwell.
        async move { Ok::<_, Infallible>(Timing::of_nobody().scope(answer).await) }
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(BUFFER_BYTES);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "connection ended");
    }
}
