//! Runs the SDK's futures for Python threads: without the GIL, until Ctrl-C, and anew in a forked process.
//!
//! A child has none of its parent's threads, but shares its sockets. If it used the parent's connection, it would repeat
//! request ids and record ids; if it dropped it, it would take the sockets out of the parent's event loop. So a child
//! leaks everything that it inherits, and starts a runtime of its own.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::num::NonZero;
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use gfs_client::fs;
use pyo3::exceptions::PyOSError;
use pyo3::prelude::*;
use tokio::runtime::{Builder, Runtime};

use crate::convert::{invalid_input, raise};

/// How often a waiting call lets Python run its signal handlers.
pub(crate) const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);
/// Programs often start a process for each processor, and each of them has a runtime.
const WORKERS_MAX: usize = 8;

/// The runtime of one process.
struct Process {
    id: u32,
    runtime: Runtime,
    /// Threads share this lock while they run the SDK's code, and a fork waits for them. Otherwise the child could find a
    /// global lock, such as that of the buffer pool, held by a thread that it does not have.
    running: &'static RwLock<()>,
}

/// Locked only with the GIL, so never during a fork.
static PROCESS: Mutex<Option<&'static Process>> = Mutex::new(None);

thread_local! {
    static WORKER_RUNNING: RefCell<Option<RwLockReadGuard<'static, ()>>> = const { RefCell::new(None) };
    static FORKING: RefCell<Option<RwLockWriteGuard<'static, ()>>> = const { RefCell::new(None) };
    /// The process in which this thread's random numbers were seeded.
    static SEEDED_IN: Cell<u32> = const { Cell::new(0) };
}

impl Process {
    fn if_started(_: Python<'_>) -> Option<&'static Self> {
        PROCESS.lock().unwrap_or_else(PoisonError::into_inner).filter(|process| process.is_current())
    }

    fn current(py: Python<'_>) -> PyResult<&'static Self> {
        let process = match Self::if_started(py) {
            Some(process) => process,
            None => Self::start()?,
        };
        // A child would draw the same ids as its parent and its siblings.
        if SEEDED_IN.get() != process.id {
            rand::rng().reseed().map_err(|error| PyOSError::new_err(error.to_string()))?;
            SEEDED_IN.set(process.id);
        }
        Ok(process)
    }

    fn start() -> PyResult<&'static Self> {
        let running: &'static RwLock<()> = Box::leak(Box::default());
        let runtime = Builder::new_multi_thread()
            .worker_threads(std::thread::available_parallelism().map_or(1, NonZero::get).min(WORKERS_MAX))
            .thread_name("gfs")
            .on_thread_unpark(move || WORKER_RUNNING.set(running.read().ok()))
            .on_thread_park(|| WORKER_RUNNING.set(None))
            .enable_all()
            .build()?;
        let process = &*Box::leak(Box::new(Self { id: std::process::id(), runtime, running }));
        *PROCESS.lock().unwrap_or_else(PoisonError::into_inner) = Some(process);
        Ok(process)
    }

    fn is_current(&self) -> bool {
        self.id == std::process::id()
    }
}

/// Waits until no thread runs the SDK's code, and keeps it so until [`resume_after_fork`].
#[pyfunction]
pub(crate) fn pause_for_fork(py: Python<'_>) {
    if let Some(process) = Process::if_started(py) {
        // Without the GIL, because another thread may be between its pause and its fork.
        py.detach(|| FORKING.set(process.running.write().ok()));
    }
}

#[pyfunction]
pub(crate) fn resume_after_fork() {
    FORKING.set(None);
}

/// A value of the SDK, which only the process that made it may use or drop.
pub(crate) struct ProcessLocal<T> {
    /// `None` only while it is dropped.
    value: Option<T>,
    process: &'static Process,
}

impl<T> ProcessLocal<T> {
    pub(crate) fn new(py: Python<'_>, value: T) -> PyResult<Self> {
        Ok(Self { value: Some(value), process: Process::current(py)? })
    }
    pub(crate) fn get(&self) -> PyResult<&T> {
        self.value.as_ref().filter(|_| self.process.is_current()).ok_or_else(inherited)
    }
    pub(crate) fn get_mut(&mut self) -> PyResult<&mut T> {
        self.value.as_mut().filter(|_| self.process.is_current()).ok_or_else(inherited)
    }
    /// The value in any process, only to read its fields.
    pub(crate) fn peek(&mut self) -> Option<&mut T> {
        self.value.as_mut()
    }
}

fn inherited() -> PyErr {
    invalid_input("this object was opened by the parent process: open it again after the fork")
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.process.is_current() {
            // Unfinished files and holds start a task that removes them.
            let _context = self.process.runtime.enter();
            self.value = None;
        } else {
            std::mem::forget(self.value.take());
        }
    }
}

/// Waits for a call without the GIL. If a signal handler raises an exception, the call is dropped.
pub(crate) fn block_on<T: Send>(
    py: Python<'_>,
    call: impl IntoFuture<Output = fs::Result<T>, IntoFuture: Send>,
) -> PyResult<T> {
    // A finalizer may make a call in the middle of a fork, and would wait for its own thread.
    resume_after_fork();
    // A signal handler may fork.
    let mut pinned = ProcessLocal::new(py, Box::pin(call.into_future()))?;
    let process = pinned.process;
    loop {
        let call = pinned.get_mut()?;
        let step = poll_fn(|context| {
            let _running = process.running.read();
            call.as_mut().poll(context)
        });
        let limited = async { tokio::time::timeout(SIGNAL_INTERVAL, step).await };
        if let Ok(result) = py.detach(|| process.runtime.block_on(limited)) {
            return result.map_err(raise);
        }
        py.check_signals()?;
    }
}

/// As [`block_on`], but keeps the GIL if the result is at hand: getting it back from a busy thread takes 5 ms.
pub(crate) fn block_if_pending<T: Send>(
    py: Python<'_>,
    call: impl Future<Output = fs::Result<T>> + Send,
) -> PyResult<T> {
    let mut pinned = ProcessLocal::new(py, Box::pin(call))?;
    let process = pinned.process;
    let call = pinned.get_mut()?;
    if let Ok(_running) = process.running.try_read() {
        let _context = process.runtime.enter();
        if let Poll::Ready(result) = call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return result.map_err(raise);
        }
    }
    block_on(py, call)
}
