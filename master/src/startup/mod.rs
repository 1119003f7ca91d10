//! What a master settles before it starts: its settings, the size of its cache, and whether it may create a cluster.
//!
//! May use: nothing beside it.

pub(crate) mod config;
pub(crate) mod existing_cluster;
pub(crate) mod scale;
