//! The shards of the simulated chunkservers.

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::coding::{Code, ShardHandle, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::path::FilePath;
use gfs_proto::{Error, Result, pb};
use gfs_state::schema::coding_rule::CodingRule;
use gfs_state::{Address, Changes, Command, Condition};

use super::{Mood, Servers, Stage};
use crate::leader::shared::interfaces::{Reply, ServerAddress, ShardOrders};

/// The length of each coded chunk. Server 1 gives the same one for its replicas.
const CODED_LENGTH: u32 = 10;

/// By chunk, index and server.
pub(super) type StoredShards = BTreeMap<(u64, u32, u64), StoredShard>;

#[derive(Clone)]
pub(super) struct StoredShard {
    summary: pb::DescriptionSummary,
    version: u64,
    is_corrupt: bool,
}

impl Servers {
    pub(in crate::leader) fn set_full(&self, servers: &[u64]) {
        *self.full.lock() = servers.iter().copied().collect();
    }

    pub(in crate::leader) fn corrupt_shard(&self, handle: ChunkHandle, index: u32, server: u64) {
        self.shards.lock().get_mut(&(handle.raw(), index, server)).unwrap().is_corrupt = true;
    }

    /// Fails unless live servers among the sources have a replica, or enough good shards.
    async fn read_sources(
        &self,
        to: &ServerAddress,
        handle: u64,
        summary: &pb::DescriptionSummary,
        sources: &[pb::PieceSource],
    ) -> Result<()> {
        if self.reach(to).await? == Mood::Slow {
            self.woken.notified().await;
        }
        if self.full.lock().contains(&to.server.raw()) {
            return Err(Error::DiskFull { server: to.server });
        }
        let shards = self.shards.lock();
        let is_good = |source: &&pb::PieceSource| {
            let server = source.server.as_ref().unwrap().server;
            let fits = |shard: &StoredShard| shard.summary.hash == summary.hash && !shard.is_corrupt;
            self.mood(ServerId::from_raw(server)) != Mood::Dead
                && source.index.is_none_or(|index| shards.get(&(handle, index, server)).is_some_and(fits))
        };
        let good: BTreeSet<Option<u32>> = sources.iter().filter(is_good).map(|source| source.index).collect();
        let is_enough = good.contains(&None) || good.len() >= summary.data_shards as usize;
        if is_enough { Ok(()) } else { Err(Error::NoReplica { handle: ChunkHandle::from_raw(handle) }) }
    }
}

impl ShardOrders for Servers {
    fn describe_chunk(
        &self,
        to: ServerAddress,
        request: pb::DescribeChunkRequest,
    ) -> Reply<'_, pb::DescribeChunkReply> {
        Box::pin(async move {
            self.reach(&to).await?;
            self.record(format!("describe v{}", request.version));
            let summary = pb::DescriptionSummary {
                data_shards: request.data_shards,
                parity_shards: request.parity_shards,
                length: CODED_LENGTH,
                source_version: request.version,
                hash: request.version.to_le_bytes().repeat(4).into(),
                ..Default::default()
            };
            Ok(pb::DescribeChunkReply { summary: Some(summary), description: vec![1].into() })
        })
    }

    fn make_shard(&self, to: ServerAddress, request: pb::MakeShardRequest) -> Reply<'_, pb::MakeShardReply> {
        Box::pin(async move {
            let pb::MakeShardRequest { handle, version, index, summary, sources, .. } = request;
            let summary = summary.unwrap();
            self.read_sources(&to, handle, &summary, &sources).await?;
            self.record(format!("{}: make shard {index} v{version}", to.server));
            let shard = StoredShard { summary, version, is_corrupt: false };
            self.shards.lock().insert((handle, index, to.server.raw()), shard);
            Ok(pb::MakeShardReply::default())
        })
    }

    fn name_shards(
        &self,
        to: ServerAddress,
        request: pb::NameShardsRequest,
    ) -> Reply<'_, pb::NameShardsReply> {
        Box::pin(async move {
            self.reach(&to).await?;
            let (handle, server) = (ChunkHandle::from_raw(request.handle), to.server.raw());
            let mut shards = self.shards.lock();
            for index in &request.indexes {
                let shard = shards.get_mut(&(request.handle, *index, server));
                let shard = shard.filter(|shard| shard.summary.hash == request.description_hash);
                let shard = shard.ok_or(Error::NoSuchChunk { handle })?;
                if request.verify && shard.is_corrupt {
                    return Err(Error::Corrupt { handle, block: 0 });
                }
                shard.version = request.version;
                let verified = if request.verify { ", verified" } else { "" };
                self.record(format!("{}: name shard {index} v{}{verified}", to.server, request.version));
            }
            if !request.keeps_readers {
                self.readable_from.lock().insert((request.handle, server), request.version);
            }
            Ok(pb::NameShardsReply::default())
        })
    }

    fn decode_chunk(
        &self,
        to: ServerAddress,
        request: pb::DecodeChunkRequest,
    ) -> Reply<'_, pb::DecodeChunkReply> {
        Box::pin(async move {
            let pb::DecodeChunkRequest { handle, version, summary, sources, copy, .. } = request;
            let summary = summary.unwrap();
            self.read_sources(&to, handle, &summary, &sources).await?;
            let into = copy.as_ref().map_or_else(String::new, |copy| format!(" to c{}", copy.copy));
            self.record(format!("{}: decode c{handle} v{version}{into}", to.server));
            if copy.is_none() {
                self.stored.lock().insert((handle, summary.source_version, to.server.raw()));
            }
            Ok(pb::DecodeChunkReply { length: copy.and_then(|copy| copy.length).unwrap_or(summary.length) })
        })
    }

    fn read_description(
        &self,
        to: ServerAddress,
        request: pb::ReadDescriptionRequest,
    ) -> Reply<'_, pb::ReadDescriptionReply> {
        Box::pin(async move {
            self.reach(&to).await?;
            let shard = self.shards.lock().get(&(request.handle, request.index, to.server.raw())).cloned();
            let state = shard.as_ref().map(|shard| pb::InspectReplicaReply {
                present: true,
                version: shard.version,
                adopted: shard.version,
                corrupt: request.verify && shard.is_corrupt,
                file: self.copies.lock().get(&request.handle).map_or(0, |file| file.raw()),
                ..Default::default()
            });
            Ok(pb::ReadDescriptionReply {
                summary: shard.map(|shard| shard.summary),
                shard: Some(state.unwrap_or_default()),
            })
        })
    }
}

impl Stage {
    /// Gives the root directory a code, or `none`.
    pub(in crate::leader) fn set_code(&self, code: &str, racks: Option<u32>) {
        let rule = CodingRule { code: code.parse().ok(), after_ms: 0, racks };
        let changes = Changes { coding: Some(Some(rule)), ..Changes::default() };
        let at = Address::from(&FilePath::parse("/").unwrap());
        self.propose(Command::Change { at, condition: Condition::default(), changes }).unwrap();
    }

    /// Codes a chunk with two parity shards. The first server gets shard 0.
    pub(in crate::leader) async fn code(&self, handle: ChunkHandle, servers: &[u64]) -> Result<()> {
        let code = Code::new(u32::try_from(servers.len()).unwrap() - 2, 2).unwrap();
        let servers: Vec<ServerId> = servers.iter().copied().map(ServerId::from_raw).collect();
        self.during(self.parts.grants.code_chunk(&self.reign, handle, code, &servers)).await.0
    }

    /// A chunk with 2+2 shards of version 2, confirmed at version 3 on servers 1 to 4. Its replicas are not swept yet.
    pub(in crate::leader) async fn coded_chunk(&self) -> ChunkHandle {
        let handle = self.leased_chunk().await;
        self.code(handle, &[1, 2, 3, 4]).await.unwrap();
        self.servers.trace();
        handle
    }

    /// Tells the leader of all stored shards, named or not.
    pub(in crate::leader) fn report_stored_shards(&self) {
        let shards = self.servers.shards.lock().clone();
        self.soft.with(|cluster, view, now| {
            for ((handle, index, server), shard) in shards {
                let handle = ChunkHandle::from_raw(handle);
                let stored = ShardHandle::new(handle, ShardIndex::new(index).unwrap()).stored();
                cluster.record_adoption(
                    stored,
                    ChunkVersion::from_raw(shard.version),
                    &[ServerId::from_raw(server)],
                    now,
                );
                cluster.refresh_chunk(handle, view, now);
            }
        });
    }
}
