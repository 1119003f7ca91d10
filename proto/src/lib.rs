//! One name for the three crates that the programs of gfs share. This crate only re-exports them:
//!
//! - [`gfs_types`] (`types/`): ids, errors, paths, messages and data frames.
//! - [`gfs_transport`] (`transport/`): the network, TLS, links, calls to the leader, and tracing.
//! - [`gfs_server_support`] (`server/`): the access check, the call log and monitoring.
//!
//! The SDK depends on the first two only. Some items have a second name here, so that code that uses it keeps
//! compiling.

#[cfg(fuzzing)]
pub use gfs_server_support::fuzz;
pub use gfs_server_support::{batches, call_log, front_page, heartbeat_link, monitor, rotating_files, tasks};
pub use gfs_transport::{
    Environment, boxed, fault, files, link, memory, net, outcome, page_cache, random, retry, task, trace,
    work,
};
pub use gfs_types::locks::ranges as lock_ranges;
pub use gfs_types::{
    Error, Result, Retry, blocks, buffer, cache, coding, disk, error, frame, id, limits, locks, method,
    overview, pacing, path, pattern, pb, size, standby, text, time, versions, volume,
};

/// Authentication and authorization.
pub mod access {
    pub use gfs_server_support::access::ChunkTokenCheck as PassCheck;
    pub use gfs_server_support::access::*;
    pub use gfs_transport::tls::{
        TokenNet, crypto_provider, is_handshake_of_a_server, same_machine, token_net,
    };
    pub use gfs_types::access::*;
    pub use gfs_types::access::{secured_error as closed_error, server_chunk_token_key as server_pass_key};

    /// Other names for [`chunk_token`] and its types.
    pub mod pass {
        pub use gfs_types::access::chunk_token::*;
        pub use gfs_types::access::chunk_token::{
            ChunkToken as Pass, ChunkTokenChecker as PassChecker, ChunkTokenIssuer as PassIssuer,
            ChunkTokens as Passes,
        };
    }

    /// Signs and verifies certificates.
    pub mod certificate {
        pub use gfs_server_support::access::certificate::CertificateAuthority as Authority;
        pub use gfs_server_support::access::certificate::*;
        pub use gfs_transport::tls::chain::*;
    }
}

/// The service `Process` of masters and chunkservers.
pub mod process {
    pub use gfs_server_support::process::*;
    pub use gfs_types::limits::RELAY_TIMEOUT as RELAY_PATIENCE;
}

/// Calls to the leader of the masters.
pub mod leader {
    pub use gfs_transport::leader::NEXT_LEADER_TIMEOUT as NEXT_LEADER_PATIENCE;
    pub use gfs_transport::leader::*;
}

/// Other names for [`trace`] and its items.
pub mod trail {
    pub use gfs_transport::trace::*;
    pub use gfs_transport::trace::{
        SPANS_TOLD_MAX as NOTES_TOLD_MAX, SpanStore as Notebook, TRACES_ASKED_MAX as TRAILS_ASKED_MAX,
        TraceId as TrailId, TracedChannel as TrailedChannel, answer_with_span as answer_with_note,
    };
}
