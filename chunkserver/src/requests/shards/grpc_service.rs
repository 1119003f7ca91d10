//! The gRPC service `Shards`. Its handlers only pass each order on to the `Chunkserver` of its group.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use gfs_proto::id::ChunkHandle;
use gfs_proto::net::blocking;
use gfs_proto::pb::shards_server::{Shards, ShardsServer};
use gfs_proto::{Error, pb, trace};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::budget::Budget;
use super::decode::decode_chunk;
use super::describe::describe_chunk;
use super::inspect::inspect_shard;
use super::make::make_shard;
use super::name::name_shards;
use crate::data::PushBuffer;
use crate::state::groups::Groups;

const HANG_CHECK_PERIOD: Duration = Duration::from_millis(250);

pub(crate) struct ShardService {
    groups: Arc<Groups>,
    budget: Arc<Budget>,
}

impl ShardService {
    pub(crate) fn for_server(groups: Arc<Groups>, buffer: Arc<PushBuffer>) -> ShardsServer<Self> {
        ShardsServer::new(Self { groups, budget: Arc::new(Budget::new(buffer)) })
    }

    /// Runs an order in a task of its own, so that it is answered even if a disk begins to hang. Any disk counts, because a
    /// new piece is not listed on its disk yet. The next order avoids that disk.
    async fn run_order<T: Send + 'static>(
        &self,
        handle: u64,
        work: BoxFuture<'static, Result<T, Error>>,
    ) -> Reply<T> {
        let server = &self.groups.root;
        let responsive = server.store.responsive_disk_count();
        let mut task = AbortOnDropHandle::new(tokio::spawn(trace::inherit(work)));
        while server.store.responsive_disk_count() >= responsive {
            if let Ok(done) = tokio::time::timeout(HANG_CHECK_PERIOD, &mut task).await {
                return Ok(Response::new(done.map_err(Error::unavailable)??));
            }
        }
        Err(Error::MemberFailed { handle: ChunkHandle::from_raw(handle), server: server.own_id() }.into())
    }
}

type Reply<T> = Result<Response<T>, Status>;

#[gfs_proto::boxed]
impl Shards for ShardService {
    async fn describe_chunk(
        &self,
        request: Request<pb::DescribeChunkRequest>,
    ) -> Reply<pb::DescribeChunkReply> {
        let order = request.into_inner();
        let server = self.groups.for_order(order.handle)?.clone();
        let budget = self.budget.clone();
        self.run_order(order.handle, Box::pin(async move { describe_chunk(&server, &order, &budget).await }))
            .await
    }

    async fn make_shard(&self, request: Request<pb::MakeShardRequest>) -> Reply<pb::MakeShardReply> {
        let order = request.into_inner();
        let server = self.groups.for_order(order.handle)?.clone();
        let budget = self.budget.clone();
        let handle = order.handle;
        let work = async move {
            Ok(pb::MakeShardReply { stored_length: make_shard(&server, &order, &budget).await? })
        };
        self.run_order(handle, Box::pin(work)).await
    }

    async fn name_shards(&self, request: Request<pb::NameShardsRequest>) -> Reply<pb::NameShardsReply> {
        let order = request.into_inner();
        let server = self.groups.for_order(order.handle)?.clone();
        self.run_order(order.handle, Box::pin(async move { blocking(|| name_shards(&server, &order)) })).await
    }

    async fn decode_chunk(&self, request: Request<pb::DecodeChunkRequest>) -> Reply<pb::DecodeChunkReply> {
        let order = request.into_inner();
        let server = self.groups.for_order(order.handle)?.clone();
        let budget = self.budget.clone();
        let handle = order.handle;
        let work =
            async move { Ok(pb::DecodeChunkReply { length: decode_chunk(&server, &order, &budget).await? }) };
        self.run_order(handle, Box::pin(work)).await
    }

    async fn read_description(
        &self,
        request: Request<pb::ReadDescriptionRequest>,
    ) -> Reply<pb::ReadDescriptionReply> {
        let order = request.into_inner();
        let server = self.groups.for_order(order.handle)?.clone();
        self.run_order(order.handle, Box::pin(async move { blocking(|| inspect_shard(&server, &order)) }))
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::upkeep::server_on;

    #[tokio::test]
    async fn order_is_answered_when_a_disk_begins_to_hang() {
        let (_files, server) = server_on(&["/a", "/b"]);
        let budget = Arc::new(Budget::new(PushBuffer::new(server.environment.clock.clone(), 1 << 20)));
        let service = ShardService { groups: Groups::new(server.clone()), budget };
        let hanging = Box::pin(async move {
            server.store.set_hanging(1, true);
            std::future::pending().await
        });
        let answer = service.run_order::<()>(7, hanging).await.map_err(Error::from);
        assert!(matches!(answer, Err(Error::MemberFailed { .. })));
        service.run_order(7, Box::pin(async { Ok(()) })).await.unwrap();
    }
}
