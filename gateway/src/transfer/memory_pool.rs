//! Memory for the data of transfers.
//!
//! No transfer waits long for memory. One that gets none moves its data in small pieces, which is slower but
//! needs almost none. So clients that read or send slowly, and keep their memory for long, don't block others.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Files are read and written in units of this size.
pub(crate) const UNIT_BYTES: u64 = 1 << 20;
/// Number of units that a fast stream has in flight: a full window.
pub(crate) const WINDOW: usize = 8;
/// Size of the pieces that every transfer may move without asking for memory.
const PIECE_BYTES: u64 = 64 << 10;
/// Number of bytes that one permit allows.
const PERMIT_BYTES: u64 = 64 << 10;
/// Permits for one unit.
const UNIT: u32 = 16;
const _: () = assert!(UNIT as u64 * PERMIT_BYTES == UNIT_BYTES && PIECE_BYTES <= UNIT_BYTES);
/// Permits for a stream with a full window: `WINDOW` units in flight, plus two that are being received or sent.
const WIDE: u32 = 10 * UNIT;
const _: () = assert!(WIDE as usize == (WINDOW + 2) * UNIT as usize);
/// The smallest pool: twice the memory of a stream with a full window.
pub const MEMORY_BYTES_MIN: u64 = 2 * WIDE as u64 * PERMIT_BYTES;
/// A client that needs longer than this for one unit is slow: its transfer gives up its window.
pub(crate) const SLOW: Duration = Duration::from_millis(500);
/// Permits of an upload with one unit in flight, and one that is being received.
const NARROW: u32 = 2 * UNIT;
/// How long an upload waits for memory before it continues in small pieces. Other uploads have usually ended by then.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) struct MemoryPool {
    /// Permits for streams: three quarters of the memory.
    streams: Arc<Semaphore>,
    /// Permits for small objects, so that they don't wait for streams.
    small: Arc<Semaphore>,
    /// Half of the permits of `streams`. A stream gets a full window only while at least this many are free.
    half: usize,
}

/// Memory of a stream. It is free again when this value is dropped.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    permits: OwnedSemaphorePermit,
}

impl MemoryReservation {
    /// Whether the stream may have a whole window of units in flight.
    pub(crate) fn covers_full_window(&self) -> bool {
        self.permits.num_permits() > NARROW as usize
    }
    /// Gives back all memory that a stream with only one unit in flight does not need.
    pub(crate) fn shrink_to_one_unit(&mut self) {
        drop(self.permits.split(self.permits.num_permits().saturating_sub(NARROW as usize)));
    }
}

/// Data that occupies memory until it has been sent.
struct ReservedBytes {
    data: Bytes,
    _permits: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

pub(crate) struct ReadAllowance {
    pub(crate) bytes: u64,
    permits: Option<OwnedSemaphorePermit>,
}

impl ReadAllowance {
    /// Ties the reserved memory to the data: it is released when the data has been sent and dropped.
    pub(crate) fn attach_to(self, data: Bytes) -> Bytes {
        match self.permits {
            Some(permits) => Bytes::from_owner(ReservedBytes { data, _permits: permits }),
            None => data,
        }
    }
}

impl MemoryPool {
    pub(crate) fn new(bytes: u64) -> Self {
        let permits = usize::try_from(bytes / PERMIT_BYTES).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        let small = permits / 4;
        let streams = permits - permits / 4;
        let half = streams / 2;
        Self { streams: Arc::new(Semaphore::new(streams)), small: Arc::new(Semaphore::new(small)), half }
    }

    /// Memory for a stream with a full window of units in flight. `None` if more than half of the streams' memory
    /// is in use: the rest is kept back, because slow clients may hold a window for long.
    pub(crate) fn try_reserve_window(&self) -> Option<MemoryReservation> {
        let is_free = self.streams.available_permits() >= self.half.max(WIDE as usize);
        let permits = is_free.then(|| self.streams.clone().try_acquire_many_owned(WIDE).ok());
        permits.flatten().map(|permits| MemoryReservation { permits })
    }
    /// Memory for an upload with one unit in flight, if there is any now.
    pub(crate) fn try_reserve_one_unit(&self) -> Option<MemoryReservation> {
        self.streams.clone().try_acquire_many_owned(NARROW).ok().map(|permits| MemoryReservation { permits })
    }
    /// Memory for an upload. Waits a little for other uploads to end.
    pub(crate) async fn reserve_for_upload_or_time_out(&self) -> Option<MemoryReservation> {
        if let Some(reservation) = self.try_reserve_window() {
            return Some(reservation);
        }
        let permits = self.streams.clone().acquire_many_owned(NARROW);
        let permits = tokio::time::timeout(TIMEOUT, permits).await;
        permits.ok()?.ok().map(|permits| MemoryReservation { permits })
    }
    /// Memory for an object that is stored in one step. It is copied once, so it needs twice its length.
    pub(crate) fn try_reserve_small_object(&self, bytes: u64) -> Option<MemoryReservation> {
        let permits = u32::try_from(2 * bytes / PERMIT_BYTES + 1).ok()?;
        self.small.clone().try_acquire_many_owned(permits).ok().map(|permits| MemoryReservation { permits })
    }
    /// Memory for a whole object, and for the unit that is being received. `None` if less than half of the streams' memory would
    /// stay free.
    pub(crate) fn try_reserve_whole_object(&self, bytes: u64) -> Option<MemoryReservation> {
        let permits = u32::try_from(bytes / PERMIT_BYTES).ok()?.checked_add(UNIT)?;
        let permits = self.streams.clone().try_acquire_many_owned(permits).ok()?;
        (self.streams.available_permits() >= self.half).then_some(MemoryReservation { permits })
    }
    /// Memory for all pieces of a download, by their lengths. `None` if less than half of the streams' memory would
    /// stay free.
    pub(crate) fn try_reserve_all_reads(&self, lengths: &[u64]) -> Option<Vec<ReadAllowance>> {
        let reserve = |&bytes: &u64| {
            let permits = u32::try_from(bytes.div_ceil(PERMIT_BYTES)).ok()?;
            let permits = Some(self.streams.clone().try_acquire_many_owned(permits).ok()?);
            (self.streams.available_permits() >= self.half).then_some(ReadAllowance { bytes, permits })
        };
        lengths.iter().map(reserve).collect()
    }
    /// Memory for the next piece of a download, of at most `wanted` bytes.
    pub(crate) fn reserve_next_read(&self, wanted: u64) -> ReadAllowance {
        let permits = u32::try_from(wanted.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX);
        // Leave a part of the memory to uploads.
        let is_free = self.streams.available_permits() > self.half / 2;
        let permits = is_free.then(|| self.streams.clone().try_acquire_many_owned(permits).ok()).flatten();
        ReadAllowance { bytes: if permits.is_some() { wanted } else { wanted.min(PIECE_BYTES) }, permits }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_that_keep_their_memory_stop_no_others() {
        let memory = MemoryPool::new(192 << 20);
        let wide: Vec<MemoryReservation> = std::iter::from_fn(|| memory.try_reserve_window()).collect();
        assert!(wide.len() >= 7, "{}", wide.len());
        // Downloads still get whole units, until they hold half of the rest.
        let data = Bytes::from(vec![1; 1 << 20]);
        let pieces = std::iter::from_fn(|| {
            Some(memory.reserve_next_read(UNIT_BYTES)).filter(|piece| piece.permits.is_some())
        });
        let held: Vec<Bytes> = pieces.map(|piece| piece.attach_to(data.clone())).collect();
        assert!(held.len() > 20 && held[0] == data, "{}", held.len());
        assert_eq!(memory.reserve_next_read(UNIT_BYTES).bytes, PIECE_BYTES);
        assert!(
            memory.try_reserve_one_unit().is_some() && memory.try_reserve_small_object(UNIT_BYTES).is_some()
        );
        // What has been sent is free again.
        drop(held);
        assert_eq!(memory.reserve_next_read(UNIT_BYTES).bytes, UNIT_BYTES);
    }

    #[test]
    fn downloads_read_at_once_leave_half_of_the_memory() {
        let memory = MemoryPool::new(192 << 20);
        let free = memory.streams.available_permits();
        let reserve = || memory.try_reserve_all_reads(&[UNIT_BYTES; 16]);
        let mut downloads: Vec<_> = std::iter::from_fn(reserve).collect();
        assert_eq!(downloads.len(), 4);
        assert_eq!(memory.streams.available_permits(), free - 64 * UNIT as usize, "a refusal keeps nothing");
        downloads[0].truncate(8);
        assert!(reserve().is_some(), "sent pieces are free again");
    }

    #[test]
    fn narrowed_stream_returns_most_of_its_memory() {
        let memory = MemoryPool::new(192 << 20);
        let free = memory.streams.available_permits();
        let mut reservation = memory.try_reserve_window().unwrap();
        assert!(reservation.covers_full_window());
        reservation.shrink_to_one_unit();
        assert!(!reservation.covers_full_window());
        assert_eq!(memory.streams.available_permits(), free - NARROW as usize);
        drop(reservation);
        assert_eq!(memory.streams.available_permits(), free);
    }

    #[tokio::test(start_paused = true)]
    async fn uploads_continue_without_memory_after_a_while() {
        let memory = MemoryPool::new(20 << 20);
        let held: Vec<MemoryReservation> = std::iter::from_fn(|| memory.try_reserve_one_unit()).collect();
        assert!(memory.reserve_for_upload_or_time_out().await.is_none());
        drop(held);
        assert!(memory.reserve_for_upload_or_time_out().await.is_some());
    }
}
