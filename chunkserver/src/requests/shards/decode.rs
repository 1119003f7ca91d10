//! Decodes a chunk into a replica, so that it can be written again, or into a copy for copy on write or a truncation.

use futures::FutureExt;
use gfs_proto::id::ChunkHandle;
use gfs_proto::net::blocking;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result, pb};

use super::budget::{Budget, Priority};
use super::install::{held_at, install_piece};
use super::messages::parse_summary_hash;
use super::transfer::{Pace, Sources, Transfer, make_despite_one_wrong_source};
use crate::codec::Description;
use crate::replica::ReplicaSummary;
use crate::requests::coded_read::{ShardReader, check_all_blocks, fetch_description};
use crate::requests::grant::{parse_chunk_handle, parse_copy, parse_version};
use crate::state::server::Chunkserver;
use crate::store::{self, PieceMeta, StagedPiece, VersionedChunk};

/// The replica that an order asks for.
struct Wanted {
    handle: ChunkHandle,
    length: u32,
    meta: PieceMeta,
}

/// Returns the length of the new replica.
pub(super) async fn decode_chunk(
    server: &Chunkserver,
    order: &pb::DecodeChunkRequest,
    budget: &Budget,
) -> Result<u32> {
    server.check_order_and_note_term(order.head.clone())?;
    let make = |sources| {
        decode_chunk_once(server, pb::DecodeChunkRequest { sources, ..order.clone() }, budget).boxed()
    };
    make_despite_one_wrong_source(&order.sources, &make).await
}

async fn decode_chunk_once(
    server: &Chunkserver,
    order: pb::DecodeChunkRequest,
    budget: &Budget,
) -> Result<u32> {
    let hash = parse_summary_hash(order.summary.as_ref())?;
    let description =
        fetch_description(server, parse_chunk_handle(order.handle)?, hash, &order.sources).await?;
    let Wanted { handle, length, meta } = wanted_replica(server, &order, &description)?;
    server.check_disk_responds(handle)?;
    // Guard order_replaces_pending: a replica that has the order's version, and has adopted since the chunk was
    // coded, may have writes that the shards lack.
    let (version, adopted) = (meta.version, meta.adopted);
    let replaces = |held: ReplicaSummary| held.adopted <= adopted && held.adopted < version;
    if let Some(held) = held_at(handle, server.piece_summary(handle), version)? {
        let usable = if held.partial || held.adopted < adopted {
            Err(Error::NotValidated { handle, damaged: false })
        } else {
            blocking(|| check_all_blocks(server, handle))
        };
        if usable.is_ok() || !replaces(held) {
            return usable.map(|()| held.end.length);
        }
    }

    let bytes_per_second = order.copy_bytes_per_second;
    let priority = if bytes_per_second == 0 { Priority::Client } else { Priority::Background };
    let transfer = Transfer {
        server,
        description: &description,
        memory: budget.reserve(description.code(), priority).await?,
        sources: Sources::Shards(ShardReader::new(server, description.clone(), &order.sources)),
        pace: Pace { throttle: &server.shared.throttle, bytes_per_second, total_bytes: length },
        began: server.now(),
    };
    let mut staged = server.call_store(handle, || server.store.stage(handle, length))?;
    // The shard in which a shorter copy ends is read to its end, because only that proves it.
    for part in description.layout().parts(0..length) {
        let mut append = |bytes: &[u8]| server.call_store(handle, || append_resized(&mut staged, bytes));
        transfer.copy_payload(part.index, &mut append).await?;
    }
    let synced = server.call_store(handle, || {
        while staged.missing_bytes() > 0 {
            append_padded_block(&mut staged, &[])?;
        }
        staged.sync()
    })?;
    install_piece(server, handle, synced, meta, &|held| Ok(replaces(held)))?;
    tracing::debug!(handle = %description.handle(), into = %handle, %version, length, "chunk decoded");
    Ok(length)
}

fn wanted_replica(
    server: &Chunkserver,
    order: &pb::DecodeChunkRequest,
    description: &Description,
) -> Result<Wanted> {
    let (original, content) = (description.handle(), description.content());
    let Some(copy) = &order.copy else {
        let (version, adopted) = (parse_version(order.version)?, description.source_version());
        if version <= adopted {
            return Err(Error::bad_argument(format!(
                "can't convert the erasure-coded chunk {original} back to replicas: the requested chunk version {version} must be newer than the version from which the shards were made"
            )));
        }
        let meta = PieceMeta { version, adopted, requests: content.requests.clone(), sealed: content.sealed };
        return Ok(Wanted { handle: original, length: content.length, meta });
    };
    let (VersionedChunk { handle, version }, options) = parse_copy(server, original, copy)?;
    // An older replica with this handle belongs to another chunk.
    if let Some(held) = server.piece_summary(handle).filter(|held| held.version != version) {
        return Err(Error::VersionMismatch { handle, asked: version, here: held.version });
    }
    let requests = options.requests_of_copy(&content.requests, handle);
    let meta =
        PieceMeta { version, adopted: version, requests, sealed: content.sealed && options.length.is_none() };
    Ok(Wanted { handle, length: options.length.unwrap_or(content.length), meta })
}

/// Appends the next bytes of the original to a replica that may be shorter or longer than it.
fn append_resized(staged: &mut StagedPiece, bytes: &[u8]) -> store::Result<()> {
    let kept = &bytes[..bytes.len().min(staged.missing_bytes() as usize)];
    let (blocks, rest) = kept.split_at(kept.len() - kept.len() % BLOCK_BYTES as usize);
    staged.append(blocks)?;
    if rest.is_empty() { Ok(()) } else { append_padded_block(staged, rest) }
}

/// Appends `start`, and then zeros up to the end of the block or of the replica.
fn append_padded_block(staged: &mut StagedPiece, start: &[u8]) -> store::Result<()> {
    let mut block = start.to_vec();
    block.resize(staged.missing_bytes().min(BLOCK_BYTES) as usize, 0);
    staged.append(&block)
}
