//! Checks the replicas of chunks, and accepts a partial replica after a loss (docs/develop/decisions/0020).

use gfs_types::coding::Code;
use gfs_types::id::{ChunkHandle, ChunkVersion, EntryId, ServerId};
use gfs_types::{Error, Result, pb};

use crate::state::master_group::MasterGroup;

/// Number of chunks on one page. Most files have fewer.
const PAGE_CHUNKS: u32 = 1024;

/// A chunk with its replicas and shards.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct ChunkPieces {
    /// Its list of replicas also has the shards. The goal of a coded chunk is its number of shards.
    pub chunk: pb::CheckedChunk,
    /// `None` if the chunk is not coded. It may still have unfinished or leftover shards.
    pub code: Option<Code>,
    /// For each entry in the chunk's list of replicas, the index of the shard, or `None` for a replica.
    pub shards: Vec<Option<u32>>,
    /// False if no chunkserver has reported any shard to the chunk's group of masters.
    pub group_has_shards: bool,
}

impl MasterGroup {
    #[gfs_transport::boxed]
    pub(crate) async fn check_chunks(&self, file: EntryId, first: u32) -> Result<pb::CheckChunksReply> {
        let request = pb::CheckChunksRequest { file: file.raw(), first, count: PAGE_CHUNKS };
        let reply = self.ask_leader(self.timeout(), rpc!(check_chunks(request))).await?;
        self.observe_rev(reply.rev);
        Ok(reply)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn survey(
        &self,
        directory: EntryId,
        after: Option<pb::SurveyCursor>,
    ) -> Result<pb::SurveyReply> {
        let request = pb::SurveyRequest { directory: directory.raw(), after };
        let reply = self.ask_upgraded_leader(rpc!(servers.survey(request))).await?;
        self.observe_rev(reply.rev);
        Ok(reply)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn chunk_pieces(&self, request: pb::InspectChunkRequest) -> Result<ChunkPieces> {
        let reply = self.ask_leader(self.timeout(), rpc!(inspect_chunk(request))).await?;
        self.observe_rev(reply.rev);
        let chunk =
            reply.chunk.ok_or_else(|| Error::internal("a master's answer lacks the requested chunk"))?;
        let mut shards = vec![None; chunk.replicas.len().saturating_sub(reply.shards.len())];
        shards.extend(reply.shards.into_iter().map(Some));
        Ok(ChunkPieces {
            chunk,
            code: Code::from_raw(reply.code),
            shards,
            group_has_shards: reply.group_has_shards,
        })
    }

    #[gfs_transport::boxed]
    pub(crate) async fn set_min_replicas(&self, replicas: u32) -> Result<()> {
        let request = pb::SetMinReplicasRequest { request: None, replicas };
        self.change_and_observe(self.timeout(), change_rpc!(set_min_replicas(request))).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn accept_replica(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        server: ServerId,
        given_up: &[ServerId],
    ) -> Result<ChunkVersion> {
        let request = pb::AcceptReplicaRequest {
            request: None,
            handle: handle.raw(),
            version: version.raw(),
            server: server.raw(),
            given_up: given_up.iter().map(|server| server.raw()).collect(),
        };
        let reply = self.sessions.change_once(self.timeout(), change_rpc!(accept_replica(request))).await?;
        self.observe_rev(reply.rev);
        Ok(ChunkVersion::from_raw(reply.version))
    }
}
