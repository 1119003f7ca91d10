//! The background work of the disks. Each disk has tasks of its own, so that one that hangs delays no other.

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::pacing::time_for;
use gfs_proto::tasks::Task;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::state::groups::Groups;
use crate::store::{self, Store};

/// How often a disk's space is measured, its health is judged, and a round of its bad blocks is read again.
const HEALTH_PERIOD: Duration = Duration::from_millis(500);
/// How often the space of changed replicas is measured.
const FOOTPRINT_PERIOD: Duration = Duration::from_millis(500);
/// How long the scrubber waits after an error, and while its disk is stuck in a call.
const SCRUB_PAUSE: Duration = Duration::from_secs(1);
/// How often the space of deleted replicas in packs is freed, and a disk that is being emptied looks for replicas to move.
const COMPACTION_PERIOD: Duration = Duration::from_secs(1);
/// The rate at which a drained or failing disk is emptied.
const DRAIN_BYTES_PER_SECOND: u64 = 100 << 20;
/// How often the server compares its disks, and the rate at which it moves replicas from full disks to
/// emptier ones. The rate is low, so that clients are hardly slowed down.
const BALANCE_PERIOD: Duration = Duration::from_secs(10);
const BALANCE_BYTES_PER_SECOND: u64 = 25 << 20;

pub(crate) fn spawn_all(tasks: &mut JoinSet<()>, groups: &Arc<Groups>, stop: &CancellationToken) {
    let task = |name, purpose| groups.root.shared.tasks.task(name, purpose, stop);
    for index in 0..groups.root.store.disk_count() {
        let of_disk = |name, purpose| DiskTask { groups: groups.clone(), index, task: task(name, purpose) };
        tasks.spawn(of_disk("health", "checks the space and the bad blocks of a disk").watch_health());
        tasks.spawn(of_disk("scrub", "verifies the checksums of all replicas").scrub());
        tasks.spawn(of_disk("space", "measures the space of changed replicas").measure_footprints());
        tasks.spawn(of_disk("compact", "compacts packs, and empties a drained disk").compact_and_drain());
    }
    tasks.spawn(balance_disks(groups.clone(), task("balance", "moves replicas to emptier disks")));
}

struct DiskTask {
    groups: Arc<Groups>,
    index: usize,
    task: Task,
}

impl DiskTask {
    /// Runs work that waits for the disk. `None` after an error.
    async fn run<T: Send + 'static>(
        &self,

        work: impl FnOnce(&Store, usize) -> store::Result<T> + Send + 'static,
    ) -> Option<T> {
        let (root, index) = (&self.groups.root, self.index);
        let store = root.store.clone();
        let step = async {
            let done = root.environment.workers.run(move || work(&store, index)).await;
            self.groups.report_changed_conditions();
            done?.map_err(root.to_wire_error())
        };
        self.task.step(step).await
    }

    async fn watch_health(self) {
        while self.task.pause(HEALTH_PERIOD).await {
            let now = self.groups.root.environment.clock.wall();
            self.run(move |store, index| store.look_after_disk(index, now)).await;
        }
    }

    async fn measure_footprints(self) {
        while self.task.pause(FOOTPRINT_PERIOD).await {
            self.run(|store, index| store.measure_footprints(index)).await;
        }
    }

    async fn scrub(self) {
        let root = &self.groups.root;
        let period = root.shared.scrub_period();
        let mut pause = SCRUB_PAUSE;
        while self.task.pause_exactly(pause).await {
            let (began, now) = (root.now(), root.environment.clock.wall());
            let next = self.run(move |store, index| store.scrub_disk(index, now, period)).await;
            pause = next.flatten().unwrap_or(SCRUB_PAUSE).saturating_sub(root.now().since(began));
        }
    }

    async fn compact_and_drain(self) {
        let root = &self.groups.root;
        let mut last_moved = ChunkHandle::default();
        let mut pause = COMPACTION_PERIOD;
        while self.task.pause(pause).await {
            if let Some(round) = self.run(|store, index| Ok(store.compact_packs_of(index))).await {
                metrics::counter!("gfs_compacted_packs_total").increment(round.packs);
                metrics::counter!("gfs_compaction_moved_bytes_total").increment(round.moved_bytes);
            }
            pause = COMPACTION_PERIOD;
            let began = root.now();
            while root.store.is_being_emptied(self.index) && !self.task.is_stopped() {
                let Some((handle, bytes)) = self.move_batch(last_moved).await else { break };
                last_moved = handle;
                let Some(bytes) = bytes else { break };
                tokio::time::sleep(time_for(bytes.into(), DRAIN_BYTES_PER_SECOND)).await;
                // Compaction gets its turn.
                if root.now().since(began) >= COMPACTION_PERIOD {
                    pause = Duration::from_millis(1);
                    break;
                }
            }
        }
    }

    /// Returns the last replica that was tried, and the total length of those that have moved, if any.
    async fn move_batch(&self, mut after: ChunkHandle) -> Option<(ChunkHandle, Option<u32>)> {
        let copied = self.run(move |store, index| {
            let batch = store.copy_batch_off_disk(index, &mut after)?;
            Ok((after, batch))
        });
        let (last, batch) = copied.await?;
        let mut switches = Vec::new();
        for copy in batch {
            let groups = self.groups.clone();
            switches.push(self.run(move |_, _| Ok(groups.switch_to_copy(copy).ok())));
        }
        let lengths = futures::future::join_all(switches).await;
        Some((last, lengths.into_iter().flatten().flatten().reduce(u32::saturating_add)))
    }
}

/// Moves replicas to emptier disks of this server, one at a time.
async fn balance_disks(groups: Arc<Groups>, task: Task) {
    let mut pause = BALANCE_PERIOD;
    while task.pause(pause).await {
        let (moving, workers) = (groups.clone(), &groups.root.environment.workers);
        let moved =
            task.step(async { workers.run(move || moving.move_one_replica_between_disks()).await? }).await;
        pause =
            moved.flatten().map_or(BALANCE_PERIOD, |bytes| time_for(bytes.into(), BALANCE_BYTES_PER_SECOND));
    }
}
