//! Tests of repair and of moves of replicas.

pub(crate) mod bulk_grants;
pub(crate) mod drain;
pub(crate) mod fsck_accept;
pub(crate) mod lost_chunks;
pub(crate) mod lost_replicas;
pub(crate) mod missing_count;
pub(crate) mod priorities;
pub(crate) mod rebalance;
pub(crate) mod relatives;
pub(crate) mod shards;
pub(crate) mod slow_members;
