//! What all parts of the leader work with: the log, the soft state and the calls to chunkservers.
//!
//! May use: nothing beside it.

pub(crate) mod chunkserver_calls;
pub(crate) mod cluster_version;
pub(crate) mod context;
pub(crate) mod errors;
pub(crate) mod grpc_orders;
pub(crate) mod interfaces;
pub(crate) mod single_flight;
