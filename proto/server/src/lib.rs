//! What the servers of gfs share and clients don't need: certificates, the access check, the call log, monitoring
//! endpoints and the service `Process`.
//!
//! Log lines have a `LOG_TARGET` below `gfs_proto`: operators name that in `RUST_LOG` and in `gfs log`.

pub mod access;
pub mod batches;
pub mod call_log;
pub mod front_page;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod heartbeat_link;
pub mod monitor;
pub mod process;
pub mod rotating_files;
pub mod tasks;
