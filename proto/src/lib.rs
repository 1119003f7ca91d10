//! Types and protocols that all other crates share: ids, paths, sizes, time, errors, data frames and protobuf
//! messages. Contains no server code.

pub mod access;
mod buffer;
pub mod call_log;
mod credential;
pub mod error;
pub mod fault;
pub mod files;
pub mod frame;
pub mod front_page;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod id;
pub mod leader;
pub mod limits;
pub mod link;
pub mod lock_ranges;
pub mod locks;
mod method;
pub mod monitor;
pub mod net;
pub mod outcome;
pub mod overview;
pub mod page_cache;
pub mod path;
pub mod pattern;
pub mod process;
pub mod random;
pub mod retry;
pub mod rotating_files;
pub mod size;
pub mod task;
pub mod text;
pub mod time;
pub mod trail;
pub mod versions;
pub mod volume;
pub mod work;

/// Makes an `async fn` return its future in a box, so that its body is compiled once, in its own crate. The body of a plain
/// `async fn` is compiled again in every crate that awaits it, with that crate's level of optimisation. Functions that send a
/// request have this attribute, and so have those that run a server.
pub use async_recursion::async_recursion as boxed;
pub use error::{Error, Result, Retry};

/// The generated messages and services of `proto/*.proto`.
#[allow(
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    clippy::nursery,
    reason = "generated code"
)]
pub mod pb {
    tonic::include_proto!("gfs.v1");
}

/// A process's access to the outside world. Tests and the simulation replace it.
///
/// Storage is not in here: masters have their own interface to RocksDB, and chunkservers use [`files::Files`].
#[derive(Clone)]
pub struct Environment {
    pub net: std::sync::Arc<dyn net::Net>,
    pub clock: std::sync::Arc<dyn time::Clock>,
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
