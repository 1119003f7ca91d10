//! An emulated server's answers to orders about coded chunks.

use std::sync::atomic::Ordering;

use gfs_proto::coding::{ShardHandle, ShardIndex};
use gfs_proto::id::ChunkHandle;
use gfs_proto::pb::shards_server::Shards;
use gfs_proto::{Error, pb};
use tokio::time::{sleep, sleep_until};
use tonic::{Request, Response, Status};

use super::layout::shard_length;
use super::orders::{Orders, Reply, SYNC, end_of_copy};

fn stored_handle(chunk: u64, index: u32) -> Result<u64, Error> {
    let index = ShardIndex::new(index).ok_or_else(|| Error::bad_argument("the shard index is too large"))?;
    Ok(ShardHandle::new(ChunkHandle::from_raw(chunk), index).stored().raw())
}

#[gfs_proto::boxed]
impl Shards for Orders {
    async fn make_shard(&self, request: Request<pb::MakeShardRequest>) -> Reply<pb::MakeShardReply> {
        let order = self.check(request, |it| &it.head)?;
        let (handle, version) = (stored_handle(order.handle, order.index)?, order.version);
        let summary = order.summary.unwrap_or_default();
        let length = shard_length(summary.length, summary.data_shards);
        let is_copy = order.sources.iter().any(|source| source.index == Some(order.index));
        let received = if is_copy { length } else { summary.length };
        sleep_until(end_of_copy(&self.machine, received, order.copy_bytes_per_second) + SYNC).await;
        let shard = pb::ReplicaReport { handle, version, adopted: version, length, ..Default::default() };
        self.machine.set(handle, Some(shard));
        self.fleet.copies.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(pb::MakeShardReply { stored_length: length }))
    }

    async fn name_shards(&self, request: Request<pb::NameShardsRequest>) -> Reply<pb::NameShardsReply> {
        let order = self.check(request, |it| &it.head)?;
        let (version, mut stored_lengths) = (order.version, Vec::new());
        for index in order.indexes {
            let shard = self.replica(stored_handle(order.handle, index)?)?;
            stored_lengths.push(shard.length);
            self.machine.set(shard.handle, Some(pb::ReplicaReport { version, adopted: version, ..shard }));
        }
        sleep(SYNC).await;
        Ok(Response::new(pb::NameShardsReply { epoch: self.machine.server.epoch().raw(), stored_lengths }))
    }

    async fn decode_chunk(&self, request: Request<pb::DecodeChunkRequest>) -> Reply<pb::DecodeChunkReply> {
        let order = self.check(request, |it| &it.head)?;
        let summary = order.summary.unwrap_or_default();
        let (handle, version, adopted) = match &order.copy {
            Some(copy) => (copy.copy, copy.copy_version, copy.copy_version),
            None => (order.handle, order.version, summary.source_version),
        };
        let length = order.copy.and_then(|copy| copy.length).unwrap_or(summary.length);
        sleep_until(end_of_copy(&self.machine, length, order.copy_bytes_per_second) + SYNC).await;
        self.machine
            .set(handle, Some(pb::ReplicaReport { handle, version, adopted, length, ..Default::default() }));
        Ok(Response::new(pb::DecodeChunkReply { length }))
    }

    async fn describe_chunk(&self, _: Request<pb::DescribeChunkRequest>) -> Reply<pb::DescribeChunkReply> {
        Err(Status::unimplemented("emulated replicas have no content"))
    }

    async fn read_description(
        &self,
        _: Request<pb::ReadDescriptionRequest>,
    ) -> Reply<pb::ReadDescriptionReply> {
        Err(Status::unimplemented("emulated shards have no header"))
    }
}
