//! Serves reads: only committed bytes, only from validated replicas (promises P3 and P6).

use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial};
use gfs_proto::link::Peer;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result, fault, pb};

use crate::data::ReadRequest;
use crate::data::read::{ReadPart, ReadPlan, StoredChunk, plan_parts_and_read_edges};
use crate::replica::{ChunkPosition, ReadDecision, ReadQuery};
use crate::state::chunk::{Chunk, State};
use crate::state::server::Chunkserver;
use crate::state::upkeep::{mark_committed, report_unknown_commit};

/// How long a replica waits for the primary to say how much is committed.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two checks, while a mutation of the requested bytes is in flight.
const COMMIT_PAUSE: Duration = Duration::from_millis(5);
/// Maximum number of checks for one read, because new mutations of the requested bytes may keep arriving.
const CHECKS_MAX: u32 = 400;
/// Longer reads would hold up the other tasks of their thread, even from the page cache.
const QUICK_BYTES_MAX: u32 = 1 << 20;

enum ReadStep {
    /// `None` if the range has to be read into memory.
    Plan(Option<ReadPlan>),
    Ask(Peer, ChunkVersion),
    Wait,
}

pub(super) async fn plan_replica_read(
    server: &Chunkserver,
    request: &ReadRequest,
) -> Result<Option<ReadPlan>> {
    let chunk = server.chunk_for_request(request.handle)?;
    let end = server.now().plus(request.timeout);
    // Set to the chunk's version right after its primary has told this server what is committed.
    let mut asked = None;
    for _ in 0..CHECKS_MAX {
        let check = |state: &mut State| check_and_plan_read(server, &chunk, state, request, asked.take());
        match run_read_locked(server, &chunk, is_quick_to_plan(server, request), check)? {
            ReadStep::Plan(plan) => return Ok(plan),
            ReadStep::Ask(primary, version) => {
                let answer = server.links.ask_committed(&primary, chunk.handle, version, ASK_TIMEOUT).await;
                let answer = answer.map_err(|error| {
                    tracing::debug!(handle = %chunk.handle, %error, "could not ask the primary what is committed");
                    // Don't report the primary as failed if it is only waiting for the leader to validate its
                    // replica.
                    if !matches!(error, Error::NotValidated { .. }) {
                        report_unknown_commit(server, chunk.handle, version, primary.server);
                    }
                    Error::NotValidated { handle: chunk.handle, damaged: false }
                })?;
                mark_committed(server, chunk.handle, version, Serial::from_raw(answer.serial));
                asked = Some(version);
            }
            ReadStep::Wait => tokio::time::sleep(COMMIT_PAUSE).await,
        }
        if server.now() >= end {
            break;
        }
    }
    Err(Error::Busy {
        what: format!(
            "the requested bytes can't be read yet, because they are still being written: chunk {}",
            chunk.handle
        ),
    })
}

/// Runs `read` under the chunk's lock. Unless it is quick, the other tasks are moved off this thread first.
pub(super) fn run_read_locked<T>(
    server: &Chunkserver,
    chunk: &Chunk,
    is_quick: bool,
    read: impl FnOnce(&mut State) -> T,
) -> T {
    server.run_watching_for_disk_hang(chunk.handle, || match is_quick {
        true => chunk.with_state_inline(read),
        false => chunk.with_state(read),
    })
}

pub(super) fn is_quick_to_read(server: &Chunkserver, request: &ReadRequest) -> bool {
    let ReadRequest { handle, offset, length, .. } = *request;
    length == 0 || (length <= QUICK_BYTES_MAX && server.store.is_in_memory(handle, offset, length))
}

/// The plan for whole blocks reads none of them: they are sent from the file.
fn is_quick_to_plan(server: &Chunkserver, request: &ReadRequest) -> bool {
    let ReadRequest { handle, offset, length, verify, .. } = *request;
    let is_sent_from_file =
        !verify && offset.is_multiple_of(BLOCK_BYTES) && length.is_multiple_of(BLOCK_BYTES);
    // If the chunk ends before the range does, its last block is read.
    (is_sent_from_file && server.store.has_open_file_up_to(handle, offset.saturating_add(length)))
        || is_quick_to_read(server, request)
}

/// Checks whether a read is allowed, and plans its answer. The caller holds the chunk's lock.
fn check_and_plan_read(
    server: &Chunkserver,
    chunk: &Chunk,
    state: &mut State,
    request: &ReadRequest,
    asked: Option<ChunkVersion>,
) -> Result<ReadStep> {
    let replica = state.replica(chunk.handle)?;
    let version = replica.summary().version;
    let query = ReadQuery {
        version: request.version,
        offset: request.offset,
        length: request.length,
        asked: asked == Some(version),
        max_age: request.max_age,
    };
    let (readable, validated) = {
        let (fence, now) = (server.fence(), server.now());
        let readable = replica.decide_read(query, &fence, now);
        if readable.is_ok() && fence.is_valid(now) && !replica.is_covered_by_answer(&fence, now) {
            // An early validation is not prolonged, so a replica that has readers needs an answer soon.
            server.leader.request_heartbeat();
        }
        (readable, replica.check_validated(&fence, now).is_ok())
    };
    let readable = readable.inspect_err(|error| {
        if let Error::NotValidated { .. } = error {
            // The leader may not have allowed reads of this chunk yet if it is new: ask with a heartbeat at once.
            server.leader.request_heartbeat();
            // After a restart, this server may know no primary to ask how much is committed. Tell the leader,
            // which makes a new grant if no primary is active.
            if let (true, Ok((_, us))) = (validated, server.identity()) {
                report_unknown_commit(server, chunk.handle, version, us);
            }
        }
    })?;
    let position = match readable {
        ReadDecision::Ask(primary) => return Ok(ReadStep::Ask(primary, version)),
        ReadDecision::Wait(_) => return Ok(ReadStep::Wait),
        ReadDecision::Yes(position) => position,
    };
    let length = position.length.saturating_sub(request.offset).min(request.length);
    let parts = plan_parts(server, &ReadRequest { length, ..*request })?;
    let plan = |parts| ReadPlan { committed_length: position.length, sealed: position.sealed, parts };
    Ok(ReadStep::Plan(parts.map(plan)))
}

/// Plans how the bytes of an answer are sent.
pub(super) fn plan_parts(server: &Chunkserver, request: &ReadRequest) -> Result<Option<Vec<ReadPart>>> {
    let ReadRequest { handle, offset, length, verify, .. } = *request;
    if handle.is_shard() && server.store.has_wrong_hash(handle) {
        return Err(Error::Corrupt { handle, block: offset / BLOCK_BYTES });
    }
    plan_parts_and_read_edges(&StoredChunk { store: &server.store, handle }, offset, length, verify)
        .inspect_err(|error| report_if_bad_block(server, handle, error))
}

pub(super) fn report_if_bad_block(server: &Chunkserver, handle: ChunkHandle, error: &Error) {
    if matches!(error, Error::Corrupt { .. } | Error::Unreadable { .. }) {
        server.report_condition(handle);
    }
}

/// Returns bytes to a member that adopts this server's content. This server is the primary, or a base member
/// that supplies blocks to the primary. The content can't change between storing the version and activating it.
pub(crate) fn fetch_chunk(server: &Chunkserver, request: &ReadRequest) -> Result<ReadPlan> {
    fault::at("replica::fetch");
    let chunk = server.chunk_for_request(request.handle)?;
    let take = |state: &mut State| {
        let replica = state.replica(chunk.handle)?;
        let held = replica.summary_if_version_matches(request.version)?;
        if held.partial || replica.primary().is_some() {
            return Err(Error::NotValidated { handle: chunk.handle, damaged: false });
        }
        let length = held.end.length.saturating_sub(request.offset).min(request.length);
        plan_fetch(server, &ReadRequest { length, ..*request }, held.end)
    };
    server.run_watching_for_disk_hang(chunk.handle, || chunk.with_state(take))
}

pub(super) fn plan_fetch(
    server: &Chunkserver,
    request: &ReadRequest,
    end: ChunkPosition,
) -> Result<ReadPlan> {
    let parts = plan_parts(server, &ReadRequest { verify: true, ..*request })?;
    let parts = parts.ok_or_else(|| {
        Error::internal("the chunkserver read and verified the requested bytes, but then had no data to send to the client; this is a bug in gfs")
    })?;
    Ok(ReadPlan { committed_length: end.length, sealed: end.sealed, parts })
}

pub(crate) fn committed_position(
    server: &Chunkserver,
    handle: ChunkHandle,
    version: ChunkVersion,
) -> Result<pb::CommittedReplyMeta> {
    let chunk = server.chunk_for_request(handle)?;
    let ChunkPosition { serial, length, sealed } = chunk.with_state_inline(|state| {
        state.replica(handle)?.committed_position(version, &server.fence(), server.now())
    })?;
    Ok(pb::CommittedReplyMeta { serial: serial.raw(), length, sealed })
}
