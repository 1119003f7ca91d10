//! Tells a member of a coded chunk where its siblings are: the servers with the other shards.

use gfs_proto::coding::ShardHandle;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::read;

use super::heartbeats::RegistryService;

impl RegistryService {
    /// Needs no quorum: shards never change, and each read names their description, so an outdated answer is harmless.
    pub(super) fn locate_siblings(&self, request: &pb::LocateShardsRequest) -> Result<pb::LocateShardsReply> {
        self.context.check_cluster(&request.cluster)?;
        let (caller, handle) = (ServerId::from_raw(request.server), ChunkHandle::from_raw(request.handle));
        let has_certificate = self.check_caller_is_server(caller)?;
        let chunk = read::chunk(&self.context.view(), handle)?;
        let coded = chunk.coded().filter(|coded| coded.description.bytes() == request.description_hash[..]);
        let coded = coded.filter(|_| chunk.members.contains(&caller)).ok_or(Error::NoSuchChunk { handle })?;
        let mut holders = coded.shards.clone();
        self.context.soft.with(|cluster, _, now| {
            holders.sort_by_key(|(_, server)| !cluster.servers.is_alive(*server, now))
        });
        let servers = self.context.soft.describe_servers(holders.iter().map(|(_, server)| *server));
        let mut shards = Vec::new();
        for ((index, _), server) in holders.into_iter().zip(servers) {
            let shard = ShardHandle::new(handle, index);
            let pass =
                if has_certificate { self.chunks.chunk_token_for_sibling(shard, &server)? } else { None };
            shards.push(pb::PieceSource { server: Some(server), index: Some(index.into()), pass });
        }
        Ok(pb::LocateShardsReply { version: chunk.confirmed.raw(), shards })
    }
}
