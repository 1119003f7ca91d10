//! Reads ranges of a file, and streams it with several pieces in flight.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use bytes::{Buf, Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt};
use gfs_transport::outcome::{Watch, record_last_error};
use gfs_types::size::{BLOCK_BYTES, ChunkBytes, PAYLOAD_BYTES_MAX};
use gfs_types::{Error, Result};
use tokio::io::{AsyncRead, ReadBuf};
use tokio_util::task::AbortOnDropHandle;

use crate::chunk::leases::CUTS_MAX;
use crate::chunk::read_failover::{AcknowledgedBytes, Patience, Piece, read_piece};
use crate::file::open_file::OpenFile;
use crate::state::core::Core;
use crate::state::file_state::FileState;

/// Number of bytes requested from a replica at once: one unit. A chunkserver can send a whole, aligned unit
/// straight from its file, without copying it into memory.
pub(crate) const UNIT_BYTES: u32 = 1 << 20;
const _: () = assert!(UNIT_BYTES.is_multiple_of(BLOCK_BYTES) && UNIT_BYTES <= PAYLOAD_BYTES_MAX);

/// Maximum length of one `read_at`; a reader streams more.
const READ_BYTES_MAX: u64 = 256 << 20;

impl OpenFile {
    /// Reads up to `length` bytes at `offset`; fewer only at the end of the file.
    pub(crate) async fn read_at(&self, offset: u64, length: u64) -> Result<Bytes> {
        if length > READ_BYTES_MAX {
            return Err(Error::TooLarge { what: "read".into(), size: length, limit: READ_BYTES_MAX });
        }
        let mut cuts = 0;
        loop {
            let mut end = offset.saturating_add(length);
            if end > self.state.known_end().length {
                // Ask for the length: a short answer does not prove the end of the file (trap T13).
                end = end.min(self.len().await?);
            }
            match read_range(&self.core, &self.state, offset..end.max(offset)).await {
                // Another client has truncated the file: ask for the length again.
                Err(Error::NotFound { .. }) if cuts < CUTS_MAX => cuts += 1,
                read => return read,
            }
            self.state.forget_end();
        }
    }

    /// Streams the file from `offset` to its current end.
    pub(crate) async fn reader(&self, offset: u64) -> Result<Reader> {
        let end = self.len().await?;
        Ok(self.reader_within(offset..end))
    }
    /// Streams a range that the caller knows to be inside the file, for example from its attributes. No
    /// master is asked for the length.
    pub(crate) fn reader_within(&self, range: std::ops::Range<u64>) -> Reader {
        Reader::new(&self.core, &self.state, range.start, range.end)
    }
}

/// Splits a range of a file at unit and chunk borders.
pub(crate) fn split_into_pieces(
    size: ChunkBytes,
    range: std::ops::Range<u64>,
) -> impl Iterator<Item = Piece> + Send {
    let mut at = range.start;
    std::iter::from_fn(move || {
        if at >= range.end {
            return None;
        }
        let (index, within) = size.locate(gfs_types::size::ByteOffset::from_raw(at))?;
        let border = (within / UNIT_BYTES + 1).saturating_mul(UNIT_BYTES).min(size.raw());
        let length = border - within;
        let length = u32::try_from(range.end - at).map_or(length, |rest| length.min(rest));
        at += u64::from(length);
        Some(Piece { index, within, length })
    })
}

/// Reads a range within the file's known length.
pub(crate) async fn read_range(
    core: &Arc<Core>,
    file: &Arc<FileState>,
    range: std::ops::Range<u64>,
) -> Result<Bytes> {
    let mut units = stream_pieces(core, file, range.clone());
    let Some(first) = units.next().await.transpose()? else { return Ok(Bytes::new()) };
    let length = usize::try_from(range.end - range.start).map_err(Error::internal)?;
    if first.len() == length {
        return Ok(first);
    }
    let mut all = BytesMut::with_capacity(length);
    all.extend_from_slice(&first);
    while let Some(unit) = units.next().await {
        all.extend_from_slice(&unit?);
    }
    assert!(all.len() <= length, "pieces don't overlap");
    Ok(all.freeze())
}

/// Reads a range as a stream of units, in order and with several requests in flight.
fn stream_pieces(
    core: &Arc<Core>,
    file: &Arc<FileState>,
    range: std::ops::Range<u64>,
) -> BoxStream<'static, Result<Bytes>> {
    let core = core.clone();
    let file = file.clone();
    let window = core.options.window;
    stream::iter(split_into_pieces(core.chunk_bytes, range))
        .map(move |piece| {
            let core = core.clone();
            let file = file.clone();
            // A separate task keeps reading while the consumer is busy. Dropping the stream aborts it.
            AbortOnDropHandle::new(tokio::spawn(gfs_transport::trace::inherit(async move {
                let watch = Watch::default();
                let read = watch.observe(read_full_piece(&core, &file, piece, Patience::Usual)).await;
                read.map_err(|error| (error, watch.last_error()))
            })))
        })
        .buffered(window)
        .map(|joined| {
            joined.map_err(Error::internal)?.map_err(|(error, reason)| {
                // Pass the cause on to the current call: an earlier call may have started this task.
                reason.inspect(record_last_error);
                error
            })
        })
        .boxed()
}

/// Reads a piece within the file's known length. Fails with [`Error::NotFound`] if it was truncated away.
pub(crate) async fn read_full_piece(
    core: &Core,
    file: &FileState,
    piece: Piece,
    patience: Patience,
) -> Result<Bytes> {
    assert!(piece.within + piece.length <= core.chunk_bytes.raw(), "a piece lies within one chunk");
    let start = core.chunk_bytes.start_of(piece.index).raw();
    // If the file ends in this chunk, the replica must have all bytes of the piece. An earlier chunk may be
    // shorter than the piece: its unwritten rest reads as zeros (traps T13, T39).
    let end = file.known_end();
    let ends_here = end.length <= start.saturating_add(core.chunk_bytes.raw().into());
    // The end may lie before that of the piece if the file was truncated since the read began.
    let in_chunk = u32::try_from(end.length.saturating_sub(start)).unwrap_or(u32::MAX);
    let bytes = if ends_here { in_chunk.min(piece.within + piece.length) } else { 0 };
    let known = AcknowledgedBytes { bytes, handle: end.handle };
    let bytes = read_piece(core, file, piece, known, patience).await?.bytes;
    if bytes.len() == piece.length as usize {
        return Ok(bytes);
    }
    if file.is_count_uncertain() {
        core.refresh_chunk_count(file, core.timeout()).await?;
    }
    if file.chunk_count() <= piece.index.next().raw() {
        return Err(Error::NotFound {
            what: format!("the requested part of file {} (the file was truncated during the read)", file.id),
        });
    }
    let mut whole = BytesMut::from(bytes);
    whole.resize(piece.length as usize, 0);
    Ok(whole.freeze())
}

/// Streams a file in order and reads ahead, with bounded memory.
pub struct Reader {
    core: Arc<Core>,
    file: Arc<FileState>,
    units: BoxStream<'static, Result<Bytes>>,
    /// Bytes not yet consumed by [`AsyncRead`].
    rest: Bytes,
    position: u64,
    end: u64,
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reader({} of {})", self.position, self.end)
    }
}

impl Reader {
    pub(crate) fn new(core: &Arc<Core>, file: &Arc<FileState>, offset: u64, end: u64) -> Self {
        let position = offset.min(end);
        let units = stream_pieces(core, file, position..end);
        Self { core: core.clone(), file: file.clone(), units, rest: Bytes::new(), position, end }
    }

    /// Restarts at the caller's position, so that no bytes are skipped after an error.
    fn restart(&mut self) {
        self.units = stream_pieces(&self.core, &self.file, self.position..self.end);
    }

    /// The next bytes, at most 1 MiB; `None` at the end.
    ///
    /// # Errors
    /// Errors of the master and the replicas. A later call continues at the same position.
    ///
    /// # Cancel safety
    /// Cancel safe: no bytes are lost.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let bytes = if self.rest.is_empty() {
            match self.units.next().await {
                Some(Ok(bytes)) => bytes,
                Some(Err(error)) => {
                    self.restart();
                    return Err(error);
                }
                None => return Ok(None),
            }
        } else {
            std::mem::take(&mut self.rest)
        };
        self.position += bytes.len() as u64;
        Ok(Some(bytes))
    }

    /// The file offset of the next byte.
    pub fn position(&self) -> u64 {
        self.position
    }
    /// The file offset at which the stream ends: the file's length when the reader was created.
    pub fn end(&self) -> u64 {
        self.end
    }
}

impl AsyncRead for Reader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.rest.is_empty() {
            match ready!(self.units.poll_next_unpin(cx)) {
                Some(Ok(bytes)) => self.rest = bytes,
                Some(Err(error)) => {
                    self.restart();
                    return Poll::Ready(Err(io::Error::other(error)));
                }
                None => return Poll::Ready(Ok(())),
            }
        }
        let count = self.rest.len().min(buf.remaining());
        buf.put_slice(&self.rest[..count]);
        self.rest.advance(count);
        self.position += count as u64;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_split_at_unit_and_chunk_borders() {
        let size = ChunkBytes::parse(5 << 18).unwrap(); // 1.25 units
        let split = |range| {
            split_into_pieces(size, range)
                .map(|piece| (piece.index.raw(), piece.within, piece.length))
                .collect::<Vec<_>>()
        };
        assert_eq!(split(0..0), []);
        assert_eq!(split(7..8), [(0, 7, 1)]);
        let (unit, chunk) = (UNIT_BYTES, size.raw());
        assert_eq!(
            split(10..u64::from(2 * chunk + 1)),
            [(0, 10, unit - 10), (0, unit, chunk - unit), (1, 0, unit), (1, unit, chunk - unit), (2, 0, 1)]
        );
    }

    #[test]
    fn ranges_stop_at_the_maximum_file_size() {
        let size = ChunkBytes::DEFAULT;
        assert_eq!(split_into_pieces(size, u64::MAX - 1..u64::MAX).count(), 0);
        assert_eq!(split_into_pieces(size, size.file_bytes_max() - 1..u64::MAX).count(), 1);
    }
}
