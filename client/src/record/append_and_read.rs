//! Appends records to a file and reads them (GFS §2.7.2).

use bytes::BytesMut;
use gfs_types::{Error, Result};
use tokio::io::AsyncReadExt;

use super::{HEAD_BYTES, PAYLOAD_BYTES_MAX, Record, RecordId, Scanner, encode_all};
use crate::chunk::mutations::DataPath;
use crate::file::open_file::OpenFile;
use crate::file::read::Reader;

/// Number of bytes read from the file at a time.
const PIECE_BYTES: usize = 256 << 10;

/// Reads the records of a file in order. Returns one record for each id, and skips padding and damage. Its
/// memory is bounded by the largest record and by the read-ahead of a [`Reader`].
#[derive(Debug)]
pub struct RecordReader {
    file: OpenFile,
    scanner: Scanner,
    stream: Option<Reader>,
    buffer: BytesMut,
}

impl RecordReader {
    /// The next record; `None` at the current end of the file. A later call returns records that were
    /// appended since.
    ///
    /// # Errors
    /// Errors of the master and the replicas; a later call continues at the same position.
    ///
    /// # Cancel safety
    /// Nothing is lost if the call is dropped.
    pub async fn next(&mut self) -> Result<Option<Record>> {
        loop {
            if let Some(record) = self.scanner.next_record() {
                return Ok(Some(record));
            }
            if !self.read_next_piece().await? && !self.scanner.skip_torn_record() {
                return Ok(None);
            }
        }
    }

    /// Position where a new reader continues after the records returned so far.
    pub fn position(&self) -> u64 {
        self.scanner.position()
    }

    /// Number of bytes skipped so far that were neither record nor padding.
    pub fn damaged_bytes(&self) -> u64 {
        self.scanner.damaged_bytes()
    }

    /// Feeds the scanner the next bytes of the file. Returns false at the end of the file.
    async fn read_next_piece(&mut self) -> Result<bool> {
        let wanted = self.scanner.wanted_position();
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => self.stream.insert(self.file.reader(wanted).await?),
        };
        self.buffer.reserve(PIECE_BYTES);
        match stream.read_buf(&mut self.buffer).await {
            // The stream ends at the length that the file had when the stream was opened. The next call opens
            // a new stream and finds newer records.
            Ok(0) => self.stream = None,
            Ok(_) => {
                self.scanner.feed(&self.buffer);
                self.buffer.clear();
                return Ok(true);
            }
            Err(error) => {
                self.stream = None;
                let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()).cloned();
                return Err(inner.unwrap_or_else(|| Error::internal(error)));
            }
        }
        Ok(false)
    }
}

impl OpenFile {
    /// Reads the records from `position` on. Pass 0, or [`Record::next`] of the last record that was read.
    pub(crate) fn record_reader(&self, position: u64) -> RecordReader {
        RecordReader {
            file: self.clone(),
            scanner: Scanner::new(position),
            stream: None,
            buffer: BytesMut::new(),
        }
    }

    /// Appends a payload as a record with a new id; returns the id and the position in the file.
    pub(crate) async fn append_record(&self, payload: &[u8]) -> Result<(RecordId, u64)> {
        let ids = &self.core.record_ids;
        let id = RecordId { producer: ids.producer(), sequence: ids.take_sequence() };
        Ok((id, self.append_record_as(id, payload).await?))
    }

    /// Appends a payload as a record with this id, and returns its position in the file. If the outcome is
    /// unknown, append the record again with the same id: readers return only one copy.
    pub(crate) async fn append_record_as(&self, id: RecordId, payload: &[u8]) -> Result<u64> {
        self.append_records(&[(id, payload)]).await
    }

    /// Appends records in one piece, and returns the position of the first.
    pub(crate) async fn append_records(&self, records: &[(RecordId, &[u8])]) -> Result<u64> {
        records.iter().try_for_each(|(_, payload)| self.check_payload_fits(payload))?;
        let encoded = encode_all(records).ok_or_else(|| Error::internal("a record is too long to encode"))?;
        self.append_via(encoded, if records.len() > 1 { DataPath::Primary } else { DataPath::Chain }).await
    }

    /// How many of the first records go into one append: at least one.
    pub(crate) fn count_joinable(&self, records: &[(RecordId, &[u8])]) -> usize {
        let mut bytes = 0;
        let fitting = records.iter().take_while(|(_, payload)| {
            bytes += HEAD_BYTES + payload.len();
            bytes <= self.joined_bytes_max()
        });
        fitting.count().max(1)
    }

    pub(crate) fn check_payload_fits(&self, payload: &[u8]) -> Result<()> {
        let quarter = self.core.chunk_bytes.record_bytes_max() as usize;
        let limit = quarter.saturating_sub(HEAD_BYTES).min(PAYLOAD_BYTES_MAX);
        if payload.len() <= limit {
            return Ok(());
        }
        let (size, limit) = (payload.len() as u64, limit as u64);
        Err(Error::TooLarge { what: "the payload of the record".into(), size, limit })
    }
}
