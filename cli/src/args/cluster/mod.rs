//! The arguments of the commands in `cmd/cluster/`.
//!
//! May use: nothing beside it.

pub(crate) mod chunkservers;
pub(crate) mod fsck;
pub(crate) mod masters;
