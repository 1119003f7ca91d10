//! Carries out the requests of clients, primaries and the leader. Each locks its chunk, asks `replica` what is
//! allowed, and calls `store`.
//!
//! May use: `codec`, `data`, `replica`, `state`, `store`.

pub(crate) mod block_sources;
pub(crate) mod bulk_grants;
pub(crate) mod coded_read;
pub(crate) mod data_handler;
pub(crate) mod disks;
pub(crate) mod draft;
pub(crate) mod garbage;
pub(crate) mod grant;
pub(crate) mod grpc_service;
mod outline;
pub(crate) mod prefetch;
pub(crate) mod read;
pub(crate) mod reconcile;
pub(crate) mod shards;
pub(crate) mod trace;
pub(crate) mod waiting_read;
pub(crate) mod write;
