//! Verifies the certificates of servers.
//!
//! A *chain* is a list of pairs: a certificate for the server's key, then the certificate of the CA that signed
//! it. It has two pairs while the CA is rotated.

use std::time::Duration;

use bytes::Bytes;
use gfs_types::access::{Fingerprint, Role, ServerIdentity};
use gfs_types::id::Uuid;
use gfs_types::time::UnixMs;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

/// The DNS name in every server's certificate is a subdomain of this, for its kind. RFC 2606 reserves `.invalid`,
/// so no real host has such a name.
pub const DOMAIN: &str = "gfs.invalid";
const DAY: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of CAs: the old one and the new one, during a CA rotation.
pub const AUTHORITIES_MAX: usize = 2;

/// Why a certificate chain is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Untrusted {
    /// No trusted CA has signed it.
    Foreign,
    /// It is not valid at this date.
    Date,
}

/// Checks a chain; the peer has proved that it holds the key of the first certificate. Without `now`, expiry is
/// ignored: servers must still connect to each other after being switched off for a year.
pub fn verify_chain(
    chain: &[impl AsRef<[u8]>],
    trusted: &[Fingerprint],
    now: Option<UnixMs>,
) -> Result<ServerIdentity, Untrusted> {
    let first = CertificateDer::from(chain.first().ok_or(Untrusted::Foreign)?.as_ref());
    let proved = EndEntityCert::try_from(&first).map_err(|_| Untrusted::Foreign)?.subject_public_key_info();
    let proved = Fingerprint::of(&proved);
    let mut refusal = Untrusted::Foreign;
    for [certificate, ca] in chain.as_chunks::<2>().0.iter().take(AUTHORITIES_MAX) {
        if !trusted.contains(&Fingerprint::of(ca.as_ref())) {
            continue;
        }
        match verify_pair(certificate.as_ref(), ca.as_ref(), now) {
            // Guard borrowed_certificate: the certificate must be for the key that the peer has proved to hold,
            // because anybody can append another server's certificate to a chain.
            Ok(identity) if identity.key == proved => return Ok(identity),
            Err(Untrusted::Date) => refusal = Untrusted::Date,
            Ok(_) | Err(Untrusted::Foreign) => {}
        }
    }
    Err(refusal)
}

fn verify_pair(certificate: &[u8], ca: &[u8], now: Option<UnixMs>) -> Result<ServerIdentity, Untrusted> {
    let certificate = CertificateDer::from(certificate);
    let certificate = EndEntityCert::try_from(&certificate).map_err(|_| Untrusted::Foreign)?;
    let ca = CertificateDer::from(ca);
    let anchors = [webpki::anchor_from_trusted_cert(&ca).map_err(|_| Untrusted::Foreign)?];
    let algorithms = [webpki::ring::ECDSA_P256_SHA256];
    let verify_at = |time| {
        certificate
            .verify_for_usage(&algorithms, &anchors, &[], time, KeyUsage::client_auth(), None, None)
            .map(drop)
    };
    let time = UnixTime::since_unix_epoch(Duration::from_millis(now.unwrap_or_default().raw()));
    match verify_at(time) {
        Ok(()) => {}
        Err(
            webpki::Error::CertNotValidYet { not_before: valid, .. }
            | webpki::Error::CertExpired { not_after: valid, .. },
        ) => {
            verify_at(valid).map_err(|_| Untrusted::Foreign)?;
            if now.is_some() {
                return Err(Untrusted::Date);
            }
        }
        Err(_) => return Err(Untrusted::Foreign),
    }
    let (role, uuid) = certificate.valid_dns_names().find_map(parse_name).ok_or(Untrusted::Foreign)?;
    Ok(ServerIdentity { role, uuid, key: Fingerprint::of(&certificate.subject_public_key_info()) })
}

fn parse_name(name: &str) -> Option<(Role, Uuid)> {
    let (uuid, kind) = name.strip_suffix(DOMAIN)?.strip_suffix('.')?.split_once('.')?;
    let role = [Role::Master, Role::Chunkserver].into_iter().find(|role| role.name() == kind)?;
    Some((role, Uuid::from_hex(uuid)?))
}

/// When the first certificate of a chain expires.
pub fn expiry_of(chain: &[Bytes]) -> Option<UnixMs> {
    let certificate = CertificateDer::from(&chain.first()?[..]);
    // The library has no accessor for the date, but names it in its error. It checks dates before signatures.
    let far_future = UnixTime::since_unix_epoch(DAY * 365 * 7000);
    let certificate = EndEntityCert::try_from(&certificate).ok()?;
    match certificate.verify_for_usage(&[], &[], &[], far_future, KeyUsage::client_auth(), None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => {
            Some(UnixMs::from_raw(not_after.as_secs() * 1000))
        }
        Ok(_) | Err(_) => None,
    }
}

/// The CAs that a chain names.
pub fn authorities_of(chain: &[Bytes]) -> Vec<Fingerprint> {
    chain.iter().skip(1).step_by(2).map(|ca| Fingerprint::of(ca)).collect()
}
