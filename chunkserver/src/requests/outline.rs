//! The outline of an offered replica: which of its blocks a new member need not fetch, because they are zeros or it has them in a
//! relative. Equal checksums would not prove that (docs/develop/decisions/0022), so the source reads the blocks.

use std::ops::Range;

use bytes::Bytes;
use gfs_proto::blocks::BlockSet;
use gfs_proto::id::ChunkHandle;
use gfs_proto::net::blocking;
use gfs_proto::pb;
use gfs_proto::size::BLOCK_BYTES;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use crate::store::{self, Store, is_zero};

/// The bytes of one hash. A new replica fetches at most this many that its relative has, too.
const HASHED_BYTES: u32 = 256 << 10;

pub(super) struct Outline {
    zero_blocks: BlockSet,
    hashes: Bytes,
    /// Of the whole blocks, when the replica was offered.
    length: u32,
}

/// The next bytes of a new replica.
pub(super) enum Piece {
    Known(Bytes),
    /// So many bytes have to be fetched.
    Unknown(u32),
}

/// Outlines the first `length` bytes of a replica, which must be whole blocks. Waits for the disk.
pub(super) fn outline(
    store: &Store,
    handle: ChunkHandle,
    length: u32,
    wants_hashes: bool,
) -> store::Result<pb::ReplicaOutline> {
    let zero_crc = crc32fast::hash(&vec![0; BLOCK_BYTES as usize]);
    let mut zero_blocks = BlockSet::default();
    for (block, crc) in (0..length / BLOCK_BYTES).zip(store.content(handle)?.block_crcs) {
        if crc == zero_crc && is_zero(&store.read(handle, block * BLOCK_BYTES, BLOCK_BYTES)?.data) {
            zero_blocks.insert(block);
        }
    }
    let mut hashes = Vec::new();
    for offset in (0..length).step_by(HASHED_BYTES as usize).filter(|_| wants_hashes) {
        let bytes = store.read(handle, offset, HASHED_BYTES.min(length - offset))?.data;
        hashes.extend_from_slice(digest(&SHA256, &bytes).as_ref());
    }
    Ok(pb::ReplicaOutline { zero_blocks: zero_blocks.bitmap().to_vec().into(), hashes: hashes.into() })
}

impl Outline {
    pub(super) fn new(outline: Option<pb::ReplicaOutline>, length: u32) -> Self {
        let pb::ReplicaOutline { zero_blocks, hashes } = outline.unwrap_or_default();
        Self { zero_blocks: BlockSet::from_bitmap(&zero_blocks), hashes, length }
    }

    pub(super) fn data_bytes(&self) -> u32 {
        self.length.saturating_sub(self.zero_blocks.iter().map(|_| BLOCK_BYTES).fold(0, u32::saturating_add))
    }

    /// The first piece of a range of whole blocks. May wait for the disk of `relative`, which is forgotten once it differs.
    pub(super) fn next_piece(
        &self,
        store: &Store,
        relative: &mut Option<ChunkHandle>,
        range: Range<u32>,
    ) -> Piece {
        if let Some(bytes) = relative.and_then(|it| blocking(|| self.read_if_equal(store, it, range.start))) {
            return Piece::Known(bytes);
        }
        *relative = None;
        let is_zero = |offset: u32| offset < self.length && self.zero_blocks.contains(offset / BLOCK_BYTES);
        let mut blocks = range.clone().step_by(BLOCK_BYTES as usize);
        let length =
            blocks.find(|at| is_zero(*at) != is_zero(range.start)).unwrap_or(range.end) - range.start;
        if is_zero(range.start) {
            Piece::Known(vec![0; length as usize].into())
        } else {
            Piece::Unknown(length)
        }
    }

    fn read_if_equal(&self, store: &Store, relative: ChunkHandle, offset: u32) -> Option<Bytes> {
        let hash = self.hashes.chunks(SHA256_OUTPUT_LEN).nth((offset / HASHED_BYTES) as usize)?;
        let length = HASHED_BYTES.min(self.length.checked_sub(offset)?);
        let bytes = store.read(relative, offset, length).ok()?.data;
        (offset.is_multiple_of(HASHED_BYTES) && digest(&SHA256, &bytes).as_ref() == hash).then_some(bytes)
    }
}
