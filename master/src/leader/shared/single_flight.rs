//! Shared tasks: a caller joins the running task with the same key instead of starting a second one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use crate::cluster::Reign;

/// The outcome of a task; `None` while the task runs.
pub(crate) type OutcomeReceiver<T> = watch::Receiver<Option<Result<T>>>;

/// At most one running task for each key.
pub(crate) struct SharedTasks<K, T> {
    running: Arc<Mutex<BTreeMap<K, OutcomeReceiver<T>>>>,
    tracker: TaskTracker,
}

impl<K: Ord + Copy + Send + 'static, T: Send + Sync + 'static> SharedTasks<K, T> {
    pub(crate) fn new(tracker: TaskTracker) -> Self {
        Self { running: Arc::default(), tracker }
    }

    pub(crate) fn running_count(&self) -> usize {
        self.running.lock().len()
    }

    pub(crate) fn is_running(&self, key: K) -> bool {
        self.running.lock().contains_key(&key)
    }

    /// Lets the caller work on those of these keys that have no task. Others wait for that as for a task, and see it succeed.
    pub(crate) fn claim(&self, keys: impl Iterator<Item = K>) -> Claim<K, T>
    where
        T: Default,
    {
        let (ended, outcome) = watch::channel(None);
        let mut running = self.running.lock();
        let keys: BTreeSet<K> = keys.filter(|key| !running.contains_key(key)).collect();
        running.extend(keys.iter().map(|key| (*key, outcome.clone())));
        Claim { running: self.running.clone(), keys, ended }
    }

    /// Returns a receiver for the result of the task with this key. If none runs, spawns `work`, which continues until
    /// it or the reign ends, even if the caller leaves. `None` if `is_full`, given the task count, forbids one more.
    pub(crate) fn join_or_spawn(
        &self,
        reign: &Reign,
        key: K,
        is_full: impl FnOnce(usize) -> bool,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Option<OutcomeReceiver<T>> {
        let mut running = self.running.lock();
        if let Some(outcome) = running.get(&key) {
            return Some(outcome.clone());
        }
        if is_full(running.len()) {
            return None;
        }
        let (sender, receiver) = watch::channel(None);
        running.insert(key, receiver.clone());
        let all = self.running.clone();
        let over = reign.over.clone();
        let work = gfs_proto::trace::inherit(work);
        self.tracker.spawn(async move {
            let outcome = tokio::select! {
                biased;
                // Chunkservers refuse the orders of a deposed leader; the next leader resumes pending grants.
                () = over.cancelled() => Err(Error::NotLeader { leader: None }),
                outcome = work => outcome,
            };
            let own = all.lock().remove(&key);
            assert!(own.is_some(), "only a task itself frees its key");
            sender.send_replace(Some(outcome));
        });
        Some(receiver)
    }
}

/// Frees its keys when it is dropped.
pub(crate) struct Claim<K: Ord, T: Default> {
    running: Arc<Mutex<BTreeMap<K, OutcomeReceiver<T>>>>,
    keys: BTreeSet<K>,
    ended: watch::Sender<Option<Result<T>>>,
}

impl<K: Ord, T: Default> Claim<K, T> {
    pub(crate) fn has(&self, key: &K) -> bool {
        self.keys.contains(key)
    }
}

impl<K: Ord, T: Default> Drop for Claim<K, T> {
    fn drop(&mut self) {
        let mut running = self.running.lock();
        for key in &self.keys {
            running.remove(key);
        }
        self.ended.send_replace(Some(Ok(T::default())));
    }
}

/// Waits until a task has ended. [`Error::NotLeader`] if the task was dropped.
pub(crate) async fn wait_for_outcome<T: Clone>(mut outcome: OutcomeReceiver<T>) -> Result<T> {
    let ended = outcome.wait_for(Option::is_some).await.map(|ended| ended.clone());
    ended.ok().flatten().unwrap_or(Err(Error::NotLeader { leader: None }))
}
