//! The HTTP server: accepts connections, enforces limits, and refuses requests that the library s3s can't handle.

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
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, EXPECT, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use s3s::service::S3Service;
use s3s::{S3Error, S3Result, StdError, s3_error};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::auth::access_check::OperationName;
use crate::auth::signed_headers::parameters_of;
use crate::http::health_paths::{Health, HealthChecks};
use crate::http::https::{Accepted, Https};
use crate::http::incoming_body;
use crate::http::trails::{self, TrailedBody};
use crate::metrics::{GaugeGuard, Metrics};
use crate::s3s_fixes::requests::GatewayInUse;
use crate::s3s_fixes::responses;

/// How long a connection may be idle between requests, and how long the head of a request may take.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection is closed when its client has read nothing for this long.
const UNREAD_MS_MAX: u32 = 120_000;
/// Size of a connection's buffers, which hold the data that a slow client has not read yet.
const BUFFER_BYTES: usize = 128 << 10;
/// How long requests may continue after a stop signal.
const STOP_PATIENCE: Duration = Duration::from_secs(8);
/// Pause after a connection could not be accepted. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Longest life of a presigned URL in seconds, as in S3.
const PRESIGNED_SECONDS_MAX: u64 = 7 * 86_400;
/// The answer to a client that exceeds the limit of connections.
const TOO_MANY: &[u8] =
    b"HTTP/1.1 503 Slow Down\r\nconnection: close\r\nretry-after: 1\r\ncontent-length: 0\r\n\r\n";

type Body = UnsyncBoxBody<Bytes, StdError>;

pub(crate) struct Server {
    pub(crate) service: S3Service,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) door: Door,
    pub(crate) checks: HealthChecks,
    /// A permit for each connection.
    pub(crate) connections: Arc<Semaphore>,
    /// `None` if the gateway speaks plain HTTP.
    pub(crate) https: Option<Https>,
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
        while let Some((mut socket, _)) = next_connection(|| listener.accept(), &stop).await {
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
        if tokio::time::timeout(STOP_PATIENCE, tasks.wait()).await.is_err() {
            tracing::info!("aborting requests that did not end in time after the stop signal");
        }
    }

    async fn serve_connection(
        self: Arc<Self>,
        socket: TcpStream,
        stop: CancellationToken,
    ) -> Result<(), StdError> {
        set_socket_options(&socket)?;
        let Some(https) = &self.https else {
            return self.serve_requests(socket, Protocol::Expected, stop).await;
        };
        let accepted = tokio::select! {
            accepted = https.accept(socket) => accepted?,
            () = stop.cancelled() => return Ok(()),
        };
        match accepted {
            Accepted::Encrypted(stream) => self.serve_requests(stream, Protocol::Expected, stop).await,
            Accepted::Plain(socket) => self.serve_requests(socket, Protocol::HttpInsteadOfHttps, stop).await,
        }
    }

    async fn serve_requests(
        self: Arc<Self>,
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        protocol: Protocol,
        stop: CancellationToken,
    ) -> Result<(), StdError> {
        let service = service_fn(move |request| {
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
            *response.status_mut() = self.checks.status_of(asked).await;
            return response;
        }
        let began = Instant::now();
        let timing = trails::begin_request(&self.door, request.headers());
        let active = GaugeGuard::new(&self.metrics.active);
        let operation = OperationName::default();
        let in_use = GatewayInUse::default();
        let received = self.metrics.clone();
        let expects = request.headers().contains_key(EXPECT);
        let is_read = Arc::new(AtomicBool::new(false));
        let checked = match protocol {
            Protocol::Expected => refuse_before_parsing(&request),
            Protocol::HttpInsteadOfHttps => {
                Err(s3_error!(InvalidRequest, "this port speaks HTTPS: begin the endpoint with https://"))
            }
        };
        let answered = match checked {
            Ok(()) => {
                let mut request = incoming_body::with_checked_body(request, received, is_read.clone());
                request.extensions_mut().insert(operation.clone());
                request.extensions_mut().insert(in_use.clone());
                let service = self.service.clone();
                // Use a separate task, so that a change is completed even if the client disconnects.
                match tokio::spawn(timing.clone().scope(async move { service.call(request).await })).await {
                    Ok(Ok(response)) => Ok(response),
                    Ok(Err(error)) => {
                        Err(S3Error::with_source(s3s::S3ErrorCode::InternalError, error.into()))
                    }
                    Err(error) => Err(S3Error::internal_error(error)),
                }
            }
            Err(error) => Err(error),
        };
        let answered = answered.or_else(S3Error::to_http_response).unwrap_or_else(|_| {
            let mut response = Response::new(s3s::Body::empty());
            *response.status_mut() = hyper::StatusCode::INTERNAL_SERVER_ERROR;
            response
        });
        trails::note_answer(&timing, operation.name(), answered.status());
        let id = timing.trail().map(|trail| trail.to_string()).unwrap_or_default();
        let mut answered = responses::finalize_response(answered, operation.name(), &id);
        if expects && !is_read.load(Ordering::Relaxed) {
            // The request was answered before its body was read. Close the connection, as S3 does, because
            // boto3 would not use the connection correctly after such an answer.
            answered.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        self.metrics.record_request(operation.name(), answered.status(), began.elapsed());
        // Move the guards into the body, so that the request counts as active until its answer has been sent.
        answered.map(|body| {
            let counted = TrailedBody { body, timing }.map_frame(move |frame| {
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

/// Refuses requests that s3s would accept although S3 does not, and requests that s3s would collect in memory.
pub(crate) fn refuse_before_parsing<B>(request: &Request<B>) -> S3Result<()> {
    // Look at all values of a header: s3s skips those that are not UTF-8.
    let begins_with = |name, beginning: &str| {
        let mut values =
            request.headers().get_all(name).iter().map(|value| value.as_bytes().trim_ascii_start());
        values.any(|value| value.to_ascii_lowercase().starts_with(beginning.as_bytes()))
    };
    if *request.method() == Method::OPTIONS {
        return Err(s3_error!(
            NotImplemented,
            "the gateway does not answer preflight requests of browsers: a proxy in front of it can (docs/use/s3.md)"
        ));
    }
    if *request.method() == Method::POST && begins_with(CONTENT_TYPE, "multipart/form-data") {
        return Err(s3_error!(NotImplemented, "forms are not supported: use a presigned URL with PUT"));
    }
    let old_signature = || {
        s3_error!(
            InvalidRequest,
            "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256. \
             For regions such as us-east-1, some programs make URLs with an old signature: set another region, for \
             example AWS_DEFAULT_REGION=gfs."
        )
    };
    if begins_with(AUTHORIZATION, "aws ") {
        return Err(old_signature());
    }
    for (name, value) in parameters_of(request.uri()) {
        match name.as_str() {
            "Signature" => return Err(old_signature()),
            "X-Amz-Expires" => {
                let seconds = value.parse::<u64>().ok();
                if seconds.is_none_or(|seconds| seconds > PRESIGNED_SECONDS_MAX) {
                    return Err(s3_error!(
                        AuthorizationQueryParametersError,
                        "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be \
                         less than {PRESIGNED_SECONDS_MAX} seconds"
                    ));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(method: Method, uri: &str, headers: &[(&str, &str)]) -> Result<(), String> {
        let request = Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        refuse_before_parsing(&request.body(()).unwrap()).map_err(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn signature_v2_and_form_uploads_are_refused() {
        let old_signature = Err("InvalidRequest".to_owned());
        assert_eq!(checked(Method::GET, "/b/k?AWSAccessKeyId=a&Signature=x&Expires=9", &[]), old_signature);
        assert_eq!(checked(Method::GET, "/b/k?Signatur%65=x", &[]), old_signature);
        assert_eq!(checked(Method::GET, "/b/k", &[("authorization", "AWS a:b")]), old_signature);
        assert_eq!(checked(Method::GET, "/b/k", &[("authorization", "AWS4-HMAC-SHA256 x")]), Ok(()));
        let form = [("content-type", "Multipart/Form-Data; boundary=x")];
        assert_eq!(checked(Method::POST, "/b", &form), Err("NotImplemented".to_owned()));
        let second =
            [("content-type", "text/plain"), ("content-type", "multipart/form-data; boundary=\"\u{e9}\"")];
        assert_eq!(checked(Method::POST, "/b", &second), Err("NotImplemented".to_owned()));
        assert_eq!(
            checked(Method::GET, "/b/k", &[("authorization", "x"), ("authorization", "AWS a:b")]),
            old_signature
        );
        let mail = [("content-type", "multipart/related; boundary=x")];
        assert_eq!(checked(Method::POST, "/b/k?uploads", &mail), Ok(()), "the type of an object");
    }

    #[tokio::test(start_paused = true)]
    async fn listener_pauses_after_each_failure() {
        let began = tokio::time::Instant::now();
        let mut results = [Err(io::Error::other("full")), Err(io::Error::other("full")), Ok(7)].into_iter();
        let accept = || std::future::ready(results.next().unwrap());
        assert_eq!(next_connection(accept, &CancellationToken::new()).await, Some(7));
        assert!(began.elapsed() >= 2 * ACCEPT_PAUSE);
    }

    #[test]
    fn presigned_urls_are_valid_for_a_week_at_most() {
        assert_eq!(checked(Method::GET, "/b/k?X-Amz-Expires=604800", &[]), Ok(()));
        let long = Err("AuthorizationQueryParametersError".to_owned());
        assert_eq!(checked(Method::GET, "/b/k?X-Amz-Expires=604801", &[]), long);
        assert_eq!(checked(Method::GET, "/b/k?X-Amz-Expires=x", &[]), long);
    }
}
