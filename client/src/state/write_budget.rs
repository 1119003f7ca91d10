//! The memory that all writers of a connection share.
//!
//! A writer reserves memory before it accepts data, and a sync frees it. Memory is *retained* until that sync has
//! begun. If writers retain more than three quarters of the budget, the largest are asked to sync. So a quarter is
//! always free or about to be, and no writer waits for the caller of another one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_types::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_util::task::AbortOnDropHandle;

/// Enough for three streams that never sync early.
const BYTES_DEFAULT: usize = 128 << 20;
/// A quarter of the budget must cover the largest reservation, which is 1 MiB.
pub(crate) const BUDGET_BYTES_MIN: u64 = 4 << 20;
/// With less than this for each writer, buffers grow with their data, although that takes copies.
const AMPLE_BYTES: usize = 4 << 20;
/// How long memory is kept for a writer that has waited for it. Its call may have been dropped.
const OFFER_LIFE: Duration = Duration::from_millis(100);

/// Reserved memory, with one permit for each byte.
pub(crate) type Reservation = OwnedSemaphorePermit;

#[derive(Debug)]
pub(crate) struct WriteBudget {
    free: Arc<Semaphore>,
    /// Locked briefly, never across `.await`.
    ledger: Mutex<Ledger>,
}

#[derive(Debug, Default)]
struct Ledger {
    limit_bytes: usize,
    last_id: u64,
    /// The accounts that retain memory, and have not been asked to sync.
    retained: BTreeMap<u64, Retained>,
    retained_bytes: usize,
}

#[derive(Debug)]
struct Retained {
    bytes: usize,
    sync_wanted: Arc<Notify>,
}

impl Ledger {
    fn remove(&mut self, id: u64) -> Option<Retained> {
        let removed = self.retained.remove(&id)?;
        self.retained_bytes -= removed.bytes;
        Some(removed)
    }

    fn ask_largest_to_sync(&mut self) {
        while self.retained_bytes > self.limit_bytes / 4 * 3 {
            let largest = self.retained.iter().max_by_key(|(_, retained)| retained.bytes).map(|(id, _)| *id);
            let Some(largest) = largest.and_then(|id| self.remove(id)) else { return };
            largest.sync_wanted.notify_one();
        }
    }
}

impl Default for WriteBudget {
    fn default() -> Self {
        let ledger = Ledger { limit_bytes: BYTES_DEFAULT, ..Ledger::default() };
        Self { free: Arc::new(Semaphore::new(BYTES_DEFAULT)), ledger: Mutex::new(ledger) }
    }
}

impl WriteBudget {
    /// The limit may be lowered only before the first write.
    pub(crate) fn set_limit(&self, bytes: u64) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        let mut ledger = self.ledger.lock();
        self.free.add_permits(bytes.saturating_sub(ledger.limit_bytes));
        self.free.forget_permits(ledger.limit_bytes.saturating_sub(bytes));
        ledger.limit_bytes = bytes;
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.ledger.lock().limit_bytes < Semaphore::MAX_PERMITS
    }

    /// Whether writers are so few that each can allocate a whole unit ahead of its data.
    pub(crate) fn is_ample(&self) -> bool {
        let ledger = self.ledger.lock();
        ledger.retained.len() < ledger.limit_bytes / AMPLE_BYTES
    }

    #[cfg(test)]
    pub(crate) fn free_bytes(&self) -> usize {
        self.free.available_permits()
    }

    /// Waits for at least `bytes`, in the order of arrival. `request` keeps the place in the queue if the call is dropped.
    pub(crate) async fn reserve(
        &self,
        bytes: usize,
        request: &mut Option<MemoryRequest>,
    ) -> Result<Reservation> {
        let permits = u32::try_from(bytes).map_err(Error::internal)?;
        loop {
            if let Some(waiting) = request.as_mut() {
                (&mut waiting.offered).await.ok();
                let offer = waiting.offer.lock().take();
                *request = None;
                if let Some(memory) = offer.filter(|memory| memory.num_permits() >= bytes) {
                    return Ok(memory);
                }
            }
            if let Ok(memory) = self.free.clone().try_acquire_many_owned(permits) {
                return Ok(memory);
            }
            *request = Some(MemoryRequest::start(self.free.clone(), permits));
        }
    }
}

/// A task that waits for memory. A writer that waited itself would keep its permits for ever if nobody polled it again.
#[derive(Debug)]
pub(crate) struct MemoryRequest {
    offer: Arc<Mutex<Option<Reservation>>>,
    offered: oneshot::Receiver<()>,
    _task: AbortOnDropHandle<()>,
}

impl MemoryRequest {
    fn start(free: Arc<Semaphore>, permits: u32) -> Self {
        let offer = Arc::new(Mutex::new(None::<Reservation>));
        let (announce, offered) = oneshot::channel();
        let slot = offer.clone();
        let task = tokio::spawn(async move {
            let memory = free.acquire_many_owned(permits).await.ok();
            *slot.lock() = memory;
            announce.send(()).ok();
            tokio::time::sleep(OFFER_LIFE).await;
            *slot.lock() = None;
        });
        Self { offer, offered, _task: AbortOnDropHandle::new(task) }
    }
}

/// The memory that one writer retains.
#[derive(Debug)]
pub(crate) struct Account {
    budget: Arc<WriteBudget>,
    id: u64,
    memory: Option<Reservation>,
    /// Notified when the writer must sync.
    pub(crate) sync_wanted: Arc<Notify>,
}

impl Account {
    pub(crate) fn new(budget: &Arc<WriteBudget>) -> Self {
        let mut ledger = budget.ledger.lock();
        ledger.last_id += 1;
        Self { budget: budget.clone(), id: ledger.last_id, memory: None, sync_wanted: Arc::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.memory.is_none()
    }

    pub(crate) fn retain(&mut self, mut memory: Reservation) {
        let bytes = memory.num_permits();
        if let Some(earlier) = self.memory.take() {
            memory.merge(earlier);
        }
        self.memory = Some(memory);
        let mut ledger = self.budget.ledger.lock();
        let new = || Retained { bytes: 0, sync_wanted: self.sync_wanted.clone() };
        ledger.retained.entry(self.id).or_insert_with(new).bytes += bytes;
        ledger.retained_bytes += bytes;
        ledger.ask_largest_to_sync();
    }

    /// Hands all memory to a sync, which drops it when it ends.
    pub(crate) fn take_memory(&mut self) -> Option<Reservation> {
        self.budget.ledger.lock().remove(self.id);
        self.memory.take()
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        drop(self.take_memory());
    }
}
