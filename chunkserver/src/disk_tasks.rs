//! The background work of the disks. Each disk has tasks of its own, so that one that hangs delays no other.

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::sleep_unless_stopped;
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
const DRAIN_BYTES_PER_SECOND: u32 = 100 << 20;
/// How often the server compares its disks, and the rate at which it moves replicas from full disks to
/// emptier ones. The rate is low, so that clients are hardly slowed down.
const BALANCE_PERIOD: Duration = Duration::from_secs(10);
const BALANCE_BYTES_PER_SECOND: u32 = 25 << 20;

pub(crate) fn spawn_all(tasks: &mut JoinSet<()>, groups: &Arc<Groups>, stop: &CancellationToken) {
    for index in 0..groups.root.store.disk_count() {
        let disk = DiskTask { groups: groups.clone(), index, stop: stop.clone() };
        tasks.spawn(disk.clone().watch_health());
        tasks.spawn(disk.clone().scrub());
        tasks.spawn(disk.clone().measure_footprints());
        tasks.spawn(disk.compact_and_drain());
    }
    tasks.spawn(balance_disks(groups.clone(), stop.clone()));
}

#[derive(Clone)]
struct DiskTask {
    groups: Arc<Groups>,
    index: usize,
    stop: CancellationToken,
}

impl DiskTask {
    /// Runs work that waits for the disk. `None` after an error.
    async fn run<T: Send + 'static>(
        &self,
        doing: &'static str,
        work: impl FnOnce(&Store, usize) -> store::Result<T> + Send + 'static,
    ) -> Option<T> {
        let (root, index) = (&self.groups.root, self.index);
        let store = root.store.clone();
        let done = root.environment.workers.run(move || work(&store, index)).await;
        self.groups.report_changed_conditions();
        let done = done.and_then(|done| done.map_err(|error| root.to_wire_error(&error)));
        done.inspect_err(|error| tracing::debug!(disk = index, doing, %error, "background work failed")).ok()
    }

    async fn watch_health(self) {
        while sleep_unless_stopped(HEALTH_PERIOD, &self.stop).await {
            let now = self.groups.root.environment.clock.wall();
            self.run("checking bad blocks", move |store, index| store.look_after_disk(index, now)).await;
        }
    }

    async fn measure_footprints(self) {
        while sleep_unless_stopped(FOOTPRINT_PERIOD, &self.stop).await {
            self.run("measuring replicas", |store, index| store.measure_footprints(index)).await;
        }
    }

    async fn scrub(self) {
        let root = &self.groups.root;
        let period = root.shared.scrub_period();
        let mut pause = SCRUB_PAUSE;
        while self.stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
            let (began, now) = (root.now(), root.environment.clock.wall());
            let next = self.run("scrubbing", move |store, index| store.scrub_disk(index, now, period)).await;
            pause = next.flatten().unwrap_or(SCRUB_PAUSE).saturating_sub(root.now().since(began));
        }
    }

    async fn compact_and_drain(self) {
        let root = &self.groups.root;
        let mut last_moved = ChunkHandle::default();
        let mut pause = COMPACTION_PERIOD;
        while sleep_unless_stopped(pause, &self.stop).await {
            if let Some(round) =
                self.run("compacting", |store, index| Ok(store.compact_packs_of(index))).await
            {
                metrics::counter!("gfs_compacted_packs_total").increment(round.packs);
                metrics::counter!("gfs_compaction_moved_bytes_total").increment(round.moved_bytes);
            }
            pause = COMPACTION_PERIOD;
            let began = root.now();
            while root.store.is_being_emptied(self.index) && !self.stop.is_cancelled() {
                let Some((handle, bytes)) = self.move_batch(last_moved).await else { break };
                last_moved = handle;
                let Some(bytes) = bytes else { break };
                tokio::time::sleep(Duration::from_secs(bytes.into()) / DRAIN_BYTES_PER_SECOND).await;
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
        let copied = self.run("draining", move |store, index| {
            let batch = store.copy_batch_off_disk(index, &mut after)?;
            Ok((after, batch))
        });
        let (last, batch) = copied.await?;
        let mut switches = Vec::new();
        for copy in batch {
            let groups = self.groups.clone();
            switches.push(self.run("draining", move |_, _| Ok(groups.switch_to_copy(copy).ok())));
        }
        let lengths = futures::future::join_all(switches).await;
        Some((last, lengths.into_iter().flatten().flatten().reduce(u32::saturating_add)))
    }
}

/// Moves replicas to emptier disks of this server, one at a time.
async fn balance_disks(groups: Arc<Groups>, stop: CancellationToken) {
    let mut pause = BALANCE_PERIOD;
    while sleep_unless_stopped(pause, &stop).await {
        let moving = groups.clone();
        let moved =
            groups.root.environment.workers.run(move || moving.move_one_replica_between_disks()).await;
        let moved = moved.unwrap_or_else(Err);
        pause = match moved {
            Ok(Some(bytes)) => Duration::from_secs(bytes.into()) / BALANCE_BYTES_PER_SECOND,
            Ok(None) => BALANCE_PERIOD,
            Err(error) => {
                tracing::debug!(%error, "could not move a replica to another disk");
                BALANCE_PERIOD
            }
        };
    }
}
