//! One chunk at a time: where it is, who has its lease, and the requests to its chunkservers, with their retries.
//!
//! May use: `values`, `state`.

pub(crate) mod chunk_tokens;
pub(crate) mod hedging;
pub(crate) mod leases;
pub(crate) mod mutations;
pub(crate) mod read_failover;
pub(crate) mod renewals;
pub(crate) mod replica_order;
