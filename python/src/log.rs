//! Logs and their readers. Bookmarks and the ids of records are texts in Python.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use gfs_client::fs::{self, Bookmark, RecordId};
use pyo3::prelude::*;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::{sleep, timeout};

use crate::convert::{Content, invalid_input, parse_seconds, raise};
use crate::runtime::{ProcessLocal, SIGNAL_INTERVAL, block_if_pending, block_on};

/// A call that takes longer saves a copy of the bookmark, before signal handlers run. A copy for each record is too slow.
const QUICK_CALL: Duration = SIGNAL_INTERVAL.saturating_sub(Duration::from_millis(10));
/// How often a thread that wants the bookmark looks whether a quick call has ended.
const BOOKMARK_PAUSE: Duration = Duration::from_millis(1);

#[pyclass(frozen, module = "gfs._native")]
pub(crate) struct Log(pub(crate) ProcessLocal<fs::Log>, pub(crate) Arc<Notify>);

#[pymethods]
impl Log {
    fn new_id(&self) -> PyResult<String> {
        Ok(self.0.get()?.new_id().to_string())
    }

    fn append_as(&self, py: Python<'_>, record_id: &str, record: Content) -> PyResult<()> {
        let id = record_id.parse::<RecordId>().map_err(|error| raise(error.into()))?;
        block_on(py, self.0.get()?.append_as(id, record.0))
    }

    fn reserve_ids(&self, count: u32) -> PyResult<String> {
        Ok(self.0.get()?.reserve_ids(count as usize).to_string())
    }

    fn append_all_as(&self, py: Python<'_>, first_id: &str, records: Vec<Content>) -> PyResult<Vec<String>> {
        let first = first_id.parse::<RecordId>().map_err(|error| raise(error.into()))?;
        let records: Vec<_> = records.into_iter().map(|record| record.0).collect();
        let ids = block_on(py, self.0.get()?.append_all_as(first, &records))?;
        Ok(ids.iter().map(RecordId::to_string).collect())
    }

    fn read_from(&self, py: Python<'_>, bookmark: Option<&str>) -> PyResult<Records> {
        let bookmark = bookmark.map_or_else(|| Ok(Bookmark::default()), str::parse).map_err(raise)?;
        Records::new(py, self.0.get()?.read_from(bookmark), self.1.clone())
    }

    fn read_new(&self, py: Python<'_>) -> PyResult<Records> {
        Records::new(py, block_on(py, self.0.get()?.read_new())?, self.1.clone())
    }
}

#[pyclass(frozen, module = "gfs._native")]
pub(crate) struct Records {
    reader: ProcessLocal<Mutex<fs::Records>>,
    /// The bookmark while a slow call has locked `reader`, for signal handlers and other threads.
    saved: std::sync::Mutex<Option<Bookmark>>,
    closing: Arc<Notify>,
}

impl Records {
    fn new(py: Python<'_>, records: fs::Records, closing: Arc<Notify>) -> PyResult<Self> {
        Ok(Self { reader: ProcessLocal::new(py, records.into())?, saved: None.into(), closing })
    }

    fn saved(&self) -> std::sync::MutexGuard<'_, Option<Bookmark>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> PyResult<MutexGuard<'_, fs::Records>> {
        let Ok(reader) = self.reader.get()?.try_lock() else {
            return Err(invalid_input("another call is using this reader: give each thread its own"));
        };
        *self.saved() = None;
        Ok(reader)
    }
}

#[pymethods]
impl Records {
    fn next(&self, py: Python<'_>) -> PyResult<Option<(String, Content)>> {
        let mut reader = self.lock()?;
        let next = async move {
            if let Ok(next) = timeout(QUICK_CALL, reader.next()).await {
                return next;
            }
            *self.saved() = Some(reader.bookmark());
            reader.next().await
        };
        // The error is raised after the future has unlocked the reader: Python may run a signal handler meanwhile.
        let record = block_if_pending(py, next.map(Ok))?.map_err(raise)?;
        Ok(record.map(|record| (record.id.to_string(), Content(record.payload))))
    }

    fn wait(&self, py: Python<'_>, seconds: f64) -> PyResult<bool> {
        let time = parse_seconds(seconds)?;
        let closed = self.closing.notified();
        let mut reader = self.lock()?;
        *self.saved() = Some(reader.bookmark());
        block_on(py, async {
            tokio::select! {
                biased;
                found = timeout(time, reader.wait()) => Ok(found.ok().transpose()?.is_some()),
                () = closed => Ok(false),
            }
        })
    }

    fn bookmark(&self, py: Python<'_>) -> PyResult<String> {
        loop {
            let current = self.reader.get()?.try_lock().map(|reader| reader.bookmark());
            if let Some(bookmark) = current.ok().or_else(|| self.saved().clone()) {
                return Ok(bookmark.to_string());
            }
            block_on(py, async { sleep(BOOKMARK_PAUSE).map(Ok).await })?;
        }
    }
}
