//! State that all parts of a client share, and requests to the masters.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_transport::Environment;
use gfs_transport::leader::{Master, MasterChannel};
use gfs_transport::link::Links;
use gfs_transport::retry::Backoff;
use gfs_transport::trace::SpanStore;
use gfs_types::id::{ClusterId, EntryId};
use gfs_types::size::ChunkBytes;
use gfs_types::time::Moment;
use gfs_types::volume::Group;
use gfs_types::{Error, Result, pb};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;
use tonic::{Code, Response, Status};

use crate::state::call_batching::{GroupAnswer, Groups, Turn};
use crate::state::delegations::DelegatedDirectories;
use crate::state::file_state::KeyedLocks;
use crate::state::latencies::Latencies;
use crate::state::local_host::LocalHost;
use crate::state::location_cache::Cache;
use crate::state::lock_watch::LockWatch;
use crate::state::recent_answer::RecentAnswer;
use crate::state::session::{Answer, Sessions};
use crate::state::spare_drafts::SpareDrafts;
use crate::state::volume_list::VolumeList;
use crate::state::write_budget::WriteBudget;
use crate::values::client_options::Options;

/// The client of one group of masters. A connection is the root group's `Core`, which owns those of the volumes.
pub(crate) struct Core {
    pub(crate) group: Group,
    pub(crate) volumes: Arc<VolumeList>,
    /// Of the root group: the volumes that calls have needed so far.
    pub(crate) volume_cores: watch::Sender<BTreeMap<Group, Arc<Self>>>,
    /// Of a volume: the root group's `Core`.
    pub(crate) root: Weak<Self>,
    /// Runs the background tasks.
    pub(crate) runtime: Handle,
    pub(crate) environment: Environment,
    pub(crate) masters: MasterChannel,
    pub(crate) links: Links,
    pub(crate) span_store: Arc<SpanStore>,
    /// Set if this client is a gateway or a mount, and reports as one.
    pub(crate) door: Mutex<Option<pb::DoorReport>>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) cache: Cache,
    pub(crate) options: Options,
    pub(crate) write_budget: Arc<WriteBudget>,
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) local_host: Arc<LocalHost>,
    /// The uid of this client's user, if the masters hide the deleted files of others from that user.
    pub(crate) limited_uid: RecentAnswer<Option<u32>>,
    pub(crate) chunk_bytes: ChunkBytes,
    /// Random seed: decides which of several equally good servers this client uses.
    pub(crate) seed: u64,
    pub(crate) cluster: ClusterId,
    /// Producer id in the records that this client appends (`record/mod.rs`).
    pub(crate) producer: u64,
    pub(crate) records: AtomicU64,
    /// How many uploads in a row replaced no file. After several, small uploads skip the lookup of their target.
    pub(crate) new_files_in_a_row: AtomicU32,
    /// Whether the leader keeps the attributes of replaced small files. False from a refusal until the next new drafts.
    pub(crate) leader_can_inherit: AtomicBool,
    pub(crate) holds: HeldFiles,
    pub(crate) delegations: Mutex<DelegatedDirectories>,
    pub(crate) lock_watch: Arc<LockWatch>,
    pub(crate) files_support: UnsupportedCallMemo,
    pub(crate) delegations_support: UnsupportedCallMemo,
    pub(crate) drafts_support: UnsupportedCallMemo,
    pub(crate) spare_drafts: SpareDrafts,
    pub(crate) groups_support: Arc<UnsupportedCallMemo>,
    /// Small drafts leave together, so that chunkservers sync them together.
    pub(crate) draft_groups: Groups<(), Arc<Turn>>,
    pub(crate) publish_groups: Groups<pb::PublishRequest, GroupAnswer<pb::FileReply>>,
    pub(crate) change_groups_support: Arc<UnsupportedCallMemo>,
    pub(crate) change_groups: Groups<pb::ChangeRequest, GroupAnswer<pb::FileReply>>,
    pub(crate) look_groups: Groups<pb::LookRequest, GroupAnswer<pb::FileReply>>,
    /// Ends the background tasks when the client's last clone is dropped.
    pub(crate) _stop: DropGuard,
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl Core {
    pub(crate) fn now(&self) -> Moment {
        self.environment.clock.moment()
    }
    pub(crate) fn timeout(&self) -> Duration {
        self.options.patience
    }
    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::new(&self.environment, self.options.patience)
    }

    /// How fresh the answer to a lookup must be: at most `max_staleness` old, and never older than a state
    /// that this client has seen. Pass zero when a decision depends on the answer.
    pub(crate) fn freshness(&self, max_staleness: Duration) -> pb::Freshness {
        let max_staleness_ms = u64::try_from(max_staleness.as_millis()).unwrap_or(u64::MAX);
        pb::Freshness { max_staleness_ms, min_rev: self.sessions.min_rev() }
    }
    /// Notes the log index of a reply: later lookups must not return an older state.
    pub(crate) fn observe_rev(&self, rev: u64) {
        self.sessions.observe_rev(rev);
    }

    /// Sends a read-only request to the leader. If `freshness` allows an older state, any master whose state
    /// is recent enough can answer.
    pub(crate) async fn ask_master_with_freshness<T: Send, F: Answer<T>>(
        &self,
        freshness: pb::Freshness,
        timeout: Duration,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> Result<T> {
        if freshness.max_staleness_ms == 0 {
            return self.ask_leader(timeout, call).await;
        }
        let answer =
            self.masters.ask_any_then_leader(timeout, |master| self.unwrap_answer(call(master))).await;
        answer.map_err(|error| self.sessions.name_silent_volume(error))
    }

    /// Sends a read-only request to the leader.
    pub(crate) async fn ask_leader<T: Send, F: Answer<T>>(
        &self,
        timeout: Duration,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> Result<T> {
        self.sessions.call_leader(timeout, |master| self.unwrap_answer(call(master))).await
    }

    /// Boxed to keep the callers' futures small.
    fn unwrap_answer<T>(&self, answer: impl Answer<T>) -> impl Future<Output = Result<T>> + Send {
        Box::pin(async move { self.sessions.unwrap_and_note_error_rev(answer.await) })
    }

    /// Sends the leader a request that older masters don't know. They fail it with [`Error::NotUpgraded`].
    pub(crate) async fn ask_upgraded_leader<T: Send, F: Answer<T>>(
        &self,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> Result<T> {
        self.ask_leader(self.timeout(), |master| call(master).map(unimplemented_to_not_upgraded)).await
    }

    /// Makes a change exactly once, and notes its log index.
    pub(crate) async fn change_and_observe<F: Answer<pb::RevReply>>(
        &self,
        timeout: Duration,
        change: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> Result<()> {
        self.observe_rev(self.sessions.change_once(timeout, change).await?.rev);
        Ok(())
    }

    /// Streams a listing page by page. `page` fetches the page at a position, and returns the next position if any.
    pub(crate) fn stream_pages<W, T, P, F>(
        self: &Arc<Self>,
        place: Result<W>,
        begin: P,
        page: impl Fn(Arc<Self>, W, P) -> F + Send + 'static,
    ) -> BoxStream<'static, Result<T>>
    where
        W: Clone + Send + 'static,
        T: Send + 'static,
        P: Send + 'static,
        F: Future<Output = Result<(Vec<T>, Option<P>)>> + Send + 'static,
    {
        let place = match place {
            Ok(place) => place,
            Err(error) => return stream::once(async { Err(error) }).boxed(),
        };
        let core = self.clone();
        stream::try_unfold(Some(begin), move |position| {
            let asked = position.map(|at| page(core.clone(), place.clone(), at));
            async {
                let Some(asked) = asked else { return Ok::<_, Error>(None) };
                let (items, next) = asked.await?;
                Ok(Some((stream::iter(items.into_iter().map(Ok)), next)))
            }
        })
        .try_flatten()
        .boxed()
    }
}

/// How long a client avoids a call that the servers have refused because they are too old.
const UNSUPPORTED_FOR: Duration = Duration::from_secs(60);

/// When servers last refused a call as unknown. Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct UnsupportedCallMemo(Mutex<Option<Moment>>);

impl UnsupportedCallMemo {
    pub(crate) fn mark_missing(&self, now: Moment) {
        *self.0.lock() = Some(now);
    }
    /// Whether servers refused the call a short time ago. Optional calls are skipped then.
    pub(crate) fn is_missing(&self, now: Moment) -> bool {
        self.0.lock().is_some_and(|since| now.since(since) < UNSUPPORTED_FOR)
    }
}

pub(crate) fn old_masters_error() -> Error {
    Error::NotUpgraded { what: "the masters are older than this client: upgrade them".to_owned() }
}

/// Turns "unimplemented", with which older masters refuse an unknown call, into [`Error::NotUpgraded`].
pub(crate) fn unimplemented_to_not_upgraded<T>(
    answer: Result<Response<T>, Status>,
) -> Result<Response<T>, Status> {
    answer.map_err(|status| {
        let lacks = status.code() == Code::Unimplemented && status.details().is_empty();
        if lacks { old_masters_error().into() } else { status }
    })
}

/// The files that this client holds: the masters keep them even after their last name is deleted.
#[derive(Debug, Default)]
pub(crate) struct HeldFiles {
    /// How often each file is held; never 0. Locked briefly, never across `.await`.
    counts: Mutex<BTreeMap<EntryId, usize>>,
    /// Allows one hold or release request at a time for each file, so that they reach the masters in order.
    pub(crate) turns: KeyedLocks<EntryId>,
}

impl HeldFiles {
    pub(crate) fn ids(&self) -> Vec<EntryId> {
        self.counts.lock().keys().copied().collect()
    }
    pub(crate) fn contains(&self, id: EntryId) -> bool {
        self.counts.lock().contains_key(&id)
    }
    pub(crate) fn increment(&self, id: EntryId) {
        *self.counts.lock().entry(id).or_default() += 1;
    }
    /// Returns whether that was the last hold of the file.
    pub(crate) fn decrement(&self, id: EntryId) -> bool {
        let mut counts = self.counts.lock();
        let Some(count) = counts.get_mut(&id) else { return false };
        *count -= 1;
        *count == 0 && counts.remove(&id).is_some()
    }
}
