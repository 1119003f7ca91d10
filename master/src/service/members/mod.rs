//! Calls of the cluster's own servers: chunkservers and other masters.
//!
//! May use: `admin`, `audit`, `connections`, `messages`.

pub(crate) mod data_directories;
pub(crate) mod heartbeats;
pub(crate) mod peer;
pub(crate) mod report_admission;
pub(crate) mod siblings;
