//! The keys of backups, as text in either case: `age1..` is public, and `AGE-SECRET-KEY-1..` is private.
#![expect(deprecated, reason = "`age` prefers post-quantum keys, which earlier releases of gfs can't read")]

use std::fmt;

use age::secrecy::ExposeSecret;
use age::x25519;
use anyhow::{Result, ensure};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PublicKey(x25519::Recipient);

impl PublicKey {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.to_ascii_lowercase().parse().ok().map(Self)
    }

    /// Refuses a key of low order, such as the one of only zeros. It gives the same shared secret with every private
    /// key, and `age` would panic.
    pub(super) fn to_recipient(&self) -> Result<&dyn age::Recipient> {
        let (_, bytes) = bech32::decode(&self.to_string())?;
        let shared = bytes.try_into().ok().map(|point| x25519_dalek::x25519([1; 32], point));
        ensure!(shared.is_some_and(|shared| shared != [0; 32]), "{self} is not a usable key");
        Ok(&self.0)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A private X25519 key. Has no `Debug`, so that it can't get into a log.
pub(crate) struct PrivateKey(x25519::Identity);

impl PrivateKey {
    pub(crate) fn generate() -> Self {
        Self(x25519::Identity::generate())
    }
    pub(crate) fn parse(text: &str) -> Option<Self> {
        text.to_ascii_uppercase().parse().ok().map(Self)
    }

    pub(crate) fn to_secret_text(&self) -> String {
        self.0.to_string().expose_secret().to_owned()
    }
    pub(crate) fn public_key(&self) -> PublicKey {
        PublicKey(self.0.to_public())
    }
    pub(super) fn as_identity(&self) -> &dyn age::Identity {
        &self.0
    }
}
