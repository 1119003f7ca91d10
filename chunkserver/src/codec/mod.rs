//! The arithmetic and the formats of erasure coding. Pure: it uses no disk, network or clock.
//!
//! The code is Reed-Solomon over GF(2^8), with the polynomial 0x11d and the Cauchy matrix of ISA-L. It is implemented
//! twice (docs/develop/decisions/0098). [`Describer`] computes the checksums and hashes of all shards with plain code.
//! [`Coder`] computes their bytes with a library, and these must match the [`Description`].
//!
//! A *stripe* is the same range of the payloads of several shards.
//!
//! May use: `store`.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod coder;
mod describer;
mod description;
mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod hash;
mod header;
mod plain;
#[cfg(any(test, fuzzing))]
pub(crate) mod samples;
#[cfg(test)]
mod tests;
mod verifier;

pub use coder::Coder;
pub use describer::Describer;
pub use description::{Description, Source};
pub use error::CodecError;
pub use hash::HashAlgorithm;
pub use header::ShardHeader;
pub use verifier::ShardVerifier;
