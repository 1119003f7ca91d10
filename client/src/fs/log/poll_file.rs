//! Reads one file of a log, and polls a chunkserver for new data.

use std::ops::Range;
use std::sync::Arc;

use gfs_types::Error as Cause;
use gfs_types::id::{ChunkHandle, ChunkIndex};
use gfs_types::size::{BLOCK_BYTES, PAYLOAD_BYTES_MAX};
use parking_lot::Mutex;

use super::bookmark::{CreationOrder, FileProgress};
use crate::chunk::read_failover::{
    AcknowledgedBytes, Patience, Piece, PieceReply, read_piece, wait_for_piece,
};
use crate::file::open_file::OpenFile;
use crate::file::read::Reader;
use crate::record::{HEAD_BYTES, Record, RecordId, Scanner, parse_record_id};
use crate::state::core::Core;
use crate::state::file_state::FileEnd;

/// What comes next in a file.
pub(super) enum NextRecord {
    /// A record. It may have been returned before.
    Record(Record),
    /// No further record yet.
    Nothing,
    /// The last record that was read is no longer at its position: the file was truncated, or deleted.
    Truncated,
}

/// How far a file can be read.
enum PollOutcome {
    Until(u64),
    Nothing,
    Truncated,
}

/// A file of a log that is being read.
#[derive(Debug)]
pub(super) struct LogFileReader {
    file: OpenFile,
    scanner: Scanner,
    /// Never locked: the mutex only makes this type `Sync`, which a stream is not.
    stream: Mutex<Option<Reader>>,
    /// Whether the file was compared with the bookmark.
    is_checked: bool,
    /// The handle that the last record's chunk had when that record was last verified.
    checked_handle: Option<ChunkHandle>,
    /// The chunk in which the last poll has found the end of the file.
    open_chunk: Option<(ChunkIndex, ChunkHandle)>,
}

/// The id of the record at a position.
pub(super) async fn record_id_at(file: &OpenFile, position: u64) -> Result<Option<RecordId>, Cause> {
    Ok(parse_record_id(&file.read_at(position, HEAD_BYTES as u64).await?))
}

/// Whether the first record in this range has the id, and no truncation has cut it short.
async fn is_whole_at(file: &OpenFile, range: Range<u64>, id: RecordId) -> Result<bool, Cause> {
    let mut scanner = Scanner::new(range.start);
    scanner.feed(
        &file
            .read_at(range.start, range.end.saturating_sub(range.start).min(PAYLOAD_BYTES_MAX.into()))
            .await?,
    );
    Ok(scanner.next_record().is_some_and(|record| (record.position, record.id) == (range.start, id)))
}

/// The progress of a reader that has returned all records of a file.
pub(super) async fn progress_at_end(file: &OpenFile, age: CreationOrder) -> Result<FileProgress, Cause> {
    let position = file.len().await?;
    let (mut last, mut length) = (None, u64::from(BLOCK_BYTES));
    // A record and the padding after it take at most twice the largest record.
    while last.is_none() && position > 0 {
        let start = position.saturating_sub(length);
        let mut scanner = Scanner::new(start);
        scanner.feed(&file.read_at(start, position - start).await?);
        scanner.skip_torn_record();
        last = std::iter::from_fn(|| scanner.next_including_repeats()).last().map(|it| (it.position, it.id));
        if start == 0 || length >= 2 * u64::from(PAYLOAD_BYTES_MAX) {
            break;
        }
        length *= 8;
    }
    let first = if position > 0 { record_id_at(file, 0).await? } else { None };
    Ok(FileProgress { age, position, first, last })
}

impl LogFileReader {
    pub(super) fn new(core: &Arc<Core>, part: &FileProgress) -> Self {
        Self {
            file: OpenFile::by_id(core, part.age.id),
            scanner: Scanner::new(part.position),
            stream: Mutex::default(),
            is_checked: false,
            checked_handle: None,
            open_chunk: None,
        }
    }
    pub(super) fn file(&self) -> &OpenFile {
        &self.file
    }
    /// The file position up to which the bytes have been fed to the scanner.
    pub(super) fn scanned_until(&self) -> u64 {
        self.scanner.wanted_position()
    }

    /// The next record after those that were returned. `part` is how far the file was read before. Nothing is lost if
    /// the call is dropped.
    pub(super) async fn next(&mut self, part: &FileProgress) -> Result<NextRecord, Cause> {
        loop {
            if let Some(record) = self.scanner.next_including_repeats() {
                return Ok(NextRecord::Record(record));
            }
            let Some(stream) = self.stream.get_mut() else {
                let ahead = if self.is_checked {
                    self.poll_replica(part).await?
                } else {
                    self.compare_with_bookmark(part).await?
                };
                self.is_checked = true;
                match ahead {
                    PollOutcome::Until(end) => {
                        let rest = self.file.reader_within(self.scanned_until()..end);
                        *self.stream.get_mut() = Some(rest);
                    }
                    PollOutcome::Nothing if self.scanner.skip_torn_record() => {}
                    PollOutcome::Nothing => return Ok(NextRecord::Nothing),
                    PollOutcome::Truncated => return Ok(NextRecord::Truncated),
                }
                continue;
            };
            match stream.next().await {
                Ok(Some(bytes)) => self.scanner.feed(&bytes),
                Ok(None) => *self.stream.get_mut() = None,
                Err(Cause::NotFound { .. }) => return Ok(NextRecord::Truncated),
                Err(error) => {
                    *self.stream.get_mut() = None;
                    return Err(error);
                }
            }
        }
    }

    /// After [`NextRecord::Nothing`]: lets a replica wait for new bytes, and returns whether some have come. Nothing is
    /// lost if the call is dropped.
    pub(super) async fn wait_for_bytes(&mut self) -> bool {
        let Ok((index, within)) = self.file.locate_offset(self.scanned_until()) else { return false };
        let Some((_, handle)) = self.open_chunk.take().filter(|(open, _)| *open == index) else {
            return false;
        };
        let piece =
            Piece { index, within, length: BLOCK_BYTES.min(self.file.core.chunk_bytes.raw() - within) };
        // A truncation replaces the chunk, so bytes with this handle follow those that were scanned.
        let bytes =
            wait_for_piece(&self.file.core, &self.file.state, handle, piece).await.unwrap_or_default();
        self.scanner.feed(&bytes);
        !bytes.is_empty()
    }

    /// Compares the file with the bookmark, and asks the masters for its length.
    async fn compare_with_bookmark(&self, part: &FileProgress) -> Result<PollOutcome, Cause> {
        if let Some((place, id)) = part.last
            && !is_whole_at(&self.file, place..part.position, id).await?
        {
            return Ok(PollOutcome::Truncated);
        }
        let length = self.file.len().await?;
        if length > self.scanned_until() {
            return Ok(PollOutcome::Until(length));
        }
        Ok(if length < part.position { PollOutcome::Truncated } else { PollOutcome::Nothing })
    }

    /// Asks a replica of the last known chunk whether there is more. The masters are asked only if that chunk is full.
    async fn poll_replica(&mut self, part: &FileProgress) -> Result<PollOutcome, Cause> {
        let from = part.last.map_or(self.scanned_until(), |(place, _)| place);
        let (mut index, _) = self.file.locate_offset(from)?;
        let mut last = part.last;
        self.open_chunk = None;
        loop {
            // Read zero bytes to get a length that includes all acknowledged appends. For a read of bytes that it
            // knows to be committed, a secondary would not ask the primary, and could return an older length.
            let piece = Piece { index, within: 0, length: 0 };
            let answer = match self.read_piece(piece).await {
                Ok(answer) => answer,
                // The chunk with the last record is gone.
                Err(Cause::NotFound { .. }) if last.is_some() => return Ok(PollOutcome::Truncated),
                Err(Cause::NotFound { .. }) => return Ok(PollOutcome::Nothing),
                Err(error) => return Err(error),
            };
            let end = self.update_end(index, &answer);
            // New data or a new handle may follow a truncation: check that the last record is still at its
            // position.
            if let Some((place, id)) = last.take()
                && (end > self.scanned_until() || self.checked_handle != Some(answer.handle))
            {
                let is_there = match self.checked_handle == Some(answer.handle) {
                    true => record_id_at(&self.file, place).await? == Some(id),
                    false => is_whole_at(&self.file, place..part.position, id).await?,
                };
                if end <= place || !is_there {
                    return Ok(PollOutcome::Truncated);
                }
                self.checked_handle = Some(answer.handle);
            }
            if end > self.scanned_until() {
                return Ok(PollOutcome::Until(end));
            }
            if !answer.sealed && index.next().raw() >= self.file.state.chunk_count() {
                self.open_chunk = Some((index, answer.handle));
                return Ok(PollOutcome::Nothing);
            }
            index = index.next();
        }
    }

    async fn read_piece(&self, piece: Piece) -> Result<PieceReply, Cause> {
        let known = AcknowledgedBytes::from_end(&self.file.core, self.file.state.known_end(), piece.index);
        read_piece(&self.file.core, &self.file.state, piece, known, Patience::Usual).await
    }

    /// Records the end of a chunk's data as the file's known end, and returns that offset; 0 if the chunk is empty.
    fn update_end(&self, index: ChunkIndex, answer: &PieceReply) -> u64 {
        if answer.committed_length == 0 {
            return 0;
        }
        let length = self.file.core.chunk_bytes.start_of(index).raw() + u64::from(answer.committed_length);
        self.file.state.update_end(FileEnd { length, index, handle: answer.handle });
        length
    }
}
