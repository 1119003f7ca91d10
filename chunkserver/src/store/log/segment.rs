//! Segments of a log, and the search for valid records in them after a crash.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gfs_proto::fault;
use rustix::io::Errno;

use super::sizes::SegmentSizes;
use crate::store::files::{File, Files, Open, read_all};
use crate::store::formats::records::{
    ALIGN, HEAD_BYTES, PartHead, parse_part, parse_part_with_life, part_bytes,
};
use crate::store::types::error::{Error, Result};

/// Bytes written at a time when a new segment is filled with zeros. The page cache keeps each write as one folio, and
/// ext4 visits all blocks of a folio whenever a record in it is written or synced.
const FILL_BYTES: usize = 256 << 10;
/// Bytes that a replay reads ahead.
const WINDOW_BYTES: u64 = 1 << 20;
const SECTOR_BYTES: usize = 4096;
/// With more unreadable sectors in a segment, the device may be at fault, and may recover.
const BAD_SECTORS_MAX: usize = 8;
/// How often a sector is read before it counts as bad.
const SECTOR_ATTEMPTS: usize = 4;
/// After this many bad sectors, [`Segment::readable_parts`] skips twice as far. In a segment of 64 MiB, it tries at most 161 bad sectors.
const FAILURES_PER_DOUBLING: u32 = 16;

pub(crate) const SEGMENT_PREFIX: &str = "log-";

/// The files of a log, by the numbers in their names.
pub(crate) type Segments = BTreeMap<usize, Arc<Segment>>;

/// One file of the log, of fixed length.
pub(crate) struct Segment {
    path: PathBuf,
    file: Arc<dyn File>,
    bytes: u64,
}

impl Segment {
    /// Makes a segment filled with zeros, durably.
    pub(crate) fn create(files: &dyn Files, path: PathBuf, bytes: u32) -> io::Result<Self> {
        fault::try_at("store::segment::before_create")?;
        // A segment leaves as much free space as it takes. Otherwise it could fill the disk, and other writes would
        // fail, such as the table of a checkpoint.
        if let Some(directory) = path.parent()
            && files.space(directory)?.free_bytes < 2 * u64::from(bytes)
        {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = files.open(&path, Open::Create)?;
        if let Err(error) = Self::fill_with_zeros(files, &path, &*file, bytes) {
            // Remove the incomplete file, because it may use the last free space. If that fails, the next start
            // removes the file because it is too short.
            files.remove(&path).unwrap_or_default();
            return Err(error);
        }
        Ok(Self { path, file, bytes: bytes.into() })
    }

    fn fill_with_zeros(files: &dyn Files, path: &Path, file: &dyn File, bytes: u32) -> io::Result<()> {
        let zeros = vec![0; FILL_BYTES.min(bytes as usize)];
        let mut at = 0;
        while at < u64::from(bytes) {
            let piece = zeros.len().min(usize::try_from(u64::from(bytes) - at).unwrap_or(usize::MAX));
            file.write_at(&zeros[..piece], at)?;
            at += piece as u64;
        }
        file.sync_all()?;
        path.parent().map_or(Ok(()), |directory| files.sync_directory(directory))
    }
    pub(crate) fn open(files: &dyn Files, path: &Path) -> io::Result<Self> {
        let file = files.open(path, Open::Existing)?;
        Ok(Self { path: path.to_owned(), bytes: file.len()?, file })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn write(&self, bytes: &[u8], offset: u64) -> Result<()> {
        fault::try_at("store::log::before_write")
            .and_then(|()| self.file.write_at(bytes, offset))
            .map_err(|error| Error::failed(&self.path, "writing the write-ahead log", &error))
    }
    pub(crate) fn read_all(&self) -> io::Result<Vec<u8>> {
        read_all(&*self.file)
    }
    /// The segment's bytes, with marks in place of bad sectors. A failing read can take seconds, so the more sectors have failed,
    /// the more are skipped after a bad one. `check_device` fails if the disk can't read another file either.
    pub(crate) fn readable_parts(
        &self,
        life: u64,
        check_device: impl Fn() -> io::Result<()>,
    ) -> io::Result<Vec<u8>> {
        let read = |sector: &mut [u8], at| {
            for _ in 0..2 {
                if self.file.read_at(sector, at).is_ok() {
                    return Ok(true);
                }
                check_device()?;
            }
            io::Result::Ok(false)
        };
        let mut bytes = vec![0; usize::try_from(self.bytes).map_err(io::Error::other)?];
        let (mut failures, mut skips) = (0, 0_u64);
        for (at, sector) in (0..).step_by(SECTOR_BYTES).zip(bytes.chunks_mut(SECTOR_BYTES)) {
            if skips > 0 {
                skips -= 1;
            } else if read(sector, at)? {
                continue;
            } else {
                skips = (1 << (failures / FAILURES_PER_DOUBLING)) - 1;
                failures += 1;
            }
            mark_as_bad(sector, life);
        }
        Ok(bytes)
    }
    /// Reads the whole segment. Bad sectors are overwritten, which makes a drive replace them. Their records then count as damaged.
    fn read_and_replace_bad_sectors(&self, life: u64) -> io::Result<Vec<u8>> {
        let error = match self.read_all() {
            Err(error) if is_medium_error(&error) => error,
            read => return read,
        };
        let mut bytes = vec![0; usize::try_from(self.bytes).map_err(io::Error::other)?];
        let mut unread: Vec<_> = (0..).step_by(SECTOR_BYTES).zip(bytes.chunks_mut(SECTOR_BYTES)).collect();
        for _ in 0..SECTOR_ATTEMPTS {
            let mut failed = Vec::new();
            for (at, sector) in unread {
                match self.file.read_at(sector, at) {
                    Ok(_) => {}
                    Err(cause) if is_medium_error(&cause) && failed.len() < BAD_SECTORS_MAX => {
                        failed.push((at, sector));
                    }
                    Err(_) => return Err(error),
                }
            }
            unread = failed;
        }
        // Guard outage_taken_for_loss: the device must still read the other sectors.
        let is_bad = |at: &u64| unread.iter().any(|(bad, _)| bad == at);
        let good = (0..self.bytes).step_by(SECTOR_BYTES).find(|at| !is_bad(at)).ok_or(error)?;
        self.file.read_at(&mut [0], good)?;
        for (at, sector) in unread {
            tracing::error!(path = %self.path.display(), at, "bad sector in the log: check the disk, and run `gfs fsck`");
            mark_as_bad(sector, life);
            self.file.write_at(sector, at)?;
        }
        Ok(bytes)
    }
    /// Whether zeros or an old record follow the log's newest record, which ends here. Anything else may be the damaged rest
    /// of a newer one.
    fn has_no_newer_record_at(&self, end: u64) -> io::Result<bool> {
        let bytes = self.read_all()?;
        let rest = usize::try_from(end).ok().and_then(|at| bytes.get(at..)).unwrap_or_default();
        Ok(rest.iter().take(HEAD_BYTES).all(|byte| *byte == 0) || parse_part(rest).is_some())
    }
    /// Reads a range and writes the same bytes again.
    fn rewrite_range(&self, start: u64, end: u64) -> Result<()> {
        let mut window = vec![0; usize::try_from(WINDOW_BYTES.min(end - start)).unwrap_or(0)];
        let mut at = start;
        while at < end {
            let piece = window.len().min(usize::try_from(end - at).unwrap_or(usize::MAX));
            let read = self.file.read_at(&mut window[..piece], at);
            let read =
                read.map_err(|error| Error::failed(&self.path, "reading the write-ahead log", &error))?;
            if read == 0 {
                break;
            }
            self.write(&window[..read], at)?;
            at += read as u64;
        }
        Ok(())
    }
    pub(crate) fn sync(&self) -> Result<()> {
        fault::try_at("store::log::before_sync")
            .and_then(|()| self.file.sync_data())
            .map_err(|error| Error::failed(&self.path, "syncing the write-ahead log", &error))
    }
}

#[derive(Clone, Copy)]
struct PartPosition {
    sequence: u64,
    part: u16,
    last: bool,
    segment: usize,
    offset: u64,
    length: u32,
}

impl PartPosition {
    fn end(&self) -> u64 {
        self.offset + part_bytes(self.length as usize) as u64
    }
}

/// The records that the previous process wrote to the log, in order. They all have the same
/// `life`: a random id that is chosen each time the log is opened.
pub(crate) struct Replay {
    segments: Segments,
    places: Vec<PartPosition>,
    next: usize,
    /// One more than the highest sequence number that the previous process wrote to the log. Records after a gap
    /// count too, although they are not replayed.
    pub(crate) next_unused_sequence: u64,
    /// Whether the log ends cleanly. Otherwise its last records may be lost, even if they were durable.
    pub(crate) ends_clean: bool,
    /// The first record that was durable, but is damaged. Later records are replayed without it.
    pub(crate) first_lost: Option<u64>,
    /// Whether durable records count as lost: `first_lost` is set, a file that the log has reached is missing or too short, or the
    /// log has a bad sector and no clean end.
    pub(crate) lacks_record: bool,
    /// Whether the log ends with a full file, and the next one is missing or too short. It may never have been made.
    pub(crate) lacks_next_file: bool,
    window: Vec<u8>,
    window_at: (usize, u64),
}

impl Replay {
    /// Finds the log's records from sequence number `from` on. Ignores records with another `life` (the random id of
    /// one opening of the log).
    ///
    /// Each part of a record has a checksum, so the parts that are found are intact. The log ends before the first
    /// missing record, unless a later record says that it was durable. Then the log is damaged, not just cut
    /// short by the crash (trap T32).
    pub(crate) fn scan(segments: Segments, sizes: SegmentSizes, life: u64, from: u64) -> io::Result<Self> {
        let mut places = Vec::new();
        let mut durable = 0;
        let mut newest: Option<PartPosition> = None;
        let mut has_bad_sector = false;
        for (index, segment) in &segments {
            let bytes = segment.read_and_replace_bad_sectors(life)?;
            has_bad_sector |=
                bytes.chunks(SECTOR_BYTES).any(|sector| sector.starts_with(&bad_sector_mark(life)));
            for_each_part(&bytes, life, |offset, head| {
                let PartHead { sequence, part, last, length, .. } = head;
                let place = PartPosition { sequence, part, last, segment: *index, offset, length };
                if newest.is_none_or(|newest| (newest.sequence, newest.part) < (sequence, part)) {
                    newest = Some(place);
                }
                if sequence >= from {
                    durable = durable.max(head.durable);
                    places.push(place);
                }
            });
        }
        places.sort_unstable_by_key(|place| (place.sequence, place.part));
        let (places, first_lost) = whole_records(&places, from, durable);
        let sequence_after =
            |place: Option<&PartPosition>| place.map_or(from, |it| from.max(it.sequence + 1));
        let next_unused_sequence = sequence_after(newest.as_ref());
        let (last, end) = newest.map_or((0, 0), |place| (place.segment, place.end()));
        // After a full segment the log may have gone on in any other one, so its end is never clean.
        let unfinished = segments.get(&last).filter(|it| end + (HEAD_BYTES + ALIGN) as u64 <= it.bytes);
        let ends_clean = next_unused_sequence == sequence_after(places.last())
            && unfinished.map_or(Ok(false), |segment| segment.has_no_newer_record_at(end))?;
        let is_lost = |index| segments.get(&index).is_none_or(|it| it.bytes < sizes.bytes_of(index).into());
        Ok(Self {
            lacks_record: first_lost.is_some() || (0..=last).any(is_lost) || (has_bad_sector && !ends_clean),
            lacks_next_file: unfinished.is_none() && last + 1 < sizes.count_max() && is_lost(last + 1),
            segments,
            places,
            next: 0,
            next_unused_sequence,
            ends_clean,
            first_lost,
            window: Vec::new(),
            window_at: (0, 0),
        })
    }

    /// Makes the valid records durable. They are written again: after a failed sync the kernel considers
    /// their pages written, and the next sync skips them (trap T32). Rewriting equal bytes can't damage them.
    pub(crate) fn make_durable(&self) -> Result<()> {
        for (index, segment) in &self.segments {
            let here = || self.places.iter().filter(|place| place.segment == *index);
            let ends = here().map(PartPosition::end);
            if let (Some(start), Some(end)) = (here().map(|place| place.offset).min(), ends.max()) {
                // Also rewrite the zeros after the last record, which mark the end of the log.
                segment.rewrite_range(start, end + HEAD_BYTES as u64)?;
            }
            segment.sync()?;
        }
        Ok(())
    }

    pub(crate) fn rewind(&mut self) {
        self.next = 0;
    }

    /// The next record, with its sequence.
    pub(crate) fn next_record(&mut self) -> io::Result<Option<(u64, Vec<u8>)>> {
        let mut record = Vec::new();
        while let Some(place) = self.places.get(self.next).copied() {
            self.next += 1;
            self.read_part(place, &mut record)?;
            if place.last {
                return Ok(Some((place.sequence, record)));
            }
        }
        Ok(None)
    }

    fn read_part(&mut self, place: PartPosition, record: &mut Vec<u8>) -> io::Result<()> {
        let (segment, start) = self.window_at;
        let from = place.offset + HEAD_BYTES as u64;
        let end = from + u64::from(place.length);
        if segment != place.segment || from < start || end > start + self.window.len() as u64 {
            let bytes = WINDOW_BYTES.max(u64::from(place.length));
            self.window = vec![0; usize::try_from(bytes).unwrap_or(usize::MAX)];
            let read = self.segments[&place.segment].file.read_at(&mut self.window, from)?;
            self.window.truncate(read);
            self.window_at = (place.segment, from);
        }
        let at = usize::try_from(from - self.window_at.1).unwrap_or(usize::MAX);
        let piece = self.window.get(at..at + place.length as usize);
        record.extend_from_slice(piece.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Fills the place of a bad sector, where zeros would look like the clean end of the log. Later logs in the same file have another `life`.
fn bad_sector_mark(life: u64) -> [u8; 16] {
    (u128::from(life) << 64 | u128::from(u64::MAX)).to_le_bytes()
}

fn mark_as_bad(sector: &mut [u8], life: u64) {
    sector.iter_mut().zip(bad_sector_mark(life).into_iter().cycle()).for_each(|(byte, mark)| *byte = mark);
}

/// Whether the error is one with which Linux reports a bad sector, or a wrong checksum of the file system.
fn is_medium_error(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::NODATA | Errno::BADMSG))
}

/// The parts of the records to replay, and the first durable record that is not among them.
fn whole_records(places: &[PartPosition], from: u64, durable: u64) -> (Vec<PartPosition>, Option<u64>) {
    let (mut kept, mut next, mut first_lost) = (Vec::new(), from, None);
    for parts in places.chunk_by(|one, other| one.sequence == other.sequence) {
        let sequence = parts[0].sequence;
        let is_in_place = |(index, place): (usize, &PartPosition)| {
            usize::from(place.part) == index && place.last == (index + 1 == parts.len())
        };
        if !parts.iter().enumerate().all(is_in_place) {
            continue;
        }
        if sequence > next {
            if sequence - 1 > durable {
                break;
            }
            first_lost.get_or_insert(next);
        }
        kept.extend_from_slice(parts);
        next = sequence.saturating_add(1);
    }
    (kept, first_lost.or((durable >= next).then_some(next)))
}

/// Calls `found` for every part of a record in a segment that has this `life`, the log's random id. Client data
/// may look like a part, but clients can't know the id, so such data is skipped without computing its checksum.
fn for_each_part(bytes: &[u8], life: u64, mut found: impl FnMut(u64, PartHead)) {
    let mut at = 0;
    while at + HEAD_BYTES <= bytes.len() {
        if let Some(head) = parse_part_with_life(life, &bytes[at..]) {
            found(at as u64, head);
            at += part_bytes(head.length as usize);
        } else {
            at += ALIGN;
        }
    }
}

pub(crate) fn segment_name(index: usize) -> String {
    format!("{SEGMENT_PREFIX}{index:02}")
}
pub(crate) fn segment_path(directory: &Path, index: usize) -> PathBuf {
    directory.join(segment_name(index))
}
