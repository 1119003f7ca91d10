//! HTTPS: the gateway's certificate, which is replaced while the gateway runs, and the handshake.

mod cluster;
mod files;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gfs_client::fs::{Cause, Gfs};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::crypto::CryptoProvider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use cluster::ClusterCertificates;
use files::CertificateFiles;

/// How long a client may take for the handshake. It counts against the limit of connections meanwhile.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte that every client of TLS sends.
const HANDSHAKE_RECORD: u8 = 0x16;
/// How often to check whether the certificate has to be replaced.
const REFRESH_PERIOD: Duration = Duration::from_secs(5);

/// Where a gateway gets its certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CertificateSource {
    /// Files in PEM. Both may be the same file.
    Files { chain: PathBuf, key: PathBuf },
    /// Issued by the cluster's certificate authority, for these host names and addresses.
    Cluster { names: Vec<String> },
}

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

/// Keeps the certificate of an [`Https`] current.
pub(crate) struct Refresher {
    supplier: Supplier,
    current: Arc<CurrentCertificate>,
}

impl Refresher {
    pub(crate) async fn run(mut self) {
        loop {
            tokio::time::sleep(REFRESH_PERIOD).await;
            self.tick().await;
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
                tracing::info!("certificate replaced");
            }
            Err(error) => tracing::warn!(%error, "can't replace the certificate: keeping the present one"),
        }
    }
}

pub(crate) enum Accepted {
    Encrypted(Box<TlsStream<TcpStream>>),
    /// The client does not speak TLS. Nothing of its request was read.
    Plain(TcpStream),
}

#[derive(Clone)]
pub(crate) struct Https(TlsAcceptor);

impl Https {
    pub(crate) async fn start(source: &CertificateSource, fs: &Gfs) -> Result<(Self, Refresher), Cause> {
        match source {
            CertificateSource::Files { chain, key } => {
                let (files, first) = CertificateFiles::load(chain, key).await?;
                Self::with_certificate(Supplier::Files(files), first)
            }
            CertificateSource::Cluster { names } => {
                let (cluster, first) = ClusterCertificates::fetch(fs, names).await?;
                Self::with_certificate(Supplier::Cluster(cluster), first)
            }
        }
    }

    fn with_certificate(supplier: Supplier, first: CertifiedKey) -> Result<(Self, Refresher), Cause> {
        let current = Arc::new(CurrentCertificate(Mutex::new(Arc::new(first))));
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| Cause::internal(error.to_string()))?
            .with_no_client_auth()
            .with_cert_resolver(current.clone());
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Ok((Self(Arc::new(config).into()), Refresher { supplier, current }))
    }

    pub(crate) async fn accept(&self, socket: TcpStream) -> io::Result<Accepted> {
        let handshake = async {
            let mut first = [0];
            socket.peek(&mut first).await?;
            if first != [HANDSHAKE_RECORD] {
                return Ok(Accepted::Plain(socket));
            }
            Ok(Accepted::Encrypted(Box::new(self.0.accept(socket).await?)))
        };
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await?
    }
}

#[cfg(test)]
mod tests;
