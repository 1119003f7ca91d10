//! Computes the description of a chunk from its bytes, stripe by stripe, with one block of memory.

use std::ops::Range;

use gfs_proto::coding::{Code, Layout, ShardHandle};
use gfs_proto::size::BLOCK_BYTES;

use super::description::{Description, Source, check_crcs, data_crcs};
use super::error::CodecError;
use super::hash::{HashAlgorithm, PayloadHasher};
use super::plain;

/// Read the ranges of [`Self::next_stripe`] and pass them to [`Self::add_stripe`], until there are no more.
pub struct Describer {
    source: Source,
    layout: Layout,
    /// How many blocks of each shard have been added.
    blocks_done: u32,
    algorithm: HashAlgorithm,
    data_hashes: Vec<PayloadHasher>,
    parity: Vec<ParityShard>,
    parity_block: Vec<u8>,
}

struct ParityShard {
    factors: Vec<u8>,
    crcs: Vec<u32>,
    hash: PayloadHasher,
}

impl Describer {
    /// Fails with [`CodecError::NotCodable`].
    pub fn new(source: Source, code: Code, algorithm: HashAlgorithm) -> Result<Self, CodecError> {
        source.check()?;
        let parity_shard = |index| ParityShard {
            factors: plain::factors(code, index),
            crcs: Vec::new(),
            hash: PayloadHasher::new(algorithm),
        };
        Ok(Self {
            layout: Layout::new(code, source.content.length),
            source,
            blocks_done: 0,
            algorithm,
            data_hashes: vec![PayloadHasher::new(algorithm); code.data().into()],
            parity: code.parity_indexes().map(parity_shard).collect(),
            parity_block: vec![0; BLOCK_BYTES as usize],
        })
    }

    /// The next range of the chunk for each data shard, of at most `blocks` blocks. Some ranges can be empty.
    pub fn next_stripe(&self, blocks: u32) -> Option<Vec<Range<u32>>> {
        let blocks = blocks.min(self.layout.shard_blocks() - self.blocks_done);
        let ranges = self.layout.code().data_indexes().map(|index| {
            let shard = self.layout.chunk_range(index);
            let border = |block: u32| shard.end.min(shard.start + block * BLOCK_BYTES);
            border(self.blocks_done)..border(self.blocks_done + blocks)
        });
        (blocks > 0).then(|| ranges.collect())
    }

    /// Takes the bytes of the ranges of [`Self::next_stripe`], and checks them against the checksums of the source.
    pub fn add_stripe(&mut self, data: &[&[u8]]) -> Result<(), CodecError> {
        let first_length = data.first().and_then(|bytes| u32::try_from(bytes.len()).ok());
        let blocks = first_length.unwrap_or(0).div_ceil(BLOCK_BYTES);
        let ranges = self.next_stripe(blocks).ok_or(CodecError::WrongShards)?;
        if !ranges.iter().map(ExactSizeIterator::len).eq(data.iter().map(|bytes| bytes.len())) {
            return Err(CodecError::WrongShards);
        }
        let code = self.layout.code();
        for (index, bytes) in code.data_indexes().zip(data) {
            let crcs = data_crcs(&self.source.content, code, index);
            check_crcs(ShardHandle::new(self.source.handle, index), crcs, self.blocks_done, bytes)?;
        }
        self.data_hashes.iter_mut().zip(data).for_each(|(hash, bytes)| hash.update(bytes));
        for start in (0..blocks).map(|block| (block * BLOCK_BYTES) as usize) {
            let rest: Vec<&[u8]> = data.iter().map(|bytes| bytes.get(start..).unwrap_or_default()).collect();
            for shard in &mut self.parity {
                plain::compute_parity(&shard.factors, &rest, &mut self.parity_block);
                shard.crcs.push(crc32fast::hash(&self.parity_block));
                shard.hash.update(&self.parity_block);
            }
        }
        self.blocks_done += blocks;
        Ok(())
    }

    /// Fails if stripes are missing.
    pub fn finish(self) -> Result<Description, CodecError> {
        if self.blocks_done < self.layout.shard_blocks() {
            return Err(CodecError::WrongShards);
        }
        let (crcs, parity_hashes): (Vec<_>, Vec<_>) =
            self.parity.into_iter().map(|shard| (shard.crcs, shard.hash)).unzip();
        let hashes = self.data_hashes.into_iter().chain(parity_hashes).flat_map(PayloadHasher::finish);
        Ok(Description::new(self.source, self.layout.code(), crcs, self.algorithm, hashes.collect()))
    }
}
