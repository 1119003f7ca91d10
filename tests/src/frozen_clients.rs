//! Clients of the SDK that stop for good at the moment when a call returns, as if their machine were lost.

use anyhow::{Result, anyhow};
use gfs_client::fs::Gfs;

use crate::cluster::Cluster;

impl Cluster {
    /// Makes calls with a new client. Afterwards none of the client's tasks runs again, and what the calls return is never dropped.
    ///
    /// # Errors
    /// The client can't connect, or the calls have panicked.
    pub fn call_and_freeze<T>(&self, calls: impl AsyncFnOnce(&Gfs) -> T + Send) -> Result<()> {
        let (masters, environment) = (self.masters(), self.environment()?);
        let client = move || {
            // Its tasks run only within `block_on`.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let fs = runtime.block_on(async { Gfs::connect(&masters).environment(&environment).await })?;
            std::mem::forget((runtime.block_on(calls(&fs)), fs, runtime));
            Ok(())
        };
        std::thread::scope(|scope| scope.spawn(client).join())
            .map_err(|_| anyhow!("the client has panicked"))?
    }
}
