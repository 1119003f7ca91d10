//! Sends the leader's orders to chunkservers, and finds out which server is cut off from the others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use gfs_proto::coding::ShardHandle;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClusterId, ServerId};
use gfs_proto::{Error, Result, pb};

use super::interfaces::{Orders, Reply, ServerAddress, SoftState};
use crate::cluster::Reign;

/// A replica to delete, with the version that its server has reported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GarbageReplica {
    pub(crate) handle: ChunkHandle,
    pub(crate) version: ChunkVersion,
}

/// Sends orders to chunkservers by id. Looks up the address, and adds the order's header: cluster, term and server id.
pub(crate) struct Chunkservers {
    orders: Arc<dyn Orders>,
    soft: Arc<SoftState>,
    cluster: ClusterId,
}

/// Declares methods that add the header to a request, and send it. With `while_alive`, the wait for the reply ends as in
/// `fail_if_silent`.
macro_rules! orders {
    ($($name:ident($request:ty) -> $reply:ty, while_alive: $while_alive:literal;)*) => {$(
        pub(crate) fn $name(&self, reign: &Reign, server: ServerId, mut request: $request) -> Reply<'_, $reply> {
            request.head = self.order_head(reign, server);
            let reply = self.orders.$name(self.soft.address_of(server), request);
            if $while_alive { self.fail_if_silent(reign, server, reply) } else { reply }
        }
    )*};
}

impl Chunkservers {
    pub(crate) fn new(orders: Arc<dyn Orders>, soft: Arc<SoftState>, cluster: ClusterId) -> Self {
        Self { orders, soft, cluster }
    }

    fn order_head(&self, reign: &Reign, server: ServerId) -> Option<pb::OrderHead> {
        Some(pb::OrderHead {
            cluster: self.cluster.to_string(),
            term: reign.term.raw(),
            server: server.raw(),
        })
    }

    orders! {
        store_version(pb::StoreVersionRequest) -> pb::StoreVersionReply, while_alive: false;
        reconcile(pb::ReconcileRequest) -> pb::ReconcileReply, while_alive: false;
        take_part(pb::TakePartRequest) -> pb::TakePartReply, while_alive: true;
        offer_replica(pb::OfferReplicaRequest) -> pb::OfferReplicaReply, while_alive: true;
        prefetch(pb::PrefetchRequest) -> pb::PrefetchReply, while_alive: false;
        copy_replica(pb::CopyReplicaRequest) -> u32, while_alive: false;
        describe_chunk(pb::DescribeChunkRequest) -> pb::DescribeChunkReply, while_alive: true;
        make_shard(pb::MakeShardRequest) -> pb::MakeShardReply, while_alive: true;
        name_shards(pb::NameShardsRequest) -> pb::NameShardsReply, while_alive: true;
        decode_chunk(pb::DecodeChunkRequest) -> pb::DecodeChunkReply, while_alive: true;
    }

    pub(crate) fn calls(
        &self,
        server: ServerId,
        request: pb::CallsRequest,
    ) -> Reply<'_, Option<pb::CallsReply>> {
        self.orders.calls(self.soft.address_of(server), request)
    }

    pub(crate) fn control_disk(
        &self,
        reign: &Reign,
        server: ServerId,
        directory: String,
        action: pb::DiskAction,
    ) -> Reply<'_, pb::ControlDiskReply> {
        let head = self.order_head(reign, server);
        let request = pb::ControlDiskRequest { head, directory, action: action.into() };
        self.orders.control_disk(self.soft.address_of(server), request)
    }

    /// Activates a primary. This changes nothing if it is active already, so callers also use it to check a primary.
    pub(crate) fn activate_primary(
        &self,
        reign: &Reign,
        primary: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Reply<'_, ()> {
        let head = self.order_head(reign, primary);
        let request =
            pb::ActivateRequest { head, handle: handle.raw(), version: version.raw(), ends_appends: false };
        self.orders.activate(self.soft.address_of(primary), request)
    }

    /// Makes an active primary refuse appends, as if its chunk were sealed.
    pub(crate) fn end_appends(
        &self,
        reign: &Reign,
        primary: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Reply<'_, ()> {
        let head = self.order_head(reign, primary);
        let request =
            pb::ActivateRequest { head, handle: handle.raw(), version: version.raw(), ends_appends: true };
        self.orders.activate(self.soft.address_of(primary), request)
    }

    pub(crate) fn exclude(
        &self,
        reign: &Reign,
        server: ServerId,
        handle: ChunkHandle,
        version: ChunkVersion,
    ) -> Reply<'_, pb::ExcludeReply> {
        let head = self.order_head(reign, server);
        let request = pb::ExcludeRequest { head, handle: handle.raw(), version: version.raw() };
        self.orders.exclude(self.soft.address_of(server), request)
    }

    /// With `verify`, the server also reads the whole shard, and compares it with its hash.
    pub(crate) fn read_description(
        &self,
        reign: &Reign,
        server: ServerId,
        shard: ShardHandle,
        verify: bool,
    ) -> Reply<'_, pb::ReadDescriptionReply> {
        let head = self.order_head(reign, server);
        let handle = shard.chunk().raw();
        let request = pb::ReadDescriptionRequest { head, handle, index: shard.index().into(), verify };
        let reply = self.orders.read_description(self.soft.address_of(server), request);
        self.fail_if_silent(reign, server, reply)
    }

    /// Ends the wait for an order with a long timeout when its server stops sending heartbeats, or when the reign ends.
    fn fail_if_silent<'a, T: Send + 'a>(
        &'a self,
        reign: &Reign,
        server: ServerId,
        reply: Reply<'a, T>,
    ) -> Reply<'a, T> {
        let over = reign.over.clone();
        Box::pin(async move {
            tokio::select! {
                biased;
                () = over.cancelled() => Err(Error::NotLeader { leader: None }),
                reply = reply => reply,
                () = self.wait_until_silent(server) => Err(Error::unavailable(format!("{server} sends no heartbeats, so it may be down"))),
            }
        })
    }

    /// Waits until a server has sent no heartbeat for so long that it counts as dead.
    pub(crate) async fn wait_until_silent(&self, server: ServerId) {
        while self.soft.with(|cluster, _, now| cluster.servers.is_alive(server, now)) {
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }

    /// Deletes replicas, except those whose version is higher by now, because they have joined a grant. Returns for
    /// each whether it was deleted. A server of an older release answers only for the first one.
    pub(crate) async fn delete_replicas(
        &self,
        reign: &Reign,
        server: ServerId,
        garbage: &[GarbageReplica],
    ) -> Result<Vec<bool>> {
        let mut more = garbage.iter().map(|replica| pb::GarbageReplica {
            handle: replica.handle.raw(),
            version_max: replica.version.raw(),
        });
        let Some(pb::GarbageReplica { handle, version_max }) = more.next() else { return Ok(Vec::new()) };
        let head = self.order_head(reign, server);
        let request = pb::DeleteReplicaRequest { head, handle, version_max, more: more.collect() };
        let reply = self.orders.delete(self.soft.address_of(server), request).await?;
        Ok(std::iter::once(reply.deleted).chain(reply.more_deleted).take(garbage.len()).collect())
    }

    pub(crate) fn probe(&self, reign: &Reign, target: ServerAddress) -> Reply<'_, ()> {
        let head = self.order_head(reign, target.server);
        self.orders.probe(target, pb::ProbeRequest { head })
    }

    pub(crate) async fn answers_probe(&self, reign: &Reign, server: ServerId) -> bool {
        self.probe(reign, self.soft.address_of(server)).await.is_ok()
    }

    /// Whether a server sends heartbeats, and has not failed an order since the last one.
    pub(crate) fn is_responsive(&self, server: ServerId) -> bool {
        self.soft.with(|cluster, _, now| cluster.server(server).is_some_and(|known| known.is_usable(now)))
    }

    /// Asks one server about its replica. Unlike `inspect_replicas`, doesn't ask which file the chunk belongs to.
    pub(crate) fn inspect_replica(
        &self,
        reign: &Reign,
        server: ServerId,
        handle: ChunkHandle,
    ) -> Reply<'_, pb::InspectReplicaReply> {
        let head = self.order_head(reign, server);
        let request = pb::InspectReplicaRequest { head, handle: handle.raw(), place: false };
        self.orders.inspect(self.soft.address_of(server), request)
    }

    pub(crate) async fn inspect_replicas(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        servers: &[ServerId],
    ) -> Vec<Result<pb::InspectReplicaReply>> {
        join_all(servers.iter().map(|server| {
            let head = self.order_head(reign, *server);
            let request = pb::InspectReplicaRequest { head, handle: handle.raw(), place: true };
            self.orders.inspect(self.soft.address_of(*server), request)
        }))
        .await
    }

    /// The servers to leave out of the next grant if a primary reaches none of the other members: those that don't
    /// answer the leader either, or have lost their content. If all of them are fine, the primary itself is cut off
    /// and is left out, unless no other member has the content.
    pub(crate) async fn find_cut_off_servers(
        &self,
        reign: &Reign,
        handle: ChunkHandle,
        members: &[ServerId],
        base: &[ServerId],
        primary: ServerId,
    ) -> BTreeSet<ServerId> {
        let others: Vec<ServerId> = members.iter().copied().filter(|server| *server != primary).collect();
        let replies = self.inspect_replicas(reign, handle, &others).await;
        let is_good = |server: &ServerId, replica: &Result<pb::InspectReplicaReply>| {
            replica.as_ref().is_ok_and(|replica| !base.contains(server) || has_content(replica))
        };
        let bad = others.iter().zip(&replies).filter(|(server, replica)| !is_good(server, replica));
        let bad: BTreeSet<ServerId> = bad.map(|(server, _)| *server).collect();
        if !bad.is_empty() {
            bad
        // Guard one_accused: all other members work, so leave out the primary. If the cut-off primary stayed as the
        // only member, new members could not fetch the content from it.
        } else if others.iter().any(|server| base.contains(server)) {
            BTreeSet::from([primary])
        } else {
            others.into_iter().collect()
        }
    }
}

/// Whether a replica exists, has all mutations of its version, and supplies its good blocks. A server of an older release
/// doesn't if it has found a bad one.
pub(crate) fn has_content(replica: &pb::InspectReplicaReply) -> bool {
    replica.present && !replica.partial && !is_refused_as_corrupt(replica)
}

pub(crate) fn is_refused_as_corrupt(replica: &pb::InspectReplicaReply) -> bool {
    replica.corrupt && replica.corrupt_blocks == 0
}
