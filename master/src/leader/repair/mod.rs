//! Gives each chunk the wanted number of current replicas, on the right servers.
//!
//! May use: `files`, `grants`, `leases`, `shared`.

pub(crate) mod explain;
pub(crate) mod fsck_accept;
pub(crate) mod lost_chunks;
mod prefetch;
pub(crate) mod priorities;
pub(crate) mod rebalance;
mod relatives;
pub(crate) mod repairer;
pub(crate) mod restored_replicas;
mod shards;
pub(crate) mod slow_members;
