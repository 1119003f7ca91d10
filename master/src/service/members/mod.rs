//! Calls of the cluster's own servers: chunkservers and other masters.
//!
//! May use: `audit`, `chunk_tokens`, `connections`, `context`, `locks`, `messages`, `volumes`.

pub(crate) mod data_directories;
pub(crate) mod heartbeats;
pub(crate) mod peer;
mod report_admission;
mod siblings;
