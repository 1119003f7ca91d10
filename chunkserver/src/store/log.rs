//! The log of one disk: records of all chunks, made durable together (group commit: drain the queue, one
//! write, one fdatasync). It consists of segments that are filled with zeros once and then
//! reused, so that a sync writes nothing but the records. Segments are added as needed ([`sizes`]).
//!
//! Space is reserved before a chunk is locked ([`Log::reserve`]), so no thread waits for space while it holds
//! a chunk's lock. Otherwise a checkpoint, which frees space but has to lock every chunk, could wait for
//! ever. The keeper thread, which makes checkpoints, reserves without waiting ([`Log::try_reserve`]).

mod options;
mod reservation;
pub(crate) mod segment;
pub(crate) mod sizes;
mod without_thread;

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use gfs_proto::fault;
use parking_lot::{Condvar, Mutex};

use super::formats::records::{ALIGN, HEAD_BYTES, PartHead, part_bytes, put_part};
use super::log::segment::Segment;
use super::types::error::{Error, Result};
use reservation::{Refusal, max_record_bytes};
use sizes::SegmentSizes;
use without_thread::InlineWriter;

pub(crate) use options::{AppendOptions, FirstFailure, RecordCallback, SyncLevel};
pub(crate) use reservation::LogPermit;
pub(crate) use without_thread::InlineHooks;

/// Maximum number of bytes that wait for the log thread.
const QUEUE_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of bytes that one write takes from the queue.
const BATCH_BYTES: usize = 4 << 20;
/// Writes end at a multiple of this. To change part of a page that is not cached, the kernel first reads it from the disk.
const PAGE_BYTES: u64 = 4096;

struct Entry {
    sequence: u64,
    head: Vec<u8>,
    data: Bytes,
    sync_level: SyncLevel,
    done: Option<RecordCallback>,
    cost: u64,
}

struct Queue {
    entries: VecDeque<Entry>,
    next_sequence: u64,
    /// Bytes reserved for records that are not written yet.
    reserved_bytes: u64,
    current: Arc<Segment>,
    /// Bytes left in the current segment.
    current_left: u64,
    free: VecDeque<Arc<Segment>>,
    /// Full segments, oldest first, each with its last sequence.
    full: VecDeque<(Arc<Segment>, u64)>,
    written: u64,
    durable: u64,
    stop: bool,
    /// How many times making room in the log has failed, and the reason of the last failure.
    refusals: u64,
    refused: Option<Refusal>,
}

struct SharedLogState {
    sizes: SegmentSizes,
    life: u64,
    failure: FirstFailure,
    /// Held only briefly, never while waiting for the disk or another lock.
    queue: Mutex<Queue>,
    work: Condvar,
    room: Condvar,
    progress: Condvar,
}

/// The log of one disk. It has a thread that writes the records. In the simulation it has none, and callers
/// that wait for the log write them ([`InlineWriter`]).
pub(crate) struct Log {
    shared: Arc<SharedLogState>,
    thread: Mutex<Option<JoinHandle<()>>>,
    inline_writer: Option<InlineWriter>,
    /// Wakes the disk's keeper thread, which makes room in the log by adding a segment or writing a checkpoint.
    want_room: Box<dyn Fn() + Send + Sync>,
    /// Maximum space for one record: all segments but one, because a checkpoint can't free the current segment.
    cost_max: u64,
}

pub(crate) struct LogOptions {
    pub(crate) life: u64,
    pub(crate) next_sequence: u64,
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) sizes: SegmentSizes,
    pub(crate) failure: FirstFailure,
    pub(crate) want_room: Box<dyn Fn() + Send + Sync>,
    /// The functions that a log without a thread calls. `None` if the log has a thread.
    pub(crate) inline: Option<InlineHooks>,
}

impl Log {
    /// Starts the log on empty segments. At least one is needed.
    pub(crate) fn start(start: LogOptions) -> Result<Self> {
        let mut free = VecDeque::from(start.segments);
        let current = free.pop_front().ok_or(Error::Closed)?;
        let queue = Queue {
            entries: VecDeque::new(),
            next_sequence: start.next_sequence,
            reserved_bytes: 0,
            current_left: current.bytes(),
            current,
            free,
            full: VecDeque::new(),
            written: start.next_sequence - 1,
            durable: start.next_sequence - 1,
            stop: false,
            refusals: 0,
            refused: None,
        };
        let shared = Arc::new(SharedLogState {
            sizes: start.sizes,
            life: start.life,
            failure: start.failure,
            queue: Mutex::new(queue),
            work: Condvar::new(),
            room: Condvar::new(),
            progress: Condvar::new(),
        });
        let cost_max = start.sizes.recyclable_bytes(start.sizes.count_max());
        let writer = Writer { shared: shared.clone(), inline: start.inline.is_some(), buffer: Vec::new() };
        let (thread, inline_writer) = match start.inline {
            None => {
                let thread = std::thread::Builder::new()
                    .name("store-log".into())
                    .spawn(move || writer.run())
                    .map_err(|error| Error::DiskFailed { disk: "log".into(), cause: error.to_string() })?;
                (Some(thread), None)
            }
            Some(inline) => {
                let writer = Mutex::new(writer);
                let written = Mutex::default();
                (None, Some(InlineWriter { writer, written, inline }))
            }
        };
        Ok(Self { shared, thread: Mutex::new(thread), inline_writer, want_room: start.want_room, cost_max })
    }

    /// Adds a record: its encoded head, its data and its callback. Never waits. Records become durable in the
    /// order of these calls.
    pub(crate) fn append(
        &self,
        permit: &mut LogPermit<'_>,
        head: Vec<u8>,
        AppendOptions { data, sync_level, done }: AppendOptions,
    ) -> u64 {
        let cost = max_record_bytes(head.len() + data.len(), self.shared.sizes);
        let mut queue = self.shared.queue.lock();
        let sequence = queue.next_sequence;
        queue.next_sequence += 1;
        if queue.stop {
            drop(queue);
            if let Some(done) = done {
                done(Err(Error::Closed));
            }
            return sequence;
        }
        // The caller's permit should cover the record. Any excess is reserved here; at worst, the log thread then waits
        // for a checkpoint.
        let covered = cost.min(permit.left);
        permit.left -= covered;
        queue.reserved_bytes += cost - covered;
        assert!(queue.entries.back().is_none_or(|last| last.sequence + 1 == sequence));
        queue.entries.push_back(Entry { sequence, head, data, sync_level, done, cost });
        drop(queue);
        match &self.inline_writer {
            None if sync_level == SyncLevel::WithNext => {}
            None => drop(self.shared.work.notify_one()),
            Some(inline_writer) => (inline_writer.inline.wake)(),
        }
        sequence
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.shared.queue.lock().next_sequence
    }
    /// The sequence up to which all records are durable.
    pub(crate) fn durable_sequence(&self) -> u64 {
        self.shared.queue.lock().durable
    }
    /// Waits until a record with [`SyncLevel::Durable`] is durable.
    pub(crate) fn wait_durable(&self, sequence: u64) -> Result<()> {
        let mut queue = self.shared.queue.lock();
        while queue.durable < sequence {
            self.shared.check_running(&queue)?;
            if self.inline_writer.is_some() && queue.entries.is_empty() {
                return Err(Error::Busy {
                    what: "a write can't be saved to disk yet, because the chunkserver's write-ahead log",
                });
            }
            self.wait_or_write(&self.shared.progress, &mut queue)?;
        }
        Ok(())
    }

    /// Whether more than half of the space is used, so that a checkpoint is due.
    pub(crate) fn wants_checkpoint(&self) -> bool {
        let queue = self.shared.queue.lock();
        queue.free_bytes() * 2 < self.shared.sizes.total_bytes(queue.segment_count())
    }
    pub(crate) fn segment_count(&self) -> usize {
        self.shared.queue.lock().segment_count()
    }
    pub(crate) fn add_segment(&self, segment: Arc<Segment>) {
        self.shared.queue.lock().free.push_back(segment);
        self.shared.room.notify_all();
        self.shared.work.notify_all();
    }
    /// Frees the segments whose records all have a sequence number below `cut`.
    pub(crate) fn recycle_segments_before(&self, cut: u64) {
        let mut queue = self.shared.queue.lock();
        assert!(cut <= queue.next_sequence, "a table can only replace records that exist");
        while queue.full.front().is_some_and(|(_, last)| *last < cut) {
            if let Some((segment, _)) = queue.full.pop_front() {
                queue.free.push_back(segment);
            }
        }
        drop(queue);
        self.shared.room.notify_all();
        self.shared.work.notify_all();
    }
    /// Wakes all waiting threads after the disk has failed.
    pub(crate) fn wake_all_waiters(&self) {
        // Notify under the lock. Otherwise a thread that has just checked for a failure misses the signal, and
        // sleeps for ever.
        let _queue = self.shared.queue.lock();
        self.shared.work.notify_all();
        self.shared.room.notify_all();
        self.shared.progress.notify_all();
    }

    /// Writes the queued records and ends the thread.
    pub(crate) fn stop(&self) {
        self.shared.queue.lock().stop = true;
        self.wake_all_waiters();
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("the log thread of a disk panicked");
        }
    }
}

impl SharedLogState {
    fn check_running(&self, queue: &Queue) -> Result<()> {
        match self.failure.get() {
            Some(error) => Err(error.clone()),
            None if queue.stop => Err(Error::Closed),
            None => Ok(()),
        }
    }
}

struct Writer {
    shared: Arc<SharedLogState>,
    /// Set for a log without a thread: it must not wait for space, because no other thread could free space.
    inline: bool,
    buffer: Vec<u8>,
}

impl Writer {
    fn run(mut self) {
        while let Some(batch) = self.wait_for_batch() {
            let result = self.write_or_stop_disk(&batch);
            for done in self.finish_batch(batch, &result) {
                done(result.clone());
            }
        }
    }

    /// Waits for records and takes one batch. `None` after the log was stopped.
    fn wait_for_batch(&self) -> Option<Vec<Entry>> {
        let mut queue = self.shared.queue.lock();
        while queue.entries.is_empty() {
            if queue.stop {
                return None;
            }
            self.shared.work.wait(&mut queue);
        }
        Self::take_batch(&mut queue)
    }

    fn take_batch(queue: &mut Queue) -> Option<Vec<Entry>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(entry) = queue.entries.pop_front()
        {
            bytes += entry.head.len() + entry.data.len();
            batch.push(entry);
        }
        (!batch.is_empty()).then_some(batch)
    }

    fn write_or_stop_disk(&mut self, batch: &[Entry]) -> Result<()> {
        let result = self.write(batch);
        if let Err(error) = &result {
            // Stop the disk after a failed write or sync: the page cache may hold bytes that will never be on the disk.
            let _first = self.shared.failure.set(error.clone());
        }
        result
    }

    fn write(&mut self, batch: &[Entry]) -> Result<()> {
        let (mut segment, mut left, durable) = {
            let queue = self.shared.queue.lock();
            // After any failure on this disk, even of a chunk file, no record may be acknowledged.
            if let Some(error) = self.shared.failure.get() {
                return Err(error.clone());
            }
            (queue.current.clone(), queue.current_left, queue.durable)
        };
        self.buffer.clear();
        for entry in batch {
            let mut head = &entry.head[..];
            let mut data = &entry.data[..];
            let mut part = 0;
            loop {
                let buffered = self.buffer.len() as u64;
                if left < buffered + (HEAD_BYTES + ALIGN) as u64 {
                    self.flush(&segment, left)?;
                    segment = self.sync_and_await_next_segment(&segment, entry.sequence, part > 0)?;
                    left = segment.bytes();
                    continue;
                }
                let fits = usize::try_from(left - buffered).unwrap_or(usize::MAX) - HEAD_BYTES;
                let from_head = head.len().min(fits);
                let from_data = data.len().min(fits - from_head);
                let last = from_head == head.len() && from_data == data.len();
                let length = u32::try_from(from_head + from_data).unwrap_or(u32::MAX);
                let life = self.shared.life;
                let sequence = entry.sequence;
                let place = PartHead { life, sequence, durable, length, part, last };
                put_part(&mut self.buffer, place, [&head[..from_head], &data[..from_data]]);
                let added = self.buffer.len() as u64 - buffered;
                assert_eq!(added, part_bytes(from_head + from_data) as u64);
                head = &head[from_head..];
                data = &data[from_data..];
                part += 1;
                if last {
                    break;
                }
            }
        }
        // End with an all-zero record head, which hides the remains of older records. Recovery can then tell the
        // end of the log from a damaged record (see `Replay::scan`). The next write overwrites this head.
        let end = self.buffer.len();
        let padded = padded_bytes(segment.bytes() - left, end).min(left);
        self.buffer.resize(usize::try_from(padded).unwrap_or(usize::MAX), 0);
        self.flush(&segment, left)?;
        left -= end as u64;
        self.shared.queue.lock().current_left = left;
        if batch.iter().any(|entry| entry.sync_level == SyncLevel::Durable) {
            segment.sync()?;
        }
        Ok(())
    }

    fn flush(&self, segment: &Segment, left: u64) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        assert!(self.buffer.len() as u64 <= left, "a write must end within its segment");
        segment.write(&self.buffer, segment.bytes() - left)
    }

    /// Switches to the next segment. Syncs the full one first: a record is never durable before earlier ones.
    fn sync_and_await_next_segment(
        &mut self,
        full: &Segment,
        next: u64,
        is_mid_record: bool,
    ) -> Result<Arc<Segment>> {
        full.sync()?;
        self.buffer.clear();
        let mut queue = self.shared.queue.lock();
        let segment = loop {
            if let Some(segment) = queue.free.pop_front() {
                break segment;
            }
            if let Some(error) = self.shared.failure.get() {
                return Err(error.clone());
            }
            if self.inline {
                return Err(Error::Busy {
                    what: "no file is free for new records, so the chunkserver's write-ahead log",
                });
            }
            self.shared.work.wait(&mut queue);
        };
        let full = std::mem::replace(&mut queue.current, segment.clone());
        let last = if is_mid_record { next } else { next - 1 };
        // `recycle_segments_before` frees segments from the front, so they must be in order.
        assert!(queue.full.back().is_none_or(|(_, earlier)| *earlier <= last));
        queue.full.push_back((full, last));
        queue.current_left = segment.bytes();
        Ok(segment)
    }

    /// Updates the counters after a batch. Returns the callbacks to call.
    fn finish_batch(&self, batch: Vec<Entry>, result: &Result<()>) -> Vec<RecordCallback> {
        fault::at("store::log::before_answer");
        let synced = batch.iter().any(|entry| entry.sync_level == SyncLevel::Durable);
        {
            let mut queue = self.shared.queue.lock();
            queue.reserved_bytes -= batch.iter().map(|entry| entry.cost).sum::<u64>();
            if let (Ok(()), Some(last)) = (result, batch.last()) {
                // No batch succeeds after a failed one, so the written records have no gaps.
                assert_eq!(queue.written + batch.len() as u64, last.sequence);
                queue.written = last.sequence;
                if synced {
                    queue.durable = last.sequence;
                }
            }
        }
        self.shared.room.notify_all();
        self.shared.progress.notify_all();
        batch.into_iter().filter_map(|entry| entry.done).collect()
    }
}

/// The length of a write at `offset`: the records, an all-zero head, and zeros up to the end of the page.
fn padded_bytes(offset: u64, record_bytes: usize) -> u64 {
    (offset + (record_bytes + HEAD_BYTES) as u64).next_multiple_of(PAGE_BYTES) - offset
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_end_with_the_page_of_the_zero_head() {
        assert_eq!(padded_bytes(96, 200), 4000);
        assert_eq!(padded_bytes(96, 4000 - HEAD_BYTES), 4000);
        assert_eq!(padded_bytes(96, 4000), 4000 + PAGE_BYTES);
    }
}
