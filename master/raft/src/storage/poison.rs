//! A *poisoned* store: after its first disk error, it refuses all further work, and the node stops (trap T32).
//! After an error that may pass, the process starts a new node (`reopen.rs`).

use std::io;
use std::sync::OnceLock;

use tokio::sync::watch;

use super::failure::{StoreError, StoreFailure};

const LOG_TARGET: &str = "gfs_master::raft::storage::poison";

type AnyError = Box<dyn std::error::Error + Send + Sync>;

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
    first: OnceLock<StoreError>,
    failed: watch::Sender<bool>,
}

impl Poison {
    /// Records a failure; only the first one is kept.
    pub(crate) fn record_failure(&self, error: impl Into<AnyError>) -> io::Error {
        let error = StoreError::of(&*error.into());
        if self.first.set(error.clone()).is_ok() {
            let next = match error.kind {
                StoreFailure::Access => "opening them again",
                StoreFailure::Write | StoreFailure::Damage | StoreFailure::Other => "stopping this master",
            };
            tracing::error!(target: LOG_TARGET, %error, "can't use this master's log or state any more: {next}");
            self.failed.send_replace(true);
        }
        io::Error::other(error)
    }

    pub(crate) fn record_if_error<T>(&self, result: Result<T, impl Into<AnyError>>) -> io::Result<T> {
        result.map_err(|error| self.record_failure(error))
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        let stopped = |first: &StoreError| {
            first.clone().with_context("this master's database has stopped after a failure")
        };
        self.first.get().map_or(Ok(()), |first| Err(io::Error::other(stopped(first))))
    }

    /// Until the returned guard is dropped, a panic of this thread is recorded as a failure. Otherwise the
    /// node would not notice that a thread of a store has died.
    pub(crate) fn panic_guard(&self) -> impl Drop + '_ {
        PanicGuard(self)
    }

    pub(crate) async fn until_failed(&self) -> StoreError {
        self.failed.subscribe().wait_for(|failed| *failed).await.ok();
        self.first.wait().clone()
    }
}
