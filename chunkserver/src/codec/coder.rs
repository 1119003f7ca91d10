//! Computes shards from any k others, with vector instructions. Only this file uses the library.

use std::borrow::Cow;

use gfs_proto::coding::{Code, ShardIndex};
use gfs_proto::size::BLOCK_BYTES;
use rusty_erasure::{Matrix, MatrixError};

use super::error::CodecError;

/// Computes some shards, the targets, from k others, the sources. Encoding and decoding differ only in these indexes.
pub struct Coder(rusty_erasure::Coder);

impl Coder {
    /// Needs exactly k different sources and at least one target, each in any order. Takes microseconds.
    pub fn new(code: Code, sources: &[ShardIndex], targets: &[ShardIndex]) -> Result<Self, CodecError> {
        let coder = matrix(code, sources, targets).and_then(rusty_erasure::coder);
        coder.map(Self).map_err(|_| CodecError::WrongShards)
    }

    /// Computes all parity shards from the data shards.
    pub fn encoder(code: Code) -> Result<Self, CodecError> {
        let indexes: Vec<ShardIndex> = code.indexes().collect();
        let (data, parity) = indexes.split_at(code.data().into());
        Self::new(code, data, parity)
    }

    /// The name of the instruction set that was chosen for this processor.
    pub fn instruction_set(&self) -> &'static str {
        self.0.kernels().name
    }

    /// Computes one stripe. The slices are in the order of the indexes given to [`Self::new`], and all begin at the
    /// same offset of their payloads. The targets must be equally long. A source may be longer than they are, or
    /// shorter if its payload ends there.
    ///
    /// Wrong sources give wrong bytes without an error, so check the result against the description.
    pub fn compute(&self, sources: &[&[u8]], targets: &mut [&mut [u8]]) -> Result<(), CodecError> {
        let length = targets.first().ok_or(CodecError::WrongShards)?.len();
        if targets.iter().any(|target| target.len() != length) {
            return Err(CodecError::WrongShards);
        }
        // One block at a time, so that padding takes little memory.
        for start in (0..length).step_by(BLOCK_BYTES as usize) {
            let end = length.min(start + BLOCK_BYTES as usize);
            let blocks: Vec<Cow<'_, [u8]>> = sources
                .iter()
                .map(|source| padded(source.get(start..).unwrap_or_default(), end - start))
                .collect();
            let inputs: Vec<&[u8]> = blocks.iter().map(|block| &**block).collect();
            let mut outputs: Vec<&mut [u8]> =
                targets.iter_mut().map(|target| &mut target[start..end]).collect();
            self.0.encode(&inputs, &mut outputs).map_err(|_| CodecError::WrongShards)?;
        }
        Ok(())
    }
}

/// The matrix of a code whose data shards are the sources, and whose parity shards are the targets.
fn matrix(code: Code, sources: &[ShardIndex], targets: &[ShardIndex]) -> Result<Matrix, MatrixError> {
    let cauchy = Matrix::cauchy(code.data().into(), code.parity().into())?;
    let rows: Vec<usize> = sources.iter().chain(targets).map(|index| usize::from(*index)).collect();
    let data_from_sources = cauchy.select_rows(&rows[..sources.len()])?.invert()?;
    cauchy.select_rows(&rows)?.multiply(&data_from_sources)
}

/// The first `length` bytes, with zeros for those that are missing.
fn padded(bytes: &[u8], length: usize) -> Cow<'_, [u8]> {
    if let Some(start) = bytes.get(..length) {
        return Cow::Borrowed(start);
    }
    let mut copy = vec![0; length];
    copy[..bytes.len()].copy_from_slice(bytes);
    Cow::Owned(copy)
}
