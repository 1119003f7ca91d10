//! A certificate of the cluster's CA. Its key exists only in this process.

use std::time::{Duration, Instant};

use gfs_client::fs::{Cause, Gfs};
use gfs_proto::access::certificate::PrivateKey;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;

/// Age at which the certificate is renewed. It lasts much longer, which leaves weeks to notice a failed renewal.
const RENEW_AFTER: Duration = Duration::from_secs(24 * 3600);
const _: () = assert!(15 * RENEW_AFTER.as_secs() <= gfs_proto::access::certificate::LIFETIME.as_secs());
/// After a call to the masters has failed, TLS handshakes go on without asking them for this long.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

pub(super) struct ClusterCertificates {
    fs: Gfs,
    names: Vec<String>,
    /// The certificate of the CA that has signed the present certificate.
    ca: Vec<u8>,
    signed: Instant,
    failed: Option<Instant>,
}

impl ClusterCertificates {
    pub(super) async fn fetch(fs: &Gfs, names: &[String]) -> Result<(Self, CertifiedKey), Cause> {
        let now = Instant::now();
        let mut supplier =
            Self { fs: fs.clone(), names: names.to_vec(), ca: Vec::new(), signed: now, failed: None };
        let first = supplier.fetch_new().await?;
        Ok((supplier, first))
    }

    pub(super) async fn fetch_if_due(&mut self, now: Instant) -> Result<Option<CertifiedKey>, Cause> {
        if self.failed.is_some_and(|failed| now.duration_since(failed) < RETRY_PAUSE) {
            return Ok(None);
        }
        let newer = self.fetch_if_outdated(now).await;
        self.failed = newer.is_err().then(Instant::now);
        newer
    }

    async fn fetch_if_outdated(&mut self, now: Instant) -> Result<Option<CertifiedKey>, Cause> {
        let is_young = now.duration_since(self.signed) < RENEW_AFTER;
        if is_young && self.fs.identity().await?.authorities.contains(&self.ca) {
            return Ok(None);
        }
        let newer = self.fetch_new().await?;
        self.signed = now;
        Ok(Some(newer))
    }

    async fn fetch_new(&mut self) -> Result<CertifiedKey, Cause> {
        let key = PrivateKey::generate()?;
        let chain = self.fs.admin().certify_https(&key.public_key()?.to_bytes(), &self.names).await?;
        let Ok([own, ca]) = <[Vec<u8>; 2]>::try_from(chain) else {
            return Err(Cause::internal("the masters' answer lacks the requested HTTPS certificate"));
        };
        let key = PrivatePkcs8KeyDer::from(key.0).into();
        let certified = CertifiedKey::from_der(vec![CertificateDer::from(own)], key, &super::provider());
        self.ca = ca;
        certified.map_err(Cause::internal)
    }
}
