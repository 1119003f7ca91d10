//! The writing side of a connection: one task sends the answers in the order in which they become ready.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use gfs_proto::cache::BoundedCache;
use gfs_proto::frame::{Frame, Head, Kind};
use gfs_proto::id::ChunkHandle;
use gfs_proto::net::{WriteHalf, blocking};
use gfs_proto::page_cache::is_probably_cached;
use gfs_proto::size::block_pieces;
use gfs_proto::trace::{self, Timing};
use gfs_proto::{Error, pb};
use rustix::fs::Advice;
use tokio::io::AsyncWriteExt;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{MissedTickBehavior, interval};

use super::handler::Handler;
use super::read::{FileRange, ReadPart, ReadPlan};
use super::request::ReadRequest;
use super::signs_of_life::{self, RequestTracker};
use crate::disk_calls::AdaptiveDiskCalls;

/// A connection whose peer reads nothing for this long is closed, since its answers hold memory.
const STALL_MAX: Duration = Duration::from_secs(20);
/// Answers up to this size are combined into one write. A whole block fits, with its head.
const GATHER_BYTES: usize = 68 * 1024;
/// A large answer is sent in pieces of this size; each may take [`STALL_MAX`].
const PIECE_BYTES: usize = 256 * 1024;
/// Read-ahead for sequential readers: the kernel's own 128 KiB are not enough.
const AHEAD_BYTES: u64 = 8 << 20;
/// Number of chunks for which a connection remembers the reading position.
const STREAMS_MAX: usize = 64;

/// Runs the read-ahead call `fadvise`. If it waited for the disk lately, moves other tasks off the thread first.
static AHEAD: AdaptiveDiskCalls = AdaptiveDiskCalls::new();

/// An answer, and the semaphore permits (request slot, memory) that are released once it is sent.
pub(super) struct Answer {
    frame: Frame,
    parts: Vec<ReadPart>,
    permits: Vec<OwnedSemaphorePermit>,
    /// Times the sending of a file. That waits for the disk after the head of the answer has left.
    sending: Option<Timing>,
}

impl Answer {
    pub(super) fn new(kind: Kind, request: u64, meta: &impl prost::Message) -> Self {
        Self {
            frame: Frame::new(Head::new(kind, request), meta),
            parts: Vec::new(),
            permits: Vec::new(),
            sending: None,
        }
    }
    pub(super) fn failed(request: u64, error: &Error) -> Self {
        trace::fail(error.into());
        Self { frame: Frame::failed(request, error), parts: Vec::new(), permits: Vec::new(), sending: None }
    }
    pub(super) fn for_read(request: u64, read: &ReadRequest, plan: ReadPlan) -> Self {
        let length = plan.length();
        if length > read.length {
            let error =
                Error::internal("the chunkserver prepared more data for a read than the client requested");
            return Self::failed(request, &error);
        }
        let meta = pb::ReadReplyMeta { committed_length: plan.committed_length, sealed: plan.sealed };
        let mut head = Head::new(Kind::Data, request).of_chunk(read.handle, read.version);
        head.offset = read.offset;
        head.length = length;
        let mut frame = Frame::new(head, &meta);
        frame.crcs = plan.parts.iter().flat_map(ReadPart::crcs).copied().collect();
        assert_eq!(frame.crcs.len(), block_pieces(read.offset, length).count());
        Self { frame, parts: plan.parts, permits: Vec::new(), sending: None }
    }
    /// Ends the timing of the request, and tells the peer where the time went.
    pub(super) fn end_timing(&mut self, timing: &Timing) {
        if self.parts.iter().any(|part| matches!(part, ReadPart::File(_))) {
            self.sending = Some(timing.sequel(trace::SENDING));
        }
        timing.end().into_iter().for_each(|served| self.frame.add_served(served));
    }
    pub(super) fn frame(&self) -> &Frame {
        &self.frame
    }
    pub(super) fn with_permits(mut self, permits: impl IntoIterator<Item = OwnedSemaphorePermit>) -> Self {
        self.permits.extend(permits);
        self
    }
}

/// Sends answers until the queue is closed or the peer stops reading. While requests are in progress, also sends
/// signs of life: frames that tell the peer to keep waiting.
pub(super) async fn send_answers<H: Handler>(
    handler: Arc<H>,
    writer: WriteHalf,
    mut answers: mpsc::Receiver<Answer>,
    signs: Arc<RequestTracker>,
) -> io::Result<()> {
    let mut sender = AnswerWriter {
        writer,
        gathered: BytesMut::with_capacity(GATHER_BYTES),
        ahead: BoundedCache::default(),
    };
    let mut sign = interval(signs_of_life::PERIOD);
    sign.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let first = tokio::select! {
            biased;
            _ = sign.tick() => {
                let (failed, is_held) = signs.fail_stuck_requests(|handle| handler.check_disk_responds(handle));
                for (request, error, slot) in failed {
                    sender.write_answer_buffered(&*handler, Answer::failed(request, &error).with_permits([slot])).await?;
                }
                if is_held {
                    // The task that reads this connection is stuck on a hanging disk. Close the connection, so
                    // that the peer sends its other requests over a new one.
                    sender.flush().await?;
                    return sender.writer.shutdown().await;
                }
                if signs.is_sign_of_life_due() {
                    sender.gathered.extend_from_slice(&Frame::new(Head::new(Kind::Working, 0), &()).encode()?);
                }
                sender.flush().await?;
                continue;
            }
            first = answers.recv() => first,
        };
        let Some(first) = first else { return Ok(()) };
        if signs.requests.available_permits() + 2 < signs_of_life::REQUESTS_MAX {
            // More requests are in progress than this one and the one that is being read. Let those that are ready
            // queue their answers, too: one write costs much less than several.
            tokio::task::yield_now().await;
        }
        let mut next = Some(first);
        while let Some(answer) = next {
            sender.write_answer_buffered(&*handler, answer).await?;
            next = if sender.gathered.len() < GATHER_BYTES { answers.try_recv().ok() } else { None };
        }
        sender.flush().await?;
    }
}

struct AnswerWriter {
    writer: WriteHalf,
    gathered: BytesMut,
    /// The position of the sequential reader of each chunk.
    ahead: BoundedCache<ChunkHandle, ReadAheadPosition, STREAMS_MAX>,
}

#[derive(Clone, Copy)]
struct ReadAheadPosition {
    /// End of the furthest read.
    end: u64,
    /// End of the range that the kernel was asked to read ahead.
    prefetched_to: u64,
}

impl AnswerWriter {
    async fn write_answer_buffered<H: Handler>(&mut self, handler: &H, answer: Answer) -> io::Result<()> {
        let Answer { frame, parts, permits: held, sending } = answer;
        self.gathered.extend_from_slice(&frame.encode()?);
        for part in parts {
            match part {
                ReadPart::Bytes(bytes, _) => self.write_buffered(&bytes).await?,
                ReadPart::File(range) => {
                    self.write_gathered().await?;
                    let sent = trace::scope(sending.clone(), self.send_file(frame.head.handle, &range)).await;
                    if let Err(error) = &sent
                        && is_file_error(error)
                    {
                        // Part of the frame was already sent, so only closing the connection tells the peer
                        // of the error.
                        tracing::warn!(handle = %frame.head.handle, %error, "can't send a chunk file to the client");
                        handler.schedule_verification(frame.head.handle);
                    }
                    sent?;
                }
            }
        }
        drop((held, sending.map(|timing| timing.end())));
        Ok(())
    }

    async fn write_buffered(&mut self, bytes: &Bytes) -> io::Result<()> {
        if self.gathered.len() + bytes.len() <= GATHER_BYTES {
            self.gathered.extend_from_slice(bytes);
            return Ok(());
        }
        self.write_gathered().await?;
        for piece in bytes.chunks(PIECE_BYTES) {
            with_stall_timeout(self.writer.write_all(piece)).await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        self.write_gathered().await?;
        // Flush, because the TLS layer buffers the last bytes if the socket is full.
        with_stall_timeout(self.writer.flush()).await
    }

    async fn write_gathered(&mut self) -> io::Result<()> {
        if !self.gathered.is_empty() {
            with_stall_timeout(self.writer.write_all(&self.gathered)).await?;
            self.gathered.clear();
        }
        Ok(())
    }

    async fn send_file(&mut self, handle: ChunkHandle, range: &FileRange) -> io::Result<()> {
        let end = range.offset + u64::from(range.length);
        let mut at = range.offset;
        if let Some(descriptor) = range.file.descriptor() {
            self.read_ahead(handle, descriptor, range);
            at += self.writer.try_send_file(descriptor, at, end - at)?;
        }
        while at < end {
            let piece = (PIECE_BYTES as u64).min(end - at);
            match range.file.descriptor() {
                Some(descriptor) => with_stall_timeout(self.writer.send_file(descriptor, at, piece)).await?,
                None => {
                    let mut buffer = BytesMut::zeroed(usize::try_from(piece).unwrap_or_default());
                    if blocking(|| range.file.read_at(&mut buffer, at))? < buffer.len() {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    with_stall_timeout(self.writer.write_all(&buffer)).await?;
                }
            }
            at += piece;
        }
        Ok(())
    }

    /// Asks the kernel to load the range of this read and, if the reader is sequential, the range after it.
    /// Each byte is requested only once, because the call costs time even for cached data.
    fn read_ahead(&mut self, handle: ChunkHandle, file: BorrowedFd<'_>, range: &FileRange) {
        let (offset, end) = (range.offset, range.offset + u64::from(range.length));
        let near = |ahead: &&mut ReadAheadPosition| {
            // Requests of one reader may arrive slightly out of order.
            offset <= ahead.end + AHEAD_BYTES / 2 && offset + AHEAD_BYTES / 2 >= ahead.end
        };
        let (from, to) = match self.ahead.get(&handle).filter(near) {
            Some(ahead) => {
                ahead.end = ahead.end.max(end);
                if ahead.prefetched_to >= ahead.end + AHEAD_BYTES / 2 {
                    return;
                }
                let from = ahead.prefetched_to.max(offset);
                ahead.prefetched_to = ahead.end + AHEAD_BYTES;
                // Stop at the end of the file: a longer range looks uncached, and causes a needless `fadvise`.
                (from, ahead.prefetched_to.min(range.file.len().unwrap_or(u64::MAX)))
            }
            None => {
                self.ahead.insert(handle, ReadAheadPosition { end, prefetched_to: end });
                (offset, end)
            }
        };
        if is_probably_cached(file, from..to) {
            return;
        }
        // Reading ahead is only a hint: if it fails, the read is just slower. `fadvise` can block while the disk's
        // queue is full; `AHEAD` then moves other tasks off the thread before the next calls.
        let length = std::num::NonZeroU64::new(to.saturating_sub(from));
        if let Err(error) = AHEAD.run(|| rustix::fs::fadvise(file, from, length, Advice::WillNeed)) {
            tracing::trace!(%error, "read-ahead failed");
        }
    }
}

async fn with_stall_timeout<T>(write: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(STALL_MAX, write).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

fn is_file_error(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof
        || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}
