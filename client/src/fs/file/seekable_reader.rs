//! A reader for programs that both jump and read in sequence.

use std::fmt;
use std::future::poll_fn;
use std::io::{self, SeekFrom};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};

use crate::fs::{File, Result};

/// A read fetches at least this much: chunkservers check a whole block anyway.
const FETCH_BYTES_MIN: u64 = 64 << 10;
/// Reading ahead starts after this many bytes in sequence. Programs that jump, as in Parquet files, don't pay for it.
const SEQUENTIAL_BYTES_MIN: u64 = 1 << 20;

/// Reads a file at any offset, and several MiB ahead once a MiB was read in sequence. A read at the end looks whether
/// the file has grown. It is an `AsyncRead` and an `AsyncSeek`. Each call may be dropped without losing bytes.
pub struct SeekableReader {
    file: File,
    position: u64,
    /// Fetched bytes from `position` on.
    unread: Bytes,
    /// Continues after `unread`.
    fetch: Option<Fetch>,
    /// How many bytes were fetched since the last jump.
    sequential_bytes: u64,
    /// The target of a seek from the end, which waits for the file's length.
    seeking: Option<BoxFuture<'static, io::Result<u64>>>,
}

struct Fetch {
    parts: BoxStream<'static, Result<Bytes>>,
    /// Where `parts` stops although the file may go on.
    end: u64,
    /// Whether the current read began it. An older fetch may end where the file no longer does.
    is_fresh: bool,
}

impl Fetch {
    fn begin(file: &File, start: u64, wanted: u64, sequential_bytes: u64) -> Self {
        let length = match sequential_bytes >= SEQUENTIAL_BYTES_MIN {
            true => u64::MAX,
            false => wanted.max(sequential_bytes).max(FETCH_BYTES_MIN),
        };
        let end = start.saturating_add(length);
        let parts = if length > SEQUENTIAL_BYTES_MIN {
            file.reader(start..end).stream()
        } else {
            let file = file.clone();
            stream::once(async move { file.read_at(start, length).await }).boxed()
        };
        Self { parts, end, is_fresh: true }
    }
}

impl File {
    /// A reader that can jump. It begins at offset 0.
    pub fn seekable_reader(&self) -> SeekableReader {
        let file = self.clone();
        SeekableReader {
            file,
            position: 0,
            unread: Bytes::new(),
            fetch: None,
            sequential_bytes: 0,
            seeking: None,
        }
    }
}

impl SeekableReader {
    /// Reads at most `length_max` bytes at an offset, without a copy, and moves the position behind them. Returns none
    /// only at the end of the file, or if `length_max` is 0. That many bytes may be fetched, so ask only for what you need.
    ///
    /// # Errors
    /// As [`Reader::next`](crate::fs::Reader::next). The reader can be used again.
    pub async fn read_at(&mut self, offset: u64, length_max: usize) -> Result<Bytes> {
        self.set_position(offset);
        self.fill_buffer(length_max).await?;
        Ok(self.take_buffered(length_max))
    }

    /// The offset of the next byte in the file.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Moves to an offset, which may lie beyond the end.
    pub fn set_position(&mut self, position: u64) {
        match position.checked_sub(self.position).and_then(|ahead| usize::try_from(ahead).ok()) {
            Some(ahead) if ahead <= self.unread.len() => self.unread.advance(ahead),
            Some(_) | None => self.discard_buffer(),
        }
        self.position = position;
        self.seeking = None;
    }

    /// The bytes that can be read without waiting.
    pub fn buffer(&self) -> &[u8] {
        &self.unread
    }

    /// Fetches bytes for a caller that wants this many, unless the buffer has some. It stays empty at the end of the file.
    ///
    /// # Errors
    /// As [`SeekableReader::read_at`].
    pub async fn fill_buffer(&mut self, wanted: usize) -> Result<()> {
        if let Some(fetch) = &mut self.fetch {
            fetch.is_fresh = false;
        }
        poll_fn(|cx| self.poll_fill(cx, wanted)).await
    }

    /// Reads at most `length_max` bytes from the buffer.
    pub fn take_buffered(&mut self, length_max: usize) -> Bytes {
        let taken = self.unread.split_to(length_max.min(self.unread.len()));
        self.position += taken.len() as u64;
        taken
    }

    /// Drops all that was read ahead. This frees its memory, and later reads see what was overwritten meanwhile.
    pub fn discard_buffer(&mut self) {
        self.unread = Bytes::new();
        self.fetch = None;
        self.sequential_bytes = 0;
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<Result<()>> {
        while self.unread.is_empty() && wanted > 0 {
            let begin = || Fetch::begin(&self.file, self.position, wanted as u64, self.sequential_bytes);
            let fetch = self.fetch.get_or_insert_with(begin);
            let part = ready!(fetch.parts.poll_next_unpin(cx));
            let was_fresh = std::mem::take(&mut fetch.is_fresh);
            let is_complete = fetch.end == self.position;
            self.unread = part.transpose()?.unwrap_or_default();
            self.sequential_bytes += self.unread.len() as u64;
            if self.unread.is_empty() {
                self.fetch = None;
                if !is_complete {
                    self.sequential_bytes = 0;
                }
                if was_fresh {
                    break;
                }
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for SeekableReader {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (this, wanted) = (self.get_mut(), buf.remaining());
        ready!(this.poll_fill(cx, wanted))?;
        buf.put_slice(&this.take_buffered(wanted));
        this.seeking = None;
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for SeekableReader {
    fn start_seek(self: Pin<&mut Self>, target: SeekFrom) -> io::Result<()> {
        let this = self.get_mut();
        match target {
            SeekFrom::Start(position) => this.set_position(position),
            SeekFrom::Current(distance) => this.set_position(moved_by(this.position, distance)?),
            SeekFrom::End(distance) => {
                let file = this.file.clone();
                this.seeking = Some(async move { moved_by(file.len().await?, distance) }.boxed());
            }
        }
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<u64>> {
        let this = self.get_mut();
        if let Some(seeking) = &mut this.seeking {
            let target = ready!(seeking.poll_unpin(cx));
            this.seeking = None;
            this.set_position(target?);
        }
        Poll::Ready(Ok(this.position))
    }
}

fn moved_by(position: u64, distance: i64) -> io::Result<u64> {
    let outside =
        || io::Error::new(io::ErrorKind::InvalidInput, "the seek position would be negative or too large");
    position.checked_add_signed(distance).ok_or_else(outside)
}

impl fmt::Debug for SeekableReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SeekableReader({} at {})", self.file.path(), self.position)
    }
}
