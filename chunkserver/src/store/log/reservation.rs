//! Space in the log: reserved before a record is made, and refused if no more can be freed.

use gfs_proto::net::blocking;

use super::{ALIGN, HEAD_BYTES, Log, QUEUE_BYTES_MAX, Queue, SegmentSizes, SharedLogState};
use crate::store::types::error::{Error, Result};

/// Reserved space in the log. Dropping it returns the unused rest.
pub(crate) struct LogPermit<'a> {
    shared: &'a SharedLogState,
    pub(super) left: u64,
}

/// Why no more room could be made in the log. Reservations of at most `spare_bytes` don't fail with this error,
/// because they will fit after a checkpoint.
pub(super) struct Refusal {
    error: Error,
    spare_bytes: u64,
}

/// Maximum number of bytes that a record of this length takes in the log, including the heads of its parts.
pub(super) fn max_record_bytes(bytes: usize, sizes: SegmentSizes) -> u64 {
    let borders = 2 + bytes as u64 / u64::from(sizes.bytes_of(0)).saturating_sub(HEAD_BYTES as u64).max(1);
    bytes as u64 + borders * 2 * (HEAD_BYTES + ALIGN) as u64
}

impl Log {
    /// Waits for space for a record of this size. Must not be called with a chunk locked.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<LogPermit<'_>> {
        let cost = max_record_bytes(bytes, self.shared.sizes);
        if cost > self.cost_max {
            return Err(Error::Busy {
                what: "the write is too large for the chunkserver's write-ahead log, so the log",
            });
        }
        let mut queue = self.shared.queue.lock();
        // Fail only if making room fails from now on. Earlier failures don't count: space may have been freed
        // since.
        let refusals = queue.refusals;
        if !self.reserve_or_request_room(&mut queue, cost, refusals)? {
            // This thread has to wait now, so move other tasks off it first.
            blocking(|| {
                loop {
                    self.wait_or_write(&self.shared.room, &mut queue)?;
                    if self.reserve_or_request_room(&mut queue, cost, refusals)? {
                        return Ok::<_, Error>(());
                    }
                }
            })?;
        }
        Ok(LogPermit { shared: &self.shared, left: cost })
    }

    /// Reserves without waiting. For the keeper thread, which makes room in the log and so must never wait for
    /// room.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Result<Option<LogPermit<'_>>> {
        let cost = max_record_bytes(bytes, self.shared.sizes);
        let mut queue = self.shared.queue.lock();
        self.shared.check_running(&queue)?;
        if queue.reserved_bytes + cost > queue.free_bytes().min(QUEUE_BYTES_MAX) {
            return Ok(None);
        }
        queue.reserved_bytes += cost;
        Ok(Some(LogPermit { shared: &self.shared, left: cost }))
    }

    /// Reserves `cost` bytes and returns true if they fit. If the log is full, asks the checkpoint thread for room.
    /// Fails if making room has failed since the caller read `refusals`, the count of such failures.
    fn reserve_or_request_room(&self, queue: &mut Queue, cost: u64, refusals: u64) -> Result<bool> {
        self.shared.check_running(queue)?;
        if queue.reserved_bytes > 0 && queue.reserved_bytes + cost > QUEUE_BYTES_MAX {
            return Ok(false);
        }
        if queue.reserved_bytes + cost <= queue.free_bytes() {
            queue.reserved_bytes += cost;
            return Ok(true);
        }
        // If making room has failed, return that error instead of waiting: this disk may stay full, and the data
        // could go to other disks that have space (trap T34).
        if let Some(Refusal { error, spare_bytes }) = &queue.refused
            && queue.refusals > refusals
            && cost > *spare_bytes
        {
            return Err(error.clone());
        }
        (self.want_room)();
        Ok(false)
    }

    /// Call when no room can be added to the log. Fails the waiting reservations that need more than `spare_bytes`.
    pub(crate) fn fail_waiting_reservations(&self, error: Error, spare_bytes: u64) {
        let mut queue = self.shared.queue.lock();
        queue.refusals += 1;
        queue.refused = Some(Refusal { error, spare_bytes });
        drop(queue);
        self.shared.room.notify_all();
    }
}

impl Drop for LogPermit<'_> {
    fn drop(&mut self) {
        if self.left > 0 {
            self.shared.queue.lock().reserved_bytes -= self.left;
            self.shared.room.notify_all();
        }
    }
}

impl Queue {
    /// Bytes that can be written before a segment has to be recycled.
    pub(super) fn free_bytes(&self) -> u64 {
        self.current_left + self.free.iter().map(|segment| segment.bytes()).sum::<u64>()
    }

    pub(super) fn segment_count(&self) -> usize {
        self.full.len() + self.free.len() + 1
    }
}
