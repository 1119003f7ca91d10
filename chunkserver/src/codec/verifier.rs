//! Checks the whole payload of a shard against the SHA-256 in its description.

use gfs_proto::coding::{ShardHandle, ShardIndex};
use ring::digest::{Context, SHA256};

use super::description::{Description, Sha256, digest_bytes};
use super::error::CodecError;

/// Guard crc_proves_shard: blocks of records that end with their own CRC-32 can all have the same checksum
/// (docs/develop/decisions/0022). So computed bytes must pass this check before they are stored.
///
/// A decoded replica needs one verifier for each data shard.
pub struct ShardVerifier {
    shard: ShardHandle,
    expected: Option<Sha256>,
    hash: Context,
}

impl ShardVerifier {
    pub fn new(description: &Description, index: ShardIndex) -> Self {
        Self {
            shard: ShardHandle::new(description.handle(), index),
            expected: description.payload_hash(index),
            hash: Context::new(&SHA256),
        }
    }

    /// Takes the next bytes of the payload, without the header and without padding.
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    pub fn finish(self) -> Result<(), CodecError> {
        let matches = self.expected == Some(digest_bytes(self.hash.finish()));
        if matches { Ok(()) } else { Err(CodecError::BadHash { shard: self.shard }) }
    }
}
