//! How the processes of gfs reach each other: the network, TLS, calls to the leader, links to chunkservers, retries
//! and tracing. Clients and servers both use it.
//!
//! Log lines have a `LOG_TARGET` below `gfs_proto`: operators name that in `RUST_LOG` and in `gfs log`.

pub mod fault;
pub mod leader;
pub mod link;
pub mod net;
pub mod outcome;
pub mod retry;
mod simulated;
mod system;
pub mod tls;
pub mod trace;

/// Functions that send a request have this attribute, and so have those that run a server, and services.
pub use gfs_macros::boxed;
pub use system::{files, memory, page_cache, random, task, work};

/// A process's access to the outside world. Tests and the simulation replace it.
///
/// Storage is not in here: masters have their own interface to RocksDB, and chunkservers use [`files::Files`].
#[derive(Clone)]
pub struct Environment {
    pub net: std::sync::Arc<dyn net::Net>,
    pub clock: std::sync::Arc<dyn gfs_types::time::Clock>,
    pub random: std::sync::Arc<dyn random::Random>,
    pub workers: work::Workers,
}

impl Environment {
    /// The real network, clock, randomness and threads of this machine.
    pub fn real() -> Self {
        Self {
            net: std::sync::Arc::new(net::TcpNet),
            clock: fault::clock(),
            random: std::sync::Arc::new(random::SystemRandom),
            workers: work::Workers::Threads,
        }
    }
}

impl std::fmt::Debug for Environment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Environment")
    }
}
