//! Serves `/metrics` and `/healthz`. They have a separate port, because on the S3 port these paths are buckets.
//!
//! In a secured cluster, as on other servers, clients without a token learn only whether the gateway is ready.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use gfs_client::fs::{AccessMode, Gfs, Identity, Token};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use s3s::StdError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::error::failed_with;
use crate::http::https::{Accepted, Https};
use crate::http::server::next_connection;

/// How long the masters may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long a request may take to arrive.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECTIONS: usize = 16;
/// How long the masters' answer about who may read metrics is cached.
const KNOWN_FOR: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Visitor {
    address: IpAddr,
    is_encrypted: bool,
}

impl Visitor {
    fn is_local(self) -> bool {
        self.address.to_canonical().is_loopback()
    }

    fn may_read_details(self, headers: &HeaderMap, cluster: &Identity) -> bool {
        let bearer = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let token = bearer.and_then(|value| Token::parse(value.split_once(' ')?.1).ok());
        let is_monitor =
            self.is_encrypted && token.is_some_and(|token| cluster.is_monitor_at(&token, SystemTime::now()));
        cluster.mode != AccessMode::Closed || cluster.open_metrics || is_monitor
    }
}

struct KnownCluster {
    /// The masters' last answer. It is kept while they are unreachable, when metrics matter most.
    identity: Identity,
    asked: Instant,
}

/// The monitoring port of a gateway, or of a mount.
pub struct Pages {
    /// Returns the metrics in the text format of Prometheus.
    metrics: Box<dyn Fn() -> String + Send + Sync>,
    fs: Gfs,
    /// With a certificate, the port speaks both HTTP and HTTPS.
    https: Option<Https>,
    cluster: Mutex<KnownCluster>,
}

impl Pages {
    /// Pages for a program that has no certificate.
    pub fn without_https(
        metrics: impl Fn() -> String + Send + Sync + 'static,
        fs: Gfs,
        identity: Identity,
    ) -> Self {
        let cluster = Mutex::new(KnownCluster { identity, asked: Instant::now() });
        Self { metrics: Box::new(metrics), fs, https: None, cluster }
    }

    pub(crate) fn with_https(self, https: Option<Https>) -> Self {
        Self { https, ..self }
    }

    pub async fn serve(self: Arc<Self>, listener: TcpListener, stop: CancellationToken) {
        let connections = Arc::new(Semaphore::new(CONNECTIONS));
        while let Some((socket, peer)) = next_connection(|| listener.accept(), &stop).await {
            let Ok(permit) = connections.clone().try_acquire_owned() else { continue };
            let pages = self.clone();
            tokio::spawn(async move {
                if let Err(error) = pages.serve_connection(socket, peer.ip()).await {
                    tracing::debug!(%error, "connection to the metrics port failed");
                }
                drop(permit);
            });
        }
    }

    async fn serve_connection(self: Arc<Self>, socket: TcpStream, address: IpAddr) -> Result<(), StdError> {
        let accepted = match &self.https {
            Some(https) => https.accept(socket).await?,
            None => Accepted::Plain(socket),
        };
        let visitor = Visitor { address, is_encrypted: matches!(accepted, Accepted::Encrypted(_)) };
        match accepted {
            Accepted::Plain(socket) => self.serve_request(socket, visitor).await,
            Accepted::Encrypted(stream) => self.serve_request(stream, visitor).await,
        }
    }

    async fn serve_request(
        self: Arc<Self>,
        socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        visitor: Visitor,
    ) -> Result<(), StdError> {
        let service = service_fn(move |request: Request<Incoming>| {
            let pages = self.clone();
            let (head, _) = request.into_parts();
            async move { Ok::<_, Infallible>(pages.respond_to(head.uri.path(), &head.headers, visitor).await) }
        });
        let mut builder = hyper::server::conn::http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).keep_alive(false);
        Ok(builder.serve_connection(TokioIo::new(socket), service).await?)
    }

    async fn may_read_details(&self, headers: &HeaderMap, visitor: Visitor) -> bool {
        if visitor.is_local() {
            return true;
        }
        if self.cluster.lock().asked.elapsed() >= KNOWN_FOR {
            let answer = tokio::time::timeout(TIMEOUT, self.fs.identity()).await;
            let mut cluster = self.cluster.lock();
            cluster.asked = Instant::now();
            match answer {
                Ok(Ok(identity)) => cluster.identity = identity,
                // The cluster is secured, and this gateway has no valid token.
                Ok(Err(error)) if failed_with!(error, NotLoggedIn) => {
                    cluster.identity = Identity::default();
                    cluster.identity.mode = AccessMode::Closed;
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }
        visitor.may_read_details(headers, &self.cluster.lock().identity)
    }

    async fn check_health(&self) -> Result<(), String> {
        match tokio::time::timeout(TIMEOUT, self.fs.admin().leader()).await {
            Ok(answer) => answer.map(drop).map_err(|error| format!("{error}\n")),
            Err(_) => Err("no master has answered\n".to_owned()),
        }
    }

    async fn respond_to(&self, path: &str, headers: &HeaderMap, visitor: Visitor) -> Response<Full<Bytes>> {
        let (status, text) = match path {
            "/metrics" if self.may_read_details(headers, visitor).await => {
                (StatusCode::OK, (self.metrics)())
            }
            "/metrics" => (
                StatusCode::UNAUTHORIZED,
                "this cluster is secured: send the token of a monitor over HTTPS (`gfs user add NAME --monitor`)\n"
                    .to_owned(),
            ),
            "/healthz" => match self.check_health().await {
                Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
                Err(why) if visitor.is_local() || visitor.may_read_details(headers, &self.cluster.lock().identity) => {
                    (StatusCode::SERVICE_UNAVAILABLE, why)
                }
                Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned()),
            },
            _ => (StatusCode::NOT_FOUND, "not found: this port has only /metrics and /healthz\n".to_owned()),
        };
        let mut response = Response::new(Full::new(Bytes::from(text)));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}
