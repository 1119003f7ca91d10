//! The arguments of the commands in `cmd/cluster/`.
//!
//! May use: `common_flags`, `layers`.

pub(crate) mod chunkservers;
pub(crate) mod disks;
pub(crate) mod fsck;
pub(crate) mod masters;
pub(crate) mod status_and_set;
