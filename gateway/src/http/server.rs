//! The HTTP server: accepts connections, enforces limits, and counts and finishes each answer.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use gfs_client::fs::Door;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, EXPECT, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use s3s::{S3Error, StdError, s3_error};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::auth::access_check::OperationName;
use crate::auth::origin::Peer;
use crate::auth::request_context::GatewaysInUse;
use crate::http::congestion::CongestionControl;
use crate::http::health_paths::{Health, HealthChecks};
use crate::http::https::{Accepted, Https};
use crate::http::routing::{Router, error_to_response};
use crate::http::sandbox::Sandbox;
use crate::http::traces::{self, TracedBody};
use crate::http::{cors, incoming_body};
use crate::metrics::{GaugeGuard, Metrics};
use crate::s3s_fixes::responses;

/// How long a connection may be idle between requests, and how long the head of a request may take.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection is closed when its client has read nothing for this long.
const UNREAD_MS_MAX: u32 = 120_000;
/// Size of a connection's buffers, which hold the data that a slow client has not read yet.
const BUFFER_BYTES: usize = 128 << 10;
/// How long requests may continue after a stop signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// Pause after a connection could not be accepted. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The answer to a client that exceeds the limit of connections.
const TOO_MANY: &[u8] =
    b"HTTP/1.1 503 Slow Down\r\nconnection: close\r\nretry-after: 1\r\ncontent-length: 0\r\n\r\n";

type Body = UnsyncBoxBody<Bytes, StdError>;

pub(crate) struct Server {
    pub(crate) router: Arc<Router>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) interface: Door,
    pub(crate) checks: HealthChecks,
    /// A permit for each connection.
    pub(crate) connections: Arc<Semaphore>,
    /// `None` if the gateway speaks plain HTTP.
    pub(crate) https: Option<Https>,
    pub(crate) sandbox: Sandbox,
}

/// Whether a client uses the port's protocol, or sends plain HTTP to an HTTPS port.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Protocol {
    Expected,
    HttpInsteadOfHttps,
}

impl Server {
    /// Accepts connections until the gateway is stopped, then waits a little for the requests in progress.
    pub(crate) async fn run(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let tasks = TaskTracker::new();
        let congestion = CongestionControl::replace_bbr(&listener);
        while let Some((mut socket, client)) = next_connection(|| listener.accept(), &stop).await {
            let Ok(permit) = self.connections.clone().try_acquire_owned() else {
                gfs_proto::monitor::count_refused_connection();
                // Too many connections. An HTTPS client gets no 503, which would need a TLS handshake first.
                if self.https.is_none() {
                    // This does not block: the answer fits into the kernel's buffer.
                    drop(socket.try_write(TOO_MANY));
                }
                drop(socket.shutdown().await);
                continue;
            };
            congestion.restore_if_public(&socket, client.ip());
            let server = self.clone();
            let stop = stop.clone();
            tasks.spawn(async move {
                let _counted = GaugeGuard::new(&server.metrics.connections);
                if let Err(error) = server.serve_connection(socket, stop).await {
                    tracing::debug!(%error, "connection failed");
                }
                drop(permit);
            });
        }
        tasks.close();
        if tokio::time::timeout(STOP_TIMEOUT, tasks.wait()).await.is_err() {
            tracing::info!("aborting requests that did not end in time after the stop signal");
        }
    }

    async fn serve_connection(
        self: Arc<Self>,
        socket: TcpStream,
        stop: CancellationToken,
    ) -> Result<(), StdError> {
        set_socket_options(&socket)?;
        let peer = Peer { address: socket.peer_addr()?.ip(), has_tls: self.https.is_some() };
        let Some(https) = &self.https else {
            return self.serve_requests(socket, peer, Protocol::Expected, stop).await;
        };
        let accepted = tokio::select! {
            accepted = https.accept(socket) => accepted?,
            () = stop.cancelled() => return Ok(()),
        };
        match accepted {
            Accepted::Encrypted(stream) => self.serve_requests(stream, peer, Protocol::Expected, stop).await,
            Accepted::Plain(socket) => {
                self.serve_requests(socket, peer, Protocol::HttpInsteadOfHttps, stop).await
            }
        }
    }

    async fn serve_requests(
        self: Arc<Self>,
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        peer: Peer,
        protocol: Protocol,
        stop: CancellationToken,
    ) -> Result<(), StdError> {
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(peer);
            let server = self.clone();
            async move { Ok::<_, Infallible>(server.handle_request(request, protocol).await) }
        });
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(BUFFER_BYTES);
        builder.keep_alive(protocol == Protocol::Expected);
        let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(socket), service));
        tokio::select! {
            served = connection.as_mut() => return Ok(served?),
            () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        Ok(connection.await?)
    }

    async fn handle_request(&self, request: Request<Incoming>, protocol: Protocol) -> Response<Body> {
        // Also without TLS on a port that has it: the answer reveals nothing, and a probe needs no certificate.
        if let Some(asked) = Health::asked_by(&request) {
            let mut response = Response::new(s3s::Body::empty().boxed_unsync());
            self.checks.answer(asked, &mut response).await;
            return response;
        }
        let began = Instant::now();
        let timing = traces::begin_request(&self.interface, request.headers());
        let active = GaugeGuard::new(&self.metrics.active);
        let operation = OperationName::default();
        let in_use = GatewaysInUse::default();
        let received = self.metrics.clone();
        let expects = request.headers().contains_key(EXPECT);
        let is_read = Arc::new(AtomicBool::new(false));
        let is_preflight = request.method() == Method::OPTIONS;
        let needs_sandbox = self.sandbox.is_needed_for(request.headers());
        let (answered, permission) = match protocol {
            Protocol::Expected => {
                let mut request = incoming_body::with_checked_body(request, received, is_read.clone());
                request.extensions_mut().insert(operation.clone());
                request.extensions_mut().insert(in_use.clone());
                let (router, operation) = (self.router.clone(), operation.clone());
                // Use a separate task, so that a change is completed even if the client disconnects.
                let task = timing.clone().scope(async move { router.answer(request, &operation).await });
                let answered = tokio::spawn(task).await;
                answered.unwrap_or_else(|error| (error_to_response(S3Error::internal_error(error)), None))
            }
            Protocol::HttpInsteadOfHttps => {
                let error =
                    s3_error!(InvalidRequest, "this port speaks HTTPS: begin the endpoint with https://");
                (error_to_response(error), None)
            }
        };
        traces::record_answer(&timing, operation.name(), answered.status());
        let id = timing.trail().map(|trail| trail.to_string()).unwrap_or_default();
        let mut answered = responses::finalize_response(answered, operation.name(), &id);
        if let Some(permission) = permission {
            permission.add_to(answered.headers_mut());
        }
        cors::add_vary(answered.headers_mut(), is_preflight);
        if needs_sandbox {
            Sandbox::add_to(answered.headers_mut());
        }
        if expects && !is_read.load(Ordering::Relaxed) {
            // The request was answered before its body was read. Close the connection, as S3 does, because
            // boto3 would not use the connection correctly after such an answer.
            answered.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        self.metrics.record_request(operation.name(), answered.status(), began.elapsed());
        // Move the guards into the body, so that the request counts as active until its answer has been sent.
        answered.map(|body| {
            let counted = TracedBody { body, timing }.map_frame(move |frame| {
                let _ = (&active, &in_use);
                frame
            });
            counted.boxed_unsync()
        })
    }
}

/// The next connection of a listener; `None` once the gateway is stopped.
pub(crate) async fn next_connection<T, F>(
    mut accept: impl FnMut() -> F,
    stop: &CancellationToken,
) -> Option<T>
where
    F: Future<Output = io::Result<T>>,
{
    loop {
        match stop.run_until_cancelled(accept()).await? {
            Ok(accepted) => return Some(accepted),
            Err(error) => tracing::warn!(%error, "can't accept a connection"),
        }
        stop.run_until_cancelled(tokio::time::sleep(ACCEPT_PAUSE)).await?;
    }
}

fn set_socket_options(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, UNREAD_MS_MAX)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn listener_pauses_after_each_failure() {
        let began = tokio::time::Instant::now();
        let mut results = [Err(io::Error::other("full")), Err(io::Error::other("full")), Ok(7)].into_iter();
        let accept = || std::future::ready(results.next().unwrap());
        assert_eq!(next_connection(accept, &CancellationToken::new()).await, Some(7));
        assert!(began.elapsed() >= 2 * ACCEPT_PAUSE);
    }
}
