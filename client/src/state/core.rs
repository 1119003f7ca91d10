//! The parts of a client.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_transport::Environment;
use gfs_transport::link::Links;
use gfs_transport::retry::Backoff;
use gfs_types::size::ChunkBytes;
use gfs_types::time::Moment;
use gfs_types::volume::{Group, Volume};
use gfs_types::{Error, Result};
use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio_util::sync::DropGuard;

use crate::state::delegations::Delegations;
use crate::state::held_files::HeldFiles;
use crate::state::location_cache::Cache;
use crate::state::master_group::MasterGroup;
use crate::state::recent_answer::RecentAnswer;
use crate::state::replica_choice::ReplicaChoice;
use crate::state::reporter::Reporter;
use crate::state::small_files::SmallFiles;
use crate::state::volume_list::VolumeList;
use crate::state::write_budget::WriteBudget;
use crate::values::client_options::Options;

/// The client of one group of masters. A connection is the root group's `Core`, which owns those of the volumes.
pub(crate) struct Core {
    pub(crate) group: Group,
    pub(crate) options: Options,
    pub(crate) chunk_bytes: ChunkBytes,
    pub(crate) environment: Environment,
    /// Runs the background tasks.
    pub(crate) runtime: Handle,
    pub(crate) masters: MasterGroup,
    pub(crate) volumes: Arc<VolumeList>,
    pub(crate) volume_cores: VolumeCores,
    pub(crate) links: Links,
    pub(crate) cache: Cache,
    pub(crate) replica_choice: ReplicaChoice,
    pub(crate) write_budget: Arc<WriteBudget>,
    pub(crate) record_ids: RecordIds,
    pub(crate) small_files: SmallFiles,
    pub(crate) holds: HeldFiles,
    pub(crate) delegations: Delegations,
    pub(crate) reporter: Reporter,
    /// The uid of this client's user, if the masters hide the deleted files of others from that user.
    pub(crate) limited_uid: RecentAnswer<Option<u32>>,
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

/// The links between the `Core` of the root group and those of its volumes.
#[derive(Default)]
pub(crate) struct VolumeCores {
    /// Of the root group: the volumes that calls have needed so far. Locked briefly, never across `.await`.
    used: RwLock<BTreeMap<Group, Arc<Core>>>,
    /// Of a volume: the root group's `Core`.
    root: Weak<Core>,
}

impl VolumeCores {
    pub(crate) fn below(root: &Arc<Core>) -> Self {
        Self { used: RwLock::default(), root: Arc::downgrade(root) }
    }
    pub(crate) fn root(&self) -> Option<Arc<Core>> {
        self.root.upgrade()
    }
    pub(crate) fn all(&self) -> Vec<Arc<Core>> {
        self.used.read().values().cloned().collect()
    }
    pub(crate) fn find(&self, volume: &Volume) -> Option<Arc<Core>> {
        self.used.read().get(&volume.group).filter(|core| core.masters.cluster == volume.cluster).cloned()
    }
    /// Calls `start`, unless another call has been faster.
    pub(crate) fn add(&self, volume: &Volume, start: impl FnOnce() -> Arc<Core>) -> Arc<Core> {
        let mut used = self.used.write();
        let present = used.get(&volume.group).filter(|core| core.masters.cluster == volume.cluster);
        let core = present.cloned().unwrap_or_else(start);
        used.insert(volume.group, core.clone());
        core
    }
    pub(crate) fn remove(&self, group: Group) {
        self.used.write().remove(&group);
    }
}

/// Gives out the ids of the records that this client appends (`record/mod.rs`).
pub(crate) struct RecordIds {
    producer: u64,
    next: AtomicU64,
}

impl RecordIds {
    pub(crate) fn new(producer: u64) -> Self {
        Self { producer, next: AtomicU64::new(1) }
    }
    pub(crate) fn producer(&self) -> u64 {
        self.producer
    }
    pub(crate) fn take_sequence(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed)
    }
}
