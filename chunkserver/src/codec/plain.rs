//! The definition of the code, without tables or a library. Stored shards depend on it, so it can never change.

use gfs_proto::coding::{Code, ShardIndex};

/// The polynomial 0x11d without its highest term.
const POLYNOMIAL: u8 = 0x1d;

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
/// This is [`product`] for whole slices, which the compiler turns into vector instructions.
pub(super) fn compute_parity(factors: &[u8], data: &[&[u8]], parity: &mut [u8]) {
    parity.fill(0);
    for bit in (0..8).rev() {
        parity.iter_mut().for_each(|sum| *sum = double(*sum));
        for (_, bytes) in factors.iter().zip(data).filter(|(factor, _)| **factor >> bit & 1 == 1) {
            parity.iter_mut().zip(*bytes).for_each(|(sum, byte)| *sum ^= byte);
        }
    }
}
