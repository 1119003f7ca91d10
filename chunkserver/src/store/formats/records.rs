//! On-disk formats: log records and tables. All numbers are little endian.
//!
//! A log record's part (`HEAD_BYTES`, then the payload, padded to 8 bytes):
//! ```text
//!  0 magic "GLR1"   4 crc32 of all that follows, payload included
//!  8 life           random number, chosen anew each time the log is opened
//! 16 sequence       of the record, never reused
//! 24 durable        all records up to this sequence were durable when this part was written
//! 32 length         of the payload
//! 36 part           index of the part in its record, from 0
//! 38 last           1 if the record ends here
//! ```
//! Each write ends with an all-zero head, unless the segment ends there; the next write overwrites that head. If a
//! log ends with anything else, its end is damaged, and its last records may be lost even if they were durable.
//!
//! A table's header:
//! ```text
//!  0 magic "GFSTABLE"   8 format   12 crc32 of the header, this field as 0
//! 16 number   24 life   32 log_from   40 generation   48 entries
//! 56 flags (1 full, 2 clean)   60 boot id length   64 boot id, padded with 0 to 128
//! ```

mod part;

use bytes::{Buf, BufMut};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, RequestId, Serial};
use gfs_proto::size::{BLOCK_BYTES, CHUNK_BYTES_MAX};

use crate::store::types::content::{Content, REQUESTS_MAX};
use crate::store::types::request_ids::{Outcome, Requests};

pub(crate) use part::{PartHead, parse_part, parse_part_with_life, part_bytes, put_part};

/// The format of a data directory; a higher one is refused. Format 1 does not store the request number below which
/// a client repeats nothing (`first_unacked`, `first_kept`). It can be read, and is rewritten as format 2.
/// Format 3 may have packs, format 4 also replicas of volumes, format 5 also replicas that share a file, and format 6 also
/// shards. Only the file `identity` says so, which older releases read first.
pub(crate) const FORMAT: u32 = 6;
pub(crate) const FORMAT_WITHOUT_SHARDS: u32 = 5;
pub(crate) const FORMAT_WITHOUT_LINKS: u32 = 4;
pub(crate) const FORMAT_WITHOUT_VOLUMES: u32 = 3;
pub(crate) const FORMAT_WITHOUT_PACKS: u32 = 2;
/// Bytes before the payload of a log record's part.
pub(crate) const HEAD_BYTES: usize = 40;
/// Log parts start at multiples of this.
pub(crate) const ALIGN: usize = 8;
pub(crate) const TABLE_HEADER_BYTES: usize = 128;

/// Highest valid sequence, serial, generation and table number. A higher number on the disk is damage.
/// Numbers up to this limit can be increased without overflow.
pub(crate) const COUNT_MAX: u64 = u64::MAX >> 1;

const TABLE_MAGIC: [u8; 8] = *b"GFSTABLE";
/// Largest content in a pack: one block, with one checksum.
pub(crate) const CONTENT_BYTES_MAX: u32 = BLOCK_BYTES;
const BOOT_ID_BYTES_MAX: usize = 64;

/// Metadata of a replica, as stored in tables and changed by the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Meta {
    pub(crate) version: ChunkVersion,
    pub(crate) adopted: ChunkVersion,
    /// A number in the name of the chunk's file. When all content of the chunk is replaced, the new content
    /// gets a new file with a new number.
    pub(crate) generation: u64,
    pub(crate) commit_mark: Option<Serial>,
    pub(crate) partial: bool,
    /// Blocks did not match their checksums, or may not. A start verifies the replica.
    pub(crate) corrupt: bool,
    /// Mutations were acknowledged without a sync, so a power cut may lose them.
    pub(crate) has_unsynced_acks: bool,
    pub(crate) content: Content,
    /// Where the content is if the replica has no file of its own.
    pub(crate) packed: Option<PackPlace>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PackPlace {
    /// The number in the pack's name. Like a generation, it is used once.
    pub(crate) pack: u64,
    pub(crate) offset: u32,
}

/// A mutation in the log. Its data follows the encoded record, unless `in_file`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Change {
    pub(crate) handle: ChunkHandle,
    pub(crate) generation: u64,
    pub(crate) serial: Serial,
    pub(crate) commit_mark: Option<Serial>,
    /// The data is only in the chunk's file, not in the log. Until a [`Record::Synced`] follows, a power cut may
    /// lose it.
    pub(crate) in_file: bool,
    pub(crate) acked_unsynced: bool,
    pub(crate) sealed: bool,
    /// Offset and length of the mutation.
    pub(crate) offset: u32,
    pub(crate) length: u32,
    /// Length of the chunk after the mutation.
    pub(crate) chunk_length: u32,
    /// The first changed block. `crcs` has the new checksums from this block on.
    pub(crate) first_block: u32,
    pub(crate) crcs: Vec<u32>,
    pub(crate) request: Option<RequestId>,
    /// The client will not repeat its requests below this number, so their outcomes can be forgotten.
    pub(crate) first_unacked: u64,
}

/// One entry of the log. The type numbers are persisted: never reuse one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Record {
    /// Record type 8 (1 in format 1, 10 for a replica in a pack): replaces all metadata of the replica. The first record
    /// with a place in a pack is followed by the content, unless the pack was synced.
    Full { handle: ChunkHandle, meta: Meta },
    /// Record type 2: the replica got a new version, and keeps its content.
    Version { handle: ChunkHandle, version: ChunkVersion },
    /// Record type 9 (3 in format 1): a mutation was applied.
    Change(Change),
    /// Record type 4: the file was synced and has all mutations up to `through`.
    Synced { handle: ChunkHandle, through: Serial, promised: bool },
    /// Record type 5: the commit mark and the `corrupt` flag, which are written lazily.
    Mark { handle: ChunkHandle, adopted: ChunkVersion, commit_mark: Option<Serial>, corrupt: bool },
    /// Record type 6: the replica was deleted.
    Delete { handle: ChunkHandle },
    /// Record type 7: the sessions of these clients have expired.
    Forget { clients: Vec<ClientId> },
}

impl Record {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        match self {
            Self::Full { handle, meta } => {
                out.put_u8(if meta.packed.is_some() { 10 } else { 8 });
                out.put_u64_le(handle.raw());
                put_meta(&mut out, meta);
            }
            Self::Version { handle, version } => {
                out.put_u8(2);
                out.put_u64_le(handle.raw());
                out.put_u64_le(version.raw());
            }
            Self::Change(change) => {
                out.put_u8(9);
                put_change(&mut out, change);
            }
            Self::Synced { handle, through, promised } => {
                out.put_u8(4);
                out.put_u64_le(handle.raw());
                out.put_u64_le(through.raw());
                out.put_u8(u8::from(*promised));
            }
            Self::Mark { handle, adopted, commit_mark, corrupt } => {
                out.put_u8(5);
                out.put_u64_le(handle.raw());
                out.put_u64_le(adopted.raw());
                out.put_u64_le(encode_commit_mark(*commit_mark));
                out.put_u8(u8::from(*corrupt));
            }
            Self::Delete { handle } => {
                out.put_u8(6);
                out.put_u64_le(handle.raw());
            }
            Self::Forget { clients } => {
                out.put_u8(7);
                put_count(&mut out, clients.len());
                clients.iter().for_each(|client| out.put_u64_le(client.raw()));
            }
        }
        out
    }

    /// Reads a record. A change's data is left in `bytes`.
    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let handle = |from: &mut &[u8]| Some(ChunkHandle::from_raw(from.try_get_u64_le().ok()?));
        Some(match bytes.try_get_u8().ok()? {
            1 => Self::Full { handle: handle(bytes)?, meta: take_meta(bytes, FormatVersion::V1)? },
            2 => Self::Version {
                handle: handle(bytes)?,
                version: ChunkVersion::from_raw(bytes.try_get_u64_le().ok()?),
            },
            3 => Self::Change(take_change(bytes, FormatVersion::V1)?),
            4 => Self::Synced {
                handle: handle(bytes)?,
                through: Serial::from_raw(bytes.try_get_u64_le().ok()?),
                promised: take_flag(bytes)?,
            },
            5 => Self::Mark {
                handle: handle(bytes)?,
                adopted: ChunkVersion::from_raw(bytes.try_get_u64_le().ok()?),
                commit_mark: decode_commit_mark(bytes.try_get_u64_le().ok()?),
                corrupt: take_flag(bytes)?,
            },
            6 => Self::Delete { handle: handle(bytes)? },
            7 => {
                let count = take_count(bytes, 8)?;
                let clients = (0..count).map(|_| ClientId::from_raw(bytes.get_u64_le())).collect();
                Self::Forget { clients }
            }
            8 => Self::Full { handle: handle(bytes)?, meta: take_meta(bytes, FormatVersion::V2)? },
            9 => Self::Change(take_change(bytes, FormatVersion::V2)?),
            10 => Self::Full { handle: handle(bytes)?, meta: take_packed_meta(bytes)? },
            _ => return None,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FormatVersion {
    /// Format 1, which does not record the request number below which a client will repeat no request.
    V1,
    V2,
}

fn put_change(out: &mut Vec<u8>, change: &Change) {
    out.put_u64_le(change.handle.raw());
    out.put_u64_le(change.generation);
    out.put_u64_le(change.serial.raw());
    out.put_u64_le(encode_commit_mark(change.commit_mark));
    out.put_u8(pack_flags([change.in_file, change.acked_unsynced, change.sealed, change.request.is_some()]));
    for number in [change.offset, change.length, change.chunk_length, change.first_block] {
        out.put_u32_le(number);
    }
    if let Some(request) = change.request {
        out.put_u64_le(request.client.raw());
        out.put_u64_le(request.sequence);
        out.put_u64_le(change.first_unacked);
    }
    put_crcs(out, &change.crcs);
}

fn take_change(bytes: &mut &[u8], format: FormatVersion) -> Option<Change> {
    if bytes.remaining() < 4 * 8 + 1 + 4 * 4 {
        return None;
    }
    let mut change = Change {
        handle: ChunkHandle::from_raw(bytes.get_u64_le()),
        generation: bytes.get_u64_le(),
        serial: Serial::from_raw(bytes.get_u64_le()),
        commit_mark: decode_commit_mark(bytes.get_u64_le()),
        ..Change::default()
    };
    let has_request;
    [change.in_file, change.acked_unsynced, change.sealed, has_request] = take_flags(bytes)?;
    change.offset = bytes.get_u32_le();
    change.length = bytes.get_u32_le();
    change.chunk_length = bytes.get_u32_le();
    change.first_block = bytes.get_u32_le();
    if has_request {
        change.request = Some(take_request(bytes)?);
        if format == FormatVersion::V2 {
            change.first_unacked = bytes.try_get_u64_le().ok()?;
        }
    }
    change.crcs = take_crcs(bytes)?;
    (change.generation.max(change.serial.raw()) <= COUNT_MAX).then_some(change)
}

fn put_meta(out: &mut Vec<u8>, meta: &Meta) {
    let content = &meta.content;
    out.put_u64_le(meta.version.raw());
    out.put_u64_le(meta.adopted.raw());
    out.put_u64_le(meta.generation);
    out.put_u64_le(encode_commit_mark(meta.commit_mark));
    out.put_u8(pack_flags([meta.partial, meta.corrupt, meta.has_unsynced_acks, content.sealed]));
    out.put_u32_le(content.length);
    out.put_u64_le(content.serial.raw());
    put_crcs(out, &content.block_crcs);
    put_count(out, content.requests.outcomes().len());
    for (request, outcome) in content.requests.outcomes() {
        out.put_u64_le(request.client.raw());
        out.put_u64_le(request.sequence);
        out.put_u32_le(outcome.offset);
        out.put_u32_le(outcome.length);
    }
    put_count(out, content.requests.first_kept().len());
    for (client, sequence) in content.requests.first_kept() {
        out.put_u64_le(client.raw());
        out.put_u64_le(sequence);
    }
    if let Some(place) = meta.packed {
        out.put_u64_le(place.pack);
        out.put_u32_le(place.offset);
    }
}

fn take_packed_meta(bytes: &mut &[u8]) -> Option<Meta> {
    let meta = take_meta(bytes, FormatVersion::V2)?;
    let place = PackPlace { pack: bytes.try_get_u64_le().ok()?, offset: bytes.try_get_u32_le().ok()? };
    let is_valid = place.pack <= COUNT_MAX && (1..=CONTENT_BYTES_MAX).contains(&meta.content.length);
    is_valid.then_some(Meta { packed: Some(place), ..meta })
}

fn take_meta(bytes: &mut &[u8], format: FormatVersion) -> Option<Meta> {
    if bytes.remaining() < 4 * 8 + 1 + 4 + 8 {
        return None;
    }
    let version = ChunkVersion::from_raw(bytes.get_u64_le());
    let adopted = ChunkVersion::from_raw(bytes.get_u64_le());
    let generation = bytes.get_u64_le();
    let commit_mark = decode_commit_mark(bytes.get_u64_le());
    let [partial, corrupt, has_unsynced_acks, sealed] = take_flags(bytes)?;
    let length = bytes.get_u32_le();
    let serial = Serial::from_raw(bytes.get_u64_le());
    let block_crcs = take_crcs(bytes)?;
    if generation.max(serial.raw()) > COUNT_MAX || block_crcs.len() != length.div_ceil(BLOCK_BYTES) as usize {
        return None;
    }
    let requests = take_requests(bytes, format)?;
    let content = Content { length, block_crcs, requests, sealed, serial };
    Some(Meta {
        version,
        adopted,
        generation,
        commit_mark,
        partial,
        corrupt,
        has_unsynced_acks,
        content,
        packed: None,
    })
}

fn take_requests(bytes: &mut &[u8], format: FormatVersion) -> Option<Requests> {
    let count = take_count(bytes, 24)?;
    let mut outcomes = Vec::with_capacity(count);
    for _ in 0..count {
        let request = take_request(bytes)?;
        outcomes.push((request, Outcome { offset: bytes.get_u32_le(), length: bytes.get_u32_le() }));
    }
    let count = if format == FormatVersion::V2 { take_count(bytes, 16)? } else { 0 };
    let first_kept = (0..count).map(|_| (ClientId::from_raw(bytes.get_u64_le()), bytes.get_u64_le()));
    let requests = Requests::new(outcomes, first_kept);
    (requests.len() <= REQUESTS_MAX).then_some(requests)
}

/// Encodes a commit mark as a number. 0 means that there is no mark.
fn encode_commit_mark(serial: Option<Serial>) -> u64 {
    serial.map_or(0, |serial| serial.raw().saturating_add(1))
}
fn decode_commit_mark(raw: u64) -> Option<Serial> {
    raw.checked_sub(1).map(Serial::from_raw)
}
fn take_request(bytes: &mut &[u8]) -> Option<RequestId> {
    let client = ClientId::from_raw(bytes.try_get_u64_le().ok()?);
    Some(RequestId { client, sequence: bytes.try_get_u64_le().ok()? })
}
fn put_crcs(out: &mut Vec<u8>, crcs: &[u32]) {
    put_count(out, crcs.len());
    crcs.iter().for_each(|crc| out.put_u32_le(*crc));
}
fn take_crcs(bytes: &mut &[u8]) -> Option<Vec<u32>> {
    let count = take_count(bytes, 4)?;
    if count > (CHUNK_BYTES_MAX / BLOCK_BYTES) as usize {
        return None;
    }
    Some((0..count).map(|_| bytes.get_u32_le()).collect())
}
fn put_count(out: &mut Vec<u8>, count: usize) {
    // All lists are far shorter than `u32::MAX`.
    out.put_u32_le(u32::try_from(count).unwrap_or(u32::MAX));
}
/// Reads how many items follow, each of this size. `None` if the remaining bytes can't hold that many.
fn take_count(bytes: &mut &[u8], each: usize) -> Option<usize> {
    let count = bytes.try_get_u32_le().ok()? as usize;
    (count.checked_mul(each)? <= bytes.remaining()).then_some(count)
}
fn pack_flags(bits: [bool; 4]) -> u8 {
    bits.iter().enumerate().map(|(i, bit)| u8::from(*bit) << i).sum()
}
fn take_flags(bytes: &mut &[u8]) -> Option<[bool; 4]> {
    let raw = bytes.try_get_u8().ok()?;
    (raw < 16).then(|| [0, 1, 2, 3].map(|i| raw >> i & 1 == 1))
}
fn take_flag(bytes: &mut &[u8]) -> Option<bool> {
    bytes.try_get_u8().ok().filter(|flag| *flag <= 1).map(|flag| flag == 1)
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TableHeader {
    /// The number of the table. Each new table of a disk gets the next number.
    pub(crate) number: u64,
    /// The random number of the current log, chosen when the log was opened. Log records with another number
    /// are ignored.
    pub(crate) life: u64,
    /// The first log record to replay at a start. Earlier ones are covered by this checkpoint and those before it.
    pub(crate) log_from: u64,
    /// The next unused number for the name of a chunk file (`Meta::generation`).
    pub(crate) generation: u64,
    pub(crate) entries: u64,
    /// Whether the table has all chunks. Otherwise it has only the chunks that changed since the previous table.
    pub(crate) full: bool,
    /// The store was closed cleanly: no log record has to be replayed.
    pub(crate) clean: bool,
    pub(crate) boot_id: String,
}

impl TableHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(TABLE_HEADER_BYTES);
        let boot_id = &self.boot_id.as_bytes()[..self.boot_id.len().min(BOOT_ID_BYTES_MAX)];
        out.put_slice(&TABLE_MAGIC);
        out.put_u32_le(FORMAT_WITHOUT_PACKS);
        out.put_u32_le(0);
        for number in [self.number, self.life, self.log_from, self.generation, self.entries] {
            out.put_u64_le(number);
        }
        out.put_u32_le(u32::from(self.full) | u32::from(self.clean) << 1);
        put_count(&mut out, boot_id.len());
        out.put_slice(boot_id);
        out.resize(TABLE_HEADER_BYTES, 0);
        let crc = crc32fast::hash(&out);
        out[12..16].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Reads a header. Fails with `Some(format)` if the format is too new, and with `None` if the header is damaged.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Option<u32>> {
        let mut header: [u8; TABLE_HEADER_BYTES] =
            bytes.get(..TABLE_HEADER_BYTES).and_then(|bytes| bytes.try_into().ok()).ok_or(None)?;
        let crc = (&header[12..16]).get_u32_le();
        header[12..16].fill(0);
        if crc32fast::hash(&header) != crc || !header.starts_with(&TABLE_MAGIC) {
            return Err(None);
        }
        let mut rest = &header[8..];
        let format = rest.get_u32_le();
        if format > FORMAT {
            return Err(Some(format));
        }
        rest.advance(4);
        let [number, life, log_from, generation, entries] = [(); 5].map(|()| rest.get_u64_le());
        if number.max(log_from).max(generation) > COUNT_MAX {
            return Err(None);
        }
        let flags = rest.get_u32_le();
        let boot_id_length = rest.get_u32_le() as usize;
        let boot_id = rest.get(..boot_id_length).ok_or(None)?;
        let boot_id = String::from_utf8(boot_id.to_vec()).map_err(|_| None)?;
        let full = flags & 1 != 0;
        let clean = flags & 2 != 0;
        Ok(Self { number, life, log_from, generation, entries, full, clean, boot_id })
    }
}

/// One entry of a table: a chunk's metadata at a log sequence, or its deletion.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TableEntry {
    pub(crate) handle: ChunkHandle,
    /// Sequence of the last log record that the entry includes.
    pub(crate) as_of: u64,
    pub(crate) meta: Option<Meta>,
}

impl TableEntry {
    /// Adds the entry, with its length and checksum, to a buffer.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.put_u64_le(0);
        out.put_u64_le(self.handle.raw());
        out.put_u64_le(self.as_of);
        // Persisted values: 0 is a deleted chunk, 1 a chunk in format 1, 2 a chunk in format 2, 3 one in a pack.
        out.put_u8(self.meta.as_ref().map_or(0, |meta| if meta.packed.is_some() { 3 } else { 2 }));
        if let Some(meta) = &self.meta {
            put_meta(out, meta);
        }
        let body = &out[start + 8..];
        let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let crc = crc32fast::hash(body);
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
        out[start + 4..start + 8].copy_from_slice(&crc.to_le_bytes());
    }

    /// Whether `bytes` reach to the end of their first entry.
    pub(crate) fn is_complete(mut bytes: &[u8]) -> bool {
        bytes.try_get_u32_le().is_ok_and(|length| bytes.len() >= 4 + length as usize)
    }

    /// Takes an entry from the front of `bytes`, if its checksum matches.
    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let length = bytes.try_get_u32_le().ok()? as usize;
        let crc = bytes.try_get_u32_le().ok()?;
        let mut body = bytes.get(..length)?;
        if crc32fast::hash(body) != crc {
            return None;
        }
        bytes.advance(length);
        let handle = ChunkHandle::from_raw(body.try_get_u64_le().ok()?);
        let as_of = body.try_get_u64_le().ok()?;
        let meta = match body.try_get_u8().ok()? {
            0 => None,
            1 => Some(take_meta(&mut body, FormatVersion::V1)?),
            2 => Some(take_meta(&mut body, FormatVersion::V2)?),
            3 => Some(take_packed_meta(&mut body)?),
            _ => return None,
        };
        body.is_empty().then_some(Self { handle, as_of, meta })
    }
}

#[cfg(test)]
mod tests;
