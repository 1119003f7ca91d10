//! Serves any range of a coded chunk, so that clients need not know about shards. A range of this server's own shard is
//! sent straight from its file.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gfs_proto::coding::{Part, ShardHandle};
use gfs_proto::size::{BLOCK_BYTES, block_pieces};
use gfs_proto::{Error, Result};

use super::shard_reader::ShardReader;
use crate::codec::Description;
use crate::data::read::ReadPart;
use crate::data::{PushBuffer, ReadPlan, ReadRequest};
use crate::replica::{ReadDecision, ReadQuery};
use crate::requests::read::{is_quick_to_read, plan_parts, run_read_locked};
use crate::state::chunk::State;
use crate::state::server::Chunkserver;
use crate::state::siblings::{LOCATION_LIFE, LOOKUP_PAUSE, locate_shards};

/// A longer range is read in steps, which limits the memory for decoding.
const STEP_BYTES_MAX: u32 = 1 << 20;
/// With a small buffer the steps are shorter, so that this many fit into it.
const STEPS_PER_BUFFER: usize = 16;

/// A read that a shard has allowed. The content is fixed from here on, because all further reads name its description.
pub(crate) struct CodedRead {
    description: Arc<Description>,
    /// The whole answer, if the shard could supply it alone.
    own_parts: Option<Vec<ReadPart>>,
}

/// Checks a client's read against this server's shards of the chunk. `None` if a replica has to answer.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors name no handle")]
pub(crate) fn admit_coded_read(server: &Chunkserver, request: &ReadRequest) -> Result<Option<CodedRead>> {
    let mut refusal = None;
    for shard in server.serving_shards(request.handle) {
        match admit_read_at_shard(server, shard, request) {
            Ok(read) => return Ok(Some(read)),
            Err(error) => refusal = Some(error),
        }
    }
    let Some(refusal) = refusal else { return Ok(None) };
    // Clients know only the handle of the chunk.
    let handle = request.handle;
    Err(match refusal {
        Error::VersionMismatch { asked, here, .. } => Error::VersionMismatch { handle, asked, here },
        Error::Corrupt { block, .. } => Error::Corrupt { handle, block },
        Error::Unreadable { block, cause, .. } => Error::Unreadable { handle, block, cause },
        Error::MemberFailed { server, .. } => Error::MemberFailed { handle, server },
        Error::NoSuchChunk { .. } => Error::NoSuchChunk { handle },
        Error::NotValidated { damaged, .. } => {
            server.leader.request_heartbeat();
            Error::NotValidated { handle, damaged }
        }
        other => other,
    })
}

fn admit_read_at_shard(server: &Chunkserver, shard: ShardHandle, request: &ReadRequest) -> Result<CodedRead> {
    let piece = server.chunk_for_request(shard.stored())?;
    let is_quick = !request.reports_damage
        && server.shared.descriptions.last_read(shard).is_some_and(|description| {
            own_range(&description, shard, request).is_none_or(|own| is_quick_to_read(server, &own))
        });
    run_read_locked(server, &piece, is_quick, |state: &mut State| {
        let ReadRequest { version, max_age, .. } = *request;
        let query = ReadQuery { version, offset: 0, length: 0, asked: false, max_age };
        let decision = state.replica(piece.handle)?.decide_read(query, &server.fence(), server.now())?;
        if !matches!(decision, ReadDecision::Yes(_)) {
            return Err(Error::NotValidated { handle: piece.handle, damaged: false });
        }
        let description = server.shard_description(shard)?;
        if request.reports_damage {
            verify_own_share(server, &description, shard, request)?;
        }
        // After an error the siblings supply the range.
        let own_parts =
            own_range(&description, shard, request).and_then(|own| plan_parts(server, &own).ok()?);
        Ok(CodedRead { description, own_parts })
    })
}

/// Verifies the blocks of a shard that belong to a range of the chunk, so that a reader of the whole chunk verifies the
/// whole shard. Parity belongs to the first data shard, and the header to the first byte.
fn verify_own_share(
    server: &Chunkserver,
    description: &Description,
    shard: ShardHandle,
    request: &ReadRequest,
) -> Result<()> {
    let (handle, header_bytes) = (shard.stored(), description.header_bytes());
    let verify = |offset, length| plan_parts(server, &ReadRequest { handle, offset, length, ..*request });
    if request.offset == 0 {
        verify(0, header_bytes)?;
    }
    let data_index = if description.code().is_data(shard.index()) { shard.index().raw() } else { 0 };
    let Some(part) = parts_of(description, request).into_iter().find(|part| part.index.raw() == data_index)
    else {
        return Ok(());
    };
    let mut verified = verify(header_bytes + part.payload_offset, part.length);
    if let Err(Error::Corrupt { block, .. } | Error::Unreadable { block, .. }) = &mut verified {
        // Name the block of the chunk instead of that of the shard.
        *block = block.saturating_sub(header_bytes / BLOCK_BYTES)
            + (part.chunk_offset - part.payload_offset) / BLOCK_BYTES;
    }
    verified.map(drop)
}

/// Like `read_chunk`.
pub(crate) async fn finish_coded_read(
    server: &Chunkserver,
    read: CodedRead,
    request: &ReadRequest,
    buffer: &Arc<PushBuffer>,
) -> Result<Option<ReadPlan>> {
    let CodedRead { description, own_parts } = read;
    let parts = match own_parts {
        Some(parts) => parts,
        None if parts_of(&description, request).is_empty() => Vec::new(),
        None if !request.verify => return Ok(None),
        None => match read_from_siblings(server, &description, request, buffer, LOCATION_LIFE).await {
            // An address or a chunk access token may be outdated.
            Err(Error::TooFewShards { .. } | Error::Unreadable { .. }) => {
                read_from_siblings(server, &description, request, buffer, LOOKUP_PAUSE).await?
            }
            parts => parts?,
        },
    };
    let content = description.content();
    Ok(Some(ReadPlan { committed_length: content.length, sealed: content.sealed, parts }))
}

/// Uses locations of the shards that are at most `age_max` old.
#[gfs_proto::boxed]
async fn read_from_siblings(
    server: &Chunkserver,
    description: &Arc<Description>,
    request: &ReadRequest,
    buffer: &Arc<PushBuffer>,
    age_max: Duration,
) -> Result<Vec<ReadPart>> {
    let located = locate_shards(server, description, request.version, age_max).await?;
    let reader = ShardReader::new(server, description.clone(), &located.shards).with_memory_from(buffer);
    let share = buffer.capacity_bytes() / STEPS_PER_BUFFER / usize::from(description.code().shards());
    let step_bytes = u32::try_from(share).unwrap_or(u32::MAX).clamp(BLOCK_BYTES, STEP_BYTES_MAX)
        / BLOCK_BYTES
        * BLOCK_BYTES;
    let mut answer = Vec::new();
    for part in parts_of(description, request) {
        let mut done = 0;
        while done < part.length {
            let offset = part.payload_offset + done;
            let length = (step_bytes - offset % BLOCK_BYTES).min(part.length - done);
            let bytes = reader.read(part.index, offset, length).await?;
            answer.push(with_checksums(description, part.chunk_offset + done, length, bytes));
            done += length;
        }
    }
    Ok(answer)
}

fn parts_of(description: &Description, request: &ReadRequest) -> Vec<Part> {
    description.layout().parts(request.offset..request.offset.saturating_add(request.length)).collect()
}

/// The same read in terms of the stored shard, if that has the whole range.
fn own_range(description: &Description, shard: ShardHandle, request: &ReadRequest) -> Option<ReadRequest> {
    let [part] = parts_of(description, request)[..] else { return None };
    let offset = description.header_bytes() + part.payload_offset;
    (part.index == shard.index()).then_some(ReadRequest {
        handle: shard.stored(),
        offset,
        length: part.length,
        ..*request
    })
}

/// Whole blocks get the checksums of the description, so that the client also checks the decoding.
fn with_checksums(description: &Description, offset: u32, length: u32, bytes: Bytes) -> ReadPart {
    let described = description.content().block_crcs.iter().skip((offset / BLOCK_BYTES) as usize);
    let mut rest = &bytes[..];
    let crcs = block_pieces(offset, length).zip(described).map(|(piece_bytes, crc)| {
        let (piece, after) = rest.split_at(piece_bytes as usize);
        rest = after;
        if piece_bytes == BLOCK_BYTES { *crc } else { crc32fast::hash(piece) }
    });
    let crcs = crcs.collect();
    ReadPart::Bytes(bytes, crcs)
}
