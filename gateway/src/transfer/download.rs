//! Streams the content of a file to an S3 client, or into a copy of the object.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use gfs_client::fs::{Cause, Error, File, Reader};
use http_body_util::StreamBody;
use hyper::body::Frame;
use s3s::S3Result;
use s3s::dto::StreamingBlob;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::error::{failed_with, object_replaced, to_replaced_or_s3_error};
use crate::metrics::Metrics;
use crate::transfer::memory_pool::{MemoryPool, MemoryReservation, ReadAllowance, SLOW, UNIT_BYTES};

/// How long a download waits for the masters to protect its file from deletion. After that it starts unprotected.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest range that is read in one go. Clients commonly fetch large objects in parts of 8 or 16 MiB.
const AT_ONCE_BYTES_MAX: u64 = 16 * UNIT_BYTES;
/// The reads of such a range stay this many pieces ahead of a fast client. More would delay the first piece, and push each
/// other out of the processor's cache.
const PIECES_AHEAD: usize = 4;
/// After this time all pieces are read, however slow the client is: nothing protects the file from deletion.
const READ_DELAY_MAX: Duration = Duration::from_millis(20);

type PieceResult = Result<Option<Bytes>, Error>;

/// A part of a file that is being sent.
pub(crate) struct Download {
    file: File,
    /// The bytes that are not sent yet.
    range: Range<u64>,
    memory: MemoryPool,
    /// The reads of all remaining pieces, if the range is read in one go.
    started: StartedReads,
    /// Reads ahead for a fast client.
    ahead: Option<(Reader, MemoryReservation)>,
    /// When the client received the last piece.
    last_sent: Instant,
    /// Keeps the file readable even if it is deleted. Dropping this releases the file at the masters.
    _hold: Option<DropGuard>,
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
        let lengths = pieces_to_read_at_once(&range, file.chunk_bytes().raw().into());
        let is_one_piece = lengths.is_some() && range.end - range.start <= UNIT_BYTES;
        let pieces =
            lengths.filter(|_| !is_one_piece).and_then(|lengths| memory.try_reserve_all_reads(&lengths));
        // A range that is read in one go needs no hold, which would take two commits of the masters.
        let hold = if is_one_piece || pieces.is_some() {
            None
        } else {
            Some(hold_against_deletion(&file).await.ok_or_else(object_replaced)?)
        };
        let started = start_reads(&file, range.start, pieces.unwrap_or_default());
        let mut download = Self {
            file,
            range,
            memory,
            started,
            ahead: None,
            last_sent: Instant::now(),
            _hold: hold,
            metrics,
        };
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
        let data = match self.started.take_next() {
            Some(read) => read.await.map_err(Cause::internal)??,
            None => self.read_at_pace_of_client().await?,
        };
        let data = data.ok_or_else(|| Cause::Changed { what: "the length of the file".to_owned() })?;
        self.range.start += data.len() as u64;
        self.last_sent = Instant::now();
        if let Some(metrics) = &self.metrics {
            metrics.sent_bytes.increment(data.len() as u64);
        }
        Ok(Some(data))
    }

    async fn read_at_pace_of_client(&mut self) -> Result<Option<Bytes>, Error> {
        let is_fast = self.last_sent.elapsed() < SLOW;
        let is_long = self.range.end - self.range.start > UNIT_BYTES;
        if !is_fast {
            self.ahead = None;
        } else if is_long && self.ahead.is_none() {
            let reservation = self.memory.try_reserve_window();
            self.ahead = reservation.map(|memory| (self.file.reader_within(self.range.clone()), memory));
        }
        match &mut self.ahead {
            Some((reader, _)) => reader.next().await,
            None => self.read_one_piece().await,
        }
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

/// The lengths of a range's pieces, which end at the borders of its chunk's units. `None` if the range is too long to be
/// read in one go, or lies in several chunks.
fn pieces_to_read_at_once(range: &Range<u64>, chunk_bytes: u64) -> Option<Vec<u64>> {
    let start = range.start % chunk_bytes;
    let end = start + (range.end - range.start);
    if end - start > AT_ONCE_BYTES_MAX || end > chunk_bytes {
        return None;
    }
    let units = start / UNIT_BYTES..end.div_ceil(UNIT_BYTES);
    Some(units.map(|unit| end.min((unit + 1) * UNIT_BYTES) - start.max(unit * UNIT_BYTES)).collect())
}

/// The tasks that read the pieces of a range, in order.
#[derive(Default)]
struct StartedReads {
    tasks: VecDeque<AbortOnDropHandle<PieceResult>>,
    /// One guard for each delayed read, in order. Dropping a guard starts its read.
    delays: VecDeque<DropGuard>,
}

impl StartedReads {
    fn push(&mut self, read: BoxFuture<'static, PieceResult>) {
        // Start one read fewer than `PIECES_AHEAD`, because the first `take_next` starts another.
        let turn = (self.tasks.len() + 1 >= PIECES_AHEAD).then(CancellationToken::new);
        self.delays.extend(turn.clone().map(CancellationToken::drop_guard));
        let task = async move {
            if let Some(turn) = turn {
                tokio::time::timeout(READ_DELAY_MAX, turn.cancelled()).await.ok();
            }
            read.await
        };
        self.tasks.push_back(AbortOnDropHandle::new(tokio::spawn(gfs_proto::trace::inherit(task))));
    }

    fn take_next(&mut self) -> Option<AbortOnDropHandle<PieceResult>> {
        drop(self.delays.pop_front());
        self.tasks.pop_front()
    }
}

fn start_reads(file: &File, mut offset: u64, pieces: Vec<ReadAllowance>) -> StartedReads {
    let mut started = StartedReads::default();
    for piece in pieces {
        let mut reader = file.reader_within(offset..offset + piece.bytes);
        offset += piece.bytes;
        let read = async move {
            // A short piece would shift all later ones.
            let data = reader.next().await?.filter(|data| data.len() as u64 == piece.bytes);
            Ok::<_, Error>(data.map(|data| piece.attach_to(data)))
        };
        started.push(read.boxed());
    }
    started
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

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = UNIT_BYTES;

    #[tokio::test(start_paused = true)]
    async fn reads_wait_only_briefly_for_the_client() {
        let mut started = StartedReads::default();
        for _ in 0..16 {
            started.push(std::future::ready(Ok(None)).boxed());
        }
        for _ in 0..2 {
            started.take_next().unwrap().await.unwrap().unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert_eq!(started.tasks.iter().filter(|task| task.is_finished()).count(), PIECES_AHEAD - 1);
        }
        tokio::time::sleep(2 * READ_DELAY_MAX).await;
        assert!(started.tasks.iter().all(AbortOnDropHandle::is_finished));
    }

    #[test]
    fn only_short_ranges_in_one_chunk_are_read_at_once() {
        let pieces = |range: Range<u64>| pieces_to_read_at_once(&range, 64 * MIB);
        assert_eq!(pieces(48 * MIB..64 * MIB), Some(vec![MIB; 16]));
        assert_eq!(pieces(0..16 * MIB + 1), None);
        assert_eq!(pieces(63 * MIB..64 * MIB + 1), None);
    }

    #[test]
    fn pieces_end_at_the_units_of_their_chunk() {
        let chunk = 5 * MIB / 2;
        assert_eq!(pieces_to_read_at_once(&(7..9), chunk), Some(vec![2]));
        assert_eq!(pieces_to_read_at_once(&(chunk + 1..2 * chunk), chunk), Some(vec![MIB - 1, MIB, MIB / 2]));
    }
}
