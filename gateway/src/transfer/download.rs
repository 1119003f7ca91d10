//! Streams the content of a file to an S3 client, or into a copy of the object.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{Cause, Error, File, Reader};
use http_body_util::StreamBody;
use hyper::body::Frame;
use s3s::S3Result;
use s3s::dto::StreamingBlob;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::error::{failed_with, object_replaced, to_replaced_or_s3_error};
use crate::metrics::Metrics;
use crate::transfer::memory_pool::{MemoryPool, MemoryReservation, SLOW, UNIT_BYTES, WINDOW};

/// How long a download waits for the masters to protect its file from deletion. After that it starts unprotected.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);

/// A part of a file that is being sent.
pub(crate) struct Download {
    file: File,
    /// The bytes that are not sent yet.
    range: Range<u64>,
    memory: MemoryPool,
    /// Reads ahead for a fast client.
    ahead: Option<(Reader, MemoryReservation)>,
    /// When the client received the last piece.
    last_sent: Instant,
    /// Keeps the file readable even if it is deleted. Dropping this releases the file at the masters.
    hold: Option<DropGuard>,
    /// Counts the bytes that are sent to clients; `None` for a copy.
    metrics: Option<Arc<Metrics>>,
}

impl Download {
    /// A range that is inside of the file, as the body of an answer or the content of a copy. Reads the first piece
    /// at once, while the request can still begin again if the file was deleted or replaced.
    pub(crate) async fn begin(
        file: File,
        range: Range<u64>,
        memory: MemoryPool,
        metrics: Option<Arc<Metrics>>,
    ) -> S3Result<StreamingBlob> {
        if range.is_empty() {
            return Ok(StreamingBlob::from(s3s::Body::empty()));
        }
        let length = range.end - range.start;
        let reservation = if length > UNIT_BYTES { memory.try_reserve_window() } else { None };
        // A range that is read in one go from one chunk needs no hold, which would keep the file readable after a
        // deletion.
        let at_once = if reservation.is_some() { WINDOW as u64 * UNIT_BYTES } else { UNIT_BYTES };
        let chunk_bytes = u64::from(file.chunk_bytes().raw());
        let needs_hold = length > at_once || range.start / chunk_bytes != (range.end - 1) / chunk_bytes;
        let hold = if needs_hold {
            Some(hold_against_deletion(&file).await.ok_or_else(object_replaced)?)
        } else {
            None
        };
        let ahead = reservation.map(|reservation| (file.reader_within(range.clone()), reservation));
        let mut download = Self { file, range, memory, ahead, last_sent: Instant::now(), hold, metrics };
        let first = download.next_piece().await.map_err(to_replaced_or_s3_error)?;
        let rest = stream::try_unfold(download, |mut download| async move {
            let next = download.next_piece().await;
            let next = next.inspect_err(|error| tracing::debug!(%error, "download failed"))?;
            Ok::<_, Error>(next.map(|data| (data, download)))
        });
        let frames = stream::iter(first.map(Ok)).chain(rest).map_ok(Frame::data);
        Ok(StreamingBlob::from(s3s::Body::http_body_unsync(StreamBody::new(frames))))
    }

    async fn next_piece(&mut self) -> Result<Option<Bytes>, Error> {
        if self.range.is_empty() {
            return Ok(None);
        }
        let is_fast = self.last_sent.elapsed() < SLOW;
        let is_long = self.range.end - self.range.start > UNIT_BYTES;
        if !is_fast && self.hold.is_some() {
            self.ahead = None;
        } else if is_fast && is_long && self.ahead.is_none() {
            let reservation = self.memory.try_reserve_window();
            self.ahead = reservation.map(|memory| (self.file.reader_within(self.range.clone()), memory));
        }
        let data = match &mut self.ahead {
            Some((reader, _)) => reader.next().await?,
            None => self.read_one_piece().await?,
        };
        let data = data.ok_or_else(|| Cause::Changed { what: "the length of the file".to_owned() })?;
        self.range.start += data.len() as u64;
        self.last_sent = Instant::now();
        if let Some(metrics) = &self.metrics {
            metrics.sent_bytes.increment(data.len() as u64);
        }
        Ok(Some(data))
    }

    /// Reads as much as there is memory for, at most one unit (1 MiB).
    async fn read_one_piece(&mut self) -> Result<Option<Bytes>, Error> {
        let start = self.range.start;
        let unit = (UNIT_BYTES - start % UNIT_BYTES).min(self.range.end - start);
        let piece = self.memory.reserve_next_read(unit);
        let data = self.file.reader_within(start..start + piece.bytes).next().await?;
        Ok(data.map(|data| piece.attach_to(data)))
    }
}

/// Keeps a file readable until the result is dropped, even if it is deleted and the trash is emptied. `None` if
/// it is deleted already.
async fn hold_against_deletion(file: &File) -> Option<DropGuard> {
    let release = CancellationToken::new();
    let file = file.clone();
    let released = release.clone();
    let (sender, is_gone) = oneshot::channel();
    // Use a separate task: if the request were cancelled while it asks for the hold, the hold would leak.
    tokio::spawn(async move {
        let held = file.hold().await;
        // Nobody receives this if the download has stopped waiting for the hold.
        sender.send(held.as_ref().is_err_and(|error| failed_with!(error, NotFound))).ok();
        match held {
            Ok(held) => {
                released.cancelled().await;
                drop(held);
            }
            Err(error) => {
                tracing::debug!(%error, "can't hold a file: if it is deleted, its download can break")
            }
        }
    });
    let is_gone = tokio::time::timeout(HOLD_TIMEOUT, is_gone).await;
    (!matches!(is_gone, Ok(Ok(true)))).then(|| release.drop_guard())
}
