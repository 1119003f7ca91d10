//! Finds chunks and their leases, and decides what to do when a mutation fails (GFS §3.1).

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use gfs_transport::leader::Master;
use gfs_types::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId, ServerId};
use gfs_types::time::Moment;
use gfs_types::{Error, Result, Retry, pb};

use crate::state::core::Core;
use crate::state::file_state::FileState;
use crate::state::location_cache::{Lease, Location};
use crate::state::session::acquire_within;
use crate::values::entry::{Chunk, Entry, ReadDetails, Server};

/// Number of chunks located with one request: the following ones will probably be needed too (GFS §2.4).
pub(super) const LOCATE_COUNT: u32 = 16;
/// Number of chunks of a hole that are added at the same time. The leader puts that many requests in order.
const ADDED_AT_A_TIME: usize = 8;
/// A hole is added in parts of this many chunks. After a request came out of order, the rest of a part is added one by one.
const HOLE_PART_CHUNKS: u32 = 256;
/// How many times one call may start again because another client has truncated the file.
pub(crate) const CUTS_MAX: u32 = 16;

/// The master's answer about the chunks of a file.
#[derive(Debug)]
pub(crate) struct LocatedChunks {
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) chunk_count: u32,
    pub(crate) details: ReadDetails,
}

impl Core {
    /// Asks the master for chunks from `first` on, and caches the answer.
    pub(crate) async fn locate_chunks(
        &self,
        file: &FileState,
        first: ChunkIndex,
        timeout: Duration,
    ) -> Result<LocatedChunks> {
        self.locate_page_of_chunks(file, first, LOCATE_COUNT, timeout).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn locate_page_of_chunks(
        &self,
        file: &FileState,
        first: ChunkIndex,
        count: u32,
        timeout: Duration,
    ) -> Result<LocatedChunks> {
        let mut reply = self.ask_for_locations(file.id, first, count, timeout).await?;
        file.update_chunk_count(reply.chunk_count, reply.rev);
        let details = ReadDetails::take_from(&mut reply.chunks);
        let chunks: Vec<Chunk> = reply.chunks.into_iter().map(Chunk::from).collect();
        for chunk in &chunks {
            let location = Location::new(chunk, &details);
            self.cache.cache_location_if_confirmed(file.id, chunk.index, location, self.now());
        }
        Ok(LocatedChunks { chunks, chunk_count: reply.chunk_count, details })
    }

    /// Caches no location, but notes the slow servers that the answer names.
    pub(super) async fn ask_for_locations(
        &self,
        file: EntryId,
        first: ChunkIndex,
        count: u32,
        timeout: Duration,
    ) -> Result<pb::LocateReply> {
        let freshness = self.masters.freshness(self.options.max_staleness);
        let request =
            pb::LocateRequest { file: file.raw(), first: first.raw(), count, freshness: Some(freshness) };
        let reply = self.masters.ask_master_with_freshness(freshness, timeout, rpc!(locate(request))).await?;
        self.masters.observe_rev(reply.rev);
        self.cache.avoid_slow(&reply.slow, self.now());
        Ok(reply)
    }

    /// The lease of a chunk: from the cache, else from the master. If the file ends before this chunk, adds
    /// the missing chunks, even if another client has removed them by truncating the file.
    pub(crate) async fn lease_or_regrow_file(
        &self,
        file: &FileState,
        index: ChunkIndex,
        timeout: Duration,
    ) -> Result<Arc<Lease>> {
        let began = self.now();
        let left = || timeout.saturating_sub(self.now().since(began));
        for _ in 0..CUTS_MAX {
            match self.lease_or_add_new_chunk(file, index, left()).await {
                // The file is shorter than expected: count its chunks, then add the missing ones.
                Err(Error::NotFound { .. } | Error::BadArgument { .. }) => {}
                found => return found,
            }
            self.refresh_chunk_count(file, left()).await?;
        }
        self.lease_or_add_new_chunk(file, index, left()).await
    }

    /// The lease of a chunk: from the cache, else from the master. Adds the chunk if the file never had it. Fails with
    /// [`Error::NotFound`] if the file is deleted, or another client's truncation has removed the chunk.
    pub(crate) async fn lease_or_add_new_chunk(
        &self,
        file: &FileState,
        index: ChunkIndex,
        timeout: Duration,
    ) -> Result<Arc<Lease>> {
        if let Some(lease) = self.cache.lease(file.id, index, self.now()) {
            self.cache.note_lease_use(file.id, &lease, self.now());
            return Ok(lease);
        }
        let turn = file.lease_locks.lock_for(index).lock_owned();
        let (_one_at_a_time, timeout) = acquire_within(&*self.environment.clock, turn, timeout).await?;
        if let Some(lease) = self.cache.lease(file.id, index, self.now()) {
            return Ok(lease);
        }
        match self.add_chunks(file, index, timeout).await? {
            Some(lease) => Ok(lease),
            None => self.find_lease(file, index, None, None, timeout).await,
        }
    }

    /// Adds the missing chunks of a file up to this index. Returns `None` if the chunk exists already.
    async fn add_chunks(
        &self,
        file: &FileState,
        index: ChunkIndex,
        timeout: Duration,
    ) -> Result<Option<Arc<Lease>>> {
        let seen = || file.chunk_count();
        if index.raw() < seen() {
            return Ok(None);
        }
        let (_one_at_a_time, timeout) =
            acquire_within(&*self.environment.clock, file.add_chunk_lock.lock(), timeout).await?;
        if index.raw() > seen() {
            // Other clients may have added the missing chunks, so count them first. Adding a chunk is
            // expensive: it also grants a lease, and copies a chunk that is shared with a snapshot.
            self.refresh_chunk_count(file, timeout).await?;
        }
        let mut part_end = 0;
        while index.raw() >= seen() {
            if seen() >= part_end && index.raw().saturating_sub(seen()) as usize > ADDED_AT_A_TIME {
                part_end = seen().saturating_add(HOLE_PART_CHUNKS).min(index.raw());
                self.try_add_chunks_together(file, part_end, index, timeout).await?;
                continue;
            }
            // If another client was faster, the master returns that client's chunk, maybe a later one (trap T10).
            if let Some(lease) = self.add_chunk(file, seen(), index, timeout).await?
                && lease.index == index
            {
                return Ok(Some(lease));
            }
        }
        Ok(None)
    }

    /// Adds chunks until the file has `count`, with overlapping grants. Stops early if a request has overtaken the one before
    /// it: an older leader refuses that at once, and a newer one after a short wait.
    #[gfs_transport::boxed]
    async fn try_add_chunks_together(
        &self,
        file: &FileState,
        count: u32,
        last: ChunkIndex,
        timeout: Duration,
    ) -> Result<()> {
        let adds =
            stream::iter(file.chunk_count()..count).map(|index| self.add_chunk(file, index, last, timeout));
        match adds.buffered(ADDED_AT_A_TIME).map_ok(drop).try_collect().await {
            Err(Error::BadArgument { .. }) => Ok(()),
            added => added,
        }
    }

    /// The number of chunks of a file. Also caches the locations from `first` on, if this user may read the file.
    pub(crate) async fn count_and_locate_chunks(&self, file: &FileState, first: ChunkIndex) -> Result<u32> {
        match self.locate_chunks(file, first, self.timeout()).await {
            Err(Error::Denied { .. }) => {
                self.refresh_chunk_count(file, self.timeout()).await?;
                Ok(file.chunk_count())
            }
            located => Ok(located?.chunk_count),
        }
    }

    /// Asks how many chunks the file has now.
    #[gfs_transport::boxed]
    pub(crate) async fn refresh_chunk_count(&self, file: &FileState, timeout: Duration) -> Result<()> {
        let id = file.id.raw();
        let ask = rpc!(stat(pb::StatRequest { id, ..Default::default() }));
        let reply = self.masters.ask_leader(timeout, ask).await?;
        self.masters.observe_rev(reply.rev);
        file.update_chunk_count(Entry::parse(reply.entry)?.chunk_count, reply.rev);
        Ok(())
    }

    /// Drops a failed lease and asks the master for a new one, naming the server that failed.
    pub(crate) async fn replace_failed_lease(
        &self,
        file: &FileState,
        failed: &Lease,
        server: Option<ServerId>,
        timeout: Duration,
    ) -> Result<Arc<Lease>> {
        self.cache.drop_lease(file.id, failed);
        let turn = file.lease_locks.lock_for(failed.index).lock_owned();
        let (_one_at_a_time, timeout) = acquire_within(&*self.environment.clock, turn, timeout).await?;
        if let Some(lease) = self.cache.lease(file.id, failed.index, self.now()) {
            return Ok(lease);
        }
        self.find_lease(file, failed.index, Some(failed), server, timeout).await
    }

    /// Asks the master for the lease of a chunk. The master may have to make a new grant. `failed` is the
    /// last lease, if a mutation has failed under it.
    #[gfs_transport::boxed]
    async fn find_lease(
        &self,
        file: &FileState,
        index: ChunkIndex,
        failed: Option<&Lease>,
        failed_server: Option<ServerId>,
        timeout: Duration,
    ) -> Result<Arc<Lease>> {
        let mut request =
            pb::FindLeaseRequest { file: file.id.raw(), index: index.raw(), ..Default::default() };
        if let Some(failed) = failed {
            request.handle = failed.handle.raw();
            request.failed_version = failed.version.raw();
            request.failed_server = failed_server.map_or(0, ServerId::raw);
        }
        let ask = |mut master: Master| {
            let asked_at = self.now();
            async move { master.find_lease(request).await.map(|response| response.map(|reply| (reply, asked_at))) }
        };
        let (reply, asked_at) = self.masters.ask_leader(timeout, ask).await?;
        self.masters.observe_rev(reply.rev);
        self.cache_lease(file, index, reply.lease, asked_at)?
            .ok_or_else(|| Error::internal("a master's answer lacks the requested lease"))
    }

    /// Adds the chunk at index `count`, on the way to `last`. Returns `None` if the chunk exists already and has no lease now.
    #[gfs_transport::boxed]
    async fn add_chunk(
        &self,
        file: &FileState,
        count: u32,
        last: ChunkIndex,
        timeout: Duration,
    ) -> Result<Option<Arc<Lease>>> {
        let id = file.id.raw();
        let add = |mut master: Master, request| {
            let message = pb::AddChunkRequest {
                request: Some(request),
                file: id,
                expected_count: count,
                last_index: last.raw(),
            };
            let asked_at = self.now();
            async move { master.add_chunk(message).await.map(|response| response.map(|reply| (reply, asked_at))) }
        };
        let (reply, asked_at) = self.masters.sessions.change_once(timeout, add).await?;
        self.masters.observe_rev(reply.rev);
        if reply.index < count {
            return Err(Error::internal("a master added a chunk in the middle of a file"));
        }
        self.cache_lease(file, ChunkIndex::from_raw(reply.index), reply.lease, asked_at)
    }

    fn cache_lease(
        &self,
        file: &FileState,
        index: ChunkIndex,
        lease: Option<pb::Lease>,
        asked_at: Moment,
    ) -> Result<Option<Arc<Lease>>> {
        file.raise_chunk_count_to_include(index);
        let Some(lease) = lease else { return Ok(None) };
        let Some(lease) = Lease::parse(index, lease, asked_at)?.map(Arc::new) else { return Ok(None) };
        self.cache.put_lease_and_location(file.id, &lease, self.now());
        self.cache.note_lease_use(file.id, &lease, self.now());
        Ok(Some(lease))
    }
}

impl Lease {
    /// Parses the answer to a request that was sent at `asked_at`; `None` if there is no lease.
    pub(crate) fn parse(index: ChunkIndex, lease: pb::Lease, asked_at: Moment) -> Result<Option<Self>> {
        if lease.primary == 0 {
            return Ok(None);
        }
        let replicas: Vec<Server> = lease.replicas.into_iter().map(Server::from).collect();
        let primary = replicas
            .iter()
            .find(|replica| replica.id.raw() == lease.primary)
            .map(Server::to_peer)
            .ok_or_else(|| {
                Error::internal(
                    "a master's answer is inconsistent: the server that it named as a chunk's primary holds no replica of that chunk",
                )
            })?;
        let handle = ChunkHandle::from_raw(lease.handle);
        let version = ChunkVersion::from_raw(lease.version);
        let ends = asked_at.plus(Duration::from_millis(lease.remaining_ms));
        let (decisions, passes) = (lease.decisions, lease.passes.into());
        Ok(Some(Self { index, handle, version, primary, replicas, ends, decisions, passes }))
    }
}

impl Location {
    pub(crate) fn new(chunk: &Chunk, details: &ReadDetails) -> Self {
        let lacks_some = chunk.replicas.len() < chunk.members as usize;
        let Chunk { handle, version, .. } = *chunk;
        Self {
            handle,
            version,
            replicas: chunk.replicas.clone(),
            lacks_some,
            passes: details.tokens_of(handle),
            data_shards: details.data_shards.get(&handle).cloned(),
        }
    }
}

/// What to do after a mutation has failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RetryStep {
    /// Give up: a repeat would fail, too.
    Fail,
    /// Push the data again, then repeat the mutation.
    PushAgain,
    /// Repeat the mutation under the same lease after a pause.
    Wait,
    /// Ask the master for a new lease, name the server that failed, then repeat the mutation.
    NewLease(Option<ServerId>),
    /// The chunk is sealed: go to the next one.
    NextChunk,
}

/// Decides what to do after an error of a mutation sent to `primary`.
#[expect(clippy::wildcard_enum_match_arm, reason = "Error::retry decides; these are the exceptions")]
pub(crate) fn retry_step_after(error: &Error, primary: ServerId) -> RetryStep {
    match error {
        Error::MemberFailed { server, .. } => RetryStep::NewLease(Some(*server)),
        // No answer: the primary itself is the suspect.
        Error::Unavailable { .. } => RetryStep::NewLease(Some(primary)),
        // The disk will stay full: the master has to choose other members.
        Error::DiskFull { server } => RetryStep::NewLease(Some(*server)),
        Error::Busy { .. } => RetryStep::Wait,
        // The address now belongs to a server of another cluster: ask the master again.
        Error::WrongCluster { .. } => RetryStep::NewLease(None),
        other => match other.retry() {
            Retry::Never => RetryStep::Fail,
            Retry::PushAgain => RetryStep::PushAgain,
            Retry::NextChunk => RetryStep::NextChunk,
            Retry::Refresh | Retry::OtherReplica | Retry::OtherMaster | Retry::Later => {
                RetryStep::NewLease(None)
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use gfs_types::id::DataId;

    use super::*;

    #[test]
    fn mutation_errors_decide_the_next_step() {
        let (primary, member) = (ServerId::from_raw(1), ServerId::from_raw(2));
        let handle = ChunkHandle::from_raw(5);
        let version = ChunkVersion::from_raw(6);
        for (error, step) in [
            (Error::unavailable("x"), RetryStep::NewLease(Some(primary))),
            (Error::MemberFailed { handle, server: member }, RetryStep::NewLease(Some(member))),
            (Error::DiskFull { server: member }, RetryStep::NewLease(Some(member))),
            (Error::NotPrimary { handle, version }, RetryStep::NewLease(None)),
            (Error::PassRefused { handle }, RetryStep::NewLease(None)),
            (
                Error::VersionMismatch { handle, asked: version, here: version.next() },
                RetryStep::NewLease(None),
            ),
            (Error::NotValidated { handle, damaged: false }, RetryStep::NewLease(None)),
            (Error::DataUnknown { data: DataId::from_bytes([0; 16]) }, RetryStep::PushAgain),
            (Error::Busy { what: "buffer".into() }, RetryStep::Wait),
            (Error::Sealed { handle }, RetryStep::NextChunk),
            (Error::WrongCluster { ours: "a".into(), theirs: "b".into() }, RetryStep::NewLease(None)),
            (Error::bad_argument("x"), RetryStep::Fail),
        ] {
            assert_eq!(retry_step_after(&error, primary), step, "{error}");
        }
    }
}
