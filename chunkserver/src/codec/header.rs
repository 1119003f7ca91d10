//! The format of a shard: a header of whole blocks, and then the payload. Numbers are little-endian.
//!
//! ```text
//! "gfsshard" | format u32 | index u32 | length of the description u32 | its SHA-256
//! description | zeros up to the end of the block
//! ```
//!
//! The checksums of the store cover the header like any other block.

use bytes::{Buf, BufMut};
use gfs_proto::coding::{DescriptionHash, ShardIndex};
use gfs_proto::size::BLOCK_BYTES;

use super::description::{DESCRIPTION_BYTES_MAX, Description};
use super::error::CodecError;
use crate::store::Content;

const MAGIC: &[u8] = b"gfsshard";
const FORMAT: u32 = 1;
/// Length of the fields before the description.
const PREFIX_BYTES: u32 = 52;

/// A header that was read from a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardHeader {
    pub index: ShardIndex,
    pub description: Description,
}

impl ShardHeader {
    /// The length of the whole header, given its first block.
    pub fn length(first_block: &[u8]) -> Result<u32, CodecError> {
        Prefix::decode(first_block).map(|prefix| padded_length(prefix.description_bytes))
    }

    /// Reads the header at the start of `shard`. The caller must compare the handle and the index with those under
    /// which the shard is stored.
    pub fn decode(shard: &[u8]) -> Result<Self, CodecError> {
        let Prefix { index, description_bytes, hash } = Prefix::decode(shard)?;
        let encoded = shard.get(PREFIX_BYTES as usize..(PREFIX_BYTES + description_bytes) as usize);
        let description = Description::decode(encoded.ok_or(CodecError::BadHeader)?)?;
        if description.hash() != hash || !description.code().contains(index) {
            return Err(CodecError::BadHeader);
        }
        Ok(Self { index, description })
    }
}

impl Description {
    /// The offset of the payload in each shard: a multiple of the block size.
    pub fn header_bytes(&self) -> u32 {
        padded_length(self.encoded_bytes())
    }

    /// The first [`Self::header_bytes`] bytes of a shard.
    pub fn header(&self, index: ShardIndex) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.header_bytes() as usize);
        out.put_slice(MAGIC);
        out.put_u32_le(FORMAT);
        out.put_u32_le(index.into());
        out.put_u32_le(self.encoded_bytes());
        out.put_slice(&self.hash().bytes());
        out.put_slice(self.encoded());
        out.resize(self.header_bytes() as usize, 0);
        out
    }

    /// What the store adopts for a shard: the length and the checksums of header and payload. It is sealed, and has no
    /// request ids.
    pub fn shard_content(&self, index: ShardIndex) -> Content {
        let mut block_crcs: Vec<u32> =
            self.header(index).chunks(BLOCK_BYTES as usize).map(crc32fast::hash).collect();
        block_crcs.extend_from_slice(self.payload_crcs(index));
        let length = self.header_bytes() + self.layout().payload_length(index);
        Content { length, block_crcs, sealed: true, ..Content::default() }
    }

    fn encoded_bytes(&self) -> u32 {
        u32::try_from(self.encoded().len()).unwrap_or(DESCRIPTION_BYTES_MAX)
    }
}

fn padded_length(description_bytes: u32) -> u32 {
    (PREFIX_BYTES + description_bytes).next_multiple_of(BLOCK_BYTES)
}

struct Prefix {
    index: ShardIndex,
    description_bytes: u32,
    hash: DescriptionHash,
}

impl Prefix {
    fn decode(shard: &[u8]) -> Result<Self, CodecError> {
        let fields = shard.get(..PREFIX_BYTES as usize).and_then(|prefix| prefix.strip_prefix(MAGIC));
        let mut fields = fields.ok_or(CodecError::BadHeader)?;
        let format = fields.get_u32_le();
        if format != FORMAT {
            return Err(CodecError::UnknownFormat(format));
        }
        match (ShardIndex::new(fields.get_u32_le()), fields.get_u32_le(), DescriptionHash::from_slice(fields))
        {
            (Some(index), description_bytes @ ..=DESCRIPTION_BYTES_MAX, Some(hash)) => {
                Ok(Self { index, description_bytes, hash })
            }
            _ => Err(CodecError::BadHeader),
        }
    }
}
