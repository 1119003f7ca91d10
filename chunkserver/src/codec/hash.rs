//! The hash of a shard's payload (docs/develop/decisions/0124).

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use xxhash_rust::xxh3::Xxh3Default;

/// The numbers are the formats of a description: never reuse one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HashAlgorithm {
    Sha256 = 1,
    /// With 128 bits. Releases before 0.20.0 can't read such shards.
    Xxh3 = 2,
}

impl HashAlgorithm {
    pub(super) fn of_format(format: u32) -> Option<Self> {
        [Self::Sha256, Self::Xxh3].into_iter().find(|algorithm| *algorithm as u32 == format)
    }

    pub(super) fn hash_bytes(self) -> usize {
        match self {
            Self::Sha256 => SHA256_OUTPUT_LEN,
            Self::Xxh3 => size_of::<u128>(),
        }
    }
}

#[derive(Clone)]
pub(super) enum PayloadHasher {
    Sha256(Box<Context>),
    Xxh3(Box<Xxh3Default>),
}

impl PayloadHasher {
    pub(super) fn new(algorithm: HashAlgorithm) -> Self {
        match algorithm {
            HashAlgorithm::Sha256 => Self::Sha256(Box::new(Context::new(&SHA256))),
            HashAlgorithm::Xxh3 => Self::Xxh3(Box::default()),
        }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Sha256(hasher) => hasher.update(bytes),
            Self::Xxh3(hasher) => hasher.update(bytes),
        }
    }

    pub(super) fn finish(self) -> Vec<u8> {
        match self {
            Self::Sha256(hasher) => hasher.finish().as_ref().to_vec(),
            Self::Xxh3(hasher) => hasher.digest128().to_le_bytes().to_vec(),
        }
    }
}
