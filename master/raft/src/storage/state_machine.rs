//! openraft's state machine: decodes entries, calls `state::apply`, writes the changes, answers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use gfs_proto::fault;
use gfs_proto::id::LogIndex;
use gfs_proto::net::blocking;
use gfs_proto::work::Workers;
use gfs_state::lookup::read;
use gfs_state::schema::command::check_cluster_version_is_known;
use gfs_state::{self as state, Command, Overlay, Proposal, comparison};
use openraft::EntryPayload;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;

use super::event_bells::EventBells;
use super::failure::damage_error;
use super::store::{CheckpointHandle, DirectView, StateStore};
use super::types::{ApplyResult, EncodedProposal, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::ChangedChunks;

const LOG_TARGET: &str = "gfs_master::raft::storage::state_machine";

/// Maximum number of entries applied in one write.
const BATCH_ENTRIES_MAX: usize = 256;
/// A batch that takes longer than this has probably waited for the disk.
const BRIEF: Duration = Duration::from_millis(5);
/// After a batch has taken longer than `BRIEF`, this many further batches are expected to wait for the disk too.
const CAREFUL_BATCHES: u32 = 100;
/// Maximum number of messages queued in [`Notifiers::touched`]. A receiver that falls further behind gets `Lagged`.
const TOUCHED_MAX: usize = 8192;

type Snapshot = openraft::alias::SnapshotOf<TypeConfig, CheckpointHandle>;
type EntryToApply = (super::types::Entry, Option<ApplyResponder<TypeConfig>>);

/// What the state machine publishes to the rest of the master.
#[derive(Clone, Debug)]
pub(crate) struct Notifiers {
    /// Index of the last entry applied.
    pub applied: watch::Sender<LogIndex>,
    /// The chunks that entries changed.
    pub touched: broadcast::Sender<ChangedChunks>,
    pub(crate) event_bells: Arc<EventBells>,
    /// Held while entries are applied. A test takes it to block applying.
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
}

impl Notifiers {
    pub(crate) fn new(applied: Option<LogId>) -> Self {
        Self {
            applied: watch::channel(index_of(applied)).0,
            touched: broadcast::channel(TOUCHED_MAX).0,
            event_bells: Arc::new(EventBells::new()),
            turn: Arc::default(),
        }
    }
    fn announce_changed_chunks(&self, touched: ChangedChunks) {
        // An error means that there is no receiver.
        if self.touched.send(touched).is_err() {
            tracing::trace!(target: LOG_TARGET, "nobody receives the list of changed chunks");
        }
    }
}

fn index_of(id: Option<LogId>) -> LogIndex {
    LogIndex::from_raw(id.map_or(0, |id| id.index))
}

/// The state machine. Clones share the store; openraft owns the clone that applies entries.
#[derive(Clone)]
pub(crate) struct StateMachine {
    store: Arc<StateStore>,
    notifiers: Notifiers,
    workers: Workers,
    /// How many of the next batches are expected to wait for the disk.
    careful: u32,
}

impl StateMachine {
    pub(crate) fn new(store: Arc<StateStore>, notifiers: Notifiers, workers: Workers) -> Self {
        Self { store, notifiers, workers, careful: 0 }
    }

    /// Applies a batch of entries, writes the changes and answers the callers. No sync is needed: a quorum
    /// has the entries in its logs.
    pub(crate) fn apply_batch(&self, items: Vec<EntryToApply>) -> io::Result<()> {
        let _guard = self.store.poison.panic_guard();
        let _operation = self.store.activity.begin();
        let mut items = items.into_iter();
        while items.len() > 0 {
            self.apply_up_to_comparison(&mut items)?;
        }
        Ok(())
    }

    /// Applies entries with one write. A command `Compare` is the last of them, because batches differ between masters,
    /// and all must keep the state at the same index.
    fn apply_up_to_comparison(&self, items: &mut std::vec::IntoIter<EntryToApply>) -> io::Result<()> {
        let mut running = self.store.comparisons.running_checksum();
        let (mut last, mut compares_cache) = (None, None);
        let live = self.store.live_database();
        let base = DirectView { live: &live, poison: &self.store.poison };
        let mut overlay = Overlay::new(&base);
        let mut membership = None;
        let mut answers = Vec::with_capacity(items.len());
        let mut touched = Vec::new();
        while compares_cache.is_none()
            && let Some((entry, responder)) = items.next()
        {
            last = Some(entry.log_id);
            let reply = match entry.payload {
                EntryPayload::Blank => ApplyResult::default(),
                EntryPayload::Membership(new) => {
                    membership = Some(StoredMembership::new(Some(entry.log_id), new));
                    ApplyResult::default()
                }
                EntryPayload::Normal(operation) => {
                    let index = LogIndex::from_raw(entry.log_id.index);
                    let (command, mut outcome) = self.apply_one(&overlay, index, &operation)?;
                    if let Some(running) = &mut running {
                        running.crc = comparison::add_writes(running.crc, index, &outcome.writes);
                    }
                    overlay.merge_writes(std::mem::take(&mut outcome.writes));
                    if let Command::Compare { with_cache } = command {
                        compares_cache = Some(with_cache);
                    }
                    if !outcome.touched.is_empty() {
                        touched.push(ChangedChunks::Chunks(
                            index,
                            outcome.touched.clone(),
                            outcome.former_members.clone(),
                        ));
                    }
                    ApplyResult { state: Some(outcome.into_reply()) }
                }
            };
            answers.push((responder, reply));
        }
        let Some(last) = last else { return Ok(()) };
        let writes = overlay.into_writes();
        self.store.write(&writes, last, membership)?;
        self.notifiers.event_bells.ring_for(&writes);
        self.store.comparisons.set_running_checksum(running);
        if let Some(with_cache) = compares_cache {
            self.store.keep_for_comparison(index_of(Some(last)), with_cache);
        }
        touched.into_iter().for_each(|touched| self.notifiers.announce_changed_chunks(touched));
        self.notifiers.applied.send_replace(index_of(Some(last)));
        fault::at("raft::apply::before_answer");
        for (responder, reply) in answers {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    /// Applies a batch on this thread. If a recent batch was slow, first lets tokio move this thread's other tasks to
    /// another thread, so that they aren't blocked. Not done always: the move takes longer than applying an entry.
    fn apply_on_this_thread(&mut self, items: Vec<EntryToApply>) -> io::Result<()> {
        let began = Instant::now();
        if self.careful > 0 {
            self.careful -= 1;
            blocking(|| self.apply_batch(items))?;
        } else {
            self.apply_batch(items)?;
        }
        if began.elapsed() > BRIEF {
            self.careful = CAREFUL_BATCHES;
        }
        Ok(())
    }

    fn apply_one(
        &self,
        overlay: &Overlay<'_>,
        index: LogIndex,
        operation: &EncodedProposal,
    ) -> io::Result<(Command, state::Outcome)> {
        // An entry that can't be decoded is damaged or from a later version. Stop the node: if it skipped the
        // entry, its state would differ from the other masters'.
        let poison = &self.store.poison;
        let proposal = Proposal::decode(&operation.0)
            .map_err(|error| poison.record_failure(format!("can't decode log entry {index}: {error}")))?;
        if let Command::RaiseLevel { level } = proposal.command {
            check_cluster_version_is_known(level).map_err(|why| poison.record_failure(why))?;
        }
        let outcome = state::apply(overlay, index, &proposal);
        if outcome.is_damaged() {
            return Err(poison.record_failure(damage_error(format!(
                "can't apply log entry {index} ({proposal}): the state is damaged in this master's database"
            ))));
        }
        assert!(outcome.reply.is_ok() || outcome.touched.is_empty(), "a refused command changed a chunk");
        Ok((proposal.command, outcome))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = CheckpointHandle;
    type SnapshotBuilder = CheckpointBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.store.poison.check()?;
        Ok(self.store.last_applied())
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        while let Some(first) = entries.next().await {
            // `ready_chunks` would allocate the memory of a full batch each time.
            let mut items = vec![first?];
            while items.len() < BATCH_ENTRIES_MAX
                && let Some(Some(next)) = entries.next().now_or_never()
            {
                items.push(next?);
            }
            let _turn = self.notifiers.turn.clone().lock_owned().await;
            self.apply_on_this_thread(items)?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<CheckpointBuilder> {
        (force || !self.store.is_building())
            .then(|| CheckpointBuilder(self.store.clone(), self.workers.clone()))
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointBuilder {
        CheckpointBuilder(self.store.clone(), self.workers.clone())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: CheckpointHandle,
    ) -> Result<(), io::Error> {
        let store = self.store.clone();
        let wanted = meta.clone();
        let install = move || store.install(&wanted, &snapshot);
        self.store.poison.record_if_error(self.workers.run(install).await.map_err(io::Error::other)?)?;
        let level = read::cluster_level(&self.store.view()).map_err(|why| why.to_string());
        self.store.poison.record_if_error(level.and_then(check_cluster_version_is_known))?;
        let index = index_of(meta.last_log_id);
        self.notifiers.announce_changed_chunks(ChangedChunks::Everything(index));
        self.notifiers.applied.send_replace(index);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.store.checkpoint().map(to_raft_snapshot))
    }
}

fn to_raft_snapshot(handle: CheckpointHandle) -> Snapshot {
    Snapshot { meta: handle.meta().clone(), snapshot: handle }
}

/// Builds checkpoints. Meanwhile, entries can be applied.
pub(crate) struct CheckpointBuilder(Arc<StateStore>, Workers);

impl RaftSnapshotBuilder<TypeConfig> for CheckpointBuilder {
    type SnapshotData = CheckpointHandle;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let store = self.0.clone();
        let built = self.1.run(move || store.build_checkpoint()).await.map_err(io::Error::other)?;
        // openraft would pass on only the text of the error.
        let handle = self.0.poison.record_if_error(built)?;
        tracing::info!(target: LOG_TARGET, checkpoint = ?handle, "checkpoint built");
        Ok(to_raft_snapshot(handle))
    }
}
