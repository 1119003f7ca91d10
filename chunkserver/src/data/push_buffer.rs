//! Pushed data that waits for its write (GFS §3.1 step 3): bounded, found by id, evicted least recently used first.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use gfs_proto::frame::Payload;
use gfs_proto::id::{ChunkHandle, DataId};
use gfs_proto::time::{Clock, Moment};
use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Unused data is dropped after this time: a client that still needs it pushes again (trap T42).
const AGE_MAX: Duration = Duration::from_secs(90);
/// If the buffer is full, unused data may be dropped after this time. A client sends the write request for its
/// pushed data sooner, even with slow disks, so this mostly evicts abandoned data.
const PRESSED_AGE_MAX: Duration = Duration::from_secs(20);
const _: () = assert!(PRESSED_AGE_MAX.as_millis() < AGE_MAX.as_millis());
/// Pause between the attempts of a push that waits for room.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Limit on the number of entries, however small they are.
const ENTRIES_MAX: usize = 64 * 1024;

pub(crate) struct PushBuffer {
    clock: Arc<dyn Clock>,
    bytes_max: usize,
    /// Behind a lock because all connections share it; every access is short.
    inner: Mutex<Inner>,
    /// The bytes that reads may still take for decoding.
    for_reads: Semaphore,
}

/// The key includes the chunk, so that a client with a chunk access token for another chunk can't use or replace the
/// data.
type Key = (ChunkHandle, DataId);

#[derive(Default)]
struct Inner {
    entries: HashMap<Key, Entry>,
    /// The data ids in the order of their last use, oldest first.
    order: BTreeMap<u64, Key>,
    next_use: u64,
    /// Bytes of stored data and of reservations.
    bytes: usize,
}

struct Entry {
    payload: Payload,
    used: Moment,
    order: u64,
}

/// Room reserved for data that is being received; released on drop.
pub(crate) struct Reservation {
    buffer: Arc<PushBuffer>,
    bytes: usize,
}

/// Reads may wait for a slow sibling, so they leave most of the buffer to writes.
fn share_of_reads(buffer_bytes: usize) -> usize {
    (buffer_bytes / 4).min(Semaphore::MAX_PERMITS)
}

impl PushBuffer {
    pub(crate) fn new(clock: Arc<dyn Clock>, bytes_max: usize) -> Arc<Self> {
        let for_reads = Semaphore::new(share_of_reads(bytes_max));
        Arc::new(Self { clock, bytes_max, inner: Mutex::default(), for_reads })
    }

    /// Reserves room for data before it is received.
    /// Fails with [`Error::Busy`] if no room can be made; [`Error::TooLarge`] if the data can never fit.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: usize) -> Result<Reservation> {
        if bytes > self.bytes_max {
            let size = bytes as u64;
            let limit = self.bytes_max as u64;
            return Err(Error::TooLarge { what: "pushed data".into(), size, limit });
        }
        let now = self.clock.moment();
        let mut inner = self.inner.lock();
        let full = |inner: &Inner| inner.bytes + bytes > self.bytes_max || inner.order.len() >= ENTRIES_MAX;
        inner.drop_older_than(now, AGE_MAX, |_| true);
        inner.drop_older_than(now, PRESSED_AGE_MAX, full);
        if full(&inner) {
            return Err(Error::Busy { what: "the chunkserver's buffer for incoming writes".into() });
        }
        inner.bytes += bytes;
        Ok(Reservation { buffer: self.clone(), bytes })
    }

    /// Like [`PushBuffer::reserve`], but if the buffer is full, waits for room until `timeout` has
    /// passed.
    pub(crate) async fn reserve_within(
        self: &Arc<Self>,
        bytes: usize,
        timeout: Duration,
    ) -> Result<Reservation> {
        let began = self.clock.moment();
        loop {
            match self.reserve(bytes) {
                Err(Error::Busy { .. }) if self.clock.moment().since(began) < timeout => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                reserved => return reserved,
            }
        }
    }

    /// Like [`PushBuffer::reserve_within`], for a read that decodes a shard.
    pub(crate) async fn reserve_for_read(
        self: &Arc<Self>,
        bytes: usize,
        timeout: Duration,
    ) -> Result<(Reservation, SemaphorePermit<'_>)> {
        let wanted = u32::try_from(bytes.min(share_of_reads(self.bytes_max))).unwrap_or(u32::MAX);
        let Ok(Ok(share)) = tokio::time::timeout(timeout, self.for_reads.acquire_many(wanted)).await else {
            return Err(Error::Busy { what: "the chunkserver's memory for decoding shards".into() });
        };
        Ok((self.reserve_within(bytes, timeout).await?, share))
    }

    /// The data with this id; marks it as used now.
    /// Fails with [`Error::DataUnknown`] if the buffer never had the data, or has dropped it.
    pub(crate) fn find(&self, handle: ChunkHandle, data: DataId) -> Result<Payload> {
        let now = self.clock.moment();
        let mut inner = self.inner.lock();
        let order = inner.next_use;
        let entry = inner.entries.get_mut(&(handle, data)).ok_or(Error::DataUnknown { data })?;
        let before = std::mem::replace(&mut entry.order, order);
        entry.used = now;
        let payload = entry.payload.clone();
        inner.next_use += 1;
        inner.order.remove(&before);
        inner.order.insert(order, (handle, data));
        Ok(payload)
    }

    /// Like [`Self::find`], and drops the data.
    pub(crate) fn take(&self, handle: ChunkHandle, data: DataId) -> Result<Payload> {
        self.find(handle, data).inspect(|_| self.remove(handle, data))
    }

    /// Drops data whose mutation has been applied.
    pub(crate) fn remove(&self, handle: ChunkHandle, data: DataId) {
        self.inner.lock().remove((handle, data));
    }

    /// Drops data that was unused for `AGE_MAX`. Called periodically, so that an idle server frees this memory
    /// too.
    pub(crate) fn drop_expired(&self) {
        self.inner.lock().drop_older_than(self.clock.moment(), AGE_MAX, |_| true);
    }

    pub(crate) fn capacity_bytes(&self) -> usize {
        self.bytes_max
    }

    /// Bytes held and reserved.
    pub(crate) fn used_bytes(&self) -> usize {
        self.inner.lock().bytes
    }
}

impl std::fmt::Debug for PushBuffer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Buffer({} of {} bytes)", self.used_bytes(), self.bytes_max)
    }
}

impl Inner {
    /// Drops the oldest data while it is older than `age` and `more` returns true.
    fn drop_older_than(&mut self, now: Moment, age: Duration, more: impl Fn(&Self) -> bool) {
        while let Some((_, &oldest)) = self.order.first_key_value() {
            let old = self.entries.get(&oldest).is_none_or(|entry| now.since(entry.used) >= age);
            if !old || !more(self) {
                return;
            }
            self.remove(oldest);
        }
    }

    fn remove(&mut self, key: Key) {
        if let Some(entry) = self.entries.remove(&key) {
            self.order.remove(&entry.order);
            self.bytes -= entry.payload.bytes.len();
        }
    }
}

impl Reservation {
    /// Stores the received data in the reserved room, replacing data with the same id.
    pub(crate) fn fill(mut self, handle: ChunkHandle, data: DataId, payload: Payload) {
        assert!(payload.bytes.len() <= self.bytes);
        let now = self.buffer.clock.moment();
        let mut inner = self.buffer.inner.lock();
        inner.remove((handle, data));
        let order = inner.next_use;
        inner.next_use += 1;
        inner.order.insert(order, (handle, data));
        // The entry takes over its part of the reserved room. Release the rest.
        inner.bytes -= self.bytes - payload.bytes.len();
        self.bytes = 0;
        inner.entries.insert((handle, data), Entry { payload, used: now, order });
        assert_eq!(inner.entries.len(), inner.order.len());
        assert!(inner.bytes <= self.buffer.bytes_max);
    }
}
impl Drop for Reservation {
    fn drop(&mut self) {
        self.buffer.inner.lock().bytes -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use gfs_proto::time::ManualClock;
    use proptest::prelude::*;

    const CHUNK: ChunkHandle = ChunkHandle::from_raw(5);

    fn id(number: u8) -> DataId {
        DataId::from_bytes([number; 16])
    }
    fn payload(length: usize) -> Payload {
        Payload::new(0, Bytes::from(vec![1; length]))
    }
    fn push(buffer: &Arc<PushBuffer>, number: u8, length: usize) -> Result<()> {
        buffer.reserve(length)?.fill(CHUNK, id(number), payload(length));
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn reads_take_a_quarter_of_the_buffer_at_most() {
        let buffer = PushBuffer::new(gfs_proto::Environment::real().clock, 400);
        let first = buffer.reserve_for_read(100, RETRY_PAUSE).await.unwrap();
        assert_eq!(buffer.used_bytes(), 100);
        assert!(matches!(buffer.reserve_for_read(1, RETRY_PAUSE).await, Err(Error::Busy { .. })));
        drop(first);
        assert!(buffer.reserve_for_read(100, RETRY_PAUSE).await.is_ok());
    }

    #[test]
    fn full_buffer_refuses_pushes_until_data_is_used_or_old() {
        let clock = Arc::new(ManualClock::default());
        let buffer = PushBuffer::new(clock.clone(), 100);
        push(&buffer, 1, 60).unwrap();
        assert!(matches!(push(&buffer, 2, 60), Err(Error::Busy { .. })));
        assert!(matches!(push(&buffer, 2, 101), Err(Error::TooLarge { .. })));
        buffer.remove(CHUNK, id(1));
        push(&buffer, 2, 60).unwrap();

        clock.advance(PRESSED_AGE_MAX - Duration::from_secs(1));
        push(&buffer, 3, 40).unwrap();
        clock.advance(Duration::from_secs(2));
        // The buffer is full. Data 2 is evicted, because it is older than `PRESSED_AGE_MAX`. Data 3 is newer.
        push(&buffer, 4, 50).unwrap();
        assert_eq!(buffer.find(CHUNK, id(2)), Err(Error::DataUnknown { data: id(2) }));
        assert_eq!(buffer.find(CHUNK, id(3)).unwrap(), payload(40));

        clock.advance(AGE_MAX);
        buffer.drop_expired();
        assert_eq!(buffer.used_bytes(), 0);
    }

    #[test]
    fn data_is_out_of_reach_of_other_chunks() {
        let (buffer, other) =
            (PushBuffer::new(Arc::new(ManualClock::default()), 100), ChunkHandle::from_raw(6));
        push(&buffer, 1, 10).unwrap();
        assert_eq!(buffer.find(other, id(1)), Err(Error::DataUnknown { data: id(1) }));
        buffer.reserve(20).unwrap().fill(other, id(1), payload(20));
        buffer.remove(other, id(1));
        assert_eq!(buffer.find(CHUNK, id(1)), Ok(payload(10)));
    }

    #[test]
    fn least_recently_used_data_is_evicted_first() {
        let clock = Arc::new(ManualClock::default());
        let buffer = PushBuffer::new(clock.clone(), 100);
        push(&buffer, 1, 50).unwrap();
        push(&buffer, 2, 50).unwrap();
        clock.advance(PRESSED_AGE_MAX);
        buffer.find(CHUNK, id(1)).unwrap();
        drop(buffer.reserve(40).unwrap());
        assert_eq!(buffer.used_bytes(), 50);
        buffer.find(CHUNK, id(1)).unwrap();
    }

    proptest! {
        #[test]
        fn buffered_bytes_are_counted_and_bounded(
            steps in prop::collection::vec((0u8..4, 0u8..8, 0usize..60, 0u64..8), 1..200),
        ) {
            let clock = Arc::new(ManualClock::default());
            let buffer = PushBuffer::new(clock.clone(), 200);
            for (step, number, length, seconds) in steps {
                match step {
                    0 | 1 => drop(push(&buffer, number, length)),
                    2 => buffer.remove(CHUNK, id(number)),
                    _ => clock.advance(Duration::from_secs(seconds)),
                }
                let inner = buffer.inner.lock();
                let held: usize = inner.entries.values().map(|entry| entry.payload.bytes.len()).sum();
                prop_assert_eq!(held, inner.bytes);
                prop_assert_eq!(inner.order.len(), inner.entries.len());
                prop_assert!(held <= 200);
            }
        }
    }
}
