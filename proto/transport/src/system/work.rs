//! Runs blocking work: on a pool of threads, or, in a simulation, directly on the calling thread.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gfs_types::{Error, Result};

#[derive(Clone, Default)]
pub enum Workers {
    /// Runs the work on tokio's threads for blocking calls.
    #[default]
    Threads,
    /// Runs the work on the calling thread, for simulations. Servers then also replace their own threads by
    /// tasks, which wait for the time that the simulated disk needs. The order of events depends on the
    /// runtime alone and can be repeated.
    Inline(Pace),
}

/// Returns how long a simulated disk takes for its next operation.
pub type Pace = Arc<dyn Fn() -> Duration + Send + Sync>;

impl Workers {
    /// Runs `work` and waits for its result. Fails with [`Error::Internal`] if `work` panicked.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        match self {
            Self::Threads => tokio::task::spawn_blocking(work).await.map_err(Error::internal),
            Self::Inline(_) => Ok(work()),
        }
    }

    /// Starts `work` without waiting for it.
    pub fn start(&self, work: impl FnOnce() + Send + 'static) {
        match self {
            Self::Threads => drop(tokio::task::spawn_blocking(work)),
            Self::Inline(_) => drop(tokio::spawn(async move { work() })),
        }
    }
}

impl fmt::Debug for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Threads => f.write_str("Threads"),
            Self::Inline(_) => f.write_str("Inline"),
        }
    }
}
