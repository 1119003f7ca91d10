//! A *poisoned* store: after its first disk error, it refuses all further work, and the node stops (trap T32).
//! After an error that may pass, the process starts a new node (`reopen.rs`).

use std::io;
use std::sync::OnceLock;

use tokio::sync::watch;

use super::failure::StoreFailure;

const LOG_TARGET: &str = "gfs_master::raft::storage::poison";

struct PanicGuard<'a>(&'a Poison);

impl Drop for PanicGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.record_failure("a thread panicked");
        }
    }
}

/// The first failure of a store, if there was one.
#[derive(Debug, Default)]
pub(crate) struct Poison {
    first: OnceLock<String>,
    failed: watch::Sender<bool>,
}

impl Poison {
    /// Records a failure; only the first one is kept.
    pub(crate) fn record_failure(&self, error: impl std::fmt::Display) -> io::Error {
        if self.first.set(error.to_string()).is_ok() {
            let next = match StoreFailure::of(&error.to_string()) {
                StoreFailure::Access => "opening them again",
                StoreFailure::Write | StoreFailure::Damage | StoreFailure::Other => "stopping this master",
            };
            tracing::error!(target: LOG_TARGET, %error, "can't use this master's log or state any more: {next}");
            self.failed.send_replace(true);
        }
        io::Error::other(error.to_string())
    }

    pub(crate) fn record_if_error<T, E: std::fmt::Display>(&self, result: Result<T, E>) -> io::Result<T> {
        result.map_err(|error| self.record_failure(error))
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        match self.first.get() {
            None => Ok(()),
            Some(first) => {
                Err(io::Error::other(format!("this master's database has stopped after a failure: {first}")))
            }
        }
    }

    /// Until the returned guard is dropped, a panic of this thread is recorded as a failure. Otherwise the
    /// node would not notice that a thread of a store has died.
    pub(crate) fn panic_guard(&self) -> impl Drop + '_ {
        PanicGuard(self)
    }

    pub(crate) async fn until_failed(&self) -> String {
        let mut failed = self.failed.subscribe();
        // An error means that the store was dropped, so no failure can follow: wait forever.
        if failed.wait_for(|failed| *failed).await.is_err() {
            std::future::pending::<()>().await;
        }
        self.first.get().cloned().unwrap_or_default()
    }
}
