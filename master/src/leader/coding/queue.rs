//! The chunks that are ready to be converted, and wait for servers that have time.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use gfs_plan::coding::Step;
use gfs_state::lookup::read::FileChunk;

/// Maximum number of queued chunks: a few minutes of work for a thousand servers.
const QUEUED_MAX: usize = 50_000;
/// A batch has this many chunks from the front of the queue, and as many from further behind.
const HALF_BATCH: usize = 16;

/// Chunks that are turned back come first, because they may be less safe than their files ask for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Queued {
    gets_shards: bool,
    place: FileChunk,
}

#[derive(Default)]
pub(super) struct Queue {
    chunks: BTreeSet<Queued>,
    /// The end of the last batch. It moves on, so that the chunks of one slow server don't hold up all others.
    tried_until: Option<Queued>,
    /// The first chunk that found the queue full.
    pub(super) refill_from: Option<FileChunk>,
}

impl Queue {
    pub(super) fn push(&mut self, place: FileChunk, step: Step) {
        self.chunks.insert(Queued { gets_shards: step != Step::TurnBack, place });
        if self.chunks.len() > QUEUED_MAX {
            let dropped = self.chunks.pop_last().map(|last| last.place);
            self.refill_from = self.refill_from.into_iter().chain(dropped).min();
        }
    }

    pub(super) fn needs_refill(&self) -> bool {
        self.refill_from.is_some() && self.chunks.len() < QUEUED_MAX / 2
    }

    pub(super) fn take_batch(&mut self) -> Vec<FileChunk> {
        let mut batch: Vec<Queued> =
            std::iter::from_fn(|| self.chunks.pop_first()).take(HALF_BATCH).collect();
        let behind = self.chunks.range((self.tried_until.map_or(Unbounded, Excluded), Unbounded));
        batch.extend(behind.take(HALF_BATCH));
        self.tried_until = batch.get(2 * HALF_BATCH - 1).copied();
        for queued in &batch {
            self.chunks.remove(queued);
        }
        batch.into_iter().map(|queued| queued.place).collect()
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::{ChunkIndex, EntryId};

    use super::*;

    fn place(file: usize) -> FileChunk {
        (EntryId::from_raw(file as u64), ChunkIndex::default())
    }

    #[test]
    fn chunks_that_cannot_start_hold_up_no_others() {
        let (mut queue, mut tried) = (Queue::default(), BTreeSet::new());
        (0..100).for_each(|file| queue.push(place(file), Step::Revoke));
        for _ in 0..6 {
            for busy in queue.take_batch() {
                tried.insert(busy);
                queue.push(busy, Step::Revoke);
            }
        }
        assert_eq!(tried.len(), 100);
    }

    #[test]
    fn full_queue_prefers_turning_back_and_is_refilled() {
        let mut queue = Queue::default();
        (0..QUEUED_MAX + 5).for_each(|file| queue.push(place(file), Step::Revoke));
        queue.push(place(2 * QUEUED_MAX), Step::TurnBack);
        assert_eq!((queue.needs_refill(), queue.take_batch()[0]), (false, place(2 * QUEUED_MAX)));
        while !queue.take_batch().is_empty() {}
        assert_eq!((queue.needs_refill(), queue.refill_from), (true, Some(place(QUEUED_MAX - 1))));
    }
}
