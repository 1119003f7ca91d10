//! Whole coded chunks in memory, for tests and fuzz targets.
#![allow(clippy::unwrap_used, reason = "tests and fuzz targets fail by panicking")]

use gfs_proto::coding::{Code, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion};
use gfs_proto::size::BLOCK_BYTES;

use super::{Coder, Describer, Description, HashAlgorithm, ShardVerifier, Source};
use crate::store::Content;

pub(crate) struct CodedChunk {
    pub(crate) description: Description,
    /// The payload of each shard.
    pub(crate) payloads: Vec<Vec<u8>>,
}

pub(super) fn content_of(bytes: &[u8]) -> Content {
    Content {
        length: bytes.len().try_into().unwrap(),
        block_crcs: bytes.chunks(BLOCK_BYTES as usize).map(crc32fast::hash).collect(),
        ..Content::default()
    }
}

impl CodedChunk {
    pub(crate) fn new(handle: ChunkHandle, version: ChunkVersion, code: Code, bytes: &[u8]) -> Self {
        Self::from_source(
            Source { handle, version, content: content_of(bytes) },
            code,
            HashAlgorithm::Xxh3,
            bytes,
        )
    }

    /// Panics unless the plain code and the library agree.
    pub(crate) fn from_source(source: Source, code: Code, algorithm: HashAlgorithm, bytes: &[u8]) -> Self {
        let slice = |range: std::ops::Range<u32>| &bytes[range.start as usize..range.end as usize];
        let mut describer = Describer::new(source, code, algorithm).unwrap();
        while let Some(ranges) = describer.next_stripe(2) {
            describer.add_stripe(&ranges.into_iter().map(slice).collect::<Vec<_>>()).unwrap();
        }
        let description = describer.finish().unwrap();
        let layout = description.layout();
        let data: Vec<&[u8]> = code.data_indexes().map(|index| slice(layout.chunk_range(index))).collect();
        let mut parity = vec![vec![0; layout.shard_bytes() as usize]; code.parity().into()];
        let mut targets: Vec<&mut [u8]> = parity.iter_mut().map(Vec::as_mut_slice).collect();
        Coder::encoder(code).unwrap().compute(&data, &mut targets).unwrap();
        let payloads: Vec<Vec<u8>> = data.into_iter().map(<[u8]>::to_vec).chain(parity).collect();
        for (index, payload) in code.indexes().zip(&payloads) {
            let mut verifier = ShardVerifier::new(&description, index);
            verifier.update(payload);
            assert_eq!((description.check_blocks(index, 0, payload), verifier.finish()), (Ok(()), Ok(())));
        }
        Self { description, payloads }
    }

    /// The shard as it is stored: header and payload.
    pub(crate) fn shard(&self, index: ShardIndex) -> Vec<u8> {
        [self.description.header(index).as_slice(), &self.payloads[usize::from(index)]].concat()
    }

    /// Panics unless these k shards give every shard.
    pub(super) fn assert_decodes_from(&self, sources: &[ShardIndex]) {
        let code = self.description.code();
        let inputs: Vec<&[u8]> =
            sources.iter().map(|index| &self.payloads[usize::from(*index)][..]).collect();
        for (target, expected) in code.indexes().zip(&self.payloads) {
            let mut computed = vec![0xff; expected.len()];
            Coder::new(code, sources, &[target]).unwrap().compute(&inputs, &mut [&mut computed[..]]).unwrap();
            assert!(computed == *expected, "{code}: shard {target} from {sources:?}");
        }
    }
}
