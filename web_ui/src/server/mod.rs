//! The web server of `gfs ui`. It has the user's token, and other local users and foreign websites can reach it: `guard`
//! checks each request first.
//!
//! May use: `actions`, `address`, `cluster`, `context`, `look`, `responses`, `screens`, `shell`, `viewer`.

mod guard;
mod routes;
mod transfer;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_client::fs::{Gfs, Identity};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;

use self::guard::Guard;
use crate::shell::Shell;

/// A browser opens six connections. Further ones than this wait.
const CONNECTIONS_MAX: usize = 256;
/// Uploads and downloads at a time. Each holds some MiB.
const TRANSFERS_MAX: usize = 4;
/// How long a connection may be idle, and how long a handshake or the head of a request may take.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The buffer of a connection, and so the largest head of a request.
const BUFFER_BYTES: usize = 256 << 10;
/// Pause after a connection could not be accepted. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long running actions may take after the web UI was told to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Config {
    pub fs: Gfs,
    pub shell: Arc<dyn Shell>,
    /// Who the user is at the start. The web UI asks again for each screen.
    pub identity: Identity,
    /// The `host:port` in the link.
    pub address: String,
    /// The directory whose subdirectories are the buckets.
    pub buckets: String,
    /// Show only the overview and the servers, and refuse all actions.
    pub is_wall: bool,
    pub tls: Option<TlsAcceptor>,
}

/// The web UI of one user.
pub struct Page {
    config: Config,
    guard: Guard,
    /// The last answer of the masters.
    identity: Mutex<Identity>,
    transfers: Arc<Semaphore>,
    actions: TaskTracker,
}

impl Page {
    pub fn new(config: Config) -> Self {
        Self {
            guard: Guard::new(&config.address, config.tls.is_some()),
            identity: Mutex::new(config.identity.clone()),
            transfers: Arc::new(Semaphore::new(TRANSFERS_MAX)),
            actions: TaskTracker::new(),
            config,
        }
    }

    /// The link that lets one browser in. Whoever opens it first has the user's rights.
    pub fn link(&self) -> String {
        self.guard.link()
    }

    #[gfs_proto::boxed]
    pub async fn serve(self, listener: TcpListener, mut stop: BoxFuture<'static, ()>) {
        let page = Arc::new(self);
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((socket, _)) => drop(connections.spawn(page.clone().serve_socket(socket))),
                    Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
                },
                Some(_) = connections.join_next() => {}
                () = &mut stop => break,
            }
        }
        // This cuts the uploads, which then remove what they have stored.
        connections.shutdown().await;
        page.actions.close();
        tokio::time::timeout(STOP_TIMEOUT, page.actions.wait()).await.ok();
    }

    async fn serve_socket(self: Arc<Self>, socket: TcpStream) {
        socket.set_nodelay(true).ok();
        let Some(tls) = self.config.tls.clone() else { return self.serve_connection(socket).await };
        match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(socket)).await {
            Ok(Ok(stream)) => self.serve_connection(stream).await,
            Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
            Err(_) => {}
        }
    }

    async fn serve_connection(self: Arc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let service = service_fn(move |request| {
            let page = self.clone();
            async move { Ok::<_, Infallible>(page.answer(request).await) }
        });
        let mut http = hyper::server::conn::http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(BUFFER_BYTES);
        if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(%error, "connection ended");
        }
    }
}
