//! The events of a watched directory. Bookmarks are texts in Python.

use std::sync::{Arc, PoisonError};

use futures::FutureExt;
use gfs_client::fs::{self, EventBookmark};
use pyo3::prelude::*;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::timeout;

use crate::convert::{dicts, invalid_input, name_of_kind, parse_seconds, raise};
use crate::runtime::{ProcessLocal, block_if_pending, block_on};

dicts! {
    pub(crate) struct Event from (event: fs::Event) {
        kind: &'static str = event.kind.name(),
        path: String = event.path,
        moved_from: Option<String> = event.moved_from,
        id: u64 = event.id.raw(),
        entry_kind: &'static str = name_of_kind(event.entry_kind),
        length: Option<u64> = event.length,
        has_entries: bool = event.has_entries,
        version: Option<String> = event.version,
        time: f64 = event.time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs_f64(),
    }
}

#[pyclass(frozen, module = "gfs._native")]
pub(crate) struct Events {
    reader: ProcessLocal<Mutex<fs::Events>>,
    /// The bookmark after the last call, for signal handlers and other threads.
    bookmark: std::sync::Mutex<EventBookmark>,
    closing: Arc<Notify>,
}

impl Events {
    pub(crate) fn new(py: Python<'_>, events: fs::Events, closing: Arc<Notify>) -> PyResult<Self> {
        let bookmark = events.bookmark().into();
        Ok(Self { reader: ProcessLocal::new(py, events.into())?, bookmark, closing })
    }

    fn saved(&self) -> std::sync::MutexGuard<'_, EventBookmark> {
        self.bookmark.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> PyResult<MutexGuard<'_, fs::Events>> {
        let busy = |_| invalid_input("another call is using this watcher: give each thread its own");
        self.reader.get()?.try_lock().map_err(busy)
    }
}

#[pymethods]
impl Events {
    fn next(&self, py: Python<'_>) -> PyResult<Option<Event>> {
        let mut reader = self.lock()?;
        let next = async move {
            let next = reader.next().await;
            *self.saved() = reader.bookmark();
            next
        };
        // The error is raised after the future has unlocked the reader: Python may run a signal handler meanwhile.
        let event = block_if_pending(py, next.map(Ok))?.map_err(raise)?;
        Ok(event.map(Into::into))
    }

    fn wait(&self, py: Python<'_>, seconds: f64) -> PyResult<bool> {
        let time = parse_seconds(seconds)?;
        let closed = self.closing.notified();
        let mut reader = self.lock()?;
        block_on(py, async {
            tokio::select! {
                biased;
                found = timeout(time, reader.wait()) => Ok(found.ok().transpose()?.is_some()),
                () = closed => Ok(false),
            }
        })
    }

    fn ready(&self) -> PyResult<usize> {
        Ok(self.lock()?.ready())
    }

    fn bookmark(&self) -> String {
        self.saved().to_string()
    }
}
