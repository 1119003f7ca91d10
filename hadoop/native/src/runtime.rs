//! Runs the SDK's futures for Java threads, until they are interrupted.

use std::num::NonZero;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use jni::{Env, jni_sig, jni_str};
use parking_lot::Mutex;
use tokio::runtime::{Builder, EnterGuard, Handle, Runtime};

use crate::failure::{Failure, Result};

/// How often a waiting call looks whether its thread was interrupted. Spark kills tasks that way.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);
/// A machine often runs several executors, and each has a runtime.
const WORKERS_MAX: usize = 8;

/// The runtime. It ends with its last call and its last object, so an unused class loader keeps no threads.
pub(crate) struct Threads(Option<Runtime>);

impl Threads {
    pub(crate) fn shared() -> Result<Arc<Self>> {
        static SHARED: Mutex<Weak<Threads>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock();
        if let Some(threads) = shared.upgrade() {
            return Ok(threads);
        }
        let workers = std::thread::available_parallelism().map_or(1, NonZero::get).min(WORKERS_MAX);
        let runtime =
            Builder::new_multi_thread().worker_threads(workers).thread_name("gfs").enable_all().build();
        let failed = |error| Failure::other(format!("can't start the threads of gfs: {error}"));
        let threads = Arc::new(Self(Some(runtime.map_err(failed)?)));
        *shared = Arc::downgrade(&threads);
        Ok(threads)
    }

    pub(crate) fn enter(&self) -> Option<EnterGuard<'_>> {
        self.0.as_ref().map(Runtime::enter)
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // A plain drop would wait for lookups in DNS.
            runtime.shutdown_background();
        }
    }
}

/// Waits for a call. An interrupt drops the call, and the thread stays interrupted.
pub(crate) fn block_on<T>(env: &mut Env<'_>, call: impl Future<Output = Result<T>>) -> Result<T> {
    let mut call = pin!(call);
    loop {
        if let Ok(result) =
            Handle::current().block_on(tokio::time::timeout(INTERRUPT_INTERVAL, call.as_mut()))
        {
            return result;
        }
        let class = jni_str!("io/gfs/hadoop/Handle");
        if env.call_static_method(class, jni_str!("isInterrupted"), jni_sig!("()Z"), &[])?.z()? {
            return Err(Failure::interrupted());
        }
    }
}
