//! Locks. The runtime's threads keep them valid, whoever has the GIL.

use std::sync::{Mutex, MutexGuard, PoisonError};

use gfs_client::fs::{self, Gfs, ListedLock};
use pyo3::prelude::*;
use tokio::time::timeout;

use crate::connection::Connection;
use crate::convert::parse_seconds;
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

/// The fields of `gfs.ListedLock`, as a `dict`.
#[derive(IntoPyObject)]
pub(crate) struct Listed {
    path: Option<String>,
    file_id: u64,
    shared: bool,
    range: Option<(u64, Option<u64>)>,
    is_waiting: bool,
    is_ended: bool,
    session: u64,
    client: String,
    user: Option<String>,
    token: Option<u64>,
    age_seconds: f64,
    silent_seconds: f64,
}

impl From<ListedLock> for Listed {
    fn from(lock: ListedLock) -> Self {
        let seconds = |ms| std::time::Duration::from_millis(ms).as_secs_f64();
        Self {
            path: Some(lock.path).filter(|path| !path.is_empty()),
            file_id: lock.file,
            shared: !lock.is_exclusive,
            range: lock.is_fcntl.then_some((lock.start, lock.end)),
            is_waiting: lock.is_waiting,
            is_ended: lock.is_ended,
            session: lock.session,
            client: lock.name,
            user: Some(lock.user).filter(|user| !user.is_empty()),
            token: (!lock.is_waiting).then_some(lock.token),
            age_seconds: seconds(lock.age_ms),
            silent_seconds: seconds(lock.silent_ms),
        }
    }
}
