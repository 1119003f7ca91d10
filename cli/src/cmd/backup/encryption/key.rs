//! The keys of backups, as text: `age1..` is public, and `AGE-SECRET-KEY-1..` is private.

use std::fmt;

use anyhow::{Context, Result};
use bech32::primitives::decode::CheckedHrpstring;
use bech32::{Bech32, Hrp};
use ed25519_compact::x25519;

const PUBLIC: Hrp = Hrp::parse_unchecked("age");
const PRIVATE: Hrp = Hrp::parse_unchecked("age-secret-key-");

fn decode(text: &str, kind: Hrp) -> Option<Vec<u8>> {
    let checked = CheckedHrpstring::new::<Bech32>(text).ok().filter(|checked| checked.hrp() == kind)?;
    Some(checked.byte_iter().collect())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PublicKey(x25519::PublicKey);

impl PublicKey {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Self::from_bytes(&decode(text, PUBLIC)?)
    }
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        x25519::PublicKey::from_slice(bytes).ok().map(Self)
    }
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0[..]
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        bech32::encode_lower_to_fmt::<Bech32, _>(f, PUBLIC, self.bytes()).map_err(|_| fmt::Error)
    }
}

/// A private X25519 key. Has no `Debug`, so that it can't get into a log.
pub(crate) struct PrivateKey {
    secret: x25519::SecretKey,
    public: PublicKey,
}

impl PrivateKey {
    pub(crate) fn generate() -> Result<Self> {
        Self::from_bytes(&super::random_bytes::<32>()?).context("can't make a key")
    }
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Self::from_bytes(&decode(text, PRIVATE)?)
    }
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let secret = x25519::SecretKey::from_slice(bytes).ok()?;
        Some(Self { public: PublicKey(secret.recover_public_key().ok()?), secret })
    }

    pub(crate) fn to_secret_text(&self) -> Result<String> {
        Ok(bech32::encode_upper::<Bech32>(PRIVATE, &self.secret[..])?)
    }
    pub(crate) fn public_key(&self) -> &PublicKey {
        &self.public
    }
    /// The X25519 shared secret. `None` for a low-order public key, which gives the same result with every private key.
    pub(super) fn shared_secret(&self, other: &PublicKey) -> Option<[u8; 32]> {
        other.0.dh(&self.secret).ok().map(|shared| *shared)
    }
}
