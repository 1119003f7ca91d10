//! Calls on mounts. They can block for as long as the cluster or the mount's process is silent, so each gets a thread.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;

/// How long a caller waits for what needs no cluster. A busy mount answers much sooner.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// So many threads may wait at one directory. Without a limit, a frozen mount would collect one for each scrape.
const THREADS_MAX: usize = 16;
/// A mount answers this attribute by itself, also while its cluster is down. `gfs stats` shows the same.
const STATISTICS: &str = "system.gfs.stats";
/// The kernel's limit for the value of an attribute.
const VALUE_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Probe {
    waiting: Arc<Mutex<BTreeMap<PathBuf, usize>>>,
}

/// Counts a thread until it is dropped.
struct Waiting {
    probe: Probe,
    point: PathBuf,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut waiting = self.probe.waiting.lock();
        if let Some(others) = waiting.remove(&self.point).map(|count| count - 1).filter(|others| *others > 0)
        {
            waiting.insert(self.point.clone(), others);
        }
    }
}

impl Probe {
    /// Fails with `TimedOut` after `limit`. The call may still take effect then.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        point: &Path,
        limit: Duration,
        call: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let waiting = self.reserve_thread(point).ok_or(io::ErrorKind::TimedOut)?;
        let (answer, answered) = tokio::sync::oneshot::channel();
        std::thread::Builder::new().spawn(move || drop(answer.send(call(&waiting.point))))?;
        tokio::time::timeout(limit, answered).await?.map_err(io::Error::other)?
    }

    fn reserve_thread(&self, point: &Path) -> Option<Waiting> {
        let mut waiting = self.waiting.lock();
        let count = waiting.entry(point.to_owned()).or_default();
        (*count < THREADS_MAX).then(|| {
            *count += 1;
            Waiting { probe: self.clone(), point: point.to_owned() }
        })
    }

    /// What the mount has done, as JSON.
    pub(crate) async fn statistics(&self, point: &Path) -> io::Result<Vec<u8>> {
        let read = |point: &Path| {
            let mut value = vec![0; VALUE_BYTES_MAX];
            let length = rustix::fs::getxattr(point, STATISTICS, &mut value[..])?;
            value.truncate(length);
            Ok(value)
        };
        self.call(point, TIMEOUT, read).await
    }

    /// Whether the mount's process has ended. One that is slow, or can't reach its cluster, is not dead.
    pub(crate) async fn is_dead(&self, point: &Path) -> bool {
        let error = self.statistics(point).await.err().and_then(|error| Errno::from_io_error(&error));
        matches!(error, Some(Errno::NOTCONN | Errno::CONNABORTED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frozen_mount_takes_a_limited_number_of_threads() {
        let probe = Probe::default();
        let frozen = Arc::new(tokio::sync::Semaphore::new(0));
        for _ in 0..2 * THREADS_MAX {
            let frozen = frozen.clone();
            let call = move |_: &Path| Ok(futures::executor::block_on(frozen.acquire()).is_ok());
            let error = probe.call(Path::new("/a"), Duration::ZERO, call).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        }
        assert_eq!(probe.waiting.lock()[Path::new("/a")], THREADS_MAX);
        assert_eq!(probe.call(Path::new("/b"), TIMEOUT, |_| Ok(7)).await.unwrap(), 7);
        frozen.close();
    }
}
