//! Locks. The runtime's threads keep them valid, whoever has the GIL.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use gfs_client::fs::{self, Gfs, ListedLock};
use pyo3::prelude::*;
use tokio::time::timeout;

use crate::connection::Connection;
use crate::convert::{dicts, parse_seconds};
use crate::runtime::{ProcessLocal, block_on};

#[pyclass(frozen, module = "gfs._native")]
pub(crate) struct Lock {
    /// `None` after the release. Locked only with the GIL.
    held: ProcessLocal<Mutex<Option<fs::Lock>>>,
    fenced: ProcessLocal<Gfs>,
    #[pyo3(get)]
    token: u64,
    #[pyo3(get)]
    file_id: u64,
}

impl Lock {
    pub(crate) fn new(py: Python<'_>, lock: fs::Lock) -> PyResult<Self> {
        Ok(Self {
            token: lock.token(),
            file_id: lock.file().raw(),
            fenced: ProcessLocal::new(py, lock.fs().clone())?,
            held: ProcessLocal::new(py, Some(lock).into())?,
        })
    }

    fn held(&self) -> PyResult<MutexGuard<'_, Option<fs::Lock>>> {
        Ok(self.held.get()?.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[pymethods]
impl Lock {
    fn connection(&self, py: Python<'_>) -> PyResult<Connection> {
        Connection::of(py, self.fenced.get()?.clone())
    }

    fn is_held(&self) -> bool {
        self.held().is_ok_and(|held| held.as_ref().is_some_and(fs::Lock::is_held))
    }

    fn wait_until_lost(&self, py: Python<'_>, seconds: f64) -> PyResult<bool> {
        let time = parse_seconds(seconds)?;
        let Some(lost) = self.held()?.as_ref().map(fs::Lock::lost) else { return Ok(true) };
        block_on(py, async { Ok(timeout(time, lost).await.is_ok()) })
    }

    fn release(&self, py: Python<'_>) -> PyResult<()> {
        // A forked process has nothing to release: the lock stays with its parent.
        let lock = self.held().ok().and_then(|mut held| held.take());
        lock.map_or(Ok(()), |lock| block_on(py, lock.release()))
    }
}

dicts! {
    /// The fields of `gfs.ListedLock`, as a `dict`.
    pub(crate) struct Listed from (lock: ListedLock) {
        path: Option<String> = Some(lock.path).filter(|path| !path.is_empty()),
        file_id: u64 = lock.file,
        shared: bool = !lock.is_exclusive,
        range: Option<(u64, Option<u64>)> = lock.is_fcntl.then_some((lock.start, lock.end)),
        is_waiting: bool = lock.is_waiting,
        is_ended: bool = lock.is_ended,
        session: u64 = lock.session,
        client: String = lock.name,
        user: Option<String> = Some(lock.user).filter(|user| !user.is_empty()),
        token: Option<u64> = (!lock.is_waiting).then_some(lock.token),
        age_seconds: f64 = Duration::from_millis(lock.age_ms).as_secs_f64(),
        silent_seconds: f64 = Duration::from_millis(lock.silent_ms).as_secs_f64(),
    }
}
