//! Masters and chunkservers fail, restart and are replaced, and the cluster goes on.

pub(crate) mod failover;
pub(crate) mod kills_under_load;
pub(crate) mod maintenance;
pub(crate) mod masters;
pub(crate) mod reboots;
pub(crate) mod restarts;
pub(crate) mod self_checks;
pub(crate) mod simulation;
