//! Starts a master again within its process after a disk error that may pass (docs/develop/decisions/0074).

use std::path::Path;
use std::time::Duration;

use gfs_proto::net::Listener;
use gfs_proto::{Environment, Error, Result};
use gfs_raft::{NodeFailure, StoreFailure, identity};
use tokio_util::sync::CancellationToken;

/// Pause before each attempt. The port is closed meanwhile, so that callers turn to the other masters at once.
const PAUSE: Duration = Duration::from_secs(1);
/// The error is logged once for this many failed attempts.
const ATTEMPTS_PER_REMINDER: u64 = 30;

/// How one run of a master has ended.
pub(crate) struct Ended {
    pub(crate) result: Result<(), NodeFailure>,
    /// Whether the master had opened its stores.
    pub(crate) has_started: bool,
}

/// Calls `run_once` until it ends for another reason than a disk error that may pass. If the very first start fails, it
/// fails, too: somebody waits for the result.
pub(crate) async fn run_and_reopen<F: Future<Output = Ended>>(
    dir: &Path,
    listener: Box<dyn Listener>,
    environment: &Environment,
    stop: &CancellationToken,
    run_once: impl Fn(Box<dyn Listener>) -> F,
) -> Result<()> {
    let address = listener.local_address().map_err(Error::unavailable)?.to_string();
    let mut ended = run_once(listener).await;
    if !ended.has_started {
        return ended.result.map_err(|failure| failure.error);
    }
    let mut failed_attempts = 0;
    loop {
        let Err(NodeFailure { error, kind }) = ended.result else { return Ok(()) };
        match (kind, ended.has_started) {
            (StoreFailure::Access, true) => {
                failed_attempts = 0;
                tracing::warn!(%error, "closed the log and the state after a disk error: opening them again");
            }
            // A start also fails while calls of the last run hold the directory, or while its disk is not mounted.
            (StoreFailure::Access | StoreFailure::Other, false) => {
                failed_attempts += 1;
                if failed_attempts % ATTEMPTS_PER_REMINDER == 1 {
                    tracing::error!(%error, "can't open the log and the state yet: trying again every second");
                }
            }
            (StoreFailure::Write | StoreFailure::Damage, _) | (StoreFailure::Other, true) => {
                return Err(error);
            }
        }
        if stop.run_until_cancelled(tokio::time::sleep(PAUSE)).await.is_none() {
            return Ok(());
        }
        ended = match listen_again(dir, &address, environment).await {
            Ok(listener) => run_once(listener).await,
            Err(error) => Ended { result: Err(error.into()), has_started: false },
        };
    }
}

async fn listen_again(dir: &Path, address: &str, environment: &Environment) -> Result<Box<dyn Listener>> {
    let owned = dir.to_owned();
    // A start in an empty mount point would create a new cluster, or join as a new member.
    if !environment.workers.run(move || identity::read_started_flag(&owned)).await?? {
        return Err(identity::directory_error(dir, "its files are gone: mount its disk again"));
    }
    let listening = environment.net.listen(address).await;
    listening.map_err(|error| Error::unavailable(format!("can't listen on {address}: {error}")))
}
