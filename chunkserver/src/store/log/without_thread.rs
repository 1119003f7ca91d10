//! A log without a thread, for the simulation: the caller that waits for the log does the thread's work.

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::{Log, Queue, RecordCallback, Writer};
use crate::store::types::error::{Error, Result};

pub(crate) struct InlineHooks {
    /// Makes room in the log at once. Returns whether the log may have room now.
    pub(crate) make_room: Box<dyn Fn() -> bool + Send + Sync>,
    /// Wakes the task that replaces the disk's threads in the simulation, to write records or run callbacks.
    pub(crate) wake: Box<dyn Fn() + Send + Sync>,
}

pub(super) struct InlineWriter {
    /// No lock outside the log is taken while this lock is held.
    pub(super) writer: Mutex<Writer>,
    /// Callbacks of written records, kept for `run_callbacks`. The caller that wrote the batch can't run them,
    /// because it may hold a lock that they need.
    pub(super) written: Mutex<Vec<(RecordCallback, Result<()>)>>,
    pub(super) inline: InlineHooks,
}

impl Log {
    /// If the log has no thread, writes one batch of queued records. Returns whether there was one.
    pub(crate) fn write_one_batch(&self) -> bool {
        let Some(inline_writer) = &self.inline_writer else { return false };
        let mut writer = inline_writer.writer.lock();
        let Some(batch) = Writer::take_batch(&mut self.shared.queue.lock()) else { return false };
        let result = writer.write_or_stop_disk(&batch);
        let done = writer.finish_batch(batch, &result);
        drop(writer);
        inline_writer.written.lock().extend(done.into_iter().map(|done| (done, result.clone())));
        (inline_writer.inline.wake)();
        true
    }

    /// If the log has no thread, runs the callbacks of written records. The caller must hold no lock.
    pub(crate) fn run_callbacks(&self) {
        let Some(inline_writer) = &self.inline_writer else { return };
        let written = std::mem::take(&mut *inline_writer.written.lock());
        written.into_iter().for_each(|(done, result)| done(result));
    }

    /// Waits until the log thread has made progress. If there is no log thread, does its work.
    pub(super) fn wait_or_write(&self, condition: &Condvar, queue: &mut MutexGuard<'_, Queue>) -> Result<()> {
        let Some(inline_writer) = &self.inline_writer else {
            condition.wait(queue);
            return Ok(());
        };
        let goes_on =
            MutexGuard::unlocked(queue, || self.write_one_batch() || (inline_writer.inline.make_room)());
        if goes_on { Ok(()) } else { Err(Error::Busy { what: "the chunkserver's write-ahead log" }) }
    }
}
