//! The orders by which servers make and verify pieces before a grant names them.

use bytes::Bytes;

use gfs_plan::tie_break_hash;
use gfs_proto::access::chunk_token::{ChunkTokenIssuer, Right, Terms};
use gfs_proto::coding::{Code, DescriptionHash, ShardHandle};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::{Error, Result, pb};
use gfs_state::admin::access;
use gfs_state::lookup::read;
use gfs_state::schema::command::DATA_PATH_LEVEL;
use gfs_state::{Chunk, CodedForm};

use super::PlacedShard;
use super::named_shards::readable_shards;
use crate::cluster::Reign;
use crate::leader::shared::context::Context;

/// A coded form with this description, and without shards.
pub(crate) fn parse_summary(summary: &pb::DescriptionSummary) -> Option<CodedForm> {
    Some(CodedForm {
        code: Code::new(summary.data_shards, summary.parity_shards).ok()?,
        length: summary.length,
        source: ChunkVersion::from_raw(summary.source_version),
        description: DescriptionHash::from_slice(&summary.hash)?,
        shards: Vec::new(),
    })
}

fn summary_of(coded: &CodedForm) -> pb::DescriptionSummary {
    pb::DescriptionSummary {
        data_shards: coded.code.data().into(),
        parity_shards: coded.code.parity().into(),
        length: coded.length,
        source_version: coded.source.raw(),
        hash: coded.description.to_message(),
        ..Default::default()
    }
}

/// Sends orders about the pieces of one chunk.
// Guard order_replaces_pending: the orders name the confirmed version, which has no writer. With a pending version, a late
// order could replace a replica that clients have written since.
#[derive(Clone, Copy)]
pub(crate) struct PieceOrders<'a> {
    pub(crate) context: &'a Context,
    pub(crate) reign: &'a Reign,
    pub(crate) chunk: &'a Chunk,
}

impl PieceOrders<'_> {
    /// Lets one member describe the shards of its replica. Returns their form, and the whole description.
    pub(super) async fn describe(self, code: Code) -> Result<(CodedForm, Bytes)> {
        let Chunk { handle, confirmed, .. } = *self.chunk;
        let knows_shards =
            |id: &ServerId| self.context.soft.with(|cluster, _, _| cluster.servers.knows_shards(*id));
        let members = self.chunk.members.iter().copied().filter(knows_shards);
        // The version is part of the choice, so that a later attempt may ask another member.
        let server =
            members.min_by_key(|server| tie_break_hash(handle.raw() ^ confirmed.raw(), server.raw()));
        let server = server.ok_or(Error::NoReplica { handle })?;
        let do_all_know_xxh3 = self.context.soft.with(|cluster, _, now| {
            cluster.servers.values().all(|server| server.knows_parts_and_xxh3 || !server.is_alive(now))
        });
        let allows_xxh3 =
            do_all_know_xxh3 && read::cluster_level(&*self.context.log.view())? >= DATA_PATH_LEVEL;
        let request = pb::DescribeChunkRequest {
            head: None,
            handle: handle.raw(),
            version: confirmed.raw(),
            data_shards: code.data().into(),
            parity_shards: code.parity().into(),
            allows_xxh3,
        };
        let reply = self.context.servers.describe_chunk(self.reign, server, request).await?;
        let coded = reply.summary.as_ref().and_then(parse_summary);
        let chunk_bytes = read::settings(&*self.context.log.view())?.chunk_bytes.raw();
        match coded
            .filter(|coded| coded.code == code && coded.source == confirmed && coded.length <= chunk_bytes)
        {
            Some(coded) => Ok((coded, reply.description)),
            None => {
                Err(Error::internal(format!("{server} sent invalid erasure-coding details for {handle}")))
            }
        }
    }

    pub(super) async fn make_from_replicas(
        self,
        coded: &CodedForm,
        description: &Bytes,
        shard: PlacedShard,
    ) -> Result<()> {
        let (index, server) = shard;
        let mut replicas: Vec<_> =
            self.chunk.members.iter().map(|member| (self.chunk.handle, *member)).collect();
        // A server reads its own replica. The other servers are spread over the members.
        let first = usize::from(index).checked_rem(replicas.len()).unwrap_or_default();
        replicas.rotate_left(first);
        replicas.sort_by_key(|(_, member)| *member != server);
        self.make(coded, description.clone(), self.sources(&replicas)?, shard).await
    }

    pub(super) async fn make_from_shards(self, coded: &CodedForm, shard: PlacedShard) -> Result<()> {
        self.make(coded, Bytes::new(), self.shard_sources(coded)?, shard).await
    }

    async fn make(
        self,
        coded: &CodedForm,
        description: Bytes,
        sources: Vec<pb::PieceSource>,
        (index, server): PlacedShard,
    ) -> Result<()> {
        let copy_bytes_per_second = self.context.soft.with(|cluster, view, _| {
            let (rate, chunk_bytes) = (read::repair_rate(view)?, read::settings(view)?.chunk_bytes.raw());
            let is_repair = self.chunk.coded().is_some();
            Ok::<_, Error>(if is_repair {
                rate
            } else {
                cluster.servers.coding_rate(self.chunk, rate, chunk_bytes)
            })
        })?;
        let request = pb::MakeShardRequest {
            head: None,
            handle: self.chunk.handle.raw(),
            version: self.chunk.confirmed.raw(),
            index: index.into(),
            summary: Some(summary_of(coded)),
            description,
            sources,
            copy_bytes_per_second,
        };
        self.context.soft.with(|cluster, _, _| cluster.servers.count_placements(&[server]));
        self.context.servers.make_shard(self.reign, server, request).await.map(drop)
    }

    /// Checks that a server has a shard of this description, and that the shard matches its hash.
    pub(super) async fn verify(self, coded: &CodedForm, (index, server): PlacedShard) -> Result<()> {
        let handle = self.chunk.handle;
        let shard = ShardHandle::new(handle, index);
        let reply = self.context.servers.read_description(self.reign, server, shard, true).await?;
        if !reply
            .summary
            .as_ref()
            .and_then(parse_summary)
            .is_some_and(|found| found.has_description_of(coded))
        {
            return Err(Error::NoSuchChunk { handle });
        }
        let is_whole = reply.shard.is_some_and(|found| !found.corrupt && found.unreadable_blocks == 0);
        if is_whole { Ok(()) } else { Err(Error::NotValidated { handle, damaged: true }) }
    }

    /// The order to decode the chunk into a replica. It has no limit on its speed, because writers wait for it.
    pub(super) fn decode_request(self, coded: &CodedForm) -> Result<pb::DecodeChunkRequest> {
        Ok(pb::DecodeChunkRequest {
            handle: self.chunk.handle.raw(),
            version: self.chunk.confirmed.raw(),
            summary: Some(summary_of(coded)),
            sources: self.shard_sources(coded)?,
            ..Default::default()
        })
    }

    fn shard_sources(self, coded: &CodedForm) -> Result<Vec<pb::PieceSource>> {
        let shards =
            self.context.soft.with(|cluster, _, now| readable_shards(cluster, self.chunk, coded, now))?;
        let stored =
            |(index, server): PlacedShard| (ShardHandle::new(self.chunk.handle, index).stored(), server);
        self.sources(&shards.into_iter().map(stored).collect::<Vec<_>>())
    }

    /// Adds addresses and chunk access tokens to pieces, which are given by their stored handles.
    fn sources(self, pieces: &[(ChunkHandle, ServerId)]) -> Result<Vec<pb::PieceSource>> {
        let settings = access::settings(&*self.context.log.view())?;
        let access = settings.map(|settings| (ChunkTokenIssuer::new(&settings.pass_root.0), settings));
        let servers = self.context.soft.describe_servers(pieces.iter().map(|(_, server)| *server));
        let sources = pieces.iter().zip(servers).map(|(&(handle, _), server)| {
            let pass = access.as_ref().and_then(|(issuer, settings)| {
                let terms = Terms {
                    epoch: settings.pass_epoch,
                    handle,
                    version: self.chunk.confirmed,
                    right: Right::Read,
                };
                // Until the cluster is secured, a server may have no certificate.
                let transport = if settings.is_closed { pb::Transport::Tls } else { pb::Transport::Either };
                issuer.issue(terms, std::slice::from_ref(&server), transport).pop()
            });
            pb::PieceSource { server: Some(server), index: handle.shard_index().map(u32::from), pass }
        });
        Ok(sources.collect())
    }
}
