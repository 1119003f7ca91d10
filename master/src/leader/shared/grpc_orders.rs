//! Sends the leader's orders to chunkservers over gRPC.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use gfs_proto::batches::{BatchingClient, GrantStep};
use gfs_proto::id::ServerId;
use gfs_proto::net::{self, Net};
use gfs_proto::pb::chunkserver_client::ChunkserverClient;
use gfs_proto::pb::shards_client::ShardsClient;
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

type Client = ChunkserverClient<TracedChannel>;
type Shards = ShardsClient<TracedChannel>;

/// Keeps one connection per server, made at the first order.
pub(crate) struct GrpcOrders {
    net: Arc<dyn Net>,
    /// The connection to each server, with its address.
    clients: Mutex<BTreeMap<ServerId, (String, Arc<BatchingClient>)>>,
}

impl GrpcOrders {
    pub(crate) fn new(net: Arc<dyn Net>) -> Self {
        Self { net, clients: Mutex::default() }
    }

    fn client_for(&self, to: &ServerAddress) -> Result<Arc<BatchingClient>> {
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
        let reply = tokio::time::timeout(timeout, call(self.client_for(&to)?.single())).await;
        Ok(reply.map_err(|_| silence_error(&to))??.into_inner())
    }

    async fn call_shards<T>(
        &self,
        to: ServerAddress,
        timeout: Duration,
        call: impl AsyncFnOnce(Shards) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T> {
        let reply = tokio::time::timeout(timeout, call(self.client_for(&to)?.shards())).await;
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

impl Orders for GrpcOrders {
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
        let send = async move |mut client: Client| client.copy_replica(request).await;
        Box::pin(self.call_with_timeout(to, RECONCILE_TIMEOUT, send).map_ok(|reply| reply.length))
    }
    fn offer_replica(
        &self,
        to: ServerAddress,
        request: pb::OfferReplicaRequest,
    ) -> Reply<'_, pb::OfferReplicaReply> {
        let send = async move |mut client: Client| client.offer_replica(request).await;
        Box::pin(self.call_with_timeout(to, RECONCILE_TIMEOUT, send))
    }
    fn prefetch(&self, to: ServerAddress, request: pb::PrefetchRequest) -> Reply<'_, pb::PrefetchReply> {
        let send = async move |mut client: Client| client.prefetch(request).await;
        Box::pin(self.call_with_timeout(to, RECONCILE_TIMEOUT, send))
    }
    fn take_part(&self, to: ServerAddress, request: pb::TakePartRequest) -> Reply<'_, pb::TakePartReply> {
        let timeout = if request.role() == pb::BulkRole::Joiner { BULK_FETCH_TIMEOUT } else { ORDER_TIMEOUT };
        Box::pin(async move {
            let reply =
                tokio::time::timeout(timeout, self.client_for(&to)?.bulk_grants().take_part(request)).await;
            Ok(reply.map_err(|_| silence_error(&to))??.into_inner())
        })
    }

    fn delete(
        &self,
        to: ServerAddress,
        request: pb::DeleteReplicaRequest,
    ) -> Reply<'_, pb::DeleteReplicaReply> {
        let send = async move |mut client: Client| client.delete_replica(request).await;
        Box::pin(self.call_with_timeout(to, ORDER_TIMEOUT, send))
    }
    fn inspect(
        &self,
        to: ServerAddress,
        request: pb::InspectReplicaRequest,
    ) -> Reply<'_, pb::InspectReplicaReply> {
        let send = async move |mut client: Client| client.inspect_replica(request).await;
        Box::pin(self.call_with_timeout(to, PROBE_TIMEOUT, send))
    }
    fn control_disk(
        &self,
        to: ServerAddress,
        request: pb::ControlDiskRequest,
    ) -> Reply<'_, pb::ControlDiskReply> {
        let server = to.server;
        let send = async move |mut client: Client| match client.control_disk(request).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => {
                Err(old_chunkserver_error(server).into())
            }
            answer => answer,
        };
        Box::pin(self.call_with_timeout(to, DISK_ORDER_TIMEOUT, send))
    }
    fn calls(&self, to: ServerAddress, request: pb::CallsRequest) -> Reply<'_, Option<pb::CallsReply>> {
        let send = async move |mut client: Client| match client.calls(request).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => Ok(tonic::Response::new(None)),
            answer => answer.map(|reply| reply.map(Some)),
        };
        Box::pin(self.call_with_timeout(to, NOTES_TIMEOUT, send))
    }
    fn probe(&self, to: ServerAddress, request: pb::ProbeRequest) -> Reply<'_, ()> {
        let send = async move |mut client: Client| client.probe(request).await;
        Box::pin(self.call_with_timeout(to, PROBE_TIMEOUT, send).map_ok(drop))
    }
}

impl ShardOrders for GrpcOrders {
    fn describe_chunk(
        &self,
        to: ServerAddress,
        request: pb::DescribeChunkRequest,
    ) -> Reply<'_, pb::DescribeChunkReply> {
        let send = async move |mut client: Shards| client.describe_chunk(request).await;
        Box::pin(self.call_shards(to, RECONCILE_TIMEOUT, send))
    }
    fn make_shard(&self, to: ServerAddress, request: pb::MakeShardRequest) -> Reply<'_, pb::MakeShardReply> {
        let send = async move |mut client: Shards| client.make_shard(request).await;
        Box::pin(self.call_shards(to, TRANSFER_TIMEOUT, send))
    }
    fn name_shards(
        &self,
        to: ServerAddress,
        request: pb::NameShardsRequest,
    ) -> Reply<'_, pb::NameShardsReply> {
        let timeout = if request.verify { RECONCILE_TIMEOUT } else { ORDER_TIMEOUT };
        let send = async move |mut client: Shards| client.name_shards(request).await;
        Box::pin(self.call_shards(to, timeout, send))
    }
    fn decode_chunk(
        &self,
        to: ServerAddress,
        request: pb::DecodeChunkRequest,
    ) -> Reply<'_, pb::DecodeChunkReply> {
        let send = async move |mut client: Shards| client.decode_chunk(request).await;
        Box::pin(self.call_shards(to, TRANSFER_TIMEOUT, send))
    }
    fn read_description(
        &self,
        to: ServerAddress,
        request: pb::ReadDescriptionRequest,
    ) -> Reply<'_, pb::ReadDescriptionReply> {
        let timeout = if request.verify { RECONCILE_TIMEOUT } else { ORDER_TIMEOUT };
        let send = async move |mut client: Shards| client.read_description(request).await;
        Box::pin(self.call_shards(to, timeout, send))
    }
}
