//! Tests that bring their own faults and checks: bit rot, disk errors, fail points, power cuts, restored masters and the soak test.
//!
//! May use: `all_files`, `cold_files`, `check`, `history`, `hosts`, `interfaces`, `measure`, `nemesis`, `runs`, `workload`.

pub(crate) mod bit_rot;
pub(crate) mod disk_errors;
pub(crate) mod fail_point_sweep;
pub(crate) mod lost_masters;
pub(crate) mod power_cuts;
pub(crate) mod restore;
pub(crate) mod shard_rot;
pub(crate) mod soak;
