//! Sends the leader's orders to chunkservers over gRPC.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use gfs_proto::batches::{BatchingClient, GrantStep};
use gfs_proto::id::ServerId;
use gfs_proto::net::{self, Net};
use gfs_proto::time::RECONCILE_TIMEOUT;
use gfs_proto::trace::{Callee, TracedChannel};
use gfs_proto::{Error, Result, pb};
use parking_lot::Mutex;

use super::errors::old_chunkserver_error;
use super::interfaces::{Orders, Reply, ServerAddress, ShardOrders};

/// Timeout of orders for which a chunkserver syncs at most one file.
const ORDER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of orders that fetch a whole shard or chunk, over any link. The server gives up as soon as a source is silent, and the
/// leader as soon as the server is.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);
/// Timeout of an order to fetch small replicas. It is longer than the time after which the server gives up on its source.
const BULK_FETCH_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout of requests for which a chunkserver syncs no file.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the leader waits for spans: a client waits [`REQUEST_TIMEOUT`](gfs_proto::leader::REQUEST_TIMEOUT) for
/// those of all.
const NOTES_TIMEOUT: Duration = Duration::from_millis(1200);
/// How long the leader waits for a server to take an operator's order about a disk. The client waits only a little longer.
const DISK_ORDER_TIMEOUT: Duration = Duration::from_millis(1200);

type Client = Arc<BatchingClient>;

/// Keeps one connection per server, made at the first order.
pub(crate) struct GrpcOrders {
    net: Arc<dyn Net>,
    /// The connection to each server, with its address.
    clients: Mutex<BTreeMap<ServerId, (String, Client)>>,
}

impl GrpcOrders {
    pub(crate) fn new(net: Arc<dyn Net>) -> Self {
        Self { net, clients: Mutex::default() }
    }

    fn client_for(&self, to: &ServerAddress) -> Result<Client> {
        let mut clients = self.clients.lock();
        if let Some((address, client)) = clients.get(&to.server)
            && *address == to.address
        {
            return Ok(client.clone());
        }
        let channel = net::channel_to(
            gfs_proto::access::Role::Chunkserver,
            self.net.clone(),
            &to.address,
            TRANSFER_TIMEOUT,
        )?;
        let client = BatchingClient::new(TracedChannel::new(channel, Callee::Chunkserver(to.server), None));
        clients.insert(to.server, (to.address.clone(), client.clone()));
        Ok(client)
    }

    async fn call_with_timeout<T>(
        &self,
        to: ServerAddress,
        timeout: Duration,
        call: impl AsyncFnOnce(Client) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T> {
        let reply = tokio::time::timeout(timeout, call(self.client_for(&to)?)).await;
        Ok(reply.map_err(|_| silence_error(&to))??.into_inner())
    }

    async fn send_step<R: GrantStep>(
        &self,
        to: ServerAddress,
        timeout: Duration,
        request: R,
    ) -> Result<R::Reply> {
        tokio::time::timeout(timeout, self.client_for(&to)?.call(request))
            .await
            .map_err(|_| silence_error(&to))?
    }
}

fn silence_error(to: &ServerAddress) -> Error {
    Error::unavailable(format!("{} at {} did not answer", to.server, to.address))
}

/// Declares the orders that are a single call whose reply needs no conversion: the gRPC service and method, and the
/// timeout.
macro_rules! plain_orders {
    ($($name:ident($request:ident: $type:ty) -> $reply:ty = $service:ident.$method:ident, $timeout:expr;)*) => {$(
        fn $name(&self, to: ServerAddress, $request: $type) -> Reply<'_, $reply> {
            let timeout = $timeout;
            let send = async move |client: Client| client.$service().$method($request).await;
            Box::pin(self.call_with_timeout(to, timeout, send))
        }
    )*};
}

impl Orders for GrpcOrders {
    plain_orders! {
        offer_replica(request: pb::OfferReplicaRequest) -> pb::OfferReplicaReply
            = single.offer_replica, RECONCILE_TIMEOUT;
        prefetch(request: pb::PrefetchRequest) -> pb::PrefetchReply = single.prefetch, RECONCILE_TIMEOUT;
        take_part(request: pb::TakePartRequest) -> pb::TakePartReply = bulk_grants.take_part,
            if request.role() == pb::BulkRole::Joiner { BULK_FETCH_TIMEOUT } else { ORDER_TIMEOUT };
        delete(request: pb::DeleteReplicaRequest) -> pb::DeleteReplicaReply = single.delete_replica, ORDER_TIMEOUT;
        inspect(request: pb::InspectReplicaRequest) -> pb::InspectReplicaReply
            = single.inspect_replica, PROBE_TIMEOUT;
    }

    fn store_version(
        &self,
        to: ServerAddress,
        request: pb::StoreVersionRequest,
    ) -> Reply<'_, pb::StoreVersionReply> {
        Box::pin(self.send_step(to, ORDER_TIMEOUT, request))
    }
    fn reconcile(&self, to: ServerAddress, request: pb::ReconcileRequest) -> Reply<'_, pb::ReconcileReply> {
        Box::pin(self.send_step(to, RECONCILE_TIMEOUT, request))
    }
    fn activate(&self, to: ServerAddress, request: pb::ActivateRequest) -> Reply<'_, ()> {
        Box::pin(self.send_step(to, ORDER_TIMEOUT, request).map_ok(drop))
    }
    fn exclude(&self, to: ServerAddress, request: pb::ExcludeRequest) -> Reply<'_, pb::ExcludeReply> {
        Box::pin(self.send_step(to, ORDER_TIMEOUT, request))
    }
    fn copy_replica(&self, to: ServerAddress, request: pb::CopyReplicaRequest) -> Reply<'_, u32> {
        let send = async move |client: Client| client.single().copy_replica(request).await;
        Box::pin(self.call_with_timeout(to, RECONCILE_TIMEOUT, send).map_ok(|reply| reply.length))
    }
    fn control_disk(
        &self,
        to: ServerAddress,
        request: pb::ControlDiskRequest,
    ) -> Reply<'_, pb::ControlDiskReply> {
        let server = to.server;
        let send = async move |client: Client| match client.single().control_disk(request).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                Err(old_chunkserver_error(server).into())
            }
            answer => answer,
        };
        Box::pin(self.call_with_timeout(to, DISK_ORDER_TIMEOUT, send))
    }
    fn calls(&self, to: ServerAddress, request: pb::CallsRequest) -> Reply<'_, Option<pb::CallsReply>> {
        let send = async move |client: Client| match client.single().calls(request).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => Ok(tonic::Response::new(None)),
            answer => answer.map(|reply| reply.map(Some)),
        };
        Box::pin(self.call_with_timeout(to, NOTES_TIMEOUT, send))
    }
    fn probe(&self, to: ServerAddress, request: pb::ProbeRequest) -> Reply<'_, ()> {
        let send = async move |client: Client| client.single().probe(request).await;
        Box::pin(self.call_with_timeout(to, PROBE_TIMEOUT, send).map_ok(drop))
    }
}

impl ShardOrders for GrpcOrders {
    plain_orders! {
        describe_chunk(request: pb::DescribeChunkRequest) -> pb::DescribeChunkReply
            = shards.describe_chunk, RECONCILE_TIMEOUT;
        make_shard(request: pb::MakeShardRequest) -> pb::MakeShardReply = shards.make_shard, TRANSFER_TIMEOUT;
        name_shards(request: pb::NameShardsRequest) -> pb::NameShardsReply = shards.name_shards,
            if request.verify { RECONCILE_TIMEOUT } else { ORDER_TIMEOUT };
        decode_chunk(request: pb::DecodeChunkRequest) -> pb::DecodeChunkReply
            = shards.decode_chunk, TRANSFER_TIMEOUT;
        read_description(request: pb::ReadDescriptionRequest) -> pb::ReadDescriptionReply = shards.read_description,
            if request.verify { RECONCILE_TIMEOUT } else { ORDER_TIMEOUT };
    }
}
