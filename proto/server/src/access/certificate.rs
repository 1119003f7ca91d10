//! Signs certificates. They name the kind of a server, not its host, so addresses may change.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use gfs_transport::tls::chain::DOMAIN;
use gfs_types::access::{Fingerprint, Role};
use gfs_types::id::Uuid;
use gfs_types::time::UnixMs;
use gfs_types::{Error, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
use time::OffsetDateTime;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long a certificate is valid, and so how long a stolen key can deceive clients.
pub const LIFETIME: Duration = DAY.saturating_mul(30);
/// A certificate is renewed when it has less than this time left, so that operators have time to notice a failure.
pub const RENEW_BEFORE: Duration = DAY.saturating_mul(20);
const _: () = assert!(RENEW_BEFORE.as_millis() < LIFETIME.as_millis());
/// Size of a public key: an uncompressed P-256 point.
const PUBLIC_KEY_BYTES: usize = 65;

fn signing_error(error: impl fmt::Display) -> Error {
    Error::internal(format!("can't make a certificate: {error}"))
}

/// A private key of P-256, in PKCS #8.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey(pub Vec<u8>);

impl PrivateKey {
    pub fn generate() -> Result<Self> {
        Ok(Self(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(signing_error)?.serialize_der()))
    }
    pub fn public_key(&self) -> Result<PublicKey> {
        PublicKey::parse(self.pair()?.public_key_raw())
    }
    fn pair(&self) -> Result<KeyPair> {
        KeyPair::try_from(&self.0[..]).map_err(signing_error)
    }
}
impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublicKey(Vec<u8>);

impl PublicKey {
    pub fn parse(point: &[u8]) -> Result<Self> {
        if point.len() != PUBLIC_KEY_BYTES || point[0] != 4 {
            return Err(Error::bad_argument("the public key is not a valid P-256 key"));
        }
        Ok(Self(point.to_vec()))
    }
    pub fn to_bytes(&self) -> Bytes {
        self.0.clone().into()
    }
    /// The SHA-256 of this public key, which identifies a server in [`gfs_types::access::ServerIdentity::key`].
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.subject_public_key_info())
    }
}
impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }
    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// A cluster's certificate authority. Its certificate never expires.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CertificateAuthority {
    /// In DER.
    pub certificate: Vec<u8>,
    pub key: PrivateKey,
}

impl CertificateAuthority {
    pub fn generate() -> Result<Self> {
        let key = PrivateKey::generate()?;
        let certificate = Self::params_of(&key)?.self_signed(&key.pair()?).map_err(signing_error)?;
        Ok(Self { certificate: certificate.der().to_vec(), key })
    }

    /// The parameters of a CA's certificate. Don't change them: the issuer name in signed certificates is
    /// derived from them, and must match the CA's stored certificate.
    fn params_of(key: &PrivateKey) -> Result<CertificateParams> {
        let mut params = params_with_name(&format!("gfs authority {:?}", key.public_key()?.fingerprint()));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = rcgen::date_time_ymd(9999, 12, 31);
        Ok(params)
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.certificate)
    }

    /// Signs a certificate for HTTPS at these host names and addresses. Whatever the names are, its holder can't
    /// pose as a server of the cluster, because the certificate lacks the `ClientAuth` key usage.
    pub fn sign_for_https(&self, key: &PublicKey, names: &[String], now: UnixMs) -> Result<Bytes> {
        self.sign(key, names.to_vec(), vec![ExtendedKeyUsagePurpose::ServerAuth], now)
    }

    fn sign(
        &self,
        key: &PublicKey,
        names: Vec<String>,
        purposes: Vec<ExtendedKeyUsagePurpose>,
        now: UnixMs,
    ) -> Result<Bytes> {
        let mut params = params_with_name("gfs");
        params.subject_alt_names =
            CertificateParams::new(names).map_err(Error::bad_argument)?.subject_alt_names;
        params.serial_number = Some(now.raw().into());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes;
        params.use_authority_key_identifier_extension = true;
        let date = |time: Duration| OffsetDateTime::from_unix_timestamp(time.as_secs().cast_signed());
        let now = Duration::from_millis(now.raw());
        // Valid from yesterday, for machines whose clocks are behind.
        params.not_before = date(now.saturating_sub(DAY)).map_err(signing_error)?;
        params.not_after = date(now + LIFETIME).map_err(signing_error)?;
        let issuer = Issuer::new(Self::params_of(&self.key)?, self.key.pair()?);
        Ok(params.signed_by(key, &issuer).map_err(signing_error)?.der().to_vec().into())
    }
}

fn params_with_name(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Signs a server's key with each CA, and returns the certificate chain.
pub fn sign_chain(
    authorities: &[CertificateAuthority],
    role: Role,
    uuid: Uuid,
    key: &PublicKey,
    now: UnixMs,
) -> Result<Vec<Bytes>> {
    let kind = format!("{}.{DOMAIN}", role.name());
    let names = vec![format!("{uuid}.{kind}"), kind, DOMAIN.to_owned()];
    let purposes = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let mut chain = Vec::new();
    for ca in authorities {
        chain.push(ca.sign(key, names.clone(), purposes.clone(), now)?);
        chain.push(ca.certificate.clone().into());
    }
    Ok(chain)
}

#[cfg(test)]
mod tests {
    use gfs_transport::tls::chain::{Untrusted, verify_chain};
    use gfs_types::access::ServerIdentity;

    use super::*;

    const NOW: UnixMs = UnixMs::from_raw(1_800_000_000_000);
    const UUID: Uuid = Uuid::from_bytes([3; 16]);

    fn new_key() -> PublicKey {
        PrivateKey::generate().unwrap().public_key().unwrap()
    }

    #[test]
    fn dates_count_only_if_they_are_asked_for() {
        let authorities = [CertificateAuthority::generate().unwrap()];
        let trusted = [authorities[0].fingerprint()];
        let key = new_key();
        let chain = sign_chain(&authorities, Role::Chunkserver, UUID, &key, NOW).unwrap();
        let identity = ServerIdentity { role: Role::Chunkserver, uuid: UUID, key: key.fingerprint() };
        assert_eq!(verify_chain(&chain, &trusted, Some(NOW)), Ok(identity));
        assert_eq!(verify_chain(&chain, &trusted, None), Ok(identity));
        for wrong in [NOW.plus(DAY * 31), UnixMs::from_raw(NOW.raw() - 2 * 24 * 3_600_000)] {
            assert_eq!(verify_chain(&chain, &trusted, Some(wrong)), Err(Untrusted::Date));
        }
    }

    #[test]
    fn either_ca_of_a_rotation_is_enough() {
        let authorities =
            [CertificateAuthority::generate().unwrap(), CertificateAuthority::generate().unwrap()];
        let chain = sign_chain(&authorities, Role::Master, UUID, &new_key(), NOW).unwrap();
        for ca in &authorities {
            assert!(verify_chain(&chain, &[ca.fingerprint()], Some(NOW)).is_ok());
        }
    }

    #[test]
    fn chains_that_borrow_certificates_are_refused() {
        let ours = [CertificateAuthority::generate().unwrap()];
        let trusted = [ours[0].fingerprint()];
        let key = new_key();
        let real = sign_chain(&ours, Role::Master, UUID, &new_key(), NOW).unwrap();
        let foreign =
            sign_chain(&[CertificateAuthority::generate().unwrap()], Role::Master, UUID, &key, NOW).unwrap();
        let https = ours[0].sign_for_https(&key, &[format!("{UUID}.master.{DOMAIN}")], NOW).unwrap();
        for chain in [
            foreign.clone(),
            [foreign.clone(), real.clone()].concat(),
            vec![foreign[0].clone(), real[1].clone()],
            vec![https, real[1].clone()],
            vec![real[1].clone(), real[1].clone()],
            Vec::new(),
        ] {
            assert_eq!(verify_chain(&chain, &trusted, None), Err(Untrusted::Foreign));
        }
    }
}
