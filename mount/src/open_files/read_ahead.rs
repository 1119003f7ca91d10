//! Reads files, and reads ahead for programs that read in order.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, Shared};
use gfs_client::fs::{Cause, ErrorKind, File, Result};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::memory_limit::UNIT_BYTES;

/// Maximum number of units that are read ahead for one program.
const WINDOW_MAX: u64 = 32;
/// A read still counts as in order if it starts at most this many reads before or after the expected position. The
/// kernel sends several requests at a time, and they may arrive in any order.
const BACK_READS: u64 = 32;
const FORWARD_READS: u64 = 128;
/// Larger reads count as this size.
const FULL_READ_BYTES: u64 = 128 << 10;
/// Both distances grow with the window, by this many reads for each unit. Otherwise random reads in a file of some MiB would
/// count as in order, and fetch the same units again and again.
const READS_PER_UNIT: u64 = 4;
/// After a jump, each unit of the window must be earned by reading this many bytes in order. The kernel takes some random reads for
/// the start of a sequence, and sends a few more requests.
const EARNING_BYTES: u64 = 2 * UNIT_BYTES;
/// This many reads in order earn a unit, however small they are.
const EARNING_READS: u64 = 8;

/// Number of units that stay behind a read. The kernel has up to four requests in flight, and the last may arrive first.
const KEPT_BEHIND: u64 = 3;
/// Maximum number of handles whose read-ahead is kept while another handle reads further on in the file.
const READERS_MAX: usize = 8;
/// A handle's read-ahead may be dropped once it has not read for this long.
const READER_IDLE: Duration = Duration::from_secs(1);

/// Fetched units are dropped when no program has read the file for this time.
const IDLE: Duration = Duration::from_secs(5);

/// If a unit takes this long, the bytes that the program wants are asked for alone: a bad block may lie beside them.
const UNIT_TIMEOUT: Duration = Duration::from_secs(3);

/// How far to read ahead for a program.
#[derive(Debug, Default)]
pub(crate) struct ReadPattern {
    /// The position of the next read if the program reads in order.
    next: u64,
    window: u64,
    /// `None` while the program has read in order from the start of the file.
    bytes_since_jump: Option<u64>,
}

impl ReadPattern {
    /// Notes a read. Returns how many units to read ahead; 0 if the program does not read in order.
    pub(crate) fn advance_and_size_window(&mut self, range: &Range<u64>) -> u64 {
        let size = range.end - range.start;
        let earned = size.saturating_mul(READS_PER_UNIT * self.window.max(1));
        let [back, forward] =
            [BACK_READS, FORWARD_READS].map(|reads| earned.min(reads * size.min(FULL_READ_BYTES)));
        let is_near =
            range.start.saturating_add(back) >= self.next && range.start <= self.next.saturating_add(forward);
        if !is_near {
            *self = Self { next: range.end, window: 0, bytes_since_jump: Some(0) };
            return 0;
        }
        let window = self.window;
        let bytes_since_jump =
            self.bytes_since_jump.map(|bytes| bytes.saturating_add(size.max(EARNING_BYTES / EARNING_READS)));
        let limit = bytes_since_jump.map_or(WINDOW_MAX, |bytes| (bytes / EARNING_BYTES).min(WINDOW_MAX));
        *self =
            Self { next: self.next.max(range.end), window: (2 * window).max(1).min(limit), bytes_since_jump };
        window
    }
}

/// How many units to read ahead, and for which handle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) handle: u64,
    pub(crate) units: u64,
}

/// The handles that read a file sequentially, sorted by the time of their last read.
#[derive(Debug, Default)]
struct Readers(VecDeque<Reader>);

#[derive(Debug)]
struct Reader {
    handle: u64,
    units: Range<u64>,
    read_at: Instant,
}

impl Readers {
    fn note_read(&mut self, handle: u64, wanted: Range<u64>, now: Instant) {
        self.0.retain(|reader| reader.handle != handle && now - reader.read_at < READER_IDLE);
        if self.0.len() == READERS_MAX {
            self.0.pop_front();
        }
        let units = wanted.start.saturating_sub(KEPT_BEHIND)..wanted.end;
        self.0.push_back(Reader { handle, units, read_at: now });
    }

    fn is_needed(&self, unit: u64) -> bool {
        self.0.iter().any(|reader| reader.units.contains(&unit))
    }
}

/// The fetched parts of an open file.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    /// Locked briefly, never across `.await`.
    fetched: Mutex<FetchedUnits>,
    memory: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct FetchedUnits {
    units: BTreeMap<u64, FetchedUnit>,
    readers: Readers,
    /// The file's content counter (`epoch`) when the units were fetched. It rises whenever the content changes.
    epoch: u64,
    /// When a program last read.
    read: Option<Instant>,
    /// The last units that were damaged or late. Reads in them fetch only their own bytes.
    avoided: Range<u64>,
}

#[derive(Clone, Debug)]
struct FetchedUnit {
    data: Shared<BoxFuture<'static, Result<Bytes>>>,
    /// The file position at which this unit ends. The file may have grown since the unit was fetched.
    until: u64,
    _room: Arc<OwnedSemaphorePermit>,
}

impl ReadAhead {
    pub(crate) fn new(memory: Arc<Semaphore>) -> Self {
        Self { fetched: Mutex::default(), memory }
    }

    /// Frees the units if no program has read the file for [`IDLE`].
    pub(crate) fn free_if_idle(&self) {
        let mut fetched = self.fetched.lock();
        if fetched.read.is_some_and(|read| read.elapsed() >= IDLE) {
            (fetched.read, fetched.units) = (None, BTreeMap::new());
        }
    }

    /// Reads `range` of a file of at least `length` bytes, and prefetches the `window` after it. `epoch` rises
    /// when the content changes: data that was prefetched at another `epoch` is dropped. Returns the data in consecutive pieces.
    pub(crate) async fn read(
        &self,
        file: &File,
        epoch: u64,
        range: Range<u64>,
        length: u64,
        window: Window,
    ) -> Result<Vec<Bytes>> {
        let size = range.end - range.start;
        let is_in_order = window.units > 0 && size > 0;
        let units = is_in_order.then(|| self.fetch_units(file, epoch, &range, length, window)).flatten();
        let Some(units) = units else { return Ok(vec![file.read_at(range.start, size).await?]) };
        let alone = async {
            tokio::time::sleep(UNIT_TIMEOUT).await;
            file.read_at(range.start, size).await
        };
        let indexes = range.start / UNIT_BYTES..range.end.div_ceil(UNIT_BYTES);
        let read = tokio::select! {
            biased;
            pieces = self.slice_units(units, &range) => match pieces {
                Err(error) if error.kind() == ErrorKind::Damaged => file.read_at(range.start, size).await,
                pieces => return pieces,
            },
            read = alone => read,
        };
        self.fetched.lock().avoided = indexes;
        Ok(vec![read?])
    }

    async fn slice_units(&self, units: Vec<(u64, FetchedUnit)>, range: &Range<u64>) -> Result<Vec<Bytes>> {
        let mut pieces = Vec::with_capacity(units.len());
        for (index, unit) in units {
            // Drop the failed unit, so that later reads fetch it again.
            let data = unit.data.await.inspect_err(|_| self.fetched.lock().units.clear())?;
            let begin = index * UNIT_BYTES;
            let within = |at: u64| usize::try_from(at.saturating_sub(begin)).unwrap_or(usize::MAX);
            let from = within(range.start).min(data.len());
            let until = within(range.end).min(data.len());
            pieces.push(data.slice(from..until));
        }
        Ok(pieces)
    }

    /// Returns the units of a range, and fetches the units after it in the background. `None` if there is no
    /// memory for them, or they are avoided.
    fn fetch_units(
        &self,
        file: &File,
        epoch: u64,
        range: &Range<u64>,
        length: u64,
        window: Window,
    ) -> Option<Vec<(u64, FetchedUnit)>> {
        let first = range.start / UNIT_BYTES;
        let last = (range.end - 1) / UNIT_BYTES;
        let mut fetched = self.fetched.lock();
        if std::mem::replace(&mut fetched.epoch, epoch) != epoch {
            fetched.units.clear();
        }
        fetched.read = Some(Instant::now());
        if (first..=last).any(|index| fetched.avoided.contains(&index)) {
            return None;
        }
        let FetchedUnits { units, readers, .. } = &mut *fetched;
        let wanted = first..last + 1 + window.units;
        readers.note_read(window.handle, wanted.clone(), Instant::now());
        units.retain(|&index, _| index >= first || readers.is_needed(index));
        for index in wanted {
            let start = index * UNIT_BYTES;
            let until = length.min(start + UNIT_BYTES);
            if start >= length {
                break;
            }
            if units.get(&index).is_some_and(|unit| unit.until >= until) {
                continue;
            }
            let Ok(room) = self.memory.clone().try_acquire_owned() else { break };
            let file = file.clone();
            let size = until - start;
            let fetch = AbortOnDropHandle::new(tokio::spawn(gfs_proto::trace::inherit(async move {
                file.read_at(start, size).await
            })));
            let data = async { fetch.await.unwrap_or_else(|failed| Err(Cause::internal(failed).into())) };
            units.insert(index, FetchedUnit { data: data.boxed().shared(), until, _room: Arc::new(room) });
        }
        (first..=last).map(|index| units.get(&index).cloned().map(|unit| (index, unit))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_stay_for_late_requests_and_other_handles() {
        let (mut readers, now) = (Readers::default(), Instant::now());
        let needed =
            |readers: &Readers| (0..200).filter(|&unit| readers.is_needed(unit)).collect::<Vec<u64>>();
        readers.note_read(1, 0..2, now);
        readers.note_read(2, 50..52, now);
        readers.note_read(2, 100..102, now);
        assert_eq!(needed(&readers), [0, 1, 97, 98, 99, 100, 101]);
        readers.note_read(2, 101..102, now + READER_IDLE);
        assert_eq!(needed(&readers), [98, 99, 100, 101]);
        (0..100).for_each(|handle| readers.note_read(handle, 0..1, now + READER_IDLE));
        assert_eq!(readers.0.len(), READERS_MAX);
    }

    #[test]
    fn small_random_reads_start_no_read_ahead() {
        let mut pattern = ReadPattern::default();
        let mut read = |page: u64| pattern.advance_and_size_window(&(page * 4096..(page + 1) * 4096));
        assert_eq!([700, 200, 1500, 900, 2000].map(&mut read), [0; 5]);
        assert_eq!((2001..2030).map(read).position(|window| window > 0), Some(8));
    }

    #[test]
    fn requests_that_the_kernel_adds_to_a_random_read_start_no_read_ahead() {
        let (mut pattern, mut next) = (ReadPattern::default(), 20 << 20);
        for kib in [128, 128, 256, 512, 1024] {
            let range = next..next + (kib << 10);
            assert_eq!(pattern.advance_and_size_window(&range), 0, "{kib} KiB");
            next = range.end;
        }
    }

    #[test]
    fn large_random_reads_seldom_start_a_read_ahead() {
        for file_reads in [256, 512, 2048] {
            let (mut pattern, random) = (ReadPattern::default(), gfs_proto::random::SeededRandom::new(1));
            let mut read = |_| {
                let start = gfs_proto::random::Random::below(&random, file_reads) * FULL_READ_BYTES;
                pattern.advance_and_size_window(&(start..start + FULL_READ_BYTES))
            };
            // Beside the window, the unit of the read itself is fetched.
            let units: u64 =
                (0..10_000).map(&mut read).filter(|window| *window > 0).map(|window| window + 1).sum();
            assert!(
                units * UNIT_BYTES < 10_000 * FULL_READ_BYTES / 10,
                "{units} units in {file_reads} reads"
            );
        }
    }

    #[test]
    fn read_ahead_grows_while_a_program_reads_in_order() {
        let mut pace = ReadPattern::default();
        let mut read = |start: u64| pace.advance_and_size_window(&(start..start + (1 << 20)));
        let windows: Vec<u64> = (0..8).map(|unit| read(unit << 20)).collect();
        assert_eq!(windows, [0, 1, 2, 4, 8, 16, 32, 32]);
        // Requests of the kernel may arrive in a different order.
        assert_eq!([read(9 << 20), read(8 << 20), read(10 << 20)], [32, 32, 32]);
        assert_eq!(read(1 << 40), 0);
        assert_eq!(read(5 << 20), 0);
    }
}
