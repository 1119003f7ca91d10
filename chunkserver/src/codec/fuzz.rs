//! Fuzz targets of the codec (`fuzz/src/lib.rs` explains how they run).

use gfs_fuzz::Dice;
use gfs_proto::coding::{Code, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::size::BLOCK_BYTES;

use super::samples::CodedChunk;
use super::{Description, ShardHeader};

/// Parses arbitrary bytes as a header and as a description. What is accepted must describe shards that the store takes.
pub(crate) fn shard_header(data: &[u8]) {
    let from_header = ShardHeader::decode(data).map(|header| header.description);
    for description in [from_header, Description::decode(data)].into_iter().flatten() {
        for index in description.code().indexes() {
            let (header, content) = (description.header(index), description.shard_content(index));
            assert_eq!(content.block_crcs.len(), content.length.div_ceil(BLOCK_BYTES) as usize);
            assert_eq!(ShardHeader::length(&header), Ok(description.header_bytes()));
            assert_eq!(
                ShardHeader::decode(&header),
                Ok(ShardHeader { index, description: description.clone() })
            );
        }
    }
}

/// Codes arbitrary bytes with both implementations, and decodes them from any k shards in any order.
pub(crate) fn shard_coding(data: &[u8]) {
    let mut dice = Dice::new(data);
    let Some(code) = Code::from_raw(dice.byte().into()) else { return };
    let mut unused: Vec<ShardIndex> = code.indexes().collect();
    let sources: Vec<ShardIndex> =
        code.data_indexes().map(|_| unused.remove(dice.index(unused.len()))).collect();
    let length = dice.index(4) * BLOCK_BYTES as usize + dice.index(BLOCK_BYTES as usize) + 1;
    let bytes: Vec<u8> = data.iter().copied().cycle().take(length).collect();
    let chunk = CodedChunk::new(ChunkHandle::from_raw(7), ChunkVersion::from_raw(3), code, &bytes);
    chunk.assert_decodes_from(&sources);
    assert_eq!(ShardHeader::decode(&chunk.shard(sources[0])).map(|header| header.index), Ok(sources[0]));
}
