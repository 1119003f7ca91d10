//! Streams that read a file.

use std::ops::{Bound, Range, RangeBounds};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use bytes::{Buf, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use gfs_types::Error as Cause;
use tokio::io::{AsyncBufRead, AsyncRead, ReadBuf};

use crate::file::read::Reader as Inner;
use crate::fs::{Error, ErrorKind, File, Record, Result, run_read};

/// Reads a file in order, several MiB ahead. It ends at the length that the file has when the reading begins.
///
/// It is an `AsyncRead` and an `AsyncBufRead`, so that `tokio::io::copy` and `lines` work. [`Reader::next`] and
/// [`Reader::stream`] return the bytes without a copy.
pub struct Reader {
    parts: BoxStream<'static, Result<Bytes>>,
    /// Bytes that were read but not consumed yet.
    rest: Bytes,
    position: u64,
}

enum ReaderState {
    /// Not started: holds the requested range, whose end may depend on the file's still unknown length.
    New((Bound<u64>, Bound<u64>)),
    Begun(Box<Inner>),
}

impl Reader {
    pub(in crate::fs) fn new(file: &File, range: (Bound<u64>, Bound<u64>)) -> Self {
        Self::starting_at(file, start_of(range.0), ReaderState::New(range))
    }
    pub(in crate::fs) fn for_known_range(file: &File, range: Range<u64>) -> Self {
        let reader = file.inner.reader_within(range);
        Self::starting_at(file, reader.position(), ReaderState::Begun(Box::new(reader)))
    }
    fn starting_at(file: &File, position: u64, progress: ReaderState) -> Self {
        let parts = stream::unfold((file.clone(), progress), |(file, progress)| async move {
            let mut reader = match progress {
                ReaderState::Begun(reader) => reader,
                ReaderState::New(range) => match open_range(&file, range).await {
                    Ok(reader) => reader,
                    Err(error) => return Some((Err(error), (file, ReaderState::New(range)))),
                },
            };
            let part = match run_read(file.path(), reader.next()).await {
                Ok(part) => Ok(part?),
                Err(error) => Err(detect_truncation(&file, error).await),
            };
            Some((part, (file, ReaderState::Begun(reader))))
        });
        Self { parts: parts.fuse().boxed(), rest: Bytes::new(), position }
    }

    /// The next bytes, at most 1 MiB; `None` at the end. Nothing is lost if the call is dropped. After an error, the
    /// next call continues at the same position.
    ///
    /// # Errors
    /// [`Changed`](ErrorKind::Changed) if another client has truncated the file, [`Damaged`](ErrorKind::Damaged).
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let bytes = match self.rest.is_empty() {
            true => match self.parts.next().await.transpose()? {
                Some(bytes) => bytes,
                None => return Ok(None),
            },
            false => std::mem::take(&mut self.rest),
        };
        self.position += bytes.len() as u64;
        Ok(Some(bytes))
    }
    /// The offset of the next byte in the file.
    pub fn position(&self) -> u64 {
        self.position
    }
    /// The rest as a `Stream` of pieces of at most 1 MiB.
    pub fn stream(self) -> BoxStream<'static, Result<Bytes>> {
        let rest = Some(self.rest).filter(|rest| !rest.is_empty());
        stream::iter(rest.map(Ok)).chain(self.parts).boxed()
    }
}

pub(in crate::fs) fn start_of(bound: Bound<u64>) -> u64 {
    match bound {
        Bound::Included(start) => start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    }
}

async fn open_range(file: &File, range: impl RangeBounds<u64>) -> Result<Box<Inner>> {
    let length = file.len().await?;
    Ok(Box::new(file.inner.reader_within(clamp_to_length(range, length))))
}

/// Ends a range at the end of a file. Its start may lie beyond that.
pub(super) fn clamp_to_length(range: impl RangeBounds<u64>, length: u64) -> Range<u64> {
    let end = match range.end_bound().cloned() {
        Bound::Included(last) => last.saturating_add(1).min(length),
        Bound::Excluded(end) => end.min(length),
        Bound::Unbounded => length,
    };
    start_of(range.start_bound().cloned())..end
}

/// Turns "not found" into "changed" if the file still exists: then another client has truncated it.
async fn detect_truncation(file: &File, error: Error) -> Error {
    if error.kind() != ErrorKind::NotFound {
        return error;
    }
    match file.len().await {
        Ok(_) => {
            let what = format!("{} was truncated while it was read, so the file", file.path());
            Error::from(Cause::Changed { what }).with_path(file.path())
        }
        Err(error) => error,
    }
}

impl AsyncBufRead for Reader {
    fn poll_fill_buf(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        while this.rest.is_empty() {
            match ready!(this.parts.poll_next_unpin(cx)) {
                Some(part) => this.rest = part?,
                None => break,
            }
        }
        Poll::Ready(Ok(&this.rest))
    }
    fn consume(self: Pin<&mut Self>, count: usize) {
        let this = self.get_mut();
        this.rest.advance(count);
        this.position += count as u64;
    }
}
impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let bytes = ready!(self.as_mut().poll_fill_buf(cx))?;
        let count = bytes.len().min(buf.remaining());
        buf.put_slice(&bytes[..count]);
        self.consume(count);
        Poll::Ready(Ok(()))
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader(at {})", self.position)
    }
}

/// Reads the records of one file in order. It returns one record for each id, and skips padding and damage.
#[derive(Debug)]
pub struct RecordReader {
    file: File,
    records: crate::record::RecordReader,
}

impl RecordReader {
    pub(in crate::fs) fn new(file: &File, position: u64) -> Self {
        Self { file: file.clone(), records: file.inner.record_reader(position) }
    }
    /// The next record; `None` at the current end of the file. A later call returns records that were appended since.
    /// Nothing is lost if the call is dropped or fails.
    ///
    /// # Errors
    /// As [`File::read`].
    pub async fn next(&mut self) -> Result<Option<Record>> {
        self.file.run_read(self.records.next()).await
    }
    /// The position at which a new reader continues after the records that were returned.
    pub fn position(&self) -> u64 {
        self.records.position()
    }
    /// The number of skipped bytes that were neither record nor padding.
    pub fn damaged_bytes(&self) -> u64 {
        self.records.damaged_bytes()
    }
}
