//! Appends without padding, like POSIX `O_APPEND`, for files that other programs read as plain bytes.
//!
//! Records are appended to the last chunk with data. If a record does not fit, the chunk is sealed and takes
//! no more appends. One client at a time then writes its record across the border to the next chunk. Later
//! appends go to that next chunk.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gfs_transport::outcome::mark_in_doubt;
use gfs_types::frame::Payload;
use gfs_types::id::{ChunkIndex, EntryId};
use gfs_types::pb::MutationKind;
use gfs_types::time::Moment;
use gfs_types::{Error, Result};

use crate::chunk::mutations::{PendingMutation, UnsyncedMutations};
use crate::file::open_file::OpenFile;
use crate::file::read::UNIT_BYTES;
use crate::file::record_append::AppendOutcome;
use crate::state::session::DataRequestIdGuard;
use crate::values::address::At;
use crate::values::changes::{Condition, New, RemoveOptions};
use crate::values::unfinished_names::unfinished_name;

/// How long a client may take to write across a chunk border before it gives up.
const CROSSING_MS_MAX: u64 = 10_000;
/// How long one client may hold a [`BorderLock`] before others may break it. Its holder has given up by then.
const TURN_MAX: Duration = Duration::from_millis(2 * CROSSING_MS_MAX);
/// How many times one append may start again because other clients have moved on to the next chunk, or have
/// truncated the file.
const ROUNDS_MAX: u32 = 64;

/// Data to append without padding. If [`File::append_repeatable`](crate::fs::File::append_repeatable) fails, call it
/// again with the same value: the data is stored once, however many attempts there were.
#[derive(Debug)]
pub struct Appending {
    data: Bytes,
    /// All attempts have the same request id.
    request: Option<Arc<DataRequestIdGuard>>,
    /// The chunk that may have the data, because an attempt there had no answer.
    tried: Option<ChunkIndex>,
    /// The offset at which the data may be, because a write across a chunk border had no answer.
    crossed: Option<u64>,
}

impl Appending {
    /// Data that no attempt has sent yet.
    pub fn new(data: Bytes) -> Self {
        Self { data, request: None, tried: None, crossed: None }
    }
    /// The data.
    pub fn data(&self) -> &Bytes {
        &self.data
    }
}

/// The right to write across a chunk border: a lock file in the cluster, which one client at a time can create.
struct BorderLock {
    at: At,
    id: EntryId,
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
            return Err(Error::bad_argument("the record is empty"));
        }
        if let Some(offset) = self.resume_border_write(append).await? {
            return Ok(offset);
        }
        let request = self.reuse_or_begin_request(append).await?;
        for _ in 0..ROUNDS_MAX {
            let index = match append.tried {
                Some(index) => index,
                None => self.last_chunk_with_data().await?,
            };
            match self.append_to_chunk(index, &request, append).await {
                Ok(Some(offset)) => return Ok(offset),
                Ok(None) => {}
                // Another client has truncated the file: look for its new end.
                Err(Error::NotFound { .. }) if index.raw() >= self.state.chunk_count() => {
                    append.tried = None;
                    self.state.forget_end();
                    continue;
                }
                Err(error) => return Err(error),
            }
            if let Some(offset) = self.try_append_across_border(index, append).await? {
                return Ok(offset);
            }
        }
        Err(Error::Busy { what: format!("the end of file {}, where other clients write,", self.id()) })
    }
    /// The request id for the attempts to append this data.
    async fn reuse_or_begin_request(&self, append: &mut Appending) -> Result<Arc<DataRequestIdGuard>> {
        if let Some(request) = &append.request {
            // Chunkservers forget the request ids of an expired session: a repeat could append the data twice.
            let open = self.core.sessions.check_open(request.id().client);
            if open.is_ok() || append.tried.is_some() {
                return open.map(|()| request.clone());
            }
        }
        let request = self.core.sessions.begin_data_request().await?;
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
            Err(sealed @ Error::Sealed { .. }) => {
                let outcome = self.ask_append_outcome(index, request.id(), &sealed).await;
                match outcome.inspect_err(|_| mark_in_doubt())? {
                    AppendOutcome::WrittenAt(offset) => {
                        Ok(Some(self.record_append_and_get_offset(&queue, offset, length)))
                    }
                    AppendOutcome::NotWritten => {
                        append.tried = None;
                        Ok(None)
                    }
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Writes a record across the border after chunk `index`, which is sealed. Returns `None` if other
    /// clients have already written to the next chunk.
    async fn try_append_across_border(
        &self,
        index: ChunkIndex,
        append: &mut Appending,
    ) -> Result<Option<u64>> {
        let crossing = async {
            let length = self.len().await?;
            if self.locate_offset(length.saturating_sub(1))?.0 != index {
                return Ok(None);
            }
            append.crossed = Some(length);
            self.write_at(length, append.data.clone()).await?;
            Ok(Some(length))
        };
        self.with_border_lock(crossing).await
    }
    /// Checks the outcome of an earlier, unanswered write across a chunk border, and completes it if it is partial.
    /// Returns its offset, or `None` if it did not happen.
    async fn resume_border_write(&self, append: &mut Appending) -> Result<Option<u64>> {
        let Some(offset) = append.crossed else { return Ok(None) };
        let data = append.data.clone();
        let size = append.data.len() as u64;
        let crossing = async {
            let length = self.len().await?;
            let present = if length > offset { self.read_at(offset, size).await? } else { Bytes::new() };
            if present == data {
                return Ok(Some(offset));
            }
            // Complete the write only if the file ends with a prefix of our data: other bytes there are another
            // client's.
            let is_ours = length >= offset && length - offset < size && data.starts_with(&present);
            if is_ours {
                self.write_at(offset, data).await?;
            }
            Ok(is_ours.then_some(offset))
        };
        let found = self.with_border_lock(crossing).await?;
        append.crossed = found;
        Ok(found)
    }
    /// Runs a call while no other client writes across a chunk border of this file.
    async fn with_border_lock<T: Send>(&self, crossing: impl Future<Output = Result<T>> + Send) -> Result<T> {
        let turn = self.take_border_lock().await?;
        // Boxed to keep the callers' futures small.
        let crossed = tokio::time::timeout(Duration::from_millis(CROSSING_MS_MAX), Box::pin(crossing)).await;
        let mine = RemoveOptions::new().forever().only_if(Condition::is(turn.id));
        if let Err(error) = self.core.remove(&turn.at, mine).await {
            tracing::debug!(path = %turn.at, %error, "can't remove the lock: appends wait until it expires");
        }
        crossed.unwrap_or_else(|_| {
            mark_in_doubt();
            let last = format!("can't write a record across a chunk border of file {}", self.id());
            Err(Error::DeadlineExceeded { waited_ms: CROSSING_MS_MAX, last })
        })
    }

    /// Creates the file's lock file. Waits while another client has it, and breaks the lock after [`TURN_MAX`].
    async fn take_border_lock(&self) -> Result<BorderLock> {
        let (name, group) = (unfinished_name(self.id().raw()), self.core.group);
        // Guard border_lock_in_volume: a volume takes no names in the root.
        let at = match group.is_root() {
            true => At::from(format!("/{name}")),
            false => At::from((group.top_directory(), name.as_str())),
        };
        let mut backoff = self.core.backoff();
        let mut holder: Option<(EntryId, Moment)> = None;
        loop {
            let taken = match self.core.make_entry(at.clone(), New::file()).await {
                Ok(made) => return Ok(BorderLock { at, id: made.id }),
                Err(taken @ Error::AlreadyExists { .. }) => taken,
                Err(error) => return Err(error),
            };
            let now = self.core.now();
            match self.core.attributes(&at).await {
                Ok(other) => {
                    let since = holder.filter(|(id, _)| *id == other.id).map_or(now, |(_, since)| since);
                    holder = Some((other.id, since));
                    if now.since(since) >= TURN_MAX {
                        let old = RemoveOptions::new().forever().only_if(Condition::is(other.id));
                        match self.core.remove(&at, old).await {
                            Ok(()) | Err(Error::NotFound { .. } | Error::Changed { .. }) => continue,
                            Err(error) => return Err(error),
                        }
                    }
                }
                Err(Error::NotFound { .. }) => continue,
                Err(error) => return Err(error),
            }
            backoff.pause(&taken).await?;
        }
    }
}
