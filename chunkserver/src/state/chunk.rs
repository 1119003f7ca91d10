//! The state of one chunk behind its lock: the replica's state machine, and the tasks that wait for mutations.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::Shared;
use gfs_proto::blocks::BlockSet;
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial, Uuid};
use gfs_proto::net::blocking;
use gfs_proto::{Error, Result};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use crate::replica::{ChunkPosition, Replica, ReplicaSummary};
use crate::store::{ReplicaState, Ticket};

/// How long a task waits for a chunk's lock before the other tasks are moved off its thread. The lock is
/// usually released sooner, and such a short wait costs less than moving the tasks.
const LOCK_TIMEOUT: Duration = Duration::from_micros(100);

/// Receives the result of a version's reconciliation. `None` while it runs.
pub(crate) type ReconcileReceiver = watch::Receiver<Option<Result<ChunkPosition>>>;

#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) handle: ChunkHandle,
    /// Held while a request is checked, carried out on disk and recorded in the replica's state, so that
    /// these three steps are atomic. Never held across an await.
    state: Mutex<State>,
    /// The replica's summary when `state` was last unlocked. Locked for single operations only.
    last_summary: Mutex<Option<ReplicaSummary>>,
    /// Set if this replica's disk failed while a thread held the lock of `state` and waited for that disk. The
    /// next thread that locks `state` drops the replica.
    is_abandoned: AtomicBool,
    /// The members of the newest grant since the server's start. Kept outside `state`, whose lock may be held
    /// during disk I/O: the task that reads a connection must not wait for that. Locked for single operations
    /// only.
    members: Mutex<Option<Members>>,
    /// The servers that the last offer was for. Locked like `members`.
    pub(crate) offered_to: Mutex<Vec<Uuid>>,
    /// How many looks for idle chunks have passed since the last use.
    pub(super) idle_rounds: AtomicU32,
}

#[derive(Debug)]
struct Members {
    version: ChunkVersion,
    /// Empty if a master of an older release made the grant.
    uuids: Vec<Uuid>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// `None` if this server has no replica.
    pub(crate) replica: Option<Replica>,
    /// Mutations that arrived before their turn: each waits until the mutation before it is applied.
    pub(crate) turn_waiters: SerialWaiters,
    /// Requests that wait until their mutation is committed.
    pub(crate) commit_waiters: SerialWaiters,
    /// Applied mutations that may not be durable yet, each with its ticket: a future that completes when the
    /// mutation is durable. A repeated request waits for the ticket of the original request.
    tickets: VecDeque<(Serial, Shared<Ticket>)>,
    /// The last reconciliation that this server has started.
    pub(crate) reconciling: Option<(ChunkVersion, ReconcileReceiver)>,
    /// The blocks that no member could supply when this server last reconciled the chunk.
    pub(crate) gaps: BlockSet,
    /// The newest version whose content is being adopted.
    pub(crate) adopting: Option<ChunkVersion>,
    /// Set when this `Chunk` was removed from the server's table of chunks.
    is_removed: bool,
}

impl Chunk {
    pub(crate) fn new(handle: ChunkHandle, replica: Option<Replica>) -> Arc<Self> {
        let last = Mutex::new(replica.as_ref().map(Replica::summary));
        let state = Mutex::new(State { replica, ..State::default() });
        let (is_abandoned, members) = (AtomicBool::new(false), Mutex::default());
        Arc::new(Self {
            handle,
            state,
            last_summary: last,
            is_abandoned,
            members,
            offered_to: Mutex::default(),
            idle_rounds: AtomicU32::new(0),
        })
    }

    /// Records the members of a grant, unless the members of a newer grant are known.
    pub(crate) fn record_members(&self, version: ChunkVersion, uuids: Vec<Uuid>) {
        let mut members = self.members.lock();
        if members.as_ref().is_none_or(|known| known.version <= version) {
            *members = Some(Members { version, uuids });
        }
    }

    /// Checks that a chunkserver is a member of the grant of this version. A frame without a version is a prefetch.
    /// Fails with [`Error::NotPrimary`] if this server has restarted since the grant, and so can't tell.
    pub(crate) fn check_member(&self, server: Uuid, version: ChunkVersion) -> Result<()> {
        let handle = self.handle;
        if version == ChunkVersion::NONE && self.offered_to.lock().contains(&server) {
            return Ok(());
        }
        let here = self.last_summary().ok_or(Error::NoSuchChunk { handle })?.version;
        if here != version {
            return Err(Error::VersionMismatch { handle, asked: version, here });
        }
        match self.members.lock().as_ref().filter(|known| known.version == version) {
            Some(known) if known.uuids.is_empty() || known.uuids.contains(&server) => Ok(()),
            Some(_) => Err(Error::Denied {
                what: format!(
                    "the request came from a chunkserver that holds no current replica of chunk {handle}"
                ),
            }),
            None => Err(Error::NotPrimary { handle, version }),
        }
    }

    /// Runs `call` with the state locked. `call` may wait for the disk, so other tasks are moved off this thread first.
    pub(crate) fn with_state<T>(&self, call: impl FnOnce(&mut State) -> T) -> T {
        blocking(|| self.run_locked(self.state.lock(), call))
    }

    /// Like [`Chunk::with_state`], for a `call` that uses only memory or applies a mutation. Other async tasks are
    /// not moved off this thread: that would take two fifths of the CPU time of small appends (measured). If the
    /// store has to wait for the disk, it moves them itself.
    pub(crate) fn with_state_inline<T>(&self, call: impl FnOnce(&mut State) -> T) -> T {
        let state = self.state.try_lock_for(LOCK_TIMEOUT).unwrap_or_else(|| blocking(|| self.state.lock()));
        self.run_locked(state, call)
    }

    /// Like [`Chunk::with_state_inline`], but returns `None` if the lock is not free within the timeout
    /// `timeout`. For tasks that must go on even if the thread that holds the lock waits for a hanging disk.
    pub(crate) fn try_with_state<T>(
        &self,
        timeout: Duration,
        call: impl FnOnce(&mut State) -> T,
    ) -> Option<T> {
        let state = match self.state.try_lock_for(LOCK_TIMEOUT) {
            Some(state) => state,
            None if timeout.is_zero() => return None,
            None => blocking(|| self.state.try_lock_for(timeout))?,
        };
        Some(self.run_locked(state, call))
    }

    fn run_locked<T>(&self, mut state: MutexGuard<'_, State>, call: impl FnOnce(&mut State) -> T) -> T {
        if self.is_abandoned.load(Ordering::Relaxed) {
            state.mark_removed();
        }
        let result = call(&mut state);
        *self.last_summary.lock() = state.replica.as_ref().map(Replica::summary);
        result
    }

    /// The replica's summary when the lock was last released. For callers that can't wait for the lock.
    pub(crate) fn last_summary(&self) -> Option<ReplicaSummary> {
        *self.last_summary.lock()
    }

    /// Drops the replica without waiting for the lock: the next thread that locks this `Chunk` finds no replica.
    pub(crate) fn abandon(&self) {
        self.is_abandoned.store(true, Ordering::Relaxed);
    }
}

impl State {
    pub(crate) fn replica(&mut self, handle: ChunkHandle) -> Result<&mut Replica> {
        self.replica.as_mut().ok_or(Error::NoSuchChunk { handle })
    }

    /// Wakes all tasks that wait for a mutation, so that they check the state again, and stops tracking which
    /// mutations are not durable yet (`tickets`). Call this when the replica's version or role changes.
    pub(crate) fn wake_waiters_and_drop_tickets(&mut self) {
        self.turn_waiters.clear();
        self.commit_waiters.clear();
        self.tickets.clear();
    }

    /// Keeps a mutation's ticket (a future that completes when it is durable), for repeated requests to wait on.
    pub(crate) fn remember_ticket(&mut self, serial: Serial, ticket: Ticket) -> Shared<Ticket> {
        while self.tickets.pop_front_if(|(_, ticket)| ticket.peek().is_some_and(Result::is_ok)).is_some() {}
        let ticket = ticket.shared();
        self.tickets.push_back((serial, ticket.clone()));
        ticket
    }

    /// The future that completes when an earlier mutation is durable. `None` if it is durable and was forgotten.
    pub(crate) fn ticket(&self, serial: Serial) -> Option<Shared<Ticket>> {
        self.tickets.iter().find(|(known, _)| *known == serial).map(|(_, ticket)| ticket.clone())
    }

    /// Removes the replica, and marks this `Chunk` as removed from the server's table of chunks.
    pub(crate) fn mark_removed(&mut self) {
        self.replica = None;
        self.is_removed = true;
        self.wake_waiters_and_drop_tickets();
    }

    /// Whether this `Chunk` was removed from the server's table of chunks. If so, look the chunk up again.
    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed
    }
}

/// Tasks that wait for a mutation, by serial. After a wake-up or a cancelled wait, a task checks the state again.
#[derive(Debug, Default)]
pub(crate) struct SerialWaiters {
    waiting: BTreeMap<Serial, Vec<oneshot::Sender<()>>>,
}

impl SerialWaiters {
    /// The receiver completes when [`Self::wake_up_to`] is called for this serial or a higher one, or when the wait
    /// is cancelled.
    pub(crate) fn subscribe(&mut self, serial: Serial) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        let waiting = self.waiting.entry(serial).or_default();
        waiting.retain(|sender| !sender.is_closed());
        waiting.push(sender);
        receiver
    }

    pub(crate) fn wake_up_to(&mut self, upto: Serial) {
        while let Some(first) = self.waiting.first_entry().filter(|first| *first.key() <= upto) {
            for sender in first.remove() {
                // A failed send means that the task has stopped waiting.
                sender.send(()).unwrap_or_default();
            }
        }
    }

    fn clear(&mut self) {
        self.waiting.clear();
    }
}

pub(crate) fn summary_of(state: &ReplicaState) -> ReplicaSummary {
    ReplicaSummary {
        version: state.version,
        adopted: state.adopted,
        end: ChunkPosition { serial: state.serial, length: state.length, sealed: state.sealed },
        partial: state.partial || state.restored,
        restored: state.restored && !state.partial,
    }
}
