//! Buffers writes of programs before they are sent to the cluster.
//!
//! - Small and scattered writes are collected and sent together. The whole content of a new small file takes
//!   one commit of the masters.
//! - A program that writes sequentially gets a *stream*: a pipelined writer that keeps several MiB in flight.
//! - Appends are collected as whole records. The cluster chooses their offsets, because other hosts may
//!   append, too.
//!
//! All buffered writes are sent when the file is closed or synced, when somebody asks for its times, and after some seconds.
//! They are kept until they are stored.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};
use futures::future::ready;
use futures::stream::{self, StreamExt};
use gfs_client::fs::{Appending, File, Result, Writer};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::attributes::update::AttributeUpdate;
use crate::memory_limit::{MemoryShares, UNIT_BYTES};
use crate::open_files::deferred_create::UnannouncedFile;
use crate::open_files::dirty_extents::Extents;
use crate::open_files::visible_attributes::AttributeReport;
use crate::unsaved_on_disk::format::UnconfirmedAppend;

/// Scattered writes are sent when this many bytes have been collected. Data is sent to chunkservers in units
/// of this size.
const COLLECTED_BYTES_MAX: usize = 1 << 20;
const _: () = assert!(COLLECTED_BYTES_MAX as u64 == UNIT_BYTES);
/// While a file has a stream, writes beyond the stream's position are kept until the stream reaches them: at
/// most this many bytes. Such writes occur because the kernel writes back pages of mapped files in any order.
const EARLY_BYTES_MAX: usize = 16 << 20;
/// Maximum number of scattered writes in flight.
const WRITES_MAX: usize = 16;

/// Limits on memory that all open files of a mount share.
#[derive(Debug)]
pub(crate) struct WriteLimits {
    streams: Arc<Semaphore>,
    /// Number of bytes that are buffered outside of streams. Above the maximum, each write waits for the cluster.
    buffered: AtomicUsize,
    buffered_max: usize,
}

impl WriteLimits {
    pub(crate) fn new(shares: MemoryShares) -> Self {
        let streams = Arc::new(Semaphore::new(shares.streams));
        Self { streams, buffered: AtomicUsize::new(0), buffered_max: shares.buffered }
    }
}

/// The unsaved writes of one file.
#[derive(Debug)]
pub(crate) struct WriteBuffer {
    file: File,
    collected: Extents,
    stream: Option<WriteStream>,
    appended: BytesMut,
    /// Appended bytes that are being stored, or that an earlier attempt may have stored.
    appending: Option<Appending>,
    /// The end of the last record that was appended.
    appended_end: u64,
    /// When the oldest unsaved write arrived.
    since: Option<Instant>,
    /// How many bytes of this file are counted in the mount's total of buffered bytes.
    counted: usize,
    limits: Arc<WriteLimits>,
    /// `None` once the masters know the file.
    unannounced: Option<Arc<UnannouncedFile>>,
    /// The masters' answer when the file was created there.
    announced: Option<AttributeReport>,
}

#[derive(Debug)]
struct WriteStream {
    writer: Writer,
    _permit: OwnedSemaphorePermit,
}

impl WriteBuffer {
    pub(crate) fn new(file: File, limits: Arc<WriteLimits>, unannounced: Option<UnannouncedFile>) -> Self {
        Self {
            file,
            collected: Extents::default(),
            stream: None,
            appended: BytesMut::new(),
            appending: None,
            appended_end: 0,
            since: None,
            counted: 0,
            limits,
            unannounced: unannounced.map(Arc::new),
            announced: None,
        }
    }

    /// Whether the masters don't know the file yet.
    pub(crate) fn is_unannounced(&self) -> bool {
        self.unannounced.is_some()
    }
    /// Tells the masters of the file, with the attributes in `update`, if they don't know it yet. `with_content` also
    /// stores a small content in the same step.
    pub(crate) async fn announce(&mut self, update: &AttributeUpdate, with_content: bool) -> Result<()> {
        let Some(new) = self.unannounced.clone() else { return Ok(()) };
        let content = if with_content { self.take_whole_content().unwrap_or_default() } else { Bytes::new() };
        let asked = Instant::now();
        let announced = new.announce(&self.file, update, &content).await;
        let is_stored = announced.as_ref().is_ok_and(|(_, is_stored)| *is_stored);
        if !is_stored && !content.is_empty() {
            self.collected.write(0, &content);
        }
        self.update_buffered_total();
        let (entry, _) = announced?;
        self.unannounced = None;
        self.announced = Some(AttributeReport { entry, asked });
        if !self.is_unsaved() {
            self.since = None;
        }
        Ok(())
    }
    pub(crate) fn take_announced(&mut self) -> Option<AttributeReport> {
        self.announced.take()
    }
    /// When the oldest unsaved write arrived; `None` if everything is saved.
    pub(crate) fn unsaved_since(&self) -> Option<Instant> {
        self.since
    }
    /// Whether there are unsaved writes other than appends.
    pub(crate) fn has_positioned_writes(&self) -> bool {
        self.stream.is_some() || !self.collected.is_empty()
    }
    fn is_unsaved(&self) -> bool {
        self.has_positioned_writes() || self.appended_bytes() > 0
    }

    /// The bytes of a range, if all of them are buffered.
    pub(crate) fn read(&self, range: &Range<u64>) -> Option<Bytes> {
        let is_alone = self.stream.is_none() && self.appended_bytes() == 0;
        if is_alone { self.collected.read(range) } else { None }
    }

    /// Buffers a write, and sends data if enough has been collected. Data that can't be sent stays buffered.
    pub(crate) async fn write(&mut self, offset: u64, data: Bytes) -> Result<()> {
        self.since.get_or_insert_with(Instant::now);
        self.save_appends().await?;
        let range = offset..offset + data.len() as u64;
        let is_free = !self.collected.overlaps(&range);
        if let Some(stream) = &mut self.stream {
            let position = stream.writer.position();
            if offset == position && is_free {
                let sent = stream.writer.write_bytes(data).await;
                if sent.is_err() {
                    self.end_stream_keeping_unstored();
                }
                return sent.and(self.continue_stream().await);
            }
            if offset < position || !is_free {
                self.save().await?;
                self.since = Some(Instant::now());
            }
        }
        if self.is_memory_full() {
            self.begin_stream_or_save().await?;
        }
        self.collected.write(offset, &data);
        self.update_buffered_total();
        let limit = if self.stream.is_some() { EARLY_BYTES_MAX } else { COLLECTED_BYTES_MAX };
        if self.collected.bytes() < limit {
            self.continue_stream().await
        } else {
            self.begin_stream_or_save().await
        }
    }

    /// Starts a pipelined write (a stream) if the buffered bytes form one range. Otherwise sends each range.
    async fn begin_stream_or_save(&mut self) -> Result<()> {
        self.announce(&AttributeUpdate::default(), false).await?;
        let start = self
            .collected
            .first_offset()
            .filter(|_| self.stream.is_none() && self.collected.range_count() == 1);
        let permit = self.limits.streams.clone().try_acquire_owned().ok();
        let (Some(start), Some(permit)) = (start, permit) else { return self.save_collected().await };
        self.stream = Some(WriteStream { writer: self.file.writer(start), _permit: permit });
        self.continue_stream().await
    }
    /// Passes buffered bytes to the stream, as long as they begin exactly at the stream's position.
    async fn continue_stream(&mut self) -> Result<()> {
        let mut sent = Ok(());
        while let Some(stream) = self.stream.as_mut().filter(|_| sent.is_ok()) {
            let position = stream.writer.position();
            let Some(next) = self.collected.take_at(position) else { break };
            sent = stream.writer.write_slice(&next).await;
            if sent.is_err() {
                self.end_stream_keeping_unstored();
                self.collected.write(position, &next);
            }
        }
        self.update_buffered_total();
        sent
    }
    /// Ends the stream, and keeps the data that may not be stored.
    pub(crate) fn end_stream_keeping_unstored(&mut self) {
        let Some(stream) = self.stream.take() else { return };
        for (offset, data) in stream.writer.into_unstored() {
            self.collected.write(offset, &data);
        }
    }

    /// Buffers an append, and sends data if enough has been collected. If earlier data can't be sent, it stays buffered
    /// and `data` is refused.
    pub(crate) async fn append(&mut self, data: &[u8]) -> Result<()> {
        if self.stream.is_some() || !self.collected.is_empty() {
            self.save().await?;
        }
        self.since.get_or_insert_with(Instant::now);
        let limit = self.file.append_bytes_max();
        if self.appended.len() + data.len() > limit || self.is_memory_full() {
            self.save_appends().await?;
        }
        for piece in data.chunks(limit) {
            if self.appended.len() + piece.len() > limit {
                self.save_appends().await?;
            }
            self.appended.extend_from_slice(piece);
        }
        self.update_buffered_total();
        Ok(())
    }
    /// Number of appended bytes whose offsets are not known yet.
    pub(crate) fn appended_bytes(&self) -> u64 {
        let appending = self.appending.as_ref().map_or(0, |appending| appending.data().len());
        (self.appended.len() + appending) as u64
    }
    /// The end of the last record that was appended since the last call; 0 if there is none.
    pub(crate) fn take_appended_end(&mut self) -> u64 {
        std::mem::take(&mut self.appended_end)
    }

    /// Sends all buffered writes, and waits until they are on disk. Returns the masters' answer if the whole file
    /// was stored in one step, which also told them its length. After an error, unsaved data stays buffered.
    pub(crate) async fn save(&mut self) -> Result<Option<AttributeReport>> {
        self.announce(&AttributeUpdate::default(), false).await?;
        let saved = self.try_save_whole_content().await?;
        if saved.is_none() {
            self.save_in_pieces().await?;
        }
        self.since = None;
        Ok(saved)
    }

    /// Like [`WriteBuffer::save`], but never in one step, which would tell watchers that the file is complete.
    pub(crate) async fn save_in_pieces(&mut self) -> Result<()> {
        self.announce(&AttributeUpdate::default(), false).await?;
        if let Some(stream) = &mut self.stream {
            let flushed = stream.writer.flush_data().await;
            self.end_stream_keeping_unstored();
            flushed?;
        }
        self.save_collected().await?;
        self.save_appends().await?;
        self.since = None;
        Ok(())
    }

    /// Saves the whole content of a new small file in one step. Returns `None` if this is not possible.
    async fn try_save_whole_content(&mut self) -> Result<Option<AttributeReport>> {
        let Some(data) = self.take_whole_content() else { return Ok(None) };
        let asked = Instant::now();
        let saved = self.file.try_write_whole(data.clone()).await;
        if !matches!(saved, Ok(Some(_))) {
            self.collected.write(0, &data);
        }
        self.update_buffered_total();
        saved.map(|saved| saved.map(|entry| AttributeReport { entry, asked }))
    }
    /// Takes the buffered bytes if they are one range from offset 0, and nothing else is being written.
    fn take_whole_content(&mut self) -> Option<Bytes> {
        let is_whole = self.collected.range_count() == 1 && self.collected.first_offset() == Some(0);
        if !is_whole || self.stream.is_some() || self.appended_bytes() > 0 {
            return None;
        }
        self.collected.take_at(0).map(BytesMut::freeze)
    }
    async fn save_collected(&mut self) -> Result<()> {
        let ranges = self.collected.take_all();
        let file = &self.file;
        let failed = &Mutex::new(None);
        // After the first failure, the other writes are kept for the next attempt.
        let write = |(offset, data): (u64, Bytes)| async move {
            if failed.lock().is_some() {
                return Some((offset, data));
            }
            let error = file.write_at(offset, data.clone()).await.err()?;
            failed.lock().get_or_insert(error);
            Some((offset, data))
        };
        let left = stream::iter(ranges).map(write).buffer_unordered(WRITES_MAX).filter_map(ready);
        let left: Vec<(u64, Bytes)> = left.collect().await;
        for (offset, data) in left {
            self.collected.write(offset, &data);
        }
        self.update_buffered_total();
        failed.lock().take().map_or(Ok(()), Err)
    }
    async fn save_appends(&mut self) -> Result<()> {
        while self.appended_bytes() > 0 {
            self.announce(&AttributeUpdate::default(), false).await?;
            let next = || Appending::new(self.appended.split().freeze());
            let appending = self.appending.get_or_insert_with(next);
            let length = appending.data().len() as u64;
            // An attempt that may have succeeded is repeated with the same request id.
            self.appended_end = self.file.append_repeatable(appending).await? + length;
            self.appending = None;
            self.update_buffered_total();
        }
        Ok(())
    }

    /// Whether the cluster has only zeros or our own bytes at the offsets of the buffered writes. If not, another host
    /// wrote there.
    pub(crate) async fn is_free_of_foreign_writes(&self) -> Result<bool> {
        for (offset, data) in self.collected.copy_all() {
            let present = self.file.read_at(offset, data.len() as u64).await?;
            if present.iter().zip(&data).any(|(there, ours)| there != ours && *there != 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A copy of the writes that are not in the cluster, and of the appended records.
    pub(crate) fn copy_unstored(&self) -> (Vec<(u64, Bytes)>, Bytes) {
        let mut appended = BytesMut::new();
        if let Some(appending) = &self.appending {
            appended.extend_from_slice(appending.data());
        }
        appended.extend_from_slice(&self.appended);
        (self.collected.copy_all(), appended.freeze())
    }
    /// The number of bytes of [`WriteBuffer::copy_unstored`].
    pub(crate) fn unstored_bytes(&self) -> usize {
        self.collected.bytes() + usize::try_from(self.appended_bytes()).unwrap_or(usize::MAX)
    }
    /// Takes the append that got no answer, if the file is known to have `known_length` bytes without it. Only for a process that ends.
    pub(crate) fn hand_over_unconfirmed_append(&mut self, known_length: u64) -> Option<UnconfirmedAppend> {
        let appending = self.appending.take_if(|appending| appending.may_be_stored())?;
        let append = UnconfirmedAppend {
            offset: known_length.max(self.appended_end),
            length: appending.data().len() as u64,
            attempt: appending.unanswered_attempt().map(Into::into),
        };
        // A drop would release the request id, and the client would close its session. The next mount needs that session.
        std::mem::forget(appending);
        Some(append)
    }
    /// Gives up creating this file at the masters.
    pub(crate) fn cancel_announcement(&mut self) {
        self.unannounced = None;
    }
    /// Drops all unsaved writes, because programs are told that they are lost.
    pub(crate) fn discard_all(&mut self) {
        (self.stream, self.appending, self.since) = (None, None, None);
        self.collected.take_all();
        self.appended.clear();
        self.update_buffered_total();
    }

    fn update_buffered_total(&mut self) {
        let now = self.unstored_bytes();
        self.limits.buffered.fetch_add(now, Ordering::Relaxed);
        self.limits.buffered.fetch_sub(self.counted, Ordering::Relaxed);
        self.counted = now;
    }
    fn is_memory_full(&self) -> bool {
        self.limits.buffered.load(Ordering::Relaxed) > self.limits.buffered_max
    }
}

impl Drop for WriteBuffer {
    fn drop(&mut self) {
        self.limits.buffered.fetch_sub(self.counted, Ordering::Relaxed);
    }
}
