//! The commands with which operators inspect and change a running cluster.
//!
//! May use: `access`, `locks`, `transfer`.

pub(crate) mod chunks;
pub(crate) mod chunkservers;
mod coding_totals;
pub(crate) mod column_widths;
pub(crate) mod compare;
pub(crate) mod df;
pub(crate) mod disks;
pub(crate) mod fsck;
pub(crate) mod health_checks;
pub(crate) mod masters;
pub(crate) mod settings;
mod space_usage;
pub(crate) mod status;
pub(crate) mod volumes;
