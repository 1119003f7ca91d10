//! What the other side of a connection has presented. Connections only carry it; `access` decides what it allows.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use ring::digest;

use crate::id::Uuid;

/// The kind of a server. A shadow has the role `Master`, with the same certificate and rights.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Master,
    Chunkserver,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Chunkserver => "chunkserver",
        }
    }
}

/// The SHA-256 of a secret, a key or a certificate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(pub [u8; 32]);

impl Fingerprint {
    pub fn of(bytes: &[u8]) -> Self {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest::digest(&digest::SHA256, bytes).as_ref());
        Self(hash)
    }
    /// The fingerprint with these bytes, if there are 32 of them.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
    /// The valid fingerprints of a list.
    pub fn from_wire<T: FromIterator<Self>>(list: &[Bytes]) -> T {
        list.iter().filter_map(|bytes| Self::from_slice(bytes)).collect()
    }
    pub fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(&self.0)
    }
}
impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_string()[..8])
    }
}

/// What a certificate says about a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServerIdentity {
    pub role: Role,
    /// The uuid of a chunkserver's data directories. Zero for masters: they can sign any certificate, so a uuid in
    /// theirs would prove nothing.
    pub uuid: Uuid,
    pub key: Fingerprint,
}

/// The credential that the other side of a connection has presented.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Credential {
    #[default]
    None,
    /// A certificate of a trusted CA. Its key may be revoked by now.
    Server(ServerIdentity),
    /// A token or an invitation, which only masters can look up.
    Secret {
        hash: Fingerprint,
        /// The name of the user that a gateway acts for.
        acting_for: Option<Arc<str>>,
    },
}
