//! The groups of masters behind a mount, and which of them are silent (docs/develop/metadata-volumes.md).
//!
//! Calls wait for their own group. They wait for another one only while it answers.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gfs_client::fs::{EntryId, ErrorKind, Gfs};
use gfs_proto::volume::Group;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long work waits for another group that does not answer. An election takes less.
const OTHER_GROUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Most work is done before its group is probed. This is also the pause between two probes.
const PROBE_AFTER: Duration = Duration::from_millis(250);
/// Maximum number of calls of one probe. The next caller who waits starts a new one.
const PROBE_CALLS_MAX: u32 = 10_000;

/// A value for each group that was used.
#[derive(Debug)]
pub(crate) struct PerGroup<T>(Mutex<BTreeMap<Group, Arc<T>>>);

impl<T> Default for PerGroup<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PerGroup<T> {
    pub(crate) fn find_or_make(&self, group: Group, make: impl FnOnce() -> T) -> Arc<T> {
        self.0.lock().entry(group).or_insert_with(|| Arc::new(make())).clone()
    }
    pub(crate) fn of(&self, group: Group) -> Arc<T>
    where
        T: Default,
    {
        self.find_or_make(group, T::default)
    }
    pub(crate) fn all(&self) -> Vec<(Group, Arc<T>)> {
        self.0.lock().iter().map(|(group, value)| (*group, value.clone())).collect()
    }
}

/// A probe that has no answer yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Silence {
    since: Instant,
    /// Whether it has lasted for the mount's whole timeout.
    has_timed_out: bool,
}

#[derive(Debug)]
pub(crate) struct Groups {
    fs: Gfs,
    silences: PerGroup<watch::Sender<Option<Silence>>>,
}

impl Groups {
    pub(crate) fn new(fs: Gfs) -> Self {
        Self { fs, silences: PerGroup::default() }
    }

    pub(crate) fn of(&self, id: EntryId) -> Group {
        self.fs.group_of(id)
    }

    /// Whether a probe has waited for this time.
    pub(crate) fn is_silent_for(&self, group: Group, time: Duration) -> bool {
        self.silences.of(group).borrow().is_some_and(|silence| silence.since.elapsed() >= time)
    }
    /// Whether a probe has waited for the mount's whole timeout.
    pub(crate) fn is_down(&self, group: Group) -> bool {
        self.silences.of(group).borrow().is_some_and(|silence| silence.has_timed_out)
    }

    /// Asks a group until it answers, unless a probe does so already. Returns since when the group is asked.
    pub(crate) fn probe(&self, group: Group) -> Instant {
        let (state, mut since) = (self.silences.of(group), Instant::now());
        state.send_if_modified(|silence| {
            if silence.is_none() {
                tokio::spawn(ask_until_answered(self.fs.clone(), group, Arc::downgrade(&state)));
            }
            since = silence.get_or_insert(Silence { since, has_timed_out: false }).since;
            false
        });
        since
    }

    /// False as soon as the group has been silent for `timeout`, which may be at once.
    pub(crate) async fn answers_within(&self, group: Group, timeout: Duration) -> bool {
        let mut state = self.silences.of(group).subscribe();
        let since = self.probe(group);
        let answered = state.wait_for(|silence| silence.is_none_or(|silence| silence.since != since));
        tokio::time::timeout_at(since + timeout, answered).await.is_ok()
    }

    /// Returns only if the group is silent for `timeout`. Drop the future when the work for that group is done.
    pub(crate) async fn until_silent(&self, group: Group, timeout: Duration) {
        while !self.is_silent_for(group, timeout) {
            tokio::time::sleep(PROBE_AFTER).await;
            if !self.answers_within(group, timeout).await {
                return;
            }
        }
    }

    /// Waits for `work` on files of `group`, for a call of the group `own`. `None` if another group is silent: the work
    /// is dropped then, or not begun.
    pub(crate) async fn unless_other_is_silent<T>(
        &self,
        own: Group,
        group: Group,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        if own == group {
            return Some(work.await);
        }
        tokio::select! {
            biased;
            () = self.until_silent(group, OTHER_GROUP_TIMEOUT) => None,
            done = work => Some(done),
        }
    }

    /// Whether work for the group `own` should wait for `group`.
    pub(crate) async fn is_worth_waiting_for(&self, own: Group, group: Group) -> bool {
        own == group || self.answers_within(group, OTHER_GROUP_TIMEOUT).await
    }
}

/// A refusal is an answer, too: a volume that was removed is not silent.
async fn ask_until_answered(fs: Gfs, group: Group, state: Weak<watch::Sender<Option<Silence>>>) {
    for _ in 0..PROBE_CALLS_MAX {
        let answer = fs.attributes(group.top_directory()).await;
        if !answer.is_err_and(|error| error.is_timeout() || error.kind() == ErrorKind::Unavailable) {
            break;
        }
        let Some(state) = state.upgrade() else { return };
        state.send_modify(|silence| silence.iter_mut().for_each(|silence| silence.has_timed_out = true));
        drop(state);
        tokio::time::sleep(PROBE_AFTER).await;
    }
    if let Some(state) = state.upgrade() {
        state.send_replace(None);
    }
}
