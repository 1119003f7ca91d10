//! Shows from outside whether a thread waits for the disk, and whether it is still the same wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the beginnings and ends of disk operations that never overlap. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskActivity(Arc<AtomicU64>);

/// An operation, which ends when this value is dropped.
pub(crate) struct DiskOperation(DiskActivity);

impl DiskActivity {
    pub(crate) fn begin(&self) -> DiskOperation {
        self.0.fetch_add(1, Ordering::Relaxed);
        DiskOperation(self.clone())
    }

    /// A number that identifies the operation under way, if there is one.
    pub(crate) fn current(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|count| count % 2 == 1)
    }
}

impl Drop for DiskOperation {
    fn drop(&mut self) {
        self.0.0.fetch_add(1, Ordering::Relaxed);
    }
}
