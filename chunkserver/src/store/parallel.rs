//! Runs a function on many items in parallel.

use parking_lot::Mutex;

/// Number of files that are synced in parallel, so that the filesystem combines their metadata writes.
pub(super) const SYNCS: usize = 8;

/// Calls `act` for each item on up to `threads` threads. A thread stops at its first error, and one of the
/// errors is returned. If no thread can be started, the calling thread does all the work.
pub(super) fn for_each_in_parallel<T, E: Send>(
    things: impl Iterator<Item = T> + Send,
    threads: usize,
    act: impl Fn(T) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let things = Mutex::new(things);
    let work = || -> Result<(), E> {
        loop {
            // Take the next item in its own statement. In a `while let`, the lock would be held during `act`.
            let Some(thing) = things.lock().next() else { return Ok(()) };
            act(thing)?;
        }
    };
    let failed = Mutex::new(None);
    let helper = || {
        if let Err(error) = work() {
            *failed.lock() = Some(error);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads {
            let started = std::thread::Builder::new().name("gfs-together".into()).spawn_scoped(scope, helper);
            if let Err(error) = started {
                tracing::debug!(%error, "could not start a thread: continuing with fewer threads");
            }
        }
        work()
    })?;
    failed.into_inner().map_or(Ok(()), Err)
}
