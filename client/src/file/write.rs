//! Writes: data is pushed along the chain of replicas, then the primary orders the writes (GFS §3.1, §3.2).

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use gfs_transport::outcome::{Watch, inherit_watch, mark_in_doubt};
use gfs_types::frame::Payload;
use gfs_types::id::{ChunkIndex, DataId};
use gfs_types::pb::{self, MutationKind};
use gfs_types::time::Moment;
use gfs_types::{Error, Result};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::PollSemaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::chunk::mutations::{ATTEMPT_TIMEOUT, PendingMutation, UnsyncedMutations, push_ahead};
use crate::file::open_file::OpenFile;
use crate::file::read::UNIT_BYTES;
use crate::state::core::Core;
use crate::state::file_state::FileState;
use crate::state::write_budget::{Account, MemoryRequest, Reservation};
use crate::values::client_options::Durability;

/// A stream syncs at this many unsynced bytes. Until then its [`UnsyncedMutations`] keeps them in memory.
const UNSYNCED_BYTES_MAX: u64 = 32 << 20;
/// Memory that is reserved for a read from a source while there are many writers: the capacity of a pipe.
const SOURCE_READ_BYTES: usize = 64 << 10;

impl OpenFile {
    /// Writes at `offset`. The file grows as needed; gaps read as zeros.
    #[gfs_transport::boxed]
    pub(crate) async fn write_at(&self, offset: u64, data: Bytes) -> Result<()> {
        let Some(end) = offset.checked_add(data.len() as u64).filter(|_| !data.is_empty()) else {
            return if data.is_empty() {
                Ok(())
            } else {
                Err(Error::bad_argument(
                    "the offset is too large: the end of the write would exceed the largest possible file size",
                ))
            };
        };
        let (index, within) = self.locate_offset(offset)?;
        let room = self.core.chunk_bytes.raw() - within;
        if data.len() > room.min(UNIT_BYTES) as usize {
            self.locate_offset(end - 1)?;
            let mut writer = self.writer(offset);
            writer.write(&data).await?;
            return writer.flush_data().await;
        }
        self.commit_write(index, self.new_write(Payload::new(within, data)).await?).await
    }

    pub(super) async fn new_write(&self, payload: Payload) -> Result<PendingMutation> {
        let request = self.core.masters.sessions.begin_data_request().await?;
        Ok(PendingMutation::new(request, MutationKind::Write, payload, self.core.options.durability.into()))
    }

    pub(super) async fn commit_write(&self, index: ChunkIndex, unit: PendingMutation) -> Result<()> {
        let durability = self.core.options.durability;
        let end = self.core.chunk_bytes.start_of(index).raw()
            + u64::from(unit.payload.offset + unit.payload.length());
        let mut queue = UnsyncedMutations::new(index);
        let reply = queue.commit(&self.core, &self.state, unit).await?;
        self.state.add_write(queue.index, queue.grant().handle, reply.committed_length);
        self.state.update_end(queue.file_end_at(end));
        if durability == Durability::Replicated {
            self.state.unsynced.lock().add_write(queue.index, queue.grant());
        }
        Ok(())
    }

    /// Syncs the data that was written through this file with [`crate::Durability::Replicated`], and reports
    /// the file's length to the masters.
    pub(crate) async fn flush(&self) -> Result<()> {
        sync_written_chunks(self).await?;
        self.try_report_length().await;
        Ok(())
    }

    /// A stream that writes from `offset` on.
    pub(crate) fn writer(&self, offset: u64) -> Writer {
        Writer::new(self, offset)
    }
}

/// Writes a file in order, with several units in flight and bounded memory.
///
/// Units of 1 MiB are pushed to the replicas ahead of time, but written one after the other. So concurrent
/// readers always see a prefix of the stream. With [`Durability::Synced`] data is synced in large steps and
/// at [`Writer::flush`]; until then it may be lost. It is synced earlier if the connection's writers run short of memory.
///
/// If a writer is dropped without [`Writer::finish`], any part of its data may have been written.
#[derive(Debug)]
pub struct Writer {
    file: OpenFile,
    /// Offset of the first byte.
    begin: u64,
    /// Offset of the next byte.
    position: u64,
    stream: Arc<SharedStream>,
    /// Locked briefly, never across `.await`.
    tail: Arc<Mutex<Tail>>,
    window: PollSemaphore,
    memory_request: Option<MemoryRequest>,
    /// Runs [`sync_on_demand`] from the first write on.
    early_syncs: Option<AbortOnDropHandle<()>>,
}

/// The end of a stream. The writer shares it with a task, which can sync it while nobody polls the writer.
#[derive(Debug)]
struct Tail {
    stream: Arc<SharedStream>,
    /// Bytes of an incomplete unit. Its whole capacity is reserved in `account`.
    buffer: BytesMut,
    /// The caller's own bytes, if they complete a unit. They take the place of `buffer`, which is then empty.
    whole_unit: Option<Bytes>,
    /// The chunk of the buffer's first byte, and its position there.
    start: (ChunkIndex, u32),
    /// Bytes that were submitted after the last job that syncs.
    unsynced_bytes: u64,
    account: Account,
    /// Receives the queue of mutations once the previous unit is written. Only its holder may write.
    turn: oneshot::Receiver<UnsyncedMutations>,
    /// Tasks that write units. They are aborted when the writer is dropped.
    tasks: JoinSet<()>,
    /// Number of tasks so far.
    started: u64,
}

/// State shared by the units of one stream.
#[derive(Debug)]
struct SharedStream {
    core: Arc<Core>,
    file: Arc<FileState>,
    /// The first error of the stream. No later unit is written.
    failed: Mutex<Option<Error>>,
    /// Locked briefly, never across `.await`.
    progress: Mutex<LastProgress>,
    /// Units that may not be stored yet: task number to (file offset, data). Shares the data with the
    /// [`UnsyncedMutations`].
    unstored: Mutex<BTreeMap<u64, (u64, Bytes)>>,
}

/// When a stream last made progress.
#[derive(Clone, Copy, Debug, Default)]
struct LastProgress {
    /// When the last unit was acknowledged.
    acknowledged_at: Option<Moment>,
    /// How long the caller had already waited without progress before the first unit.
    waited: Duration,
}

/// A unit for a task to write.
struct WriteJob {
    index: ChunkIndex,
    within: u32,
    /// The data to write. With `None`, the job only syncs the earlier units.
    data: Option<Bytes>,
    /// Whether to sync everything up to this unit.
    syncs: bool,
    /// Limits the units in flight: held until this unit is acknowledged.
    _permit: Option<OwnedSemaphorePermit>,
    /// The memory of all units that this job syncs.
    _memory: Option<Reservation>,
}

impl Writer {
    pub(crate) fn new(file: &OpenFile, offset: u64) -> Self {
        let stream = SharedStream {
            core: file.core.clone(),
            file: file.state.clone(),
            failed: Mutex::default(),
            progress: Mutex::default(),
            unstored: Mutex::default(),
        };
        let stream = Arc::new(stream);
        let tail = Tail {
            stream: stream.clone(),
            buffer: BytesMut::new(),
            whole_unit: None,
            start: (ChunkIndex::from_raw(0), 0),
            unsynced_bytes: 0,
            account: Account::new(&file.core.write_budget),
            turn: receiver_holding(UnsyncedMutations::new(ChunkIndex::from_raw(0))),
            tasks: JoinSet::new(),
            started: 0,
        };
        Self {
            begin: offset,
            position: offset,
            stream,
            tail: Arc::new(Mutex::new(tail)),
            window: PollSemaphore::new(Arc::new(Semaphore::new(file.core.options.window))),
            memory_request: None,
            early_syncs: None,
            file: file.clone(),
        }
    }

    /// Subtracts from the first unit's timeout the time that the caller has already waited without progress.
    pub(crate) fn with_time_waited(self, waited: Duration) -> Self {
        self.stream.progress.lock().waited = waited;
        self
    }

    /// From now on, keeps only one unit in flight. This is slower, but needs less memory.
    pub fn narrow(&mut self) {
        // Replace the semaphore. Units that are already in flight keep their permits from the old one.
        self.window = PollSemaphore::new(Arc::new(Semaphore::new(1)));
    }

    /// The file offset of the next byte.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Writes more bytes; waits while too many are in flight.
    ///
    /// # Errors
    /// The first error of any unit. The stream can't continue after that.
    ///
    /// # Cancel safety
    /// Some of the bytes may have been accepted: [`Writer::position`] shows how many.
    pub async fn write(&mut self, mut data: &[u8]) -> Result<()> {
        while !data.is_empty() {
            let room = self.submit_if_full_and_get_room().await?;
            let memory = self.reserve_if_buffer_is_full(data.len(), room).await?;
            let count = self.fill_buffer(memory, |buffer| {
                let count = data.len().min(room).min(spare_bytes(buffer));
                buffer.put_slice(&data[..count]);
                count
            })?;
            self.advance(count).await?;
            data = &data[count..];
        }
        Ok(())
    }

    /// Writes bytes from a [`Bytes`] buffer. If it is a whole unit of 1 MiB, it is not copied.
    ///
    /// # Errors
    /// As [`Writer::write`].
    ///
    /// # Cancel safety
    /// As [`Writer::write`].
    pub async fn write_bytes(&mut self, data: Bytes) -> Result<()> {
        let room = self.submit_if_full_and_get_room().await?;
        if self.has_buffered_bytes() || data.len() != room {
            return self.write(&data).await;
        }
        let start = self.file.locate_offset(self.position)?;
        let memory = self.reserve(room).await?;
        {
            let mut tail = self.tail.lock();
            tail.start = start;
            tail.whole_unit = Some(data);
            tail.account.retain(memory);
        }
        self.advance(room).await
    }

    /// Continues at a later offset. The skipped gap reads as zeros.
    pub(crate) async fn seek(&mut self, position: u64) -> Result<()> {
        let ((from, _), (to, _)) =
            (self.file.locate_offset(self.position)?, self.file.locate_offset(position)?);
        if from != to {
            // Flush before changing to another chunk, because an `UnsyncedMutations` covers only one chunk.
            self.flush_data().await?;
            self.begin = position;
        } else if self.has_buffered_bytes() {
            self.submit_buffer(false).await?;
        }
        self.position = position;
        Ok(())
    }

    /// Reads from `source` once, and writes the bytes. Returns 0 at the end of the source.
    pub(crate) async fn write_one_read_from(
        &mut self,
        source: &mut (impl AsyncRead + Unpin),
    ) -> Result<Result<usize>, std::io::Error> {
        match self.read_into_buffer(source).await {
            Ok(read) => {
                let count = read?;
                Ok(self.advance(count).await.map(|()| count))
            }
            Err(error) => Ok(Err(error)),
        }
    }

    async fn read_into_buffer(
        &mut self,
        source: &mut (impl AsyncRead + Unpin),
    ) -> Result<std::io::Result<usize>> {
        let room = self.submit_if_full_and_get_room().await?;
        loop {
            let mut memory = self.reserve_if_buffer_is_full(SOURCE_READ_BYTES, room).await?;
            let read = poll_fn(|cx| -> Poll<Result<Option<std::io::Result<usize>>>> {
                let polled = self.fill_buffer(memory.take(), |buffer| {
                    let spare = spare_bytes(buffer).min(room);
                    if spare == 0 {
                        // An early sync has taken the buffer while the source had no data.
                        return Poll::Ready(None);
                    }
                    let mut target = BufMut::limit(buffer, spare);
                    pin!(source.read_buf(&mut target)).poll(cx).map(Some)
                })?;
                polled.map(Ok)
            });
            if let Some(read) = read.await? {
                return Ok(read);
            }
        }
    }

    fn has_buffered_bytes(&self) -> bool {
        let tail = self.tail.lock();
        !tail.buffer.is_empty() || tail.whole_unit.is_some()
    }

    /// The memory by which the buffer must grow to accept bytes. `room` is the rest of the unit.
    async fn reserve_if_buffer_is_full(&mut self, wanted: usize, room: usize) -> Result<Option<Reservation>> {
        let buffered = {
            let tail = self.tail.lock();
            if spare_bytes(&tail.buffer) > 0 {
                return Ok(None);
            }
            tail.buffer.len()
        };
        let bytes =
            if self.stream.core.write_budget.is_ample() { room } else { wanted.max(buffered).min(room) };
        self.reserve(bytes).await.map(Some)
    }

    async fn reserve(&mut self, bytes: usize) -> Result<Reservation> {
        let budget = &self.stream.core.write_budget;
        if self.early_syncs.is_none() && budget.is_limited() {
            let wanted = self.tail.lock().account.sync_wanted.clone();
            let task = inherit_watch(sync_on_demand(Arc::downgrade(&self.tail), wanted));
            self.early_syncs = Some(AbortOnDropHandle::new(self.stream.core.runtime.spawn(task)));
        }
        budget.reserve(bytes, &mut self.memory_request).await
    }

    /// Enlarges the buffer by `memory`, and lets `fill` add bytes within its capacity.
    fn fill_buffer<T>(
        &self,
        memory: Option<Reservation>,
        fill: impl FnOnce(&mut BytesMut) -> T,
    ) -> Result<T> {
        let mut tail = self.tail.lock();
        if tail.buffer.is_empty() {
            tail.start = self.file.locate_offset(self.position)?;
        }
        if let Some(memory) = memory {
            let mut larger = gfs_types::buffer::with_capacity(tail.buffer.len() + memory.num_permits());
            larger.extend_from_slice(&tail.buffer);
            tail.buffer = larger;
            tail.account.retain(memory);
        }
        Ok(fill(&mut tail.buffer))
    }

    /// Submits the buffer if it is full, and returns the number of bytes that still fit into it; never 0.
    async fn submit_if_full_and_get_room(&mut self) -> Result<usize> {
        // The buffer may already be full, because an earlier call was cancelled.
        self.submit_if_full().await?;
        let (_, within) = self.file.locate_offset(self.position)?;
        let chunk_bytes = self.stream.core.chunk_bytes.raw();
        let border = (within / UNIT_BYTES + 1).saturating_mul(UNIT_BYTES).min(chunk_bytes);
        Ok((border - within) as usize)
    }

    async fn advance(&mut self, count: usize) -> Result<()> {
        self.position += count as u64;
        self.submit_if_full().await
    }

    async fn submit_if_full(&mut self) -> Result<()> {
        let within = self.position % u64::from(self.stream.core.chunk_bytes.raw());
        if !within.is_multiple_of(UNIT_BYTES.into()) || !self.has_buffered_bytes() {
            return Ok(());
        }
        // Sync at the end of a chunk, because an `UnsyncedMutations` covers only one chunk.
        self.submit_buffer(within == 0).await
    }

    /// Starts a task that writes the buffered bytes.
    async fn submit_buffer(&mut self, syncs: bool) -> Result<()> {
        self.check_not_failed()?;
        let permit = poll_fn(|cx| self.window.poll_acquire(cx)).await;
        self.tail.lock().submit(syncs, permit);
        Ok(())
    }

    fn check_not_failed(&self) -> Result<()> {
        self.stream.failed.lock().clone().map_or(Ok(()), Err)
    }

    /// Waits until everything written so far is acknowledged with the client's durability, then reports the
    /// file's length to the masters.
    ///
    /// # Errors
    /// As [`Writer::write`].
    pub async fn flush(&mut self) -> Result<()> {
        self.flush_data().await?;
        self.file.try_report_length().await;
        Ok(())
    }
    /// Like [`Writer::flush`], but does not report the length to the masters: [`File::report_length`](crate::File::report_length) does.
    ///
    /// # Errors
    /// As [`Writer::write`].
    pub async fn flush_data(&mut self) -> Result<()> {
        self.begin_flush().await?;
        self.wait_for_flush().await
    }
    pub(crate) async fn begin_flush(&mut self) -> Result<()> {
        self.check_not_failed()?;
        if self.has_buffered_bytes() {
            return self.submit_buffer(true).await;
        }
        self.tail.lock().submit(true, None);
        Ok(())
    }
    pub(crate) async fn wait_for_flush(&mut self) -> Result<()> {
        // The flush has emptied the account, so no early sync replaces `turn` meanwhile.
        let turn = poll_fn(|cx| Pin::new(&mut self.tail.lock().turn).poll(cx)).await;
        match turn {
            Ok(queue) => {
                assert!(queue.is_synced(), "a flush leaves no unsynced mutation");
                // If nothing was written, the position does not tell the length of the file.
                if self.position > self.begin {
                    self.file.state.update_end(queue.file_end_at(self.position));
                }
                self.tail.lock().turn = receiver_holding(queue);
                Ok(())
            }
            Err(_) => {
                let mut failed = self.stream.failed.lock();
                Err(failed
                    .get_or_insert_with(|| Error::internal("a background write ended before it was complete"))
                    .clone())
            }
        }
    }

    /// After a failure: the data that the writer accepted but has perhaps not stored, with its offsets. It is safe
    /// to write all of it again.
    pub fn into_unstored(self) -> Vec<(u64, Bytes)> {
        let buffer = self.tail.lock().take_buffered_bytes();
        let mut unstored: Vec<(u64, Bytes)> =
            std::mem::take(&mut *self.stream.unstored.lock()).into_values().collect();
        if !buffer.is_empty() {
            unstored.push((self.position - buffer.len() as u64, buffer));
        }
        unstored
    }

    /// Flushes, and returns the position after the last byte.
    ///
    /// # Errors
    /// As [`Writer::write`].
    pub async fn finish(mut self) -> Result<u64> {
        self.flush().await?;
        Ok(self.position)
    }
}

impl Tail {
    fn take_buffered_bytes(&mut self) -> Bytes {
        let copied = gfs_types::buffer::freeze(std::mem::take(&mut self.buffer));
        assert!(
            copied.is_empty() || self.whole_unit.is_none(),
            "a whole unit is submitted before more bytes"
        );
        self.whole_unit.take().unwrap_or(copied)
    }

    /// Starts a task that writes the buffered bytes. Without any, the task only syncs.
    fn submit(&mut self, syncs: bool, permit: Option<OwnedSemaphorePermit>) {
        let (index, within) = self.start;
        let data = self.take_buffered_bytes();
        assert!(data.len() <= (UNIT_BYTES - within % UNIT_BYTES) as usize, "a unit ends at its border");
        self.unsynced_bytes += data.len() as u64;
        let syncs = syncs || data.is_empty() || self.unsynced_bytes >= UNSYNCED_BYTES_MAX;
        let memory = if syncs || self.stream.core.options.durability == Durability::Replicated {
            self.unsynced_bytes = 0;
            self.account.take_memory()
        } else {
            None
        };
        let data = (!data.is_empty()).then_some(data);
        self.spawn_job(WriteJob { index, within, data, syncs, _permit: permit, _memory: memory });
    }

    fn spawn_job(&mut self, job: WriteJob) {
        let (next, after) = oneshot::channel();
        let turn = std::mem::replace(&mut self.turn, after);
        while self.tasks.try_join_next().is_some() {}
        self.started += 1;
        if let Some(data) = &job.data {
            let offset = self.stream.core.chunk_bytes.start_of(job.index).raw() + u64::from(job.within);
            self.stream.unstored.lock().insert(self.started, (offset, data.clone()));
        }
        self.tasks.spawn(inherit_watch(self.stream.clone().run_job(self.started, job, turn, next)));
    }

    fn sync_early(&mut self) {
        let has_failed = self.stream.failed.lock().is_some();
        if has_failed {
            // The data stays for `into_unstored`, but must not block other writers.
            drop(self.account.take_memory());
        } else if !self.account.is_empty() {
            self.submit(true, None);
        }
    }
}

/// Syncs a stream whenever the budget wants its memory back.
async fn sync_on_demand(tail: Weak<Mutex<Tail>>, wanted: Arc<Notify>) {
    loop {
        wanted.notified().await;
        let Some(tail) = tail.upgrade() else { return };
        tail.lock().sync_early();
    }
}

fn spare_bytes(buffer: &BytesMut) -> usize {
    buffer.capacity() - buffer.len()
}

/// A receiver that already holds the queue, so that the next unit need not wait for its turn.
fn receiver_holding(queue: UnsyncedMutations) -> oneshot::Receiver<UnsyncedMutations> {
    let (sender, receiver) = oneshot::channel();
    // Can't fail: the receiver exists.
    drop(sender.send(queue));
    receiver
}

impl SharedStream {
    /// Pushes a unit's data ahead of time, waits for the queue from the previous unit, writes, and hands the queue
    /// to the next unit. After an error the queue is dropped, so no later unit is written.
    async fn run_job(
        self: Arc<Self>,
        number: u64,
        job: WriteJob,
        turn: oneshot::Receiver<UnsyncedMutations>,
        next: oneshot::Sender<UnsyncedMutations>,
    ) {
        let payload = job.data.clone().map(|data| Payload::new(job.within, data));
        let began = self.core.now();
        let waited = self.progress.lock().waited;
        // Use at most half of the timeout: if this push fails, the write needs time to wait for a lease again.
        let timeout = ATTEMPT_TIMEOUT.min(self.core.timeout().saturating_sub(waited) / 2);
        let pushed = match &payload {
            // Use a separate `Watch`, so that the error of this early push is not reported as the call's error.
            Some(payload) => {
                Watch::default()
                    .observe(push_ahead(&self.core, &self.file, job.index, payload, timeout))
                    .await
            }
            None => None,
        };
        let Ok(mut queue) = turn.await else { return };
        let written = match payload {
            Some(payload) => {
                let waited = if pushed.is_some() {
                    Duration::ZERO
                } else {
                    self.time_without_progress(began, timeout)
                };
                self.write(&mut queue, waited, &job, payload, pushed).await
            }
            None if queue.is_synced() => Ok(()),
            None => sync_chunk(&self.core, &self.file, &mut queue).await,
        };
        match written {
            Ok(()) => {
                // The file has changed now: if a later unit fails, the error must say that the call may have had
                // an effect.
                mark_in_doubt();
                *self.progress.lock() =
                    LastProgress { acknowledged_at: Some(self.core.now()), waited: Duration::ZERO };
                if queue.is_synced() {
                    let mut unstored = self.unstored.lock();
                    *unstored = unstored.split_off(&(number + 1));
                }
                // Fails only if the writer has been dropped.
                drop(next.send(queue));
            }
            Err(error) => *self.failed.lock() = Some(error),
        }
    }

    /// How long the stream has made no progress. Called for a unit whose push began at `began` and failed.
    fn time_without_progress(&self, began: Moment, timeout: Duration) -> Duration {
        let progress = *self.progress.lock();
        let since = progress.acknowledged_at.map_or(began, |acknowledged_at| acknowledged_at.max(began));
        // A push outlasts `timeout` only while bytes are moving, so the extra time is not counted as stalled.
        progress.waited + self.core.now().since(since).min(timeout)
    }

    async fn write(
        &self,
        queue: &mut UnsyncedMutations,
        waited: Duration,
        job: &WriteJob,
        payload: Payload,
        pushed: Option<DataId>,
    ) -> Result<()> {
        if queue.index != job.index {
            assert!(queue.is_synced(), "the last unit of a chunk must sync it");
            *queue = UnsyncedMutations::new(job.index);
        }
        let durability = match self.core.options.durability {
            Durability::Replicated => pb::Durability::Replicated,
            Durability::Synced if job.syncs => pb::Durability::Synced,
            Durability::Synced => pb::Durability::Deferred,
        };
        let end = job.within + payload.length();
        let request = self.core.masters.sessions.begin_data_request().await?;
        let mut unit = PendingMutation::new(request, MutationKind::Write, payload, durability);
        (unit.pushed, unit.waited) = (pushed, waited);
        let reply = queue.commit(&self.core, &self.file, unit).await?;
        self.file.add_write(queue.index, queue.grant().handle, reply.committed_length);
        if queue.is_synced() {
            let end = self.core.chunk_bytes.start_of(job.index).raw() + u64::from(end);
            self.file.update_end(queue.file_end_at(end));
        }
        if durability == pb::Durability::Replicated {
            self.file.unsynced.lock().add_write(queue.index, queue.grant());
        }
        Ok(())
    }
}

pub(super) async fn sync_chunk(core: &Core, file: &FileState, queue: &mut UnsyncedMutations) -> Result<()> {
    let request = core.masters.sessions.begin_data_request().await?;
    let unit = PendingMutation::new(request, MutationKind::Sync, Payload::default(), pb::Durability::Synced);
    queue.commit(core, file, unit).await.map(drop)
}

/// Syncs every chunk that has unsynced writes when this call begins.
pub(crate) async fn sync_written_chunks(file: &OpenFile) -> Result<()> {
    let chunks = file.state.unsynced.lock().chunks.clone();
    for (index, written) in chunks {
        let mut queue = UnsyncedMutations::new(index);
        match sync_chunk(&file.core, &file.state, &mut queue).await {
            // Another client has truncated the file and removed this chunk.
            Err(Error::NotFound { .. }) if index.raw() >= file.state.chunk_count() => continue,
            synced => synced?,
        }
        let grant = queue.grant();
        // Guard T38: the sync succeeded, but an operator has accepted a replica that may lack earlier writes.
        // Fail, and keep the chunk marked as unsynced, so that the next flush fails too.
        if grant.may_have_lost_writes_since(&written.since) {
            let last = format!(
                "chunk {}: data written earlier may be lost: all servers with a replica lost power, and an operator then accepted a replica that may lack that data",
                grant.handle
            );
            return Err(Error::DeadlineExceeded { waited_ms: 0, last });
        }
        file.state.unsynced.lock().mark_synced(index, written.last, grant);
    }
    Ok(())
}

#[cfg(test)]
#[allow(deprecated, reason = "the older calls return the stream itself")]
mod tests {
    use super::*;
    use crate::fake::{Fake, Verdict};
    use crate::values::client_options::Options;

    #[tokio::test(start_paused = true)]
    async fn flush_after_a_failure_returns_the_same_error() {
        let fake = Fake::start();
        let file = fake.client(Options::default()).await.create("/a", 0).await.unwrap();
        fake.judge(|call, _| match call.contains(" write ") {
            true => Verdict::Refuse(Error::bad_argument("no")),
            false => Verdict::Go,
        });
        let mut writer = file.writer(0);
        writer.write(b"abc").await.unwrap();
        for _ in 0..3 {
            assert_eq!(writer.flush().await, Err(Error::bad_argument("no")));
            // After an error no later unit gets its turn. The tasks must end without a panic.
            let mut tasks = std::mem::take(&mut writer.tail.lock().tasks);
            while let Some(ended) = tasks.join_next().await {
                ended.unwrap();
            }
        }
        assert_eq!(writer.into_unstored(), [(0, Bytes::from_static(b"abc"))]);
    }

    #[tokio::test(start_paused = true)]
    async fn shared_unit_is_written_without_a_copy() {
        let fake = Fake::start();
        let file = fake.client(Options::default()).await.create("/a", 0).await.unwrap();
        let unit = Bytes::from(vec![7; UNIT_BYTES as usize]);
        let mut writer = file.writer(0);
        writer.write_bytes(unit.clone()).await.unwrap();
        assert_eq!(writer.stream.unstored.lock()[&1].1.as_ptr(), unit.as_ptr());
        writer.write(b"end").await.unwrap();
        writer.finish().await.unwrap();
        assert!(fake.with(|cluster| cluster.content("/a")) == [&unit[..], &b"end"[..]].concat());
    }

    #[tokio::test(start_paused = true)]
    async fn failed_writer_returns_what_is_not_stored() {
        let fake = Fake::start();
        let file = fake.client(Options::default()).await.create("/a", 0).await.unwrap();
        let mut writer = file.writer(5);
        writer.write(b"stored").await.unwrap();
        writer.flush().await.unwrap();
        fake.judge(|call, _| match call.contains(" write ") {
            true => Verdict::Refuse(Error::bad_argument("no")),
            false => Verdict::Go,
        });
        writer.write(b"lost").await.unwrap();
        assert!(writer.flush().await.is_err());
        writer.write(b"later").await.unwrap();
        let left = [(11, Bytes::from_static(b"lost")), (15, Bytes::from_static(b"later"))];
        assert_eq!(writer.into_unstored(), left);
    }
}
