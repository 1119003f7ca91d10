//! Id types. Each kind of id is a type of its own, so that a chunk handle can't be passed as a server id.

mod master_name;
mod trace;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::pb;

pub(crate) use master_name::show_server_number;
pub use master_name::{MasterName, master_names, shorten_server_id};
pub use trace::{TraceId, Traceparent};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($raw:ty), $letter:literal) => {
        id!($(#[$doc])* $name($raw));

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($letter, "{}"), self.0)
            }
        }
    };
    ($(#[$doc:meta])* $name:ident($raw:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name($raw);

        impl $name {
            /// The id with this number, as read from a disk or the network.
            pub const fn from_raw(raw: $raw) -> Self {
                Self(raw)
            }
            /// The number, to write to a disk or the network.
            pub const fn raw(self) -> $raw {
                self.0
            }
        }
        debug_as_display!($name);
    };
}

id!(
    /// Identifies a chunk; never reused (GFS §2.3).
    ChunkHandle(u64)
);
id!(
    /// Counts the grants of one chunk. A replica with a lower version is stale (GFS §4.5).
    ChunkVersion(u64),
    "v"
);
id!(
    /// Position of a chunk in its file, from 0.
    ChunkIndex(u32),
    "#"
);
id!(
    /// Identifies a chunkserver; assigned when it first registers, never reused.
    ServerId(u64),
    "s"
);
id!(
    /// Identifies a master or shadow; never reused. It may be long: show people [`MasterId::name`].
    MasterId(u64),
    "m"
);
id!(
    /// Identifies a file or directory; never reused, unlike its path.
    EntryId(u64),
    "e"
);
id!(
    /// Identifies a client session.
    ClientId(u64),
    "k"
);
id!(
    /// The Raft term of a leader.
    Term(u64),
    "t"
);
id!(
    /// Index in the masters' log; the `rev` of a reply.
    LogIndex(u64),
    "i"
);
id!(
    /// Identifies one run of a chunkserver process. The server takes a new epoch at each start, and whenever
    /// it notices that it was paused.
    Epoch(u64),
    "ep"
);
id!(
    /// Number of a mutation within one version of a chunk, from 1 (GFS §3.1).
    Serial(u64),
    "n"
);

impl ChunkVersion {
    /// The version of a chunk before its first grant.
    pub const NONE: Self = Self(0);

    /// The version of the next grant.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
impl ChunkIndex {
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
impl Serial {
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
impl EntryId {
    pub const ROOT: Self = Self(1);
}

/// Identifies a mutation of a client session, so that a repeated mutation is recognised.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct RequestId {
    pub client: ClientId,
    /// Counts the session's mutations, from 1.
    pub sequence: u64,
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.client, self.sequence)
    }
}
impl From<pb::RequestId> for RequestId {
    fn from(id: pb::RequestId) -> Self {
        Self { client: ClientId(id.client), sequence: id.sequence }
    }
}
impl From<RequestId> for pb::RequestId {
    fn from(id: RequestId) -> Self {
        Self { client: id.client.0, sequence: id.sequence, first_unacked: 0 }
    }
}

macro_rules! id128 {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; 16]);

        impl $name {
            pub const fn from_bytes(bytes: [u8; 16]) -> Self {
                Self(bytes)
            }
            /// The id with these bytes, if there are 16 of them.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                bytes.try_into().ok().map(Self)
            }
            /// Reads the 32 hexadecimal digits that [`fmt::Display`] writes.
            pub fn from_hex(text: &str) -> Option<Self> {
                if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                    return None;
                }
                Some(Self(u128::from_str_radix(text, 16).ok()?.to_be_bytes()))
            }
            pub const fn bytes(self) -> [u8; 16] {
                self.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", u128::from_be_bytes(self.0))
            }
        }
        debug_as_display!($name);
        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = String::deserialize(deserializer)?;
                Self::from_hex(&text).ok_or_else(|| serde::de::Error::custom("expected 32 hexadecimal digits"))
            }
        }
    };
}

id128!(
    /// Identifies a cluster. Chosen at random when the cluster is created, and checked on every message
    /// between servers.
    ClusterId
);
id128!(
    /// Identifies pushed data in the buffers of the chunkservers (GFS §3.1 step 3); random.
    DataId
);
id128!(
    /// A random id that is unique everywhere, for example of a server's data directories.
    Uuid
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_32_hex_digits_parse_as_an_id() {
        let id = ClusterId::from_bytes([0xab; 16]);
        assert_eq!(ClusterId::from_hex(&id.to_string()), Some(id));
        let counted = ClusterId::from_bytes([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);
        assert_eq!(counted.to_string(), "000102030405060708090a0b0c0d0e0f");
        assert_eq!(ClusterId::from_hex("000102030405060708090A0B0C0D0E0F"), Some(counted));
        for bad in ["", "ab", &"g".repeat(32), &"é".repeat(16), &"+1".repeat(16)] {
            assert_eq!(ClusterId::from_hex(bad).map(|id| id.to_string()), None, "{bad}");
        }
    }
}
