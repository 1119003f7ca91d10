//! Self-validating records in a file of appends (GFS §2.7.2).
//!
//! ```text
//! offset  0 magic u32 "GFSR"     4 payload length u32
//!         8 producer u64        16 sequence u64
//!        24 payload crc u32     28 head crc u32 over bytes 0..28
//! then   payload
//! ```
//! Little endian; the checksums are CRC-32 (IEEE). A reader returns each record once: it skips padding
//! (zeros), damage, and records whose id it has already returned. Each append is stored once, so a duplicate
//! only appears if a producer appends the same record again.
//!
//! <!-- May use: `chunk`, `file`. -->

mod append_and_read;

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::str::FromStr;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use gfs_types::{Error, Result};

pub use append_and_read::RecordReader;

/// First four bytes of a record.
const MAGIC: [u8; 4] = *b"GFSR";
/// Length of a record's head, which comes before the payload.
pub const HEAD_BYTES: usize = 32;
/// Largest payload: with its head it fits into a quarter of the largest chunk, and into a data frame.
pub const PAYLOAD_BYTES_MAX: usize = gfs_types::size::PAYLOAD_BYTES_MAX as usize - HEAD_BYTES;
/// Number of record ids that a reader remembers.
const SEEN_MAX: usize = 65_536;

/// Identifies a record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RecordId {
    /// Id of the producer, chosen at random.
    pub producer: u64,
    /// The producer numbers its records with this counter.
    pub sequence: u64,
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}:{}", self.producer, self.sequence)
    }
}
impl FromStr for RecordId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let parsed = text.split_once(':').and_then(|(producer, sequence)| {
            Some(Self { producer: u64::from_str_radix(producer, 16).ok()?, sequence: sequence.parse().ok()? })
        });
        parsed.ok_or_else(|| Error::bad_argument(format!("{text:?} is not a valid record id")))
    }
}

/// One record as read from a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// Byte position of the record's head in the file.
    pub position: u64,
    /// File position after the record. A reader can resume there.
    pub next: u64,
    /// The record's id.
    pub id: RecordId,
    /// The producer's data.
    pub payload: Bytes,
}

/// The bytes to append for a record; `None` if the payload is over [`PAYLOAD_BYTES_MAX`].
pub fn encode(id: RecordId, payload: &[u8]) -> Option<Bytes> {
    encode_all(&[(id, payload)])
}

fn encode_all(records: &[(RecordId, &[u8])]) -> Option<Bytes> {
    let mut bytes =
        BytesMut::with_capacity(records.iter().map(|(_, payload)| HEAD_BYTES + payload.len()).sum());
    for (id, payload) in records {
        let length = u32::try_from(payload.len()).ok().filter(|_| payload.len() <= PAYLOAD_BYTES_MAX)?;
        let head = bytes.len();
        bytes.put_slice(&MAGIC);
        bytes.put_u32_le(length);
        bytes.put_u64_le(id.producer);
        bytes.put_u64_le(id.sequence);
        bytes.put_u32_le(crc32fast::hash(payload));
        bytes.put_u32_le(crc32fast::hash(&bytes[head..]));
        bytes.put_slice(payload);
    }
    Some(bytes.freeze())
}

/// A head whose checksum matched.
struct RecordHead {
    length: usize,
    id: RecordId,
    payload_crc: u32,
}

/// Whether these bytes begin with the head of a record, as the file of a log does.
pub fn begins_with_record(bytes: &[u8]) -> bool {
    parse_head(bytes).is_some()
}

/// The id in the head of a record at the start of these bytes.
pub(crate) fn parse_record_id(bytes: &[u8]) -> Option<RecordId> {
    parse_head(bytes).map(|head| head.id)
}

fn parse_head(bytes: &[u8]) -> Option<RecordHead> {
    let head: &[u8; HEAD_BYTES] = bytes.first_chunk()?;
    let (proven, crc) = head.split_at(HEAD_BYTES - 4);
    if head[..4] != MAGIC || crc32fast::hash(proven).to_le_bytes() != *crc {
        return None;
    }
    let u32_at = |at: usize| head[at..].first_chunk().map(|raw| u32::from_le_bytes(*raw));
    let u64_at = |at: usize| head[at..].first_chunk().map(|raw| u64::from_le_bytes(*raw));
    let length = u32_at(4)? as usize;
    let id = RecordId { producer: u64_at(8)?, sequence: u64_at(16)? };
    (length <= PAYLOAD_BYTES_MAX).then_some(RecordHead { length, id, payload_crc: u32_at(24)? })
}

/// Finds the records in a file. The caller feeds the file's bytes in order; the scanner does no I/O.
#[derive(Debug)]
pub struct Scanner {
    /// File position of the first byte of `buffer`.
    position: u64,
    buffer: BytesMut,
    skipped_bytes: u64,
    seen: BTreeSet<RecordId>,
    /// The same ids as in `seen`, oldest first.
    seen_order: VecDeque<RecordId>,
}

impl Scanner {
    /// A scanner that starts at `position`: 0, or [`Record::next`] of the last record that was read.
    pub fn new(position: u64) -> Self {
        Self {
            position,
            buffer: BytesMut::new(),
            skipped_bytes: 0,
            seen: BTreeSet::new(),
            seen_order: VecDeque::new(),
        }
    }

    /// File position of the bytes that must be fed next.
    pub fn wanted_position(&self) -> u64 {
        self.position + self.buffer.len() as u64
    }

    /// Everything before this position has been returned or skipped: a new scanner can resume here.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Number of bytes skipped so far that were neither record nor padding.
    pub fn damaged_bytes(&self) -> u64 {
        self.skipped_bytes
    }

    /// Adds the bytes at [`Scanner::wanted_position`].
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next complete record in the bytes fed so far; `None` if more bytes are needed. An incomplete
    /// record at the end of the file is not returned.
    pub fn next_record(&mut self) -> Option<Record> {
        loop {
            let record = self.next_including_repeats()?;
            if self.remember_id(record.id) {
                return Some(record);
            }
        }
    }

    /// Like [`Scanner::next_record`], but also returns records with an id that was returned before.
    pub(crate) fn next_including_repeats(&mut self) -> Option<Record> {
        loop {
            if self.buffer.len() < HEAD_BYTES {
                return None;
            }
            let Some(head) = parse_head(&self.buffer) else {
                self.skip_to_next_magic();
                continue;
            };
            let size = HEAD_BYTES + head.length;
            if self.buffer.len() < size {
                return None;
            }
            if crc32fast::hash(&self.buffer[HEAD_BYTES..size]) != head.payload_crc {
                if self.buffer.len() < size + HEAD_BYTES && self.may_end_in_a_head() {
                    return None;
                }
                // The head is valid, so trust its length, unless a truncation has cut the record short.
                self.skip(self.start_of_appended(size).unwrap_or(size));
                continue;
            }
            let position = self.position;
            self.position += size as u64;
            let payload = self.buffer.split_to(size).freeze().split_off(HEAD_BYTES);
            return Some(Record { position, next: self.position, id: head.id, payload });
        }
    }

    /// Call this at the end of the file. Skips a record that a truncation has cut short, if others were appended after the
    /// cut. Returns whether it has.
    pub(crate) fn skip_torn_record(&mut self) -> bool {
        let appended =
            parse_head(&self.buffer).and_then(|head| self.start_of_appended(HEAD_BYTES + head.length));
        appended.inspect(|start| self.skip(*start)).is_some()
    }

    fn skip(&mut self, count: usize) {
        self.buffer.advance(count);
        self.position += count as u64;
        self.skipped_bytes += count as u64;
    }

    fn may_end_in_a_head(&self) -> bool {
        let tail = &self.buffer[self.buffer.len().saturating_sub(HEAD_BYTES - 1).max(HEAD_BYTES)..];
        (0..tail.len()).any(|at| MAGIC.starts_with(&tail[at..tail.len().min(at + MAGIC.len())]))
    }

    /// Where records were appended within the `size` bytes that the first record claims. Unlike records in a payload, these
    /// follow each other up to the end of the buffer, or across the claimed end.
    fn start_of_appended(&self, size: usize) -> Option<usize> {
        let bytes = &self.buffer[..];
        let mut start = HEAD_BYTES;
        while start < size.min(bytes.len()) {
            let mut at = start;
            while at < size
                && let Some(head) = parse_head(&bytes[at..])
            {
                let end = at + HEAD_BYTES + head.length;
                if end > size {
                    return Some(start);
                }
                if bytes
                    .get(at + HEAD_BYTES..end)
                    .is_none_or(|payload| crc32fast::hash(payload) != head.payload_crc)
                {
                    break;
                }
                // Padding may follow.
                at = end + bytes[end..].iter().take_while(|byte| **byte == 0).count();
                if at >= size.min(bytes.len()) {
                    return Some(start);
                }
            }
            start = at.max(start + 1);
        }
        None
    }

    /// Drops at least one byte, and all bytes that can't be the start of a record.
    fn skip_to_next_magic(&mut self) {
        let rest = &self.buffer[1..];
        let found = rest.windows(MAGIC.len()).position(|window| window == MAGIC);
        // The buffer may end inside a magic number.
        let keep = MAGIC.len() - 1;
        let count = 1 + found.unwrap_or(rest.len().saturating_sub(keep));
        let dropped = self.buffer.split_to(count);
        self.skipped_bytes += dropped.iter().filter(|byte| **byte != 0).count() as u64;
        self.position += count as u64;
    }

    /// Remembers an id; returns whether it is new.
    fn remember_id(&mut self, id: RecordId) -> bool {
        if !self.seen.insert(id) {
            return false;
        }
        self.seen_order.push_back(id);
        if self.seen_order.len() > SEEN_MAX
            && let Some(oldest) = self.seen_order.pop_front()
        {
            self.seen.remove(&oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id(sequence: u64) -> RecordId {
        RecordId { producer: 7, sequence }
    }
    fn scan(bytes: &[u8], piece: usize) -> Vec<(u64, Bytes)> {
        let mut scanner = Scanner::new(0);
        let mut records = Vec::new();
        for piece in bytes.chunks(piece) {
            scanner.feed(piece);
            records.extend(std::iter::from_fn(|| scanner.next_record()).map(|r| (r.id.sequence, r.payload)));
        }
        records
    }

    #[test]
    fn record_encoding_is_stable() {
        let bytes = encode(RecordId { producer: 1, sequence: 2 }, b"ab").unwrap();
        let hex = gfs_fuzz::hex(&bytes);
        expect_test::expect!["4746535202000000010000000000000002000000000000006d48839efa91c4f86162"]
            .assert_eq(&hex);
    }

    #[test]
    fn record_id_is_stored_as_text() {
        let id = RecordId { producer: 0xab, sequence: 7 };
        assert_eq!((id.to_string().as_str(), id.to_string().parse()), ("00000000000000ab:7", Ok(id)));
        assert!("ab".parse::<RecordId>().is_err() && "x:1".parse::<RecordId>().is_err());
    }

    #[test]
    fn duplicate_record_is_returned_once() {
        let record = encode(id(1), b"x").unwrap();
        assert_eq!(scan(&[&record[..], &record].concat(), 7).len(), 1);
    }

    #[test]
    fn records_inside_damaged_payloads_are_skipped() {
        let inner = encode(id(2), b"inner").unwrap();
        let mut bytes = encode(id(1), &[&inner[..], b"tail"].concat()).unwrap().to_vec();
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
        bytes.extend(encode(id(3), b"after").unwrap());
        assert_eq!(scan(&bytes, 1), [(3, Bytes::from_static(b"after"))]);
    }

    #[test]
    fn scanner_resumes_after_any_record() {
        let bytes = [encode(id(1), b"one").unwrap(), encode(id(2), b"two").unwrap()].concat();
        let mut scanner = Scanner::new(0);
        scanner.feed(&bytes);
        let first = scanner.next_record().unwrap();
        let mut resumed = Scanner::new(first.next);
        assert_eq!(resumed.wanted_position(), first.next);
        resumed.feed(&bytes[usize::try_from(first.next).unwrap()..]);
        assert_eq!(resumed.next_record().unwrap().id, id(2));
        assert_eq!(resumed.damaged_bytes(), 0);
    }

    proptest! {
        #[test]
        fn records_are_found_among_padding_and_damage(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..20),
            gaps in prop::collection::vec(0usize..100, 20), junk in any::<u8>(), piece in 1usize..500,
        ) {
            let mut bytes = Vec::new();
            for (sequence, payload) in payloads.iter().enumerate() {
                // Junk must not look like a record: avoid the first byte of the magic number.
                bytes.extend(std::iter::repeat_n(if junk == MAGIC[0] { 0 } else { junk }, gaps[sequence]));
                bytes.extend(encode(id(sequence as u64), payload).unwrap());
            }
            let found = scan(&bytes, piece);
            prop_assert_eq!(found.len(), payloads.len());
            for ((sequence, payload), expected) in found.iter().zip(&payloads) {
                prop_assert_eq!(&payload[..], &expected[..], "record {}", sequence);
            }
        }

        #[test]
        fn garbage_is_skipped_with_bounded_memory(bytes in prop::collection::vec(any::<u8>(), 0..4000)) {
            let mut scanner = Scanner::new(0);
            scanner.feed(&bytes);
            prop_assert_eq!(scanner.next_record(), None);
            prop_assert!(scanner.buffer.len() < HEAD_BYTES);
        }
    }

    #[test]
    fn records_after_a_cut_inside_a_record_are_found() {
        let record = |sequence, length| encode(RecordId { producer: 1, sequence }, &vec![7; length]).unwrap();
        for (cut, appended) in (1..132).flat_map(|cut| [1, 2, 9].map(|appended| (cut, appended))) {
            let mut file = record(0, 100)[..cut].to_vec();
            (1..=appended).for_each(|sequence| file.extend(record(sequence, 10)));
            for piece in [1, 1000] {
                let (mut scanner, mut found) = (Scanner::new(0), Vec::new());
                for bytes in file.chunks(piece) {
                    scanner.feed(bytes);
                    found.extend(std::iter::from_fn(|| scanner.next_record()).map(|it| it.id.sequence));
                }
                scanner.skip_torn_record();
                found.extend(std::iter::from_fn(|| scanner.next_record()).map(|it| it.id.sequence));
                assert_eq!(found, Vec::from_iter(1..=appended), "cut at {cut}, pieces of {piece}");
            }
        }
    }
}
