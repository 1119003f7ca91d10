//! Runs the SDK's futures for Java threads, until they are interrupted.

use std::num::NonZero;
use std::pin::pin;
use std::sync::LazyLock;
use std::time::Duration;

use jni::{Env, jni_sig, jni_str};
use tokio::runtime::{Builder, Runtime};

use crate::failure::{Failure, Result};

/// How often a waiting call looks whether its thread was interrupted. Spark kills tasks that way.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(100);
/// A machine often runs several executors, and each has a runtime.
const WORKERS_MAX: usize = 8;

pub(crate) fn shared() -> Result<&'static Runtime> {
    static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
        let workers = std::thread::available_parallelism().map_or(1, NonZero::get).min(WORKERS_MAX);
        Builder::new_multi_thread().worker_threads(workers).thread_name("gfs").enable_all().build()
    });
    RUNTIME.as_ref().map_err(|error| Failure::other(format!("can't start the threads of gfs: {error}")))
}

/// Waits for a call. An interrupt drops the call, and the thread stays interrupted.
pub(crate) fn block_on<T>(env: &mut Env<'_>, call: impl Future<Output = Result<T>>) -> Result<T> {
    let mut call = pin!(call);
    loop {
        if let Ok(result) = shared()?.block_on(tokio::time::timeout(INTERRUPT_INTERVAL, call.as_mut())) {
            return result;
        }
        let class = jni_str!("io/gfs/hadoop/Handle");
        if env.call_static_method(class, jni_str!("isInterrupted"), jni_sig!("()Z"), &[])?.z()? {
            return Err(Failure::interrupted());
        }
    }
}
