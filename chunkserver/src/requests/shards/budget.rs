//! Limits what coding takes from clients. Its memory is part of the buffer for pushed data (`--buffer`).

use std::sync::Arc;
use std::time::Duration;

use gfs_proto::coding::Code;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::RECONCILE_TIMEOUT;
use gfs_proto::{Error, Result};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::data::{PushBuffer, Reservation};
use crate::state::repair_throttle::Throttle;

/// An order takes one of this many parts of the buffer, but at least one block of each shard.
const BUFFER_PARTS: usize = 16;
/// Maximum number of stripes that an order reads at a time, so that the network works while it computes.
const STRIPES_MAX: usize = 4;
/// Maximum number of blocks that are read from one shard at a time.
const STEP_BLOCKS_MAX: u32 = 16;
/// How long an order waits for other orders to end, and then for room in the buffer.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(10);
/// Coding is never urgent, so it gives way to clients. After this time an order stops that, to end before its timeout.
pub(super) const GIVE_WAY_FOR: Duration = Duration::from_secs(RECONCILE_TIMEOUT.as_secs() / 4);

pub(super) struct Budget {
    buffer: Arc<PushBuffer>,
    /// The bytes that background orders may still take. They leave half of the buffer to clients.
    background: Semaphore,
    /// Coding is much slower than repair, and would delay it in a shared throttle.
    pub(super) coding_throttle: Throttle,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Priority {
    Background,
    /// A client waits for the order.
    Client,
}

/// The memory of one order, which is released on drop.
pub(super) struct Memory<'a> {
    /// How many bytes of each shard a stripe has: whole blocks.
    pub(super) step_bytes: u32,
    pub(super) stripes: usize,
    _reservation: Reservation,
    _share: Option<SemaphorePermit<'a>>,
}

fn background_bytes_max(buffer: &PushBuffer) -> usize {
    (buffer.capacity_bytes() / 2).min(Semaphore::MAX_PERMITS)
}

impl Budget {
    pub(super) fn new(buffer: Arc<PushBuffer>) -> Self {
        let background = Semaphore::new(background_bytes_max(&buffer));
        Self { buffer, background, coding_throttle: Throttle::default() }
    }

    /// Fails with [`Error::Busy`] if the memory stays in use.
    pub(super) async fn reserve(&self, code: Code, priority: Priority) -> Result<Memory<'_>> {
        // One block of each source, and one of the result.
        let row_bytes = (usize::from(code.shards()) + 1) * BLOCK_BYTES as usize;
        let rows = (self.buffer.capacity_bytes() / BUFFER_PARTS / row_bytes).max(1);
        let stripes = rows.min(STRIPES_MAX);
        let step_blocks = u32::try_from(rows / stripes).unwrap_or(u32::MAX).min(STEP_BLOCKS_MAX);
        let bytes = stripes * step_blocks as usize * row_bytes;
        let mut share = None;
        if priority == Priority::Background {
            let wanted = u32::try_from(bytes.min(background_bytes_max(&self.buffer))).unwrap_or(u32::MAX);
            let taken = tokio::time::timeout(MEMORY_TIMEOUT, self.background.acquire_many(wanted)).await;
            let Ok(Ok(taken)) = taken else {
                return Err(Error::Busy { what: "the chunkserver's memory for erasure coding".into() });
            };
            share = Some(taken);
        }
        let reservation = self.buffer.reserve_within(bytes, MEMORY_TIMEOUT).await?;
        Ok(Memory {
            step_bytes: step_blocks * BLOCK_BYTES,
            stripes,
            _reservation: reservation,
            _share: share,
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use gfs_proto::time::ManualClock;

    use super::*;

    #[tokio::test]
    async fn background_orders_take_half_of_the_buffer_at_most() {
        for (capacity, code) in [(4 << 20, "12+3"), (16 << 20, "2+2"), (128 << 20, "4+2")] {
            let buffer = PushBuffer::new(Arc::new(ManualClock::default()), capacity);
            let (budget, code) = (Budget::new(buffer.clone()), code.parse().unwrap());
            let take_all = |priority| -> Vec<_> {
                (0..100).map_while(|_| budget.reserve(code, priority).now_or_never()?.ok()).collect()
            };
            let background = take_all(Priority::Background);
            assert!((capacity / 4..=capacity / 2).contains(&buffer.used_bytes()), "{buffer:?}");
            let for_clients = take_all(Priority::Client);
            assert!((capacity / 2 + 1..=capacity).contains(&buffer.used_bytes()), "{buffer:?}");
            drop((background, for_clients));
            assert_eq!(buffer.used_bytes(), 0);
        }
    }
}
