//! Record append: the record is written whole, exactly once, at an offset that the system chooses (GFS §3.3).
//!
//! Small records that wait for the same file are joined into one append (docs/develop/decisions/0071).

use std::sync::Arc;

use bytes::Bytes;
use gfs_transport::outcome::mark_in_doubt;
use gfs_transport::trace;
use gfs_types::frame::Payload;
use gfs_types::id::{ChunkIndex, RequestId};
use gfs_types::pb::MutationKind;
use gfs_types::{Error, Result};

use crate::chunk::leases::CUTS_MAX;
use crate::chunk::mutations::{DataPath, INLINE_BYTES_MAX, PendingMutation, UnsyncedMutations};
use crate::file::open_file::OpenFile;
use crate::state::call_batching::{Group, Grouped, answer_callers};
use crate::state::location_cache::Lease;
use crate::state::session::acquire_within;
use crate::values::client_options::Durability;

/// Records are joined up to this size. Beyond it, one more round hardly counts.
const JOINED_BYTES_MAX: u32 = 512 << 10;
/// A chunk holds at least this many groups. If a group doesn't fit, the rest of the chunk becomes padding.
const GROUPS_PER_CHUNK_MIN: u32 = 16;

/// Whether a record was written before its chunk was sealed.
pub(crate) enum AppendOutcome {
    /// The record was written, at this offset.
    WrittenAt(u32),
    /// The record was not written, and never will be.
    NotWritten,
    /// The record is not there, and the chunk is gone, or a copy that takes appends has replaced it.
    Reopened,
}

impl OpenFile {
    /// Appends one record whole and exactly once, at an offset that the system chooses (GFS §3.3). Returns
    /// this offset. The record may be at most a quarter of a chunk long. Several clients may append at the
    /// same time. Don't mix appends with writes past the end of one file.
    pub(crate) async fn append(&self, record: Bytes) -> Result<u64> {
        self.append_via(record, DataPath::Chain).await
    }

    /// Like [`Self::append`]. If the record is sent alone, `path` says how its bytes reach the replicas.
    #[gfs_transport::boxed]
    pub(crate) async fn append_via(&self, record: Bytes, path: DataPath) -> Result<u64> {
        let limit = self.core.chunk_bytes.record_bytes_max();
        if record.len() > limit as usize {
            let size = record.len() as u64;
            return Err(Error::TooLarge { what: "record".into(), size, limit: limit.into() });
        }
        if record.is_empty() {
            return Err(Error::bad_argument("can't append an empty record"));
        }
        match self.append_in_group(&record).await {
            Grouped::Answered(offset) => offset,
            Grouped::Alone(_turn) => self.send_append(record, path).await,
        }
    }

    /// Up to which size records are joined into one append.
    pub(crate) fn joined_bytes_max(&self) -> usize {
        JOINED_BYTES_MAX.min(self.core.chunk_bytes.raw() / GROUPS_PER_CHUNK_MIN) as usize
    }

    /// Appends a record together with others, if others wait.
    async fn append_in_group(&self, record: &Bytes) -> Grouped<u64> {
        // A group goes on if one caller gives up, so it could write after that caller has released its lock.
        if record.len() > INLINE_BYTES_MAX as usize || self.core.masters.sessions.has_locks() {
            return Grouped::Alone(None);
        }
        let file = self.clone();
        let send = async move |Group { requests: records, callers, turn, .. }: Group<Bytes, _>| {
            let groups = &file.state.append_groups;
            let appended = async {
                let mut next = file.send_append(records.concat().into(), DataPath::Primary).await?;
                groups.expect_calls(records.len());
                let offsets = records.iter().map(|record| {
                    let offset = next;
                    next += record.len() as u64;
                    Some(Ok(offset))
                });
                Ok(offsets.collect())
            };
            answer_callers(callers, appended).await;
            groups.end_turn_after_expected_calls(turn).await;
        };
        trace::with_timing(|timing| timing.begin_trail(&self.core.masters.span_store));
        let joined = self.state.append_groups.join_up_to(self.joined_bytes_max(), record, record.len(), send);
        joined.outcome_of_change().await
    }

    /// Appends bytes under one request id, and returns their offset.
    #[gfs_transport::boxed]
    async fn send_append(&self, record: Bytes, path: DataPath) -> Result<u64> {
        let length = u64::from(u32::try_from(record.len()).unwrap_or(u32::MAX));
        let payload = Payload::new(0, record);
        let durability = self.core.options.durability;
        let request = self.core.masters.sessions.begin_data_request().await?;
        let mut index = self.chunk_to_try_first().await?;
        let mut cuts = 0;
        loop {
            let mut queue = UnsyncedMutations::new(index);
            let mut unit = PendingMutation::new(
                request.clone(),
                MutationKind::Append,
                payload.clone(),
                durability.into(),
            );
            unit.path = path;
            match queue.commit(&self.core, &self.state, unit).await {
                Ok(reply) => {
                    self.state.add_write(index, queue.grant().handle, reply.committed_length);
                    return Ok(self.record_append_and_get_offset(&queue, reply.offset, length));
                }
                Err(Error::Sealed { .. }) => {}
                Err(Error::NotFound { .. }) if cuts < CUTS_MAX => {
                    // Another client has truncated the file, or has removed an empty chunk. If an earlier attempt had written
                    // the record, it was cut off too: append it at the new end.
                    cuts += 1;
                    self.core.refresh_chunk_count(&self.state, self.core.timeout()).await?;
                    index = self.chunk_to_try_first().await?;
                    continue;
                }
                Err(error) => return Err(error),
            }
            // Guard next_without_asking: an earlier attempt may have written the record into this chunk, so
            // ask its primary before trying the next chunk.
            let outcome = self.ask_append_outcome(index, request.id()).await;
            match outcome.inspect_err(|_| mark_in_doubt())? {
                AppendOutcome::WrittenAt(offset) => {
                    return Ok(self.record_append_and_get_offset(&queue, offset, length));
                }
                AppendOutcome::NotWritten => index = self.find_or_add_chunk_after(index).await?,
                AppendOutcome::Reopened if cuts < CUTS_MAX => {
                    cuts += 1;
                    index = index.min(ChunkIndex::from_raw(self.state.chunk_count().saturating_sub(1)));
                }
                AppendOutcome::Reopened => {
                    return Err(Error::Busy {
                        what: format!(
                            "other clients keep truncating file {} during this append, so the file",
                            self.id()
                        ),
                    });
                }
            }
        }
    }

    /// Notes the new end of the file after an append, and returns the offset of the record.
    pub(crate) fn record_append_and_get_offset(
        &self,
        queue: &UnsyncedMutations,
        within: u32,
        length: u64,
    ) -> u64 {
        let offset = self.core.chunk_bytes.start_of(queue.index).raw() + u64::from(within);
        self.state.update_end(queue.file_end_at(offset + length));
        if self.core.options.durability == Durability::Replicated {
            self.state.unsynced.lock().add_write(queue.index, queue.grant());
        }
        offset
    }

    /// The chunk to try first: the last known chunk if this client has its lease, else the master's last chunk.
    async fn chunk_to_try_first(&self) -> Result<ChunkIndex> {
        let seen = self.state.chunk_count();
        let last = ChunkIndex::from_raw(seen.saturating_sub(1));
        if self.core.cache.lease(self.state.id, last, self.core.now()).is_some() {
            // If the file has a newer chunk, this one is sealed, and its primary refuses the append.
            return Ok(last);
        }
        let count = self.core.count_and_locate_chunks(&self.state, last).await?;
        Ok(ChunkIndex::from_raw(count.saturating_sub(1)))
    }

    /// The chunk in which an append is tried after a sealed one: the last of the file, or a new one.
    ///
    /// When many appenders reach the end of a chunk, one of them asks the master and adds the next chunk if
    /// there is none. The others wait and then find it locally.
    async fn find_or_add_chunk_after(&self, sealed: ChunkIndex) -> Result<ChunkIndex> {
        let next = sealed.next();
        let first = self.state.next_chunk_lock.try_lock();
        if first.is_err() {
            let turn = self.state.next_chunk_lock.lock();
            drop(acquire_within(&*self.core.environment.clock, turn, self.core.timeout()).await?);
        }
        // The appender that held the lock has usually added the next chunk. If it failed, ask the master below.
        let seen = self.state.chunk_count();
        if seen > next.raw() {
            // This chunk may be sealed too: then its primary refuses the append.
            return Ok(ChunkIndex::from_raw(seen - 1));
        }
        let count = self.core.count_and_locate_chunks(&self.state, next).await?;
        let last = ChunkIndex::from_raw(count.saturating_sub(1)).max(next);
        self.core.lease_or_regrow_file(&self.state, last, self.core.timeout()).await?;
        Ok(last)
    }

    /// Asks the primary of a sealed chunk whether an earlier attempt has written a record there.
    #[gfs_transport::boxed]
    pub(crate) async fn ask_append_outcome(
        &self,
        index: ChunkIndex,
        request: RequestId,
    ) -> Result<AppendOutcome> {
        let mut backoff = self.core.backoff();
        let mut failed: Option<Arc<Lease>> = None;
        loop {
            // Stop if the session may have expired: chunkservers then forget its request ids, and could wrongly
            // answer "not written".
            self.core.masters.sessions.check_open(request.client)?;
            let timeout = backoff.remaining();
            let lease = match &failed {
                None => self.core.lease_or_add_new_chunk(&self.state, index, timeout).await,
                Some(lease) => self.core.replace_failed_lease(&self.state, lease, None, timeout).await,
            };
            if matches!(lease, Err(Error::NotFound { .. }))
                && self.core.refresh_chunk_count(&self.state, timeout).await.is_ok()
                && index.raw() >= self.state.chunk_count()
            {
                return Ok(AppendOutcome::Reopened);
            }
            // Until the primary answers, the outcome of earlier attempts is unknown.
            let lease = lease.map_err(|error| backoff.deadline_error(&error))?;
            let links = self.core.links.showing(&lease.passes);
            let asked = links.ask_outcome(&lease.primary, lease.handle, lease.version, request, timeout);
            match asked.await {
                Ok(outcome) => match outcome.offset {
                    Some(offset) => return Ok(AppendOutcome::WrittenAt(offset)),
                    None if outcome.sealed => return Ok(AppendOutcome::NotWritten),
                    None => return Ok(AppendOutcome::Reopened),
                },
                Err(error) => {
                    backoff.pause(&error).await?;
                    failed = Some(lease);
                }
            }
        }
    }
}
