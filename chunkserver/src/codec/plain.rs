//! The definition of the code, without tables or a library. Stored shards depend on it, so it can never change.

use gfs_proto::coding::{Code, ShardIndex};

/// The polynomial 0x11d without its highest term.
const POLYNOMIAL: u8 = 0x1d;
/// Parity is computed in pieces that stay in the processor's first cache.
const TILE_BYTES: usize = 4096;

fn double(value: u8) -> u8 {
    (value << 1) ^ if value < 0x80 { 0 } else { POLYNOMIAL }
}

fn product(left: u8, right: u8) -> u8 {
    (0..8).rev().fold(0, |sum, bit| double(sum) ^ if right >> bit & 1 == 1 { left } else { 0 })
}

/// Every value but 0 has a 255th power of 1, so its 254th power is its inverse.
fn inverse(value: u8) -> u8 {
    (0..254).fold(1, |power, _| product(power, value))
}

/// The row of the Cauchy matrix for a parity shard: a factor for each data shard.
pub(super) fn factors(code: Code, parity: ShardIndex) -> Vec<u8> {
    code.data_indexes().map(|data| inverse(parity.raw() ^ data.raw())).collect()
}

/// Sets `parity` to the sum of the slices of `data`, each multiplied by its factor. Missing bytes count as zeros.
///
/// This is [`product`] for eight bytes at a time, which is quick even in a build without vector instructions.
pub(super) fn compute_parity(factors: &[u8], data: &[&[u8]], parity: &mut [u8]) {
    for (start, tile) in (0..).step_by(TILE_BYTES).zip(parity.chunks_mut(TILE_BYTES)) {
        tile.fill(0);
        for bit in (0..8).rev() {
            let (words, rest) = tile.as_chunks_mut();
            for sum in words {
                *sum = double_each(u64::from_le_bytes(*sum)).to_le_bytes();
            }
            rest.iter_mut().for_each(|sum| *sum = double(*sum));
            for (_, bytes) in factors.iter().zip(data).filter(|(factor, _)| **factor >> bit & 1 == 1) {
                add(tile, bytes.get(start..).unwrap_or_default());
            }
        }
    }
}

/// [`double`] for each byte of a word.
fn double_each(word: u64) -> u64 {
    let high_bits = word & u64::from_le_bytes([0x80; 8]);
    // 0x7f in each byte that overflows.
    let overflowing = high_bits - (high_bits >> 7);
    ((word ^ high_bits) << 1) ^ (overflowing & u64::from_le_bytes([POLYNOMIAL; 8]))
}

fn add(sums: &mut [u8], bytes: &[u8]) {
    let length = sums.len().min(bytes.len());
    let ((sum_words, last_sums), (words, last_bytes)) =
        (sums[..length].as_chunks_mut(), bytes[..length].as_chunks());
    for (sum, word) in sum_words.iter_mut().zip(words) {
        *sum = (u64::from_le_bytes(*sum) ^ u64::from_le_bytes(*word)).to_le_bytes();
    }
    last_sums.iter_mut().zip(last_bytes).for_each(|(sum, byte)| *sum ^= byte);
}
