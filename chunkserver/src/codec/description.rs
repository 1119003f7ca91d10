//! The description that all shards of a chunk share, and its format. Numbers are little-endian.
//!
//! ```text
//! format u32 | handle u64 | source version u64 | code u32 | length u32 | sealed u8
//! count u32 | outcomes of requests: client u64, sequence u64, offset u32, length u32
//! count u32 | first kept requests: client u64, sequence u64
//! CRC-32 of each block of the chunk, then of each block of each parity shard
//! hash of the payload of each shard: SHA-256 in format 1, XXH3 as u128 in format 2
//! ```
//!
//! Its checksum is its hash, which is in each shard's header and in the masters' state.

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use gfs_proto::coding::{CODED_REQUESTS_MAX, Code, DescriptionHash, Layout, ShardHandle, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, RequestId, Serial};
use gfs_proto::size::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use ring::digest::{SHA256, digest};

use super::error::CodecError;
use super::hash::HashAlgorithm;
use crate::store::{Content, Outcome, Requests};

/// The longest description has 504 KiB: that of the largest chunk with the code 2+13.
pub(super) const DESCRIPTION_BYTES_MAX: u32 = 512 * 1024;

/// The replica from which shards are made.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Source {
    pub handle: ChunkHandle,
    pub version: ChunkVersion,
    pub content: Content,
}

impl Source {
    pub(super) fn check(&self) -> Result<(), CodecError> {
        let Content { length, block_crcs, requests, .. } = &self.content;
        let reason = if self.handle.is_shard() {
            "it is a shard"
        } else if !(1..=CHUNK_BYTES_MAX).contains(length) {
            "it is empty or too long"
        } else if block_crcs.len() != length.div_ceil(BLOCK_BYTES) as usize {
            "the number of checksums does not match its length"
        } else if requests.len() > CODED_REQUESTS_MAX {
            "it remembers more recent write requests than its shards can store"
        } else if requests.end() > u64::from(*length) {
            // The store would refuse this content, so the chunk could never be turned back.
            "the chunk's metadata lists a write that lies past the end of the chunk: the metadata is damaged, or gfs has a bug"
        } else {
            return Ok(());
        };
        Err(CodecError::NotCodable(reason))
    }
}

/// Everything about a coded chunk but its bytes: enough to verify each shard, and to make a replica again.
#[derive(Clone, PartialEq, Eq)]
pub struct Description {
    source: Source,
    code: Code,
    /// The checksums of the blocks of each parity shard.
    parity_crcs: Vec<Vec<u32>>,
    algorithm: HashAlgorithm,
    /// Those of all shards, one after the other.
    payload_hashes: Vec<u8>,
    encoded: Bytes,
    hash: DescriptionHash,
}

impl Description {
    pub(super) fn new(
        mut source: Source,
        code: Code,
        parity_crcs: Vec<Vec<u32>>,
        algorithm: HashAlgorithm,
        payload_hashes: Vec<u8>,
    ) -> Self {
        source.content.serial = Serial::default();
        let content = &source.content;
        let mut out: Vec<u8> = Vec::new();
        out.put_u32_le(algorithm as u32);
        out.put_u64_le(source.handle.raw());
        out.put_u64_le(source.version.raw());
        out.put_u32_le(code.raw());
        out.put_u32_le(content.length);
        out.put_u8(content.sealed.into());
        put_requests(&mut out, &content.requests);
        content.block_crcs.iter().chain(parity_crcs.iter().flatten()).for_each(|crc| out.put_u32_le(*crc));
        out.put_slice(&payload_hashes);
        let sha256 = digest(&SHA256, &out);
        let hash = DescriptionHash::from_bytes(std::array::from_fn(|position| sha256.as_ref()[position]));
        Self { source, code, parity_crcs, algorithm, payload_hashes, encoded: out.into(), hash }
    }

    /// Reads [`Self::encoded`]. The caller must compare [`Self::hash`] with the hash that it expects.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut input = bytes;
        let format = input.try_get_u32_le().map_err(|_| CodecError::BadHeader)?;
        let algorithm = HashAlgorithm::of_format(format).ok_or(CodecError::UnknownFormat(format))?;
        // The comparison refuses trailing bytes and unsorted requests, so a description has only one encoding.
        take_fields(&mut input, algorithm).filter(|read| read.encoded == bytes).ok_or(CodecError::BadHeader)
    }
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }
    pub fn hash(&self) -> DescriptionHash {
        self.hash
    }

    /// The handle of the chunk, not of a shard.
    pub fn handle(&self) -> ChunkHandle {
        self.source.handle
    }
    pub fn source_version(&self) -> ChunkVersion {
        self.source.version
    }
    pub fn code(&self) -> Code {
        self.code
    }
    pub fn layout(&self) -> Layout {
        Layout::new(self.code, self.source.content.length)
    }
    /// The content of a replica of the chunk. Its serial is 0.
    pub fn content(&self) -> &Content {
        &self.source.content
    }

    /// The checksum of each block of a shard's payload. Empty if the code has no such shard.
    pub fn payload_crcs(&self, index: ShardIndex) -> &[u32] {
        match index.raw().checked_sub(self.code.data()) {
            Some(parity) => self.parity_crcs.get(usize::from(parity)).map(Vec::as_slice).unwrap_or_default(),
            None => data_crcs(&self.source.content, self.code, index),
        }
    }
    pub(super) fn algorithm(&self) -> HashAlgorithm {
        self.algorithm
    }
    pub(super) fn payload_hash(&self, index: ShardIndex) -> Option<&[u8]> {
        self.payload_hashes.chunks(self.algorithm.hash_bytes()).nth(index.into())
    }

    /// Checks whole blocks of a shard's payload against their checksums. Bytes that will be stored also need a
    /// [`ShardVerifier`](super::ShardVerifier).
    pub fn check_blocks(&self, index: ShardIndex, first_block: u32, bytes: &[u8]) -> Result<(), CodecError> {
        check_crcs(ShardHandle::new(self.handle(), index), self.payload_crcs(index), first_block, bytes)
    }
}

impl fmt::Debug for Description {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {} {}", self.source.handle, self.source.version, self.code, self.hash)
    }
}

/// The checksums of those blocks of a chunk that a data shard has.
pub(super) fn data_crcs(content: &Content, code: Code, index: ShardIndex) -> &[u32] {
    let range = Layout::new(code, content.length).chunk_range(index);
    &content.block_crcs[range.start.div_ceil(BLOCK_BYTES) as usize..range.end.div_ceil(BLOCK_BYTES) as usize]
}

pub(super) fn check_crcs(
    shard: ShardHandle,
    crcs: &[u32],
    first_block: u32,
    bytes: &[u8],
) -> Result<(), CodecError> {
    for (bytes, block) in bytes.chunks(BLOCK_BYTES as usize).zip(first_block..=u32::MAX) {
        if crcs.get(block as usize) != Some(&crc32fast::hash(bytes)) {
            return Err(CodecError::BadBlock { shard, block });
        }
    }
    Ok(())
}

fn put_requests(out: &mut Vec<u8>, requests: &Requests) {
    out.put_uint_le(requests.outcomes().len() as u64, 4);
    for (request, outcome) in requests.outcomes() {
        out.put_u64_le(request.client.raw());
        out.put_u64_le(request.sequence);
        out.put_u32_le(outcome.offset);
        out.put_u32_le(outcome.length);
    }
    out.put_uint_le(requests.first_kept().len() as u64, 4);
    for (client, sequence) in requests.first_kept() {
        out.put_u64_le(client.raw());
        out.put_u64_le(sequence);
    }
}

fn take_fields(input: &mut &[u8], algorithm: HashAlgorithm) -> Option<Description> {
    let handle = ChunkHandle::from_raw(input.try_get_u64_le().ok()?);
    let version = ChunkVersion::from_raw(input.try_get_u64_le().ok()?);
    let code = Code::from_raw(input.try_get_u32_le().ok()?)?;
    let length = input.try_get_u32_le().ok()?;
    let sealed = input.try_get_u8().ok()? == 1;
    let requests = take_requests(input)?;
    let block_crcs = take_crcs(input, length.div_ceil(BLOCK_BYTES))?;
    let content = Content { length, block_crcs, requests, sealed, serial: Serial::default() };
    let source = Source { handle, version, content };
    source.check().ok()?;
    let blocks = Layout::new(code, length).shard_blocks();
    let parity_crcs = code.parity_indexes().map(|_| take_crcs(input, blocks)).collect::<Option<_>>()?;
    let payload_hashes = input.get(..usize::from(code.shards()) * algorithm.hash_bytes())?.to_vec();
    Some(Description::new(source, code, parity_crcs, algorithm, payload_hashes))
}

fn take_requests(input: &mut &[u8]) -> Option<Requests> {
    let mut outcomes = Vec::new();
    for _ in 0..input.try_get_u32_le().ok()? {
        let request = take_request_id(input)?;
        let outcome = Outcome { offset: input.try_get_u32_le().ok()?, length: input.try_get_u32_le().ok()? };
        outcomes.push((request, outcome));
    }
    let mut first_kept = Vec::new();
    for _ in 0..input.try_get_u32_le().ok()? {
        let RequestId { client, sequence } = take_request_id(input)?;
        first_kept.push((client, sequence));
    }
    Some(Requests::new(outcomes, first_kept))
}

fn take_request_id(input: &mut &[u8]) -> Option<RequestId> {
    let client = ClientId::from_raw(input.try_get_u64_le().ok()?);
    Some(RequestId { client, sequence: input.try_get_u64_le().ok()? })
}

fn take_crcs(input: &mut &[u8], count: u32) -> Option<Vec<u32>> {
    (0..count).map(|_| input.try_get_u32_le().ok()).collect()
}
