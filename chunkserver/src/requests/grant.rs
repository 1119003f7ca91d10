//! The leader's orders about one chunk: storing a version, activation, exclusion, local copy (docs/develop/protocol.md).

use gfs_proto::blocks::BlockSet;
use gfs_proto::id::{
    ChunkHandle, ChunkIndex, ChunkVersion, DataId, EntryId, RequestId, Serial, ServerId, Uuid,
};
use gfs_proto::size::{BLOCK_BYTES, ChunkBytes};
use gfs_proto::{Error, Result, fault, pb};

use crate::data::PushBuffer;
use crate::replica::{CommitState, Grant, Participation, Replica};
use crate::requests::trace;
use crate::state::change_journal::Change;
use crate::state::chunk::{State, summary_of};
use crate::state::server::Chunkserver;
use crate::state::upkeep::schedule_commit_mark;
use crate::store::{
    CopyOptions, Durability, FIRST_RESERVED_CLIENT, Lineage, Membership, Mutation, Requests, Ticket,
    VersionedChunk,
};

pub(crate) struct MadeCopy {
    pub(crate) length: u32,
    /// The answer waits for this, if bytes were appended.
    pub(crate) appending: Option<Ticket>,
}

/// Grant step 2: stores the version durably. The server loses any role that it had at an older version.
pub(crate) fn store_version(
    server: &Chunkserver,
    request: pb::StoreVersionRequest,
) -> Result<pb::StoreVersionReply> {
    let us = server.check_order_and_note_term(request.head.clone())?;
    let handle = parse_chunk_handle(request.handle)?;
    let grant = parse_grant(&request)?;
    let uuids = request.member_uuids.iter().map(parse_uuid).collect::<Result<_>>()?;
    let version = grant.version;
    let read_only = server.store.is_on_read_only_disk(handle);
    if read_only {
        // Guard stored_before_stamp: the next start forgets the version, so it must be recognised as that of an older copy.
        server.fence().check_stamps_are_known()?;
    }
    let (file, index) = (EntryId::from_raw(request.file), ChunkIndex::from_raw(request.index));
    let lineage = (request.file != 0).then_some(Lineage { file, index, supersedes_below: handle });
    let held = server.with_chunk_or_create(handle, |state| {
        let held = state.replica.as_ref().map(Replica::summary);
        // Guard named_unchecked: the decoded replica may be gone, and an older one may have come back with its disk.
        if grant.base.contains(&us) && held.is_some_and(|held| held.adopted.raw() < request.adopted_min) {
            return Err(Error::NoSuchChunk { handle });
        }
        let here = held.map(|held| held.version);
        let participation = Replica::decide_participation(us, handle, here, &grant)?;
        let stored = match participation {
            Participation::AlreadyStored => {
                // Guard version_not_durable: this syncs the log, for which a bulk grant may still be waiting.
                let synced = server.store.store_version(handle, version, Membership::Base);
                synced.map_err(server.to_wire_error())?;
                let replica = state.replica(handle)?;
                replica.refuse_earlier_readers_unless_kept(&grant);
                return Ok(replica.summary());
            }
            Participation::Fresh => server.store.create_with_lineage(handle, version, lineage),
            Participation::Base => server.store.store_version(handle, version, Membership::Base),
            Participation::Joiner => server.store.store_version(handle, version, Membership::Joiner),
        };
        let stored = summary_of(&stored.map_err(server.to_wire_error())?);
        if state.replica.is_none() {
            state.replica = Some(server.record_new_replica(handle, stored, CommitState::Unknown));
        }
        trace::log_version_stored(handle, version, grant.members.iter().map(|member| member.server.raw()));
        state.replica(handle)?.on_version_stored(grant, participation, stored, server.now());
        state.wake_waiters_and_drop_tickets();
        server.record_change(handle, Change::Changed);
        Ok(stored)
    })?;
    let partial = held.partial;
    if let Some(chunk) = server.find_chunk(handle) {
        chunk.record_members(version, uuids);
    }
    server.exclude_older_pieces(handle, version);
    server.reports.forget_failure_if(handle, |failure| failure.version < version);
    fault::at("replica::version_stored");
    tracing::debug!(%handle, %version, partial, "version stored");
    let epoch = server.epoch().raw();
    let only_damaged = !partial && !server.store.condition(handle).bad.corrupt.is_empty();
    Ok(pb::StoreVersionReply {
        version: version.raw(),
        partial: partial || only_damaged,
        epoch,
        restored: held.restored,
        only_damaged,
        read_only,
        adopted: held.adopted.raw(),
        serial: held.end.serial.raw(),
        doubted_length: server.store.may_lack_last_mutations(handle).then_some(held.end.length),
    })
}

/// Grant step 6, after the confirm is committed: makes this server the active primary. The leader also
/// sends this order to check that a primary is still active. If a member has failed, the error names that
/// member, which may be this server.
pub(crate) fn activate(server: &Chunkserver, request: &pb::ActivateRequest) -> Result<()> {
    server.check_order_and_note_term(request.head.clone())?;
    let handle = ChunkHandle::from_raw(request.handle);
    let version = ChunkVersion::from_raw(request.version);
    let chunk = server.chunk_for_request(handle)?;
    fault::at("replica::before_activate");
    let has_writer = chunk.with_state_inline(|state| {
        let replica = state.replica(handle)?;
        let is_new = replica.primary().is_none();
        replica.activate(version)?;
        if request.ends_appends {
            replica.end_appends(version);
        }
        if is_new {
            trace::log_became_primary(handle, version);
        }
        Ok::<_, Error>(replica.grant().is_some_and(|grant| grant.writer))
    })?;
    schedule_commit_mark(server, handle);
    server.leader.note_activation(has_writer);
    tracing::debug!(%handle, %version, "became the primary");
    Ok(())
}

/// Excludes this server from a chunk, because a pending grant leaves it out. The server stops serving the
/// chunk until a later grant has it as a member.
pub(crate) fn exclude(server: &Chunkserver, request: &pb::ExcludeRequest) -> Result<pb::ExcludeReply> {
    server.check_order_and_note_term(request.head.clone())?;
    let handle = ChunkHandle::from_raw(request.handle);
    let version = ChunkVersion::from_raw(request.version);
    server.exclude_pieces(handle, version)?;
    fault::at("replica::excluded");
    let epoch = server.epoch().raw();
    Ok(pb::ExcludeReply { epoch })
}

/// Copies a replica locally, for a file that is about to be written (GFS §3.4) or that is truncated. The
/// copy serves no reads before a heartbeat answer validates it. Waits for the disk, but never locks a
/// chunk for the whole copy.
pub(crate) fn copy_replica(
    server: &Chunkserver,
    request: &pb::CopyReplicaRequest,
    pushed: &PushBuffer,
) -> Result<MadeCopy> {
    server.check_order_and_note_term(request.head.clone())?;
    let source = VersionedChunk {
        handle: parse_chunk_handle(request.handle)?,
        version: ChunkVersion::from_raw(request.version),
    };
    let (VersionedChunk { handle: copy, version }, options) = parse_copy(server, source.handle, request)?;
    let appended =
        request.appended.as_ref().map(|meta| append_for_copy(server, request, meta, pushed)).transpose()?;
    // An earlier copy is loaded first, and stays loaded meanwhile.
    let earlier = server.find_chunk(copy);
    let _only_one = server.copying.begin(copy)?;
    if let Some(chunk) = &earlier {
        chunk.with_state_inline(|state| check_copy_target(state, copy, version))?;
    }
    // Nothing can be appended to a bad block, so find that out before the chunk is copied.
    if let Some(append) = appended.as_ref().filter(|append| !append.offset.is_multiple_of(BLOCK_BYTES)) {
        server.store.read(source.handle, append.offset - 1, 1).map_err(server.to_wire_error())?;
    }
    if request.allows_links && server.group.is_root() {
        server.store.allow_links();
    }
    let made = server.store.copy(source, VersionedChunk { handle: copy, version }, options);
    let mut appending = None;
    let made = made.and_then(|made| match &appended {
        Some(mutation) if made.serial < mutation.serial => {
            appending = Some(server.store.apply(copy, mutation)?);
            server.store.state(copy)
        }
        Some(_) | None => Ok(made),
    });
    let made = made.inspect_err(|_| delete_failed_copy(server, copy, version));
    let made = summary_of(&made.map_err(server.to_wire_error())?);
    server.with_chunk_or_create(copy, |state| {
        // A grant may have changed the new replica since it was copied. `made` is then outdated and must not
        // be used.
        check_copy_target(state, copy, version)?;
        if state.replica.as_ref().is_none_or(|replica| replica.summary().partial) {
            state.replica = Some(server.record_new_replica(copy, made, CommitState::Unknown));
        }
        state.wake_waiters_and_drop_tickets();
        Ok(())
    })?;
    tracing::debug!(handle = %source.handle, %copy, length = made.end.length, "replica copied");
    Ok(MadeCopy { length: made.end.length, appending })
}

/// The first mutation of a copy: the bytes that a client has pushed for the original.
fn append_for_copy(
    server: &Chunkserver,
    order: &pb::CopyReplicaRequest,
    meta: &pb::WriteMeta,
    pushed: &PushBuffer,
) -> Result<Mutation> {
    let handle = ChunkHandle::from_raw(order.handle);
    let request = meta.request.map(RequestId::from).filter(|id| id.client < FIRST_RESERVED_CLIENT);
    let (Some(request), Some(data)) = (request, DataId::from_slice(&meta.data_id)) else {
        return Err(Error::bad_argument("an append request lacks its own id or the id of its data"));
    };
    let data = pushed.take(handle, data)?.bytes;
    let offset = server.store.state(handle).map_err(server.to_wire_error())?.length;
    if order.length != Some(offset) || data.len() != meta.length as usize {
        return Err(Error::Changed { what: handle.to_string() });
    }
    Ok(Mutation {
        version: ChunkVersion::from_raw(order.copy_version),
        serial: Serial::default().next(),
        kind: pb::MutationKind::Append,
        offset,
        data,
        block_crcs: Vec::new(),
        request: Some(request),
        first_unacked: 0,
        durability: Durability::Synced,
    })
}

/// The copy that an order asks for.
pub(super) fn parse_copy(
    server: &Chunkserver,
    original: ChunkHandle,
    request: &pb::CopyReplicaRequest,
) -> Result<(VersionedChunk, CopyOptions)> {
    let handle = parse_chunk_handle(request.copy)?;
    let version = parse_version(request.copy_version)?;
    // Refuse a copy onto itself: the store first deletes any replica with the copy's handle, here the source.
    if handle == original {
        return Err(Error::bad_argument(format!("{handle} can't be copied to itself")));
    }
    // Guard order_of_other_group: for the same reason, the copy must not have another group's handle.
    server.check_owns(handle)?;
    let place = (EntryId::from_raw(request.file), ChunkIndex::from_raw(request.index));
    let options = CopyOptions {
        length: request.length,
        place: (request.file != 0).then_some(place),
        lost_blocks: BlockSet::from_bitmap(&request.lost_blocks),
    };
    Ok((VersionedChunk { handle, version }, options))
}

/// Deletes the partial replica that a failed copy has left. Nothing else needs it, because the copy's handle
/// is never used again (trap T16).
fn delete_failed_copy(server: &Chunkserver, copy: ChunkHandle, version: ChunkVersion) {
    let removed = server.with_chunk_or_create(copy, |state| {
        let part = server.store.state(copy).map_err(server.to_wire_error())?;
        if part.version != version || !part.partial {
            return Ok(());
        }
        server.store.delete(copy, version).map_err(server.to_wire_error())?;
        state.mark_removed();
        server.record_change(copy, Change::Removed);
        Ok(())
    });
    if let Err(error) = removed {
        tracing::debug!(%copy, %error, "could not remove the rest of a failed copy");
    }
}

pub(crate) fn inspect_replica(
    server: &Chunkserver,
    request: &pb::InspectReplicaRequest,
) -> Result<pb::InspectReplicaReply> {
    server.check_order_and_note_term(request.head.clone())?;
    let handle = ChunkHandle::from_raw(request.handle);
    let chunk = match server.chunk_for_request(handle) {
        Err(Error::NoSuchChunk { .. }) => return Ok(pb::InspectReplicaReply::default()),
        chunk => chunk?,
    };
    let content = request.place.then(|| server.store.content(handle).ok()).flatten();
    let bad = server.store.condition(handle).bad;
    let inspected = chunk.with_state(|state| {
        let replica = state.replica.as_ref()?;
        let held = replica.summary();
        let committed = replica.progress().committed_position();
        Some(pb::InspectReplicaReply {
            present: true,
            version: held.version.raw(),
            adopted: held.adopted.raw(),
            length: held.end.length,
            serial: held.end.serial.raw(),
            sealed: held.end.sealed,
            partial: held.partial,
            corrupt: !bad.corrupt.is_empty(),
            corrupt_blocks: bad.corrupt.count(),
            unreadable_blocks: bad.unreadable.count(),
            corrupt_blocks_crc: crc32fast::hash(bad.corrupt.bitmap()),
            has_open_mutations: held.end.serial > Serial::default() && !replica.progress().is_all_committed(),
            may_have_overwrites: held.end.serial > Serial::default()
                && replica.primary().is_none_or(|primary| primary.has_overwritten()),
            committed_length: committed.map(|committed| committed.length),
            committed_serial: committed
                .filter(|_| replica.knows_commit())
                .map(|committed| committed.serial.raw()),
            ..Default::default()
        })
    });
    let requests = content.map(|content| content.requests).unwrap_or_default();
    Ok(inspected.map(|reply| with_place(reply, &requests)).unwrap_or_default())
}

/// Adds the place for which a chunk was made or copied, which is kept among its requests.
pub(super) fn with_place(reply: pb::InspectReplicaReply, requests: &Requests) -> pb::InspectReplicaReply {
    let copied_for = requests.file_position();
    // An older release copies the lineage of the original along with its requests.
    let lineage = requests.lineage().filter(|it| copied_for.is_none_or(|place| place == (it.file, it.index)));
    let (file, index) = copied_for.or(lineage.map(|it| (it.file, it.index))).unwrap_or_default();
    let supersedes_below = lineage.map_or(0, |it| it.supersedes_below.raw());
    pb::InspectReplicaReply { file: file.raw(), index: index.raw(), supersedes_below, ..reply }
}

/// Refuses a copy if its handle is in use at another version. Repeating the same order is allowed.
fn check_copy_target(state: &State, copy: ChunkHandle, version: ChunkVersion) -> Result<()> {
    match state.replica.as_ref().map(|replica| replica.summary().version) {
        Some(here) if here != version => Err(Error::VersionMismatch { handle: copy, asked: version, here }),
        Some(_) | None => Ok(()),
    }
}

/// Refuses version 0, which means "none". A replica that has never taken over the content of a grant has
/// `adopted` = 0. At version 0, `adopted` would equal its version, and it would wrongly look up to date.
pub(super) fn parse_version(raw: u64) -> Result<ChunkVersion> {
    let version = Some(ChunkVersion::from_raw(raw)).filter(|version| *version != ChunkVersion::NONE);
    version.ok_or_else(|| Error::bad_argument("chunk version 0 is not valid"))
}

pub(super) fn parse_uuid(bytes: &bytes::Bytes) -> Result<Uuid> {
    Uuid::from_slice(bytes).ok_or_else(|| Error::bad_argument("a chunkserver's uuid must have 16 bytes"))
}

/// Refuses the handle of a shard, which no grant or copy may empty or fill.
pub(super) fn parse_chunk_handle(raw: u64) -> Result<ChunkHandle> {
    let handle = Some(ChunkHandle::from_raw(raw)).filter(|handle| !handle.is_shard());
    handle.ok_or_else(|| Error::bad_argument("the request names an erasure-coded shard where a whole chunk is needed; this is a bug in the sender"))
}

pub(crate) fn parse_grant(request: &pb::StoreVersionRequest) -> Result<Grant> {
    Ok(Grant {
        version: parse_version(request.version)?,
        members: request.members.iter().map(Into::into).collect(),
        base: request.base.iter().copied().map(ServerId::from_raw).collect(),
        primary: ServerId::from_raw(request.primary),
        writer: request.writer,
        keeps_readers: request.keeps_readers,
        fresh: request.fresh,
        accepted: request.accepted,
        chunk_bytes: ChunkBytes::parse(request.chunk_bytes.into()).map_err(Error::bad_argument)?,
    })
}
