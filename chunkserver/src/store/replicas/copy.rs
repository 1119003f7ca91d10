//! Copies a replica to another handle on the same server: all of it for copy on write (GFS §3.4), or the
//! first bytes for a truncated file.

use bytes::Bytes;
use gfs_proto::blocks::BlockSet;
use gfs_proto::fault;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId};
use gfs_proto::size::BLOCK_BYTES;

use super::adopt::{KnownBlocks, Origin};
use crate::store::Store;
use crate::store::formats::checksums;
use crate::store::types::content::{Content, Membership, REQUESTS_MAX, ReplicaState};
use crate::store::types::error::{Error, Result};
use crate::store::types::request_ids::{Lineage, Requests};

/// Bytes copied at a time.
const PIECE_BYTES: u32 = 1 << 20;

#[derive(Clone, Copy, Debug)]
pub struct VersionedChunk {
    pub handle: ChunkHandle,
    pub version: ChunkVersion,
}

#[derive(Clone, Default, Debug)]
pub struct CopyOptions {
    /// The copy is truncated, or extended with zeros, to this many bytes. `None` copies all.
    pub length: Option<u32>,
    /// The file that gets the copy, and the index of the chunk in that file.
    pub place: Option<(EntryId, ChunkIndex)>,
    /// The blocks that all replicas have reported as corrupt. The copy may lack those that still are.
    pub lost_blocks: BlockSet,
}

impl CopyOptions {
    /// The request ids that a copy takes over from its original, with its own place among them.
    pub(crate) fn requests_of_copy(&self, original: &Requests, copy: ChunkHandle) -> Requests {
        let mut requests =
            self.length.map_or_else(|| original.clone(), |length| original.truncated_to(length));
        requests.set_file_position(self.place.filter(|_| requests.len() < REQUESTS_MAX));
        // A truncation ends the file here. A copy on write leaves the chunks after it as they were.
        let inherited =
            original.lineage().map_or(ChunkHandle::from_raw(1), |lineage| lineage.supersedes_below);
        let supersedes_below = if self.length.is_some() { copy } else { inherited };
        requests.set_lineage(
            self.place.map(|(file, index)| Lineage { file, index, supersedes_below }),
            REQUESTS_MAX,
        );
        requests
    }
}

/// Copies a replica that is not being written. Every copied byte is verified, and the copy keeps the checksums of
/// the source, so that damage never gets new checksums (trap T20).
pub(crate) fn copy(
    store: &Store,
    source: VersionedChunk,
    target: VersionedChunk,
    options: CopyOptions,
) -> Result<ReplicaState> {
    let VersionedChunk { handle, version } = source;
    check_copy_source(store, handle, version)?;
    if let Some(made) = store
        .state(target.handle)
        .ok()
        .filter(|made| (made.version, made.adopted) == (target.version, target.version))
    {
        // This waits until the earlier copy is durable.
        return store.store_version(made.handle, made.version, Membership::Joiner);
    }
    let content = store.content(handle)?;
    // Guard lost_by_old_report: an overwrite may have replaced a block that the leader still takes for lost.
    let is_gap = |block: &u32| {
        matches!(store.read(handle, checksums::start_of(*block), 1), Err(Error::Corrupt { .. }))
    };
    let gaps: BlockSet = options.lost_blocks.iter().filter(is_gap).collect();
    let mut kept = match options.length {
        Some(length) => resized_content(store, handle, &content, length, &gaps)?,
        None => Content { block_crcs: content.block_crcs.clone(), requests: Requests::default(), ..content },
    };
    kept.requests = options.requests_of_copy(&content.requests, target.handle);
    // A short rest of a truncated chunk goes into a pack.
    if (kept.length == content.length || (BLOCK_BYTES + 1..content.length).contains(&kept.length))
        && let Some(made) = store.link(source, target, &kept)?
    {
        return Ok(made);
    }
    store.store_version(target.handle, target.version, Membership::Joiner)?;
    fault::at("store::copy::begin");
    let known = KnownBlocks { gaps, ..KnownBlocks::default() };
    let mut adoption =
        store.begin_adoption_with(target.handle, target.version, kept, Origin::Unknown, known)?;
    for range in adoption.missing_ranges() {
        for at in range.clone().step_by(PIECE_BYTES as usize) {
            let length = PIECE_BYTES.min(range.end - at);
            let here = length.min(content.length.saturating_sub(at));
            let data = if here > 0 { store.read(handle, at, here)?.data } else { Bytes::new() };
            if here == length {
                adoption.write(at, &data)?;
            } else {
                let mut padded = data.to_vec();
                padded.resize(length as usize, 0);
                adoption.write(at, &padded)?;
            }
        }
    }
    // Fail if the source was changed meanwhile: then its version or its content differs.
    let source = check_copy_source(store, handle, version)?;
    if source.serial != content.serial || source.length != content.length || source.sealed != content.sealed {
        return Err(Error::BadContent {
            handle,
            what: "the source chunk was changed while it was being copied",
        });
    }
    fault::at("store::copy::before_commit");
    adoption.commit()
}

/// The replica's content without its requests, truncated or extended with zeros to this length. The copy takes
/// appends, even if the chunk was sealed.
fn resized_content(
    store: &Store,
    handle: ChunkHandle,
    content: &Content,
    length: u32,
    gaps: &BlockSet,
) -> Result<Content> {
    let limit = store.find(handle)?.0.options.chunk_bytes_max.raw();
    if length > limit {
        return Err(Error::OutOfRange { handle, offset: 0, length: length.into(), end: limit.into() });
    }
    let mut block_crcs = content.block_crcs.clone();
    if length > content.length {
        let (first, changed) =
            checksums::crcs_after_append(&block_crcs, content.length, length - content.length, &[]);
        checksums::replace_crcs(&mut block_crcs, first, &changed);
    } else {
        block_crcs.truncate(length.div_ceil(BLOCK_BYTES) as usize);
        let start = checksums::start_of(checksums::block_of(length));
        if let Some(last) = block_crcs.last_mut().filter(|_| start < length && length < content.length) {
            *last = if gaps.contains(checksums::block_of(length)) {
                // The true checksum is unknown. All members take this one, which the zeros of a gap never match.
                !crc32fast::hash(&vec![0; (length - start) as usize])
            } else {
                // Reading verifies the whole block against its stored checksum.
                crc32fast::hash(&store.read(handle, start, length - start)?.data)
            };
        }
    }
    Ok(Content { length, block_crcs, requests: Requests::default(), sealed: false, serial: content.serial })
}

/// Checks that the replica has everything that was acknowledged up to this version.
fn check_copy_source(store: &Store, handle: ChunkHandle, version: ChunkVersion) -> Result<ReplicaState> {
    let state = store.state(handle)?;
    if state.version != version {
        return Err(Error::VersionMismatch { handle, asked: version, here: state.version });
    }
    if state.partial || state.restored || state.adopted != version {
        return Err(Error::NotAdopted { handle, version });
    }
    Ok(state)
}
