//! Bulk grants: small chunks that nobody can have written since their last grant get a new member with one order to each server
//! (docs/develop/protocol.md, Bulk grants). A chunk that drops out at any step is left to the [driver](super::driver).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join, join_all};
use gfs_plan::grant_members::ChosenMembers;
use gfs_proto::batches::{BULK_BYTES_MAX, BULK_GRANTS_MAX};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::read;
use gfs_state::schema::command::GRANT_STEPS_LEVEL;
use gfs_state::{Chunk, GrantStep, Point, View};

use super::driver::AdoptedContent;
use super::earlier_readers::EarlierReaders;
use super::fence::is_current_epoch;
use super::restored_forms::may_have_other_form;
use super::start::Grants;
use crate::cluster::{Cluster, Reign, fence_end};

/// The servers of a bulk grant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Servers {
    members: Vec<ServerId>,
    base: Vec<ServerId>,
    /// One of the base, which sends the content.
    source: ServerId,
    joiner: ServerId,
    left_out: Vec<ServerId>,
}

/// A planned bulk grant.
#[derive(Clone, Debug)]
pub(crate) struct BulkGrant {
    /// The row from which it was planned. The state refuses the grant if the version has changed since.
    chunk: Chunk,
    /// As reported, and so rounded down.
    length: u32,
    servers: Servers,
}

impl BulkGrant {
    /// `None` if the chunk needs an ordinary grant to get these members.
    pub(crate) fn plan(
        cluster: &Cluster,
        view: &dyn View,
        chunk: &Chunk,
        choice: &ChosenMembers,
        now: Moment,
    ) -> Option<Self> {
        let ([joiner], length) =
            (<[ServerId; 1]>::try_from(choice.joiners()).ok()?, cluster.servers.chunk_length(chunk));
        // Guard kept_after_writer: a lease stays in the row until the next grant, so the confirmed one had no writer.
        let is_unwritten =
            chunk.lease.is_none() && chunk.pending.is_none() && chunk.confirmed != ChunkVersion::NONE;
        let is_possible = is_unwritten
            && (1..=BLOCK_BYTES).contains(&length)
            && !cluster.servers.may_have_replica(joiner, chunk.handle)
            && !cluster.has_version_newer_than_state(chunk)
            && cluster.servers.count_gaps(&choice.base, chunk.handle) == 0
            // An ordinary grant may take such a replica back, and copy nothing.
            && cluster.non_members_with_whole_replica(chunk, &BTreeSet::new(), now).is_empty()
            && read::copy_origin(view, chunk.handle) == Ok(None)
            && read::cluster_level(view).is_ok_and(|level| level >= GRANT_STEPS_LEVEL);
        is_possible.then(|| {
            let ChosenMembers { members, base, primary } = choice.clone();
            let left_out = chunk.members.iter().copied().filter(|server| !members.contains(server)).collect();
            Self {
                chunk: chunk.clone(),
                length,
                servers: Servers { members, base, source: primary, joiner, left_out },
            }
        })
    }
}

/// Bulk grants with the same servers, few enough for one order.
#[derive(Debug)]
pub(crate) struct BulkGroup {
    servers: Servers,
    chunks: Vec<Chunk>,
}

impl BulkGroup {
    pub(crate) fn divide(grants: Vec<BulkGrant>) -> Vec<Self> {
        let (mut full, mut open) = (Vec::new(), BTreeMap::<Servers, (Vec<Chunk>, u32)>::new());
        for BulkGrant { chunk, length, servers } in grants {
            let (chunks, bytes) = open.entry(servers.clone()).or_default();
            if chunks.len() == BULK_GRANTS_MAX || *bytes + length > BULK_BYTES_MAX {
                full.push(Self { servers, chunks: std::mem::take(chunks) });
                *bytes = 0;
            }
            chunks.push(chunk);
            *bytes += length;
        }
        full.extend(open.into_iter().map(|(servers, (chunks, _))| Self { servers, chunks }));
        full
    }

    pub(crate) fn handles(&self) -> impl Iterator<Item = ChunkHandle> {
        self.chunks.iter().map(|chunk| chunk.handle)
    }
}

/// By handle: the answers of a server that has done its part.
type Parts = BTreeMap<u64, pb::PartTaken>;

impl Grants {
    /// Returns the chunks whose grant is confirmed. The others may have a pending one.
    pub(crate) async fn run_in_bulk(&self, reign: &Reign, group: BulkGroup) -> Result<BTreeSet<ChunkHandle>> {
        let claim = self.running.claim(group.handles());
        let BulkGroup { servers, mut chunks } = group;
        chunks.retain(|chunk| {
            claim.has(&chunk.handle) && may_have_other_form(&self.context, chunk) == Ok(false)
        });
        let steps = async {
            let (mut grants, denied_since) = self.prepare_in_bulk(&servers, chunks).await?;
            let mut contents = self.keep_on_base(reign, &servers, &mut grants).await?;
            let source = Some(self.context.soft.describe_server(servers.source));
            let order = pb::TakePartRequest { source, ..order_for(pb::BulkRole::Joiner, &servers, &grants) };
            let excluded = servers
                .left_out
                .iter()
                .map(|server| self.exclude_in_bulk(reign, *server, &servers, &grants, denied_since));
            let (joined, excluded) =
                join(self.send_bulk_order(reign, servers.joiner, order), join_all(excluded)).await;
            // Guard no_fence_wait: a grant is confirmed only if all that it leaves out have stopped serving.
            for parts in excluded.into_iter().flatten().chain([joined.0]) {
                grants.retain(|grant| parts.contains_key(&grant.handle));
            }
            self.confirm_in_bulk(&servers, &grants, &mut contents, denied_since).await
        };
        reign.over.run_until_cancelled(steps).await.unwrap_or(Err(Error::NotLeader { leader: None }))
    }

    /// Step 1. Also returns since when heartbeat answers deny the chunks to the servers that are left out.
    async fn prepare_in_bulk(
        &self,
        servers: &Servers,
        chunks: Vec<Chunk>,
    ) -> Result<(Vec<pb::BulkGrant>, Moment)> {
        let steps = chunks.iter().map(|chunk| GrantStep::Prepare {
            handle: chunk.handle,
            expected_version: chunk.version,
            members: servers.members.clone(),
            base: servers.base.clone(),
            primary: servers.source,
        });
        let accepted = self.driver.batches.commit_all(&self.context, steps.collect()).await?;
        let prepared = chunks.into_iter().zip(accepted).filter(|(_, is_accepted)| *is_accepted);
        // `SoftState::with` first applies the commits above, so from `now` on no heartbeat answer validates a server that is left out.
        Ok(self.context.soft.with(|cluster, view, now| {
            let grants = prepared.filter_map(|(before, _)| {
                let chunk =
                    read::chunk(view, before.handle).ok().filter(|it| it.confirmed == before.confirmed)?;
                let pending = chunk
                    .pending
                    .as_ref()
                    .filter(|it| !it.writer && it.members == servers.members && it.base == servers.base)?;
                cluster.servers.count_placements(&[servers.joiner]);
                let readers = EarlierReaders::decide(view, &self.driver.gates, &chunk, pending).ok()?;
                (readers == EarlierReaders::Kept).then(|| pb::BulkGrant {
                    handle: chunk.handle.raw(),
                    version: pending.version.raw(),
                    confirmed: chunk.confirmed.raw(),
                })
            });
            (grants.collect(), now)
        }))
    }

    /// Drops the grants in which a member of the base takes no part. Returns the contents by handle.
    async fn keep_on_base(
        &self,
        reign: &Reign,
        servers: &Servers,
        grants: &mut Vec<pb::BulkGrant>,
    ) -> Result<BTreeMap<u64, AdoptedContent>> {
        let joiner = read::server(&*self.context.log.view(), servers.joiner)?;
        let joiner_uuid = joiner.map(|row| row.uuid.bytes().to_vec().into()).unwrap_or_default();
        let order = pb::TakePartRequest { joiner_uuid, ..order_for(pb::BulkRole::Base, servers, grants) };
        let answers =
            join_all(servers.base.iter().map(|server| self.send_bulk_order(reign, *server, order.clone())))
                .await;
        let mut contents = BTreeMap::new();
        grants.retain(|grant| {
            let parts = answers.iter().map(|(parts, _)| parts.get(&grant.handle));
            let Some(part) = parts.clone().flatten().next() else { return false };
            let (handle, version) =
                (ChunkHandle::from_raw(grant.handle), ChunkVersion::from_raw(grant.version));
            let point = Point { version: ChunkVersion::from_raw(grant.confirmed), serial: part.serial };
            // The next grant needs this point if this one fails, because a member that has adopted forgets it.
            let sources = self.driver.older.record_source(handle, version, point);
            contents.insert(grant.handle, AdoptedContent { sources, length: part.length });
            parts.into_iter().all(|other| other == Some(part))
        });
        Ok(contents)
    }

    /// The exclusions that a server has acknowledged. `None` if none is needed, because its fence has run out.
    async fn exclude_in_bulk(
        &self,
        reign: &Reign,
        server: ServerId,
        servers: &Servers,
        grants: &[pb::BulkGrant],
        denied_since: Moment,
    ) -> Option<Parts> {
        let soft = &self.context.soft;
        let is_fenced =
            || soft.with(|cluster, _, now| fence_end(cluster.server(server), reign, denied_since) <= now);
        if is_fenced() {
            return None;
        }
        let (parts, epoch) =
            self.send_bulk_order(reign, server, order_for(pb::BulkRole::LeftOut, servers, grants)).await;
        (!is_fenced()).then(|| if is_current_epoch(soft, server, epoch) { parts } else { Parts::new() })
    }

    /// Sends an order to one server, and returns the grants in which it has done its part, and its epoch. The list is empty if the
    /// call fails, as it does on a server of an older release.
    async fn send_bulk_order(
        &self,
        reign: &Reign,
        server: ServerId,
        order: pb::TakePartRequest,
    ) -> (Parts, u64) {
        if order.grants.is_empty() {
            return Default::default();
        }
        let reply = self.context.servers.take_part(reign, server, order).await;
        let reply =
            reply.inspect_err(|error| tracing::debug!(%server, %error, "server took no part in bulk grants"));
        let pb::TakePartReply { taken, epoch } = reply.unwrap_or_default();
        (taken.into_iter().map(|part| (part.handle, part)).collect(), epoch)
    }

    /// Step 5. No primary is activated: all members know that the content is committed.
    async fn confirm_in_bulk(
        &self,
        servers: &Servers,
        grants: &[pb::BulkGrant],
        contents: &mut BTreeMap<u64, AdoptedContent>,
        since: Moment,
    ) -> Result<BTreeSet<ChunkHandle>> {
        let ids = |grant: &pb::BulkGrant| {
            (ChunkHandle::from_raw(grant.handle), ChunkVersion::from_raw(grant.version))
        };
        let steps = grants.iter().map(|grant| {
            let (handle, version) = ids(grant);
            let AdoptedContent { sources, length } = contents.remove(&grant.handle).unwrap_or_default();
            GrantStep::Confirm { handle, version, sources, length }
        });
        let accepted = self.driver.batches.commit_all(&self.context, steps.collect()).await?;
        let confirmed = grants.iter().zip(accepted).filter(|(_, is_accepted)| *is_accepted);
        Ok(self.context.soft.with(|cluster, view, now| {
            let record = |(handle, version): (ChunkHandle, ChunkVersion)| {
                cluster.record_adoption(handle, version, &servers.members, since);
                cluster.refresh_chunk(handle, view, now);
                handle
            };
            confirmed.map(|(grant, _)| ids(grant)).map(record).collect()
        }))
    }
}

fn order_for(role: pb::BulkRole, servers: &Servers, grants: &[pb::BulkGrant]) -> pb::TakePartRequest {
    let members = servers.members.iter().map(|member| member.raw()).collect();
    pb::TakePartRequest { role: role.into(), grants: grants.to_vec(), members, ..Default::default() }
}
