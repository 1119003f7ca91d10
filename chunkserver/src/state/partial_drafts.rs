//! The long drafts of which this server has only some parts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::store::PartialDraft;

/// Each has an open file.
const DRAFTS_MAX: usize = 128;
/// A draft is dropped if no part has come for this long.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// How long a part waits while others of its draft are written. It holds memory meanwhile, and their disk may hang.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// Empty until the first part is written.
type Slot = Arc<tokio::sync::Mutex<Option<PartialDraft>>>;

/// The drafts, and when their last part came. Never locked while a draft is dropped, which waits for its disk.
#[derive(Default)]
pub(crate) struct PartialDrafts(Mutex<BTreeMap<ChunkHandle, (Slot, Moment)>>);

impl PartialDrafts {
    /// Waits for the turn to write a part. Fails with [`Error::Busy`].
    pub(crate) async fn lock(
        &self,
        handle: ChunkHandle,
        now: Moment,
    ) -> Result<OwnedMutexGuard<Option<PartialDraft>>> {
        let busy = |what: &str| Error::Busy { what: what.to_owned() };
        let slot = self.slot_for(handle, now).ok_or_else(|| busy("the chunkserver's list of uploads"))?;
        tokio::time::timeout(TURN_TIMEOUT, slot.lock_owned())
            .await
            .map_err(|_| busy("the chunkserver's disk"))
    }

    fn slot_for(&self, handle: ChunkHandle, now: Moment) -> Option<Slot> {
        let mut all = self.0.lock();
        if all.len() >= DRAFTS_MAX && !all.contains_key(&handle) {
            return None;
        }
        let (slot, used) = all.entry(handle).or_default();
        *used = now;
        Some(slot.clone())
    }

    /// The caller has locked and emptied the draft's slot.
    pub(crate) fn forget(&self, handle: ChunkHandle) {
        self.0.lock().remove(&handle);
    }

    /// Frees the space of abandoned drafts. May wait for a disk.
    pub(crate) fn drop_idle(&self, now: Moment) {
        let is_idle = |_: &ChunkHandle, (_, used): &mut (Slot, Moment)| now.since(*used) >= IDLE_MAX;
        let idle: Vec<_> = self.0.lock().extract_if(.., is_idle).collect();
        drop(idle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn drafts_and_the_wait_for_them_are_limited() {
        let (drafts, start) = (PartialDrafts::default(), Moment::default());
        let lock = |raw: usize, now| drafts.lock(ChunkHandle::from_raw(raw as u64), now);
        for raw in 1..=DRAFTS_MAX {
            lock(raw, start).await.unwrap();
        }
        assert!(matches!(lock(0, start).await, Err(Error::Busy { .. })));
        let later = Moment::from_start(IDLE_MAX);
        let _writing = lock(1, later).await.unwrap();
        assert!(matches!(lock(1, later).await, Err(Error::Busy { .. })));
        drafts.drop_idle(later);
        assert_eq!(drafts.0.lock().len(), 1);
    }
}
