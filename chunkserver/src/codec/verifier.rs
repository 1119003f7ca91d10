//! Checks the whole payload of a shard against the hash in its description.

use gfs_proto::coding::{ShardHandle, ShardIndex};

use super::description::Description;
use super::error::CodecError;
use super::hash::PayloadHasher;

/// Guard crc_proves_shard: blocks of records that end with their own CRC-32 can all have the same checksum
/// (docs/develop/decisions/0022). So computed bytes must pass this check before they are stored.
///
/// A decoded replica needs one verifier for each data shard.
pub struct ShardVerifier {
    shard: ShardHandle,
    expected: Option<Vec<u8>>,
    hash: PayloadHasher,
}

impl ShardVerifier {
    pub fn new(description: &Description, index: ShardIndex) -> Self {
        Self {
            shard: ShardHandle::new(description.handle(), index),
            expected: description.payload_hash(index).map(<[u8]>::to_vec),
            hash: PayloadHasher::new(description.algorithm()),
        }
    }

    /// Takes the next bytes of the payload, without the header and without padding.
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    pub fn finish(self) -> Result<(), CodecError> {
        let matches = self.expected == Some(self.hash.finish());
        if matches { Ok(()) } else { Err(CodecError::BadHash { shard: self.shard }) }
    }
}
