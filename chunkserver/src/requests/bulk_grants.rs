//! A server's part in many grants at once (docs/develop/protocol.md, Bulk grants). It leaves out any grant for which something is
//! unusual: the leader then takes the ordinary steps.

use std::collections::BTreeMap;
use std::sync::Arc;

use gfs_proto::batches::{BULK_BYTES_MAX, BULK_GRANTS_MAX};
use gfs_proto::id::{ChunkHandle, ChunkVersion, Uuid};
use gfs_proto::link::Peer;
use gfs_proto::net::blocking;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::{Error, Result, pb};
use prost::Message;

use super::grant::{parse_chunk_handle, parse_version};
use super::reconcile::{FETCH_TIMEOUT, check_caller_is_member};
use super::trace;
use crate::replica::{ChunkPosition, CommitState};
use crate::state::change_journal::Change;
use crate::state::chunk::summary_of;
use crate::state::server::Chunkserver;
use crate::store::{Ticket, VersionedChunk};

/// An answer ends after this size. Request ids can take more space than the bytes of a small replica.
const FETCHED_BYTES_MAX: usize = 2 * BULK_BYTES_MAX as usize;

#[derive(Clone, Copy)]
struct BulkGrant {
    handle: ChunkHandle,
    version: ChunkVersion,
    confirmed: ChunkVersion,
}

struct TakenPart {
    handle: ChunkHandle,
    /// The end of the content that a member of the base has kept.
    kept: ChunkPosition,
    /// Completes when the part is durable. An exclusion is kept only in memory.
    ticket: Option<Ticket>,
}

pub(crate) async fn take_part(
    server: &Arc<Chunkserver>,
    order: pb::TakePartRequest,
) -> Result<pb::TakePartReply> {
    server.check_order_and_note_term(order.head.clone())?;
    let grants = parse_bulk_grants(server, &order.grants)?;
    let parts = match order.role() {
        pb::BulkRole::Base => {
            let joiner = super::grant::parse_uuid(&order.joiner_uuid)?;
            for_each_grant(&grants, |grant| keep_replica(server, grant, joiner, &order.members))
        }
        pb::BulkRole::Joiner => {
            let mut contents = fetch_kept(server, &order).await?;
            for_each_grant(&grants, |grant| {
                let handle = grant.handle;
                let kept = contents.remove(&handle.raw()).ok_or(Error::NoReplica { handle })?;
                join_with_content(server, grant, kept, &order.members)
            })
        }
        pb::BulkRole::LeftOut => for_each_grant(&grants, |BulkGrant { handle, version, .. }| {
            server.exclude_pieces(handle, version)?;
            Ok(TakenPart { handle, kept: ChunkPosition::default(), ticket: None })
        }),
        pb::BulkRole::Unspecified => {
            return Err(Error::bad_argument(
                "the master's request does not say whether this chunkserver should keep its replicas or copy them from another server; this is a bug in the sender",
            ));
        }
    };
    let mut taken = Vec::new();
    for TakenPart { handle, kept, ticket } in parts {
        // Guard version_not_durable: wait for the sync of the log before telling the leader that the version is stored.
        if let Some(ticket) = ticket {
            server.wait_as_disk_call(handle, ticket).await?.map_err(server.to_wire_error())?;
        }
        taken.push(pb::PartTaken { handle: handle.raw(), serial: kept.serial.raw(), length: kept.length });
    }
    Ok(pb::TakePartReply { taken, epoch: server.epoch().raw() })
}

fn parse_bulk_grants(server: &Chunkserver, grants: &[pb::BulkGrant]) -> Result<Vec<BulkGrant>> {
    if grants.len() > BULK_GRANTS_MAX {
        return Err(Error::bad_argument(format!("one request may name at most {BULK_GRANTS_MAX} chunks")));
    }
    let parse = |grant: &pb::BulkGrant| {
        let handle = parse_chunk_handle(grant.handle)?;
        // Guard order_of_other_group: only the first handle has chosen this group.
        server.check_owns(handle)?;
        Ok(BulkGrant {
            handle,
            version: parse_version(grant.version)?,
            confirmed: parse_version(grant.confirmed)?,
        })
    };
    grants.iter().map(parse).collect()
}

fn keep_replica(
    server: &Chunkserver,
    BulkGrant { handle, version, confirmed }: BulkGrant,
    joiner: Uuid,
    members: &[u64],
) -> Result<TakenPart> {
    let chunk = server.chunk_for_request(handle)?;
    let part = server.run_watching_for_disk_hang(handle, || {
        chunk.with_state(|state| {
            let kept = state.replica(handle)?.summary().end;
            let stored = server.store.keep_content(VersionedChunk { handle, version }, confirmed);
            let (stored, ticket) = stored.map_err(server.to_wire_error())?;
            trace::log_version_stored(handle, version, members.iter().copied());
            state.replica(handle)?.on_kept(summary_of(&stored));
            state.wake_waiters_and_drop_tickets();
            server.record_change(handle, Change::Changed);
            Ok::<_, Error>(TakenPart { handle, kept, ticket: Some(ticket) })
        })
    })?;
    chunk.record_members(version, vec![joiner]);
    server.exclude_older_pieces(handle, version);
    server.reports.forget_failure(handle);
    Ok(part)
}

async fn fetch_kept(
    server: &Chunkserver,
    order: &pb::TakePartRequest,
) -> Result<BTreeMap<u64, pb::KeptContent>> {
    let source = order
        .source
        .as_ref()
        .ok_or_else(|| Error::bad_argument("the copy request names no source server"))?;
    let (cluster, grants) = (server.identity()?.0.to_string(), order.grants.clone());
    let request = pb::FetchKeptRequest { cluster, server: source.server, grants };
    let mut client = server.peer_client(&Peer::from(source))?.bulk_grants();
    let reply = tokio::time::timeout(FETCH_TIMEOUT, client.fetch_kept(request)).await;
    let reply = reply.map_err(|_| Error::unavailable(format!("{} does not answer", source.address)))??;
    let contents = reply.into_inner().contents;
    let bytes = contents.iter().map(|kept| kept.data.len() as u64).sum();
    metrics::counter!("gfs_repaired_bytes_total").increment(bytes);
    Ok(contents.into_iter().map(|kept| (kept.handle, kept)).collect())
}

fn join_with_content(
    server: &Chunkserver,
    grant: BulkGrant,
    kept: pb::KeptContent,
    members: &[u64],
) -> Result<TakenPart> {
    let (handle, version) = (grant.handle, grant.version);
    let content = kept.content.ok_or(Error::NoReplica { handle })?;
    let ticket = server.with_new_chunk(handle, |state| {
        let join =
            || server.store.join_with_content(VersionedChunk { handle, version }, content.into(), kept.data);
        let (joined, ticket) =
            server.run_watching_for_disk_hang(handle, join).map_err(server.to_wire_error())?;
        trace::log_version_stored(handle, version, members.iter().copied());
        state.replica = Some(server.record_new_replica(handle, summary_of(&joined), CommitState::Committed));
        Ok(ticket)
    })?;
    server.exclude_older_pieces(handle, version);
    Ok(TakenPart { handle, kept: ChunkPosition::default(), ticket: Some(ticket) })
}

/// Reads and verifies the replicas that have adopted these versions.
pub(crate) fn read_kept(server: &Chunkserver, request: &pb::FetchKeptRequest) -> Result<pb::FetchKeptReply> {
    server.check_recipient(&request.cluster, request.server)?;
    let mut bytes = 0;
    let contents = for_each_grant(&parse_bulk_grants(server, &request.grants)?, |grant| {
        if bytes > FETCHED_BYTES_MAX {
            return Err(Error::Busy { what: "the answer".to_owned() });
        }
        read_kept_replica(server, grant).inspect(|kept| bytes += kept.encoded_len())
    });
    Ok(pb::FetchKeptReply { contents })
}

fn read_kept_replica(
    server: &Chunkserver,
    BulkGrant { handle, version, .. }: BulkGrant,
) -> Result<pb::KeptContent> {
    let chunk = server.chunk_for_request(handle)?;
    check_caller_is_member(server, &chunk, version)?;
    let read = || {
        chunk.with_state(|state| {
            let held = state.replica(handle)?.summary_if_version_matches(version)?;
            if held.adopted != version || held.partial || held.end.length > BLOCK_BYTES {
                return Err(Error::Changed { what: handle.to_string() });
            }
            // Guard left_out_unverified: the read compares the checksum, so the joiner gets a good copy or none.
            let read = server.store.read(handle, 0, held.end.length).map_err(server.to_wire_error())?;
            let content = server.store.content(handle).map_err(server.to_wire_error())?;
            Ok(pb::KeptContent { handle: handle.raw(), content: Some((&content).into()), data: read.data })
        })
    };
    server.run_watching_for_disk_hang(handle, read)
}

/// The results for those grants for which `work` succeeds. It may wait for a disk.
fn for_each_grant<T>(grants: &[BulkGrant], mut work: impl FnMut(BulkGrant) -> Result<T>) -> Vec<T> {
    let attempt = |grant: &BulkGrant| {
        let handle = grant.handle;
        work(*grant)
            .inspect_err(|error| tracing::debug!(%handle, %error, "took no part in a bulk grant"))
            .ok()
    };
    blocking(|| grants.iter().filter_map(attempt).collect())
}
