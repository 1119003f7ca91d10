//! Replicas and disks: repair, rebalancing, drains and bit rot.

pub(crate) mod balance;
pub(crate) mod bit_rot;
pub(crate) mod copied_directories;
pub(crate) mod disks;
pub(crate) mod drains;
pub(crate) mod fsck;
pub(crate) mod healing;
pub(crate) mod stops;
