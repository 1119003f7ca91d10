//! One name for the three crates that the programs of gfs share. This crate only re-exports them:
//!
//! - [`gfs_types`] (`types/`): ids, errors, paths, messages and data frames.
//! - [`gfs_transport`] (`transport/`): the network, TLS, links, calls to the leader, and tracing.
//! - [`gfs_server_support`] (`server/`): the access check, the call log and monitoring.
//!
//! The SDK depends on the first two only.

#[cfg(fuzzing)]
pub use gfs_server_support::fuzz;
pub use gfs_server_support::{call_log, front_page, monitor, rotating_files};
pub use gfs_transport::{
    Environment, boxed, fault, files, leader, link, net, outcome, page_cache, random, retry, task, trail,
    work,
};
pub use gfs_types::locks::ranges as lock_ranges;
pub use gfs_types::{
    Error, Result, Retry, error, frame, id, limits, locks, overview, path, pattern, pb, size, text, time,
    versions, volume,
};

/// Authentication and authorization.
pub mod access {
    pub use gfs_server_support::access::*;
    pub use gfs_transport::tls::{TokenNet, crypto_provider, is_handshake_of_a_server, token_net};
    pub use gfs_types::access::*;

    /// Signs and verifies certificates.
    pub mod certificate {
        pub use gfs_server_support::access::certificate::*;
        pub use gfs_transport::tls::chain::*;
    }
}

/// The service `Process` of masters and chunkservers.
pub mod process {
    pub use gfs_server_support::process::*;
    pub use gfs_types::limits::RELAY_PATIENCE;
}
