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
use super::reconcile::FETCH_TIMEOUT;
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

impl Chunkserver {
    pub(crate) async fn take_part(self: &Arc<Self>, order: pb::TakePartRequest) -> Result<pb::TakePartReply> {
        self.check_order_and_note_term(order.head.clone())?;
        let grants = self.parse_bulk_grants(&order.grants)?;
        let parts = match order.role() {
            pb::BulkRole::Base => {
                let joiner = Uuid::from_slice(&order.joiner_uuid);
                let joiner = joiner.ok_or_else(|| {
                    Error::bad_argument("the request contains a uuid that is not 16 bytes long")
                })?;
                for_each_grant(&grants, |grant| self.keep_replica(grant, joiner, &order.members))
            }
            pb::BulkRole::Joiner => {
                let mut contents = self.fetch_kept(&order).await?;
                for_each_grant(&grants, |grant| {
                    let handle = grant.handle;
                    let kept = contents.remove(&handle.raw()).ok_or(Error::NoReplica { handle })?;
                    self.join_with_content(grant, kept, &order.members)
                })
            }
            pb::BulkRole::LeftOut => for_each_grant(&grants, |BulkGrant { handle, version, .. }| {
                self.exclude_pieces(handle, version)?;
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
                self.wait_as_disk_call(handle, ticket).await?.map_err(|error| self.to_wire_error(&error))?;
            }
            taken.push(pb::PartTaken {
                handle: handle.raw(),
                serial: kept.serial.raw(),
                length: kept.length,
            });
        }
        Ok(pb::TakePartReply { taken, epoch: self.epoch().raw() })
    }

    fn parse_bulk_grants(&self, grants: &[pb::BulkGrant]) -> Result<Vec<BulkGrant>> {
        if grants.len() > BULK_GRANTS_MAX {
            return Err(Error::bad_argument(format!(
                "one request may name at most {BULK_GRANTS_MAX} chunks"
            )));
        }
        let parse = |grant: &pb::BulkGrant| {
            let handle = parse_chunk_handle(grant.handle)?;
            // Guard order_of_other_group: only the first handle has chosen this group.
            self.check_owns(handle)?;
            Ok(BulkGrant {
                handle,
                version: parse_version(grant.version)?,
                confirmed: parse_version(grant.confirmed)?,
            })
        };
        grants.iter().map(parse).collect()
    }

    fn keep_replica(
        &self,
        BulkGrant { handle, version, confirmed }: BulkGrant,
        joiner: Uuid,
        members: &[u64],
    ) -> Result<TakenPart> {
        let chunk = self.chunk_for_request(handle)?;
        let part = self.run_watching_for_disk_hang(handle, || {
            chunk.with_state(|state| {
                let kept = state.replica(handle)?.summary().end;
                let stored = self.store.keep_content(VersionedChunk { handle, version }, confirmed);
                let (stored, ticket) = stored.map_err(|error| self.to_wire_error(&error))?;
                trace::log_version_stored(handle, version, members.iter().copied());
                state.replica(handle)?.on_kept(summary_of(&stored));
                state.wake_waiters_and_drop_tickets();
                self.record_change(handle, Change::Changed);
                Ok::<_, Error>(TakenPart { handle, kept, ticket: Some(ticket) })
            })
        })?;
        chunk.record_members(version, vec![joiner]);
        self.exclude_older_pieces(handle, version);
        self.reports.forget_failure(handle);
        Ok(part)
    }

    async fn fetch_kept(&self, order: &pb::TakePartRequest) -> Result<BTreeMap<u64, pb::KeptContent>> {
        let source = order
            .source
            .as_ref()
            .ok_or_else(|| Error::bad_argument("the copy request names no source server"))?;
        let (cluster, grants) = (self.identity()?.0.to_string(), order.grants.clone());
        let request = pb::FetchKeptRequest { cluster, server: source.server, grants };
        let mut client = self.peer_client(&Peer::from(source))?.bulk_grants();
        let reply = tokio::time::timeout(FETCH_TIMEOUT, client.fetch_kept(request)).await;
        let reply =
            reply.map_err(|_| Error::unavailable(format!("{} does not answer", source.address)))??;
        let contents = reply.into_inner().contents;
        let bytes = contents.iter().map(|kept| kept.data.len() as u64).sum();
        metrics::counter!("gfs_repaired_bytes_total").increment(bytes);
        Ok(contents.into_iter().map(|kept| (kept.handle, kept)).collect())
    }

    fn join_with_content(
        &self,
        grant: BulkGrant,
        kept: pb::KeptContent,
        members: &[u64],
    ) -> Result<TakenPart> {
        let (handle, version) = (grant.handle, grant.version);
        let content = kept.content.ok_or(Error::NoReplica { handle })?;
        let ticket = self.with_new_chunk(handle, |state| {
            let join = || {
                self.store.join_with_content(VersionedChunk { handle, version }, content.into(), kept.data)
            };
            let (joined, ticket) =
                self.run_watching_for_disk_hang(handle, join).map_err(|error| self.to_wire_error(&error))?;
            trace::log_version_stored(handle, version, members.iter().copied());
            state.replica =
                Some(self.record_new_replica(handle, summary_of(&joined), CommitState::Committed));
            Ok(ticket)
        })?;
        self.exclude_older_pieces(handle, version);
        Ok(TakenPart { handle, kept: ChunkPosition::default(), ticket: Some(ticket) })
    }

    /// Reads and verifies the replicas that have adopted these versions.
    pub(crate) fn read_kept(&self, request: &pb::FetchKeptRequest) -> Result<pb::FetchKeptReply> {
        self.check_recipient(&request.cluster, request.server)?;
        let mut bytes = 0;
        let contents = for_each_grant(&self.parse_bulk_grants(&request.grants)?, |grant| {
            if bytes > FETCHED_BYTES_MAX {
                return Err(Error::Busy { what: "the answer".to_owned() });
            }
            self.read_kept_replica(grant).inspect(|kept| bytes += kept.encoded_len())
        });
        Ok(pb::FetchKeptReply { contents })
    }

    fn read_kept_replica(&self, BulkGrant { handle, version, .. }: BulkGrant) -> Result<pb::KeptContent> {
        let chunk = self.chunk_for_request(handle)?;
        self.check_caller_is_member(&chunk, version)?;
        let read = || {
            chunk.with_state(|state| {
                let held = state.replica(handle)?.summary_if_version_matches(version)?;
                if held.adopted != version || held.partial || held.end.length > BLOCK_BYTES {
                    return Err(Error::Changed { what: handle.to_string() });
                }
                // Guard left_out_unverified: the read compares the checksum, so the joiner gets a good copy or none.
                let read = self
                    .store
                    .read(handle, 0, held.end.length)
                    .map_err(|error| self.to_wire_error(&error))?;
                let content = self.store.content(handle).map_err(|error| self.to_wire_error(&error))?;
                Ok(pb::KeptContent {
                    handle: handle.raw(),
                    content: Some((&content).into()),
                    data: read.data,
                })
            })
        };
        self.run_watching_for_disk_hang(handle, read)
    }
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
