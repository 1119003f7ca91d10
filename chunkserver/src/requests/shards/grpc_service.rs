//! The gRPC service `Shards`. Its handlers only pass each order on to the `Chunkserver` of its group.

use std::sync::Arc;

use gfs_proto::pb;
use gfs_proto::pb::shards_server::{Shards, ShardsServer};
use tonic::{Request, Response, Status};

use super::budget::Budget;
use crate::data::PushBuffer;
use crate::state::groups::Groups;

#[derive(Debug)]
pub(crate) struct ShardService {
    groups: Arc<Groups>,
    budget: Budget,
}

impl ShardService {
    pub(crate) fn for_server(groups: Arc<Groups>, buffer: Arc<PushBuffer>) -> ShardsServer<Self> {
        ShardsServer::new(Self { groups, budget: Budget::new(buffer) })
    }
}

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Shards for ShardService {
    async fn describe_chunk(
        &self,
        request: Request<pb::DescribeChunkRequest>,
    ) -> Reply<pb::DescribeChunkReply> {
        let order = request.into_inner();
        Ok(Response::new(self.groups.for_order(order.handle)?.describe_chunk(&order, &self.budget).await?))
    }

    async fn make_shard(&self, request: Request<pb::MakeShardRequest>) -> Reply<pb::MakeShardReply> {
        let order = request.into_inner();
        let stored_length = self.groups.for_order(order.handle)?.make_shard(&order, &self.budget).await?;
        Ok(Response::new(pb::MakeShardReply { stored_length }))
    }

    async fn name_shards(&self, request: Request<pb::NameShardsRequest>) -> Reply<pb::NameShardsReply> {
        let order = request.into_inner();
        let server = self.groups.for_order(order.handle)?.clone();
        Ok(Response::new(
            self.groups.root.environment.workers.run(move || server.name_shards(&order)).await??,
        ))
    }

    async fn decode_chunk(&self, request: Request<pb::DecodeChunkRequest>) -> Reply<pb::DecodeChunkReply> {
        let order = request.into_inner();
        let length = self.groups.for_order(order.handle)?.decode_chunk(&order, &self.budget).await?;
        Ok(Response::new(pb::DecodeChunkReply { length }))
    }

    async fn read_description(
        &self,
        request: Request<pb::ReadDescriptionRequest>,
    ) -> Reply<pb::ReadDescriptionReply> {
        let order = request.into_inner();
        let server = self.groups.for_order(order.handle)?.clone();
        Ok(Response::new(
            self.groups.root.environment.workers.run(move || server.inspect_shard(&order)).await??,
        ))
    }
}
