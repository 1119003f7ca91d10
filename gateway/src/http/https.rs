//! HTTPS: the gateway's certificate, which is replaced while the gateway runs, and the handshake.

mod cluster_certificate;
mod pem_files;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gfs_client::fs::{Cause, Gfs};
use parking_lot::Mutex;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, RootCertStore, ServerConfig};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use cluster_certificate::ClusterCertificates;
use pem_files::CertificateFiles;

use crate::config::{CertificateSource, TlsVersion};

/// How long a client may take for the handshake. It counts against the limit of connections meanwhile.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte that every client of TLS sends.
const HANDSHAKE_RECORD: u8 = 0x16;
/// How often to check whether the certificate has to be replaced.
const REFRESH_PERIOD: Duration = Duration::from_secs(5);
/// How long a handshake waits for the masters. After that it uses the present certificate.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of handshakes that wait for the masters. Further ones use the present certificate.
const WAITING_MAX: usize = 1024;
/// Failed handshakes are logged at most this often: anybody can cause them.
const FAILURE_WARNING_PERIOD: Duration = Duration::from_secs(10);
/// How often the warning of an expired certificate is repeated.
const INVALID_WARNING_PERIOD: Duration = Duration::from_secs(3600);

fn provider() -> Arc<CryptoProvider> {
    Arc::new(gfs_proto::access::crypto_provider())
}

/// The certificate that new connections get.
#[derive(Debug)]
struct CurrentCertificate(Mutex<Arc<CertifiedKey>>);

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.lock().clone())
    }
}

enum Supplier {
    Files(CertificateFiles),
    Cluster(ClusterCertificates),
}

/// Limits how often an event is logged.
#[derive(Debug, Default)]
struct Reminder(Option<Instant>);

impl Reminder {
    fn take_turn(&mut self, period: Duration) -> bool {
        let is_due = self.0.is_none_or(|last| last.elapsed() >= period);
        if is_due {
            self.0 = Some(Instant::now());
        }
        is_due
    }
}

/// Keeps the certificate of an [`Https`] current.
pub(crate) struct Refresher {
    supplier: Supplier,
    current: Arc<CurrentCertificate>,
    /// Handshakes that wait for the next tick. Dropping a sender lets its handshake go on.
    waiting: mpsc::Receiver<oneshot::Sender<()>>,
    invalid: Reminder,
}

impl Refresher {
    pub(crate) async fn run(mut self) {
        loop {
            self.warn_if_invalid();
            let mut handshakes = Vec::new();
            tokio::select! {
                () = tokio::time::sleep(REFRESH_PERIOD) => {}
                true = async { self.waiting.recv_many(&mut handshakes, WAITING_MAX).await > 0 } => {}
            }
            self.tick().await;
            drop(handshakes);
        }
    }

    async fn tick(&mut self) {
        let newer = match &mut self.supplier {
            Supplier::Files(files) => files.load_if_changed().await,
            Supplier::Cluster(cluster) => cluster.fetch_if_due(Instant::now()).await,
        };
        match newer {
            Ok(None) => {}
            Ok(Some(newer)) => {
                *self.current.0.lock() = Arc::new(newer);
                self.invalid = Reminder::default();
                tracing::info!("certificate replaced");
            }
            Err(error) => tracing::warn!(%error, "can't replace the certificate: keeping the present one"),
        }
    }

    fn warn_if_invalid(&mut self) {
        let current = self.current.0.lock().clone();
        if let Some(problem) = problem_with_dates(&current, UnixTime::now())
            && self.invalid.take_turn(INVALID_WARNING_PERIOD)
        {
            tracing::warn!("certificate {problem}, so clients refuse it: renew it, or correct the clock");
        }
    }
}

fn problem_with_dates(certified: &CertifiedKey, now: UnixTime) -> Option<&'static str> {
    let own = ParsedCertificate::try_from(certified.cert.first()?).ok()?;
    // Without CAs this always fails, but the dates are checked first.
    let verified = verify_server_cert_signed_by_trust_anchor(&own, &RootCertStore::empty(), &[], now, &[]);
    let Err(rustls::Error::InvalidCertificate(error)) = verified else { return None };
    if matches!(error, CertificateError::Expired | CertificateError::ExpiredContext { .. }) {
        return Some("has expired");
    }
    matches!(error, CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. })
        .then_some("is not valid yet")
}

/// What an operator can do about a failed handshake.
fn advice_for(error: &io::Error) -> &'static str {
    match error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::PeerIncompatible(_)) => {
            "the client needs TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20 unless --tls-min forbids it"
        }
        Some(_) | None => "check that the client trusts the certificate, and uses a name in it",
    }
}

pub(crate) enum Accepted {
    Encrypted(Box<TlsStream<TcpStream>>),
    /// The client does not speak TLS. Nothing of its request was read.
    Plain(TcpStream),
}

#[derive(Clone)]
pub(crate) struct Https {
    acceptor: TlsAcceptor,
    /// Asks the [`Refresher`] for a tick. `None` for certificates in files.
    refresh: Option<mpsc::Sender<oneshot::Sender<()>>>,
    failed: Arc<Mutex<Reminder>>,
}

impl Https {
    pub(crate) async fn start(
        source: &CertificateSource,
        oldest: TlsVersion,
        fs: &Gfs,
    ) -> Result<(Self, Refresher), Cause> {
        match source {
            CertificateSource::Files { chain, key } => {
                let (files, first) = CertificateFiles::load(chain, key).await?;
                Self::with_certificate(Supplier::Files(files), first, oldest)
            }
            CertificateSource::Cluster { names } => {
                let (cluster, first) = ClusterCertificates::fetch(fs, names).await?;
                Self::with_certificate(Supplier::Cluster(cluster), first, oldest)
            }
        }
    }

    fn with_certificate(
        supplier: Supplier,
        first: CertifiedKey,
        oldest: TlsVersion,
    ) -> Result<(Self, Refresher), Cause> {
        let versions: &[_] = match oldest {
            TlsVersion::V1_2 => &[&TLS13, &TLS12],
            TlsVersion::V1_3 => &[&TLS13],
        };
        let current = Arc::new(CurrentCertificate(Mutex::new(Arc::new(first))));
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(versions)
            .map_err(|error| Cause::internal(error.to_string()))?
            .with_no_client_auth()
            .with_cert_resolver(current.clone());
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        let (refresh, waiting) = mpsc::channel(WAITING_MAX);
        let refresh = matches!(supplier, Supplier::Cluster(_)).then_some(refresh);
        let https = Self { acceptor: Arc::new(config).into(), refresh, failed: Arc::default() };
        Ok((https, Refresher { supplier, current, waiting, invalid: Reminder::default() }))
    }

    /// A client may trust only the cluster's new CA from the moment at which the old one ends. So each
    /// handshake waits for a check. Handshakes that come together share one.
    async fn wait_for_refresh(&self) {
        let Some(refresh) = &self.refresh else { return };
        let (waiter, done) = oneshot::channel();
        if refresh.try_send(waiter).is_ok() {
            drop(tokio::time::timeout(REFRESH_TIMEOUT, done).await);
        }
    }

    pub(crate) async fn accept(&self, socket: TcpStream) -> io::Result<Accepted> {
        let handshake = async {
            let mut first = [0];
            socket.peek(&mut first).await?;
            if first != [HANDSHAKE_RECORD] {
                return Ok(Accepted::Plain(socket));
            }
            let client = socket.peer_addr()?;
            self.wait_for_refresh().await;
            let stream = self.acceptor.accept(socket).await.inspect_err(|error| {
                if self.failed.lock().take_turn(FAILURE_WARNING_PERIOD) {
                    tracing::warn!(%client, %error, "TLS handshake failed: {}", advice_for(error));
                }
            });
            Ok(Accepted::Encrypted(Box::new(stream?)))
        };
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await?
    }
}

/// TLS 1.3 for another server of the program, with a certificate in files. The future reads them again when they change.
pub async fn tls_from_files(
    chain: &Path,
    key: &Path,
) -> Result<(TlsAcceptor, impl Future<Output = ()> + use<>), Cause> {
    let (files, first) = CertificateFiles::load(chain, key).await?;
    let (https, refresher) = Https::with_certificate(Supplier::Files(files), first, TlsVersion::V1_3)?;
    Ok((https.acceptor, refresher.run()))
}

/// Like [`tls_from_files`], for a second port with the certificate of a gateway.
pub async fn tls_from_source(
    source: &CertificateSource,
    fs: &Gfs,
) -> Result<(TlsAcceptor, impl Future<Output = ()> + use<>), Cause> {
    let (https, refresher) = Https::start(source, TlsVersion::V1_3, fs).await?;
    Ok((https.acceptor, refresher.run()))
}

#[cfg(test)]
mod tests;
