//! Appends without padding, like POSIX `O_APPEND`, for files that other programs read as plain bytes.
//!
//! Records are appended to the last chunk with data. If a record does not fit, the chunk is sealed, and the leader appends the
//! record across the border (docs/develop/protocol.md, Appends without padding). Later appends go to the next chunk.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use gfs_transport::outcome::mark_in_doubt;
use gfs_transport::retry::Backoff;
use gfs_types::frame::Payload;
use gfs_types::id::{ChunkIndex, ClientId, DataId, RequestId};
use gfs_types::pb::MutationKind;
use gfs_types::{Error, Result, pb};

use crate::chunk::leases::CUTS_MAX;
use crate::chunk::mutations::{ATTEMPT_TIMEOUT, PendingMutation, UnsyncedMutations};
use crate::file::open_file::OpenFile;
use crate::file::read::UNIT_BYTES;
use crate::file::record_append::AppendOutcome;
use crate::file::write::sync_chunk;
use crate::state::file_state::FileEnd;
use crate::state::session::DataRequestIdGuard;

/// How many times one append may start again because other clients have moved on to the next chunk, or have
/// truncated the file.
const ROUNDS_MAX: u32 = 256;
/// After this time, the client that has sealed a chunk counts as gone.
const SEALING_APPEND_WAIT: Duration = Duration::from_secs(2);

/// Data to append without padding. If [`File::append_repeatable`](crate::fs::File::append_repeatable) fails, call it
/// again with the same value: the data is stored once, however many attempts there were.
#[derive(Debug)]
pub struct Appending {
    pub(super) data: Bytes,
    /// All attempts have the same request id.
    request: Option<Arc<DataRequestIdGuard>>,
    /// The chunk that may have the data, because an attempt there had no answer.
    tried: Option<ChunkIndex>,
    /// The offset at which the data may be, because a write under the lock of earlier releases had no answer.
    pub(super) written_under_lock: Option<u64>,
}

impl Appending {
    /// Data that no attempt has sent yet.
    pub fn new(data: Bytes) -> Self {
        Self { data, request: None, tried: None, written_under_lock: None }
    }
    /// The data.
    pub fn data(&self) -> &Bytes {
        &self.data
    }
    /// Whether an attempt got no answer, so that the file may have the data.
    pub fn may_be_stored(&self) -> bool {
        self.tried.is_some() || self.written_under_lock.is_some()
    }
    /// The attempt that got no answer, for [`File::resume_append`](crate::fs::File::resume_append) in a later process. Keep this
    /// value until the process ends: without it, the client may close the session.
    pub fn unanswered_attempt(&self) -> Option<AppendAttempt> {
        let request = self.request.as_ref().filter(|_| self.written_under_lock.is_none())?.id();
        Some(AppendAttempt {
            session: request.client.raw(),
            sequence: request.sequence,
            chunk: self.tried?.raw(),
        })
    }
}

/// Names an append that got no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendAttempt {
    /// The session of the request.
    pub session: u64,
    /// The number of the request in that session.
    pub sequence: u64,
    /// The index of the chunk to which it was sent.
    pub chunk: u32,
}

impl OpenFile {
    /// Maximum number of bytes of one append: a quarter of a chunk, at most 1 MiB.
    pub(crate) fn appended_bytes_max(&self) -> usize {
        self.core.chunk_bytes.record_bytes_max().min(UNIT_BYTES) as usize
    }

    /// Appends data in one piece and returns its offset. After an error, the call can be repeated with the same value.
    #[gfs_transport::boxed]
    pub(crate) async fn try_append(&self, append: &mut Appending) -> Result<u64> {
        let size = append.data.len() as u64;
        let limit = self.appended_bytes_max() as u64;
        if size > limit {
            return Err(Error::TooLarge { what: "record".into(), size, limit });
        }
        if append.data.is_empty() {
            return Err(Error::bad_argument("can't append an empty record"));
        }
        if let Some(offset) = self.resume_border_write(append).await? {
            return Ok(offset);
        }
        let request = self.reuse_or_begin_request(append).await?;
        let (mut backoff, mut cuts) = (self.core.backoff(), 0);
        for _ in 0..ROUNDS_MAX {
            let index = match append.tried {
                Some(index) => index,
                None => self.last_chunk_with_data().await?,
            };
            match self.append_in_or_after(index, &request, append).await {
                Ok(Some(offset)) => return Ok(offset),
                Ok(None) if append.tried.is_some() => backoff.pause(&self.end_is_busy()).await?,
                Ok(None) => {}
                // Another client has truncated the file, or has removed an empty chunk: look for the end again.
                Err(Error::NotFound { .. } | Error::BadArgument { .. }) if cuts < CUTS_MAX => {
                    cuts += 1;
                    self.core.refresh_chunk_count(&self.state, self.core.timeout()).await?;
                    append.tried = append.tried.filter(|tried| tried.raw() < self.state.chunk_count());
                    self.state.forget_end();
                }
                Err(error) => return Err(error),
            }
        }
        Err(self.end_is_busy())
    }

    /// Repeats another process's append under its request id.
    #[gfs_transport::boxed]
    pub(crate) async fn resume_append(&self, data: Bytes, attempt: AppendAttempt) -> Result<u64> {
        let request = RequestId { client: ClientId::from_raw(attempt.session), sequence: attempt.sequence };
        let request = Some(self.core.masters.sessions.inherit_data_request(request).await?);
        let tried = Some(ChunkIndex::from_raw(attempt.chunk));
        self.try_append(&mut Appending { data, request, tried, written_under_lock: None }).await
    }

    /// A read doesn't wait for an append that a primary has ordered, but a sync is committed after it.
    #[gfs_transport::boxed]
    pub(crate) async fn wait_for_appends_from(&self, offset: u64) -> Result<()> {
        self.core.refresh_chunk_count(&self.state, self.core.timeout()).await?;
        for index in self.locate_offset(offset)?.0.raw()..self.state.chunk_count() {
            sync_chunk(&self.core, &self.state, &mut UnsyncedMutations::new(ChunkIndex::from_raw(index)))
                .await?;
        }
        Ok(())
    }

    fn end_is_busy(&self) -> Error {
        Error::Busy {
            what: format!("other clients keep writing at the end of file {}, so the file", self.id()),
        }
    }

    /// One attempt. `None` if the end of the file is elsewhere by now.
    async fn append_in_or_after(
        &self,
        index: ChunkIndex,
        request: &Arc<DataRequestIdGuard>,
        append: &mut Appending,
    ) -> Result<Option<u64>> {
        let was_tried = append.tried.is_some();
        let start = self.core.chunk_bytes.start_of(index).raw();
        // An attempt at a border has added this chunk, perhaps just after a truncation.
        if was_tried && start > 0 && self.len().await? < start {
            append.tried = None;
            self.state.forget_end();
            return Ok(None);
        }
        if let Some(offset) = self.append_to_chunk(index, request, append).await? {
            return Ok(Some(offset));
        }
        let length = self.len().await?;
        let border = start + u64::from(self.core.chunk_bytes.raw());
        // Guard crossing_not_asked_again: the new bytes may be those of an earlier attempt, which has succeeded just now.
        if was_tried && length >= border {
            self.core.cache.purge(self.id());
            if let Some(offset) = self.append_to_chunk(index, request, append).await? {
                return Ok(Some(offset));
            }
        }
        if !(start..=border).contains(&length) {
            append.tried = None;
            self.state.forget_end();
            return Ok(None);
        }
        let would_fit = length + append.data.len() as u64 <= border;
        if would_fit && !was_tried && self.wait_for_sealing_append(length, border).await? {
            self.state.forget_end();
            return Ok(None);
        }
        match self.try_append_across(length, request.id(), append).await {
            Err(Error::NotUpgraded { .. }) if !was_tried => self.try_append_under_lock(length, append).await,
            // Ask the chunk once more before the attempt counts as failed.
            Err(Error::NotUpgraded { .. }) => match self.append_to_chunk(index, request, append).await? {
                Some(offset) => Ok(Some(offset)),
                None => {
                    append.tried = None;
                    self.try_append_under_lock(length, append).await
                }
            },
            crossed => Ok(crossed?.then_some(length)),
        }
    }

    /// Lets the larger append that has sealed the chunk go first. It could otherwise be overtaken again and again, and a mount of an
    /// earlier release counts on the seal until it has its lock. Returns whether the file's length has changed.
    async fn wait_for_sealing_append(&self, length: u64, border: u64) -> Result<bool> {
        if border - length >= self.appended_bytes_max() as u64 {
            return Ok(false);
        }
        let mut backoff = Backoff::new(&self.core.environment, SEALING_APPEND_WAIT);
        while backoff.pause(&self.end_is_busy()).await.is_ok() {
            if self.len().await? != length {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The request id for the attempts to append this data.
    async fn reuse_or_begin_request(&self, append: &mut Appending) -> Result<Arc<DataRequestIdGuard>> {
        if let Some(request) = &append.request {
            // Chunkservers forget the request ids of an expired session: a repeat could append the data twice.
            let open = self.core.masters.sessions.check_open(request.id().client);
            if open.is_ok() || append.tried.is_some() {
                return open.map(|()| request.clone());
            }
        }
        let request = self.core.masters.sessions.begin_data_request().await?;
        append.request = Some(request.clone());
        Ok(request)
    }

    /// The chunk with the last byte of the file; the first chunk if the file is empty.
    async fn last_chunk_with_data(&self) -> Result<ChunkIndex> {
        let end = self.state.known_end();
        if end.length > 0 && self.core.cache.lease(self.id(), end.index, self.core.now()).is_some() {
            // If the file has a later chunk, this one is sealed, and its primary refuses the append.
            return Ok(end.index);
        }
        let length = self.len().await?;
        Ok(self.locate_offset(length.saturating_sub(1))?.0)
    }

    /// Appends to a chunk; `None` if it is sealed.
    async fn append_to_chunk(
        &self,
        index: ChunkIndex,
        request: &Arc<DataRequestIdGuard>,
        append: &mut Appending,
    ) -> Result<Option<u64>> {
        let length = append.data.len() as u64;
        let payload = Payload::new(0, append.data.clone());
        let durability = self.core.options.durability;
        let unit = PendingMutation::new(request.clone(), MutationKind::Append, payload, durability.into());
        let mut queue = UnsyncedMutations::new(index);
        // Set before the attempt, because the caller may drop this call and repeat it.
        let tried_before = append.tried.replace(index);
        let committed = queue.commit(&self.core, &self.state, unit).await;
        if committed.is_ok() || !queue.was_sent() {
            append.tried = tried_before;
        }
        match committed {
            Ok(reply) => {
                self.state.add_write(index, queue.grant().handle, reply.committed_length);
                Ok(Some(self.record_append_and_get_offset(&queue, reply.offset, length)))
            }
            // An earlier attempt may have written the record.
            Err(Error::Sealed { .. }) => {
                let outcome = self.ask_append_outcome(index, request.id()).await;
                match outcome.inspect_err(|_| mark_in_doubt())? {
                    AppendOutcome::WrittenAt(offset) => {
                        Ok(Some(self.record_append_and_get_offset(&queue, offset, length)))
                    }
                    AppendOutcome::NotWritten | AppendOutcome::Reopened => {
                        append.tried = tried_before;
                        Ok(None)
                    }
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Lets the leader append the data at `offset`, in one step for all readers. False if the file may not end there any more; the
    /// chunk of `offset` then tells whether an attempt has succeeded.
    #[gfs_transport::boxed]
    async fn try_append_across(
        &self,
        offset: u64,
        request: RequestId,
        append: &mut Appending,
    ) -> Result<bool> {
        let (index, within) = self.locate_offset(offset)?;
        let mut tail = append.data.clone();
        let head = tail.split_to(tail.len().min((self.core.chunk_bytes.raw() - within) as usize));
        let mut parts = vec![self.push_to_members(index, head).await?];
        if !tail.is_empty() {
            parts.push(self.push_to_members(index.next(), tail).await?);
        }
        let message = pb::AppendAcrossRequest {
            request: None,
            file: self.id().raw(),
            offset,
            append: Some(request.into()),
            parts,
        };
        let call = change_rpc!(files.append_across(message));
        self.core.masters.sessions.mark_for_write()?;
        // Set before the attempt, because the caller may drop this call and repeat it.
        let tried_before = append.tried.replace(index);
        let crossed = self.core.masters.change_upgraded(self.core.timeout(), call).await;
        if matches!(crossed, Err(Error::NotUpgraded { .. })) {
            append.tried = tried_before;
        }
        self.core.cache.purge(self.id());
        let reply = match crossed {
            Err(Error::Changed { .. }) => return Ok(false),
            reply => reply?,
        };
        let rev = reply.rev;
        self.state.forget_end();
        self.state.update_chunk_count(self.core.masters.attributes_from_reply(reply)?.chunk_count, rev);
        let length = offset + append.data.len() as u64;
        self.state.update_end(FileEnd {
            length,
            index: self.locate_offset(length - 1)?.0,
            ..FileEnd::default()
        });
        Ok(true)
    }

    /// Sends data to each member of a chunk, so that they need not reach each other. The leader leaves out those that lack it.
    async fn push_to_members(&self, index: ChunkIndex, data: Bytes) -> Result<pb::PushedPart> {
        let lease = self.core.lease_or_add_new_chunk(&self.state, index, self.core.timeout()).await?;
        let id = DataId::from_bytes(self.core.environment.random.bits128());
        let (links, payload) = (&self.core.links.showing(&lease.passes), &Payload::new(0, data));
        let handle = lease.handle;
        let members = lease.replicas.iter().map(|member| async move {
            if let Err(error) = links.push(&[member.to_peer()], handle, id, payload, ATTEMPT_TIMEOUT).await {
                tracing::debug!(%handle, server = %member.id, %error, "can't push an append");
            }
        });
        join_all(members).await;
        Ok(pb::PushedPart {
            handle: handle.raw(),
            data_id: id.bytes().to_vec().into(),
            length: payload.length(),
        })
    }
}
