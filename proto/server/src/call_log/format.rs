//! The format of the call log: a file is a series of records.
//!
//! ```text
//! offset 0 magic FF "GFC"   4 version u32   8 body length u32   12 body crc u32   16 head crc u32 over bytes 0..16
//! then   the body: a `CallRecord` (protobuf)
//! ```
//! Numbers are little endian, checksums are CRC-32 (IEEE). After a torn or damaged record, the reader searches for the next
//! magic. It is no UTF-8, so no name in a body can pass for a record.

use std::io::{self, Read};

use gfs_types::pb::CallRecord;
use prost::Message;

const MAGIC: [u8; 4] = *b"\xffGFC";
const VERSION: u32 = 1;
const HEAD_BYTES: usize = 20;
/// Room for two messages of the largest size that is logged.
pub(super) const BODY_BYTES_MAX: usize = 512 * 1024;
const READ_BYTES: u64 = 64 * 1024;

pub fn encode(record: &CallRecord) -> Vec<u8> {
    let body = record.encode_to_vec();
    let numbers = [VERSION, u32::try_from(body.len()).unwrap_or(u32::MAX), crc32fast::hash(&body)];
    let mut bytes = Vec::with_capacity(HEAD_BYTES + body.len());
    bytes.extend(MAGIC);
    bytes.extend(numbers.into_iter().flat_map(u32::to_le_bytes));
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    bytes.extend(body);
    bytes
}

#[derive(Clone, PartialEq, Debug)]
pub enum Item {
    Record(Box<CallRecord>),
    /// This many bytes are no record of this version.
    Damaged(u64),
}

/// Reads the records of one file.
#[derive(Debug)]
pub struct Records<R> {
    source: R,
    buffer: Vec<u8>,
    /// The bytes before this position of the buffer are used up.
    at: usize,
}

impl<R: Read> Records<R> {
    pub fn new(source: R) -> Self {
        Self { source, buffer: Vec::new(), at: 0 }
    }

    /// `None` at the end of the file.
    pub fn next_item(&mut self) -> io::Result<Option<Item>> {
        let mut skipped = 0;
        while self.peek(1)?.is_some() {
            match self.peek_record()? {
                Some(_) if skipped > 0 => break,
                Some((record, length)) => {
                    self.at += length;
                    return Ok(Some(Item::Record(Box::new(record))));
                }
                None => (self.at, skipped) = (self.at + 1, skipped + 1),
            }
        }
        Ok((skipped > 0).then_some(Item::Damaged(skipped)))
    }

    /// The record at the present position, with its length.
    fn peek_record(&mut self) -> io::Result<Option<(CallRecord, usize)>> {
        let Some(head) = self.peek(HEAD_BYTES)?.filter(|head| head.starts_with(&MAGIC)) else {
            return Ok(None);
        };
        let number = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let [version, length, crc, head_crc] = [4, 8, 12, 16].map(number);
        if head_crc != crc32fast::hash(&head[..16]) || version != VERSION || length as usize > BODY_BYTES_MAX
        {
            return Ok(None);
        }
        let length = HEAD_BYTES + length as usize;
        let body =
            self.peek(length)?.map(|bytes| &bytes[HEAD_BYTES..]).filter(|body| crc32fast::hash(body) == crc);
        Ok(body.and_then(|body| CallRecord::decode(body).ok()).map(|record| (record, length)))
    }

    /// The next bytes; `None` if the file has fewer.
    fn peek(&mut self, count: usize) -> io::Result<Option<&[u8]>> {
        while self.buffer.len() - self.at < count {
            self.buffer.drain(..std::mem::take(&mut self.at));
            if self.source.by_ref().take(READ_BYTES).read_to_end(&mut self.buffer)? == 0 {
                return Ok(None);
            }
        }
        Ok(self.buffer.get(self.at..self.at + count))
    }
}
