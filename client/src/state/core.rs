//! State that all parts of a client share, and requests to the masters.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_transport::Environment;
use gfs_transport::link::Links;
use gfs_transport::retry::Backoff;
use gfs_types::id::EntryId;
use gfs_types::size::ChunkBytes;
use gfs_types::time::Moment;
use gfs_types::volume::Group;
use gfs_types::{Error, Result, pb};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

use crate::state::delegations::DelegatedDirectories;
use crate::state::file_state::KeyedLocks;
use crate::state::latencies::Latencies;
use crate::state::local_host::LocalHost;
use crate::state::location_cache::Cache;
use crate::state::master_group::MasterGroup;
use crate::state::recent_answer::RecentAnswer;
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
    pub(crate) masters: MasterGroup,
    pub(crate) links: Links,
    /// Set if this client is a gateway or a mount, and reports as one.
    pub(crate) door: Mutex<Option<pb::DoorReport>>,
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
    /// Producer id in the records that this client appends (`record/mod.rs`).
    pub(crate) producer: u64,
    pub(crate) records: AtomicU64,
    /// How many uploads in a row replaced no file. After several, small uploads skip the lookup of their target.
    pub(crate) new_files_in_a_row: AtomicU32,
    /// Whether the leader keeps the attributes of replaced small files. False from a refusal until the next new drafts.
    pub(crate) leader_can_inherit: AtomicBool,
    pub(crate) holds: HeldFiles,
    pub(crate) delegations: Mutex<DelegatedDirectories>,
    pub(crate) spare_drafts: SpareDrafts,
    /// Ends the background tasks when the client's last clone is dropped.
    pub(crate) _stop: DropGuard,
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("cluster", &self.masters.cluster).finish_non_exhaustive()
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
