//! Calls of operators.
//!
//! May use: `audit`, `messages`.

pub(crate) mod access;
pub(crate) mod checks;
pub(crate) mod coding_estimate;
pub(crate) mod diagnosis;
pub(crate) mod disks;
pub(crate) mod explain;
pub(crate) mod fsck;
pub(crate) mod fsck_scan;
pub(crate) mod masters;
pub(crate) mod overview;
pub(crate) mod secure_and_rotate;
pub(crate) mod servers;
mod space;
pub(crate) mod status;
