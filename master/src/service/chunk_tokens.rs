//! Locates chunks, and adds chunk access tokens to the answers that name chunkservers. Such a token shows a chunkserver
//! that the client may read or write a chunk (docs/develop/protocol.md, Chunk access tokens).

use std::sync::Arc;

use bytes::Bytes;
use gfs_plan as plan;
use gfs_proto::access::chunk_token::{ChunkTokenIssuer, Right, Terms};
use gfs_proto::access::{Caller, current_call};
use gfs_proto::coding::ShardHandle;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_proto::{Result, pb};
use gfs_raft::ReadView;
use gfs_state::lookup::permissions::{self, DataUse};
use gfs_state::lookup::read;
use gfs_state::{Chunk, Rejected};
use parking_lot::Mutex;

use super::context::Context;

/// Maximum number of chunks that one lookup locates.
pub(crate) const LOCATE_MAX: u32 = 1024;

/// The number of chunks of a file, and some of them.
pub(crate) type ChunkPage = (u32, Vec<(ChunkIndex, Chunk)>);

/// A handle that no draft can have: ranges of draft handles exclude their end, so none contains `u64::MAX`.
const NO_DRAFT: ChunkHandle = ChunkHandle::from_raw(u64::MAX);

/// Makes the chunk access tokens of one call.
struct CallersChunkTokens {
    issuer: Arc<ChunkTokenIssuer>,
    epoch: u64,
    transport: pb::Transport,
    /// The id of the caller's token; 0 for a master.
    user: u64,
}

impl CallersChunkTokens {
    fn issue(
        &self,
        right: Right,
        handle: u64,
        version: ChunkVersion,
        servers: &[pb::Replica],
    ) -> Vec<pb::Pass> {
        let terms = Terms { epoch: self.epoch, handle: ChunkHandle::from_raw(handle), version, right };
        self.issuer.issue(terms, servers, self.transport)
    }
}

/// Tells callers where chunks are, and issues the chunk access tokens for them.
pub(crate) struct ChunkAccess {
    context: Arc<Context>,
    /// Cached until the root secret that chunk access tokens derive from changes. Locked only briefly.
    last_issuer: Mutex<Option<Arc<ChunkTokenIssuer>>>,
}

impl ChunkAccess {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self { context, last_issuer: Mutex::default() }
    }

    /// Prepares to issue chunk access tokens to the caller. `None` for a caller without credentials: it needs no chunk
    /// access tokens while the cluster is unsecured, and must not hold any once the cluster is secured.
    fn callers_chunk_tokens(&self) -> Result<Option<CallersChunkTokens>> {
        let user = match current_call().caller {
            Caller::Stranger | Caller::Invited(_) => return Ok(None),
            Caller::User(user) => user.id,
            Caller::Server(_) | Caller::Link(_) => 0,
        };
        let Some(settings) = self.context.access.settings()? else { return Ok(None) };
        let root = &settings.pass_root.0;
        let issuer = {
            let mut last = self.last_issuer.lock();
            last.take_if(|issuer| !issuer.has_root(root));
            last.get_or_insert_with(|| Arc::new(ChunkTokenIssuer::new(root))).clone()
        };
        let transport = match (settings.plain_data, settings.is_closed) {
            (true, _) => pb::Transport::Plain,
            (false, true) => pb::Transport::Tls,
            (false, false) => pb::Transport::Either,
        };
        Ok(Some(CallersChunkTokens { issuer, epoch: settings.pass_epoch, transport, user }))
    }

    /// Adds read tokens to these chunks. The caller must have the right to read them.
    pub(super) fn with_read_chunk_tokens(
        &self,
        mut chunks: Vec<pb::ChunkLocation>,
    ) -> Result<Vec<pb::ChunkLocation>> {
        if !chunks.is_empty()
            && let Some(passes) = self.callers_chunk_tokens()?
        {
            for chunk in &mut chunks {
                let version = ChunkVersion::from_raw(chunk.version);
                chunk.passes = passes.issue(Right::Read, chunk.handle, version, &chunk.replicas);
            }
        }
        Ok(chunks)
    }

    /// Issues read tokens for all replicas of a chunk. Only for administrators, who may read any chunk.
    pub(super) fn chunk_tokens_to_inspect(
        &self,
        chunk: &pb::CheckedChunk,
        version: ChunkVersion,
    ) -> Result<Vec<pb::Pass>> {
        let Some(passes) = self.callers_chunk_tokens()? else { return Ok(Vec::new()) };
        let servers: Vec<_> = chunk.replicas.iter().filter_map(|checked| checked.replica.clone()).collect();
        Ok(passes.issue(Right::Read, chunk.handle, version, &servers))
    }

    /// Issues a read token for a shard. The caller must be a chunkserver that is a member of the shard's chunk.
    pub(super) fn chunk_token_for_sibling(
        &self,
        shard: ShardHandle,
        holder: &pb::Replica,
    ) -> Result<Option<pb::Pass>> {
        let Some(mut passes) = self.callers_chunk_tokens()? else { return Ok(None) };
        // Chunkservers must show each other their certificates, even where clients may use plain connections.
        passes.transport = pb::Transport::Tls;
        Ok(passes
            .issue(Right::Read, shard.stored().raw(), ChunkVersion::NONE, std::slice::from_ref(holder))
            .pop())
    }

    /// Adds write tokens to a lease; the caller must have the right to write the file. If the caller may
    /// also read the file, the tokens allow that too, because clients also read from the servers of a
    /// lease.
    pub(super) fn with_write_chunk_tokens(&self, mut lease: pb::Lease, file: EntryId) -> Result<pb::Lease> {
        if let Some(passes) = self.callers_chunk_tokens()? {
            let may_read = permissions::check_file(&self.context.caller_view(), file, DataUse::Read).is_ok();
            let right = if may_read { Right::ReadAndWrite } else { Right::Write };
            lease.passes =
                passes.issue(right, lease.handle, ChunkVersion::from_raw(lease.version), &lease.replicas);
        }
        Ok(lease)
    }

    pub(super) fn with_draft_chunk_tokens(&self, mut drafts: Vec<pb::Draft>) -> Result<Vec<pb::Draft>> {
        if let Some(passes) = self.callers_chunk_tokens()? {
            for draft in &mut drafts {
                draft.passes =
                    passes.issue(Right::Draft, draft.handle, ChunkVersion::NONE.next(), &draft.servers);
                let servers: Vec<u64> = draft.servers.iter().map(|replica| replica.server).collect();
                draft.receipt =
                    passes.issuer.receipt(passes.user, ChunkHandle::from_raw(draft.handle), &servers);
            }
        }
        Ok(drafts)
    }

    /// Returns `handle` if `receipt`, which the masters issued with the draft, proves that the caller got this draft.
    /// Otherwise returns `NO_DRAFT`, so that the state refuses the command. Unlike an error, this lets a repeated
    /// request get its stored answer, even if a new root secret has made its receipt invalid.
    // Guard draft_of_another: handles can be guessed, and a user who published another's draft could read its data.
    pub(super) fn verified_handle_or_dummy(
        &self,
        handle: u64,
        servers: &[u64],
        receipt: &Bytes,
    ) -> Result<ChunkHandle> {
        let handle = ChunkHandle::from_raw(handle);
        let is_given =
            |passes: CallersChunkTokens| passes.issuer.is_receipt(receipt, passes.user, handle, servers);
        let is_allowed = servers.is_empty() || self.callers_chunk_tokens()?.is_none_or(is_given);
        Ok(if is_allowed { handle } else { NO_DRAFT })
    }

    pub(super) fn locate_reply(
        &self,
        (chunk_count, chunks): &ChunkPage,
        rev: u64,
    ) -> Result<pb::LocateReply> {
        let chunks = chunks.iter().map(|(index, chunk)| self.locate_chunk(*index, chunk)).collect();
        let chunks = self.with_read_chunk_tokens(chunks)?;
        let soft = &self.context.soft;
        let slow = soft.with(|cluster, _, _| cluster.slow_or_draining_servers().map(ServerId::raw).collect());
        Ok(pb::LocateReply { chunks, chunk_count: *chunk_count, rev, slow })
    }

    /// Where a chunk can be read.
    pub(super) fn locate_chunk(&self, index: ChunkIndex, chunk: &Chunk) -> pb::ChunkLocation {
        let salt = self.context.environment.random.bits64();
        let mut alive: Vec<(bool, u64, ServerId)> = self.context.soft.with(|cluster, _, now| {
            let alive = chunk.members.iter().copied().filter(|server| cluster.servers.is_alive(*server, now));
            let hash = |server: ServerId| plan::tie_break_hash(salt, server.raw());
            alive.map(|server| (cluster.is_slow_or_draining(server), hash(server), server)).collect()
        });
        // Slow and drained servers come last. Distances are not known, so readers are spread evenly over the
        // other servers.
        alive.sort();
        let wall = self.context.wall();
        let running = chunk.lease.as_ref().filter(|lease| lease.expires_at > wall);
        pb::ChunkLocation {
            index: index.raw(),
            handle: chunk.handle.raw(),
            version: chunk.confirmed.raw(),
            replicas: self.context.soft.describe_servers(alive.into_iter().map(|(_, _, server)| server)),
            goal: chunk.goal,
            primary: running.map(|lease| lease.primary.raw()).unwrap_or_default(),
            members: u32::try_from(chunk.members.len()).unwrap_or(u32::MAX),
            passes: Vec::new(),
            data_shards: chunk.coded().map(|coded| pb::DataShards {
                code: coded.code.raw(),
                length: coded.length,
                holders: coded
                    .code
                    .data_indexes()
                    .map(|index| coded.holder(index).map_or(0, ServerId::raw))
                    .collect(),
            }),
        }
    }
}

pub(crate) fn chunks_to_locate(view: &ReadView, request: &pb::LocateRequest) -> Result<ChunkPage, Rejected> {
    let (file, first) = (EntryId::from_raw(request.file), ChunkIndex::from_raw(request.first));
    read_chunk_page(view, file, first, request.count.clamp(1, LOCATE_MAX) as usize)
}

/// The number of chunks of a file, and at most `count` of them.
pub(crate) fn read_chunk_page(
    view: &ReadView,
    file: EntryId,
    first: ChunkIndex,
    count: usize,
) -> Result<(u32, Vec<(ChunkIndex, Chunk)>), Rejected> {
    let chunk_count = permissions::file_for(view, file, DataUse::Read)?.chunk_count;
    Ok((chunk_count, read::file_chunks(view, file, first, count)?))
}
