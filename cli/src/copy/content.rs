//! Copies and compares the content of files, in a cluster or on this machine.

use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use bytes::{Buf, Bytes};
use gfs_client::fs::{At, Attributes, Changes, EntryId, File, Gfs, Reader, Writer};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use super::holes::{HoleSkippingReader, Zeros, find_holes, write_with_holes};
use super::meter::{Meter, MeteredReader};
use super::padding::ChunkEnds;

/// Size of one read. Files of up to this size are stored in one step.
pub(crate) const PIECE_BYTES: u64 = 1 << 20;

/// Which entry a new file in a cluster may replace. A symbolic link is replaced, not followed.
#[derive(Clone, Copy)]
pub(super) enum Replacing {
    Nothing,
    Only(EntryId),
    Any,
}

/// Tells a write or an upload which existing file it may replace: none, only the one with a given id, or any.
macro_rules! replacing {
    ($call:expr, $replacing:expr) => {
        match $replacing {
            Replacing::Nothing => $call.only_new(),
            Replacing::Only(id) => $call.fresh().if_id(id),
            Replacing::Any => $call.fresh(),
        }
    };
}

enum Source {
    Cluster(Gfs, Box<File>),
    Local(Arc<std::fs::File>),
    /// The content of a small local file.
    Memory(Bytes),
}

/// The content of an open file.
pub(crate) struct Content {
    source: Source,
    /// The holes that are known without reading, in order.
    holes: Vec<Range<u64>>,
    pub(crate) length: u64,
    /// Whether an upload reads on until the file ends. Pipes, devices and the files in `/proc` don't tell their length.
    reads_to_end: bool,
    looks_for_padding: bool,
    has_lost_padding: AtomicBool,
}

impl Content {
    fn new(source: Source, holes: Vec<Range<u64>>, length: u64) -> Self {
        Self {
            source,
            holes,
            length,
            reads_to_end: false,
            looks_for_padding: false,
            has_lost_padding: false.into(),
        }
    }

    pub(crate) async fn open(fs: &Gfs, entry: &Attributes) -> Result<Self> {
        let file = fs.file_from_attributes(entry)?;
        let length = match entry.length.filter(|_| entry.settled) {
            Some(length) => length,
            None => file.len().await?,
        };
        Ok(Self::new(Source::Cluster(fs.clone(), Box::new(file)), Vec::new(), length))
    }

    /// Blocks. A small file is read at once, which saves a second call on another thread.
    pub(super) fn from_local(
        file: std::fs::File,
        metadata: &std::fs::Metadata,
        reads_to_end: bool,
    ) -> Result<Self> {
        if metadata.is_file() && metadata.len() <= PIECE_BYTES {
            let mut bytes = Vec::with_capacity(usize::try_from(metadata.len())? + 1);
            if (&file).take(PIECE_BYTES + 1).read_to_end(&mut bytes)? as u64 <= PIECE_BYTES {
                let length = bytes.len() as u64;
                return Ok(Self::new(Source::Memory(bytes.into()), Vec::new(), length));
            }
            rustix::fs::seek(&file, rustix::fs::SeekFrom::Start(0))?;
        }
        let (holes, length) = (find_holes(&file)?, file.metadata()?.len());
        Ok(Self { reads_to_end, ..Self::new(Source::Local(Arc::new(file)), holes, length) })
    }

    /// Tells the zeros that a cluster has not stored from others. They then don't count for a limit of the bandwidth.
    pub(super) fn with_padding(self) -> Self {
        Self { looks_for_padding: true, ..self }
    }

    /// Whether the copy has zeros where the original has padding. The readers of a log skip both.
    pub(super) async fn has_lost_padding(&self) -> Result<bool> {
        match &self.source {
            Source::Cluster(_, file) if self.has_lost_padding.load(Ordering::Relaxed) => {
                Ok(!gfs_client::record::begins_with_record(
                    &file.read_at(0, gfs_client::record::HEAD_BYTES as u64).await?,
                ))
            }
            Source::Cluster(..) | Source::Local(_) | Source::Memory(_) => Ok(false),
        }
    }

    fn pieces<'a>(&'a self, skipped: &'a [Range<u64>]) -> Pieces<'a> {
        Pieces { content: self, skipped, reader: None, ends: None, position: 0 }
    }

    /// Makes a new file with this content. It gets its name when it is complete.
    pub(super) async fn copy_to(
        &self,
        fs: &Gfs,
        at: At,
        changes: Changes,
        replacing: Replacing,
        meter: &Meter,
    ) -> Result<Attributes> {
        let small = match &self.source {
            Source::Memory(content) => Some(content.clone()),
            Source::Cluster(..) if self.length == 0 => Some(Bytes::new()),
            Source::Cluster(_, file) if self.length <= PIECE_BYTES.min(file.chunk_bytes().raw().into()) => {
                Some(file.read_at(0, self.length).await?)
            }
            Source::Cluster(..) => None,
            Source::Local(file) => {
                let skipped: u64 = self.holes.iter().map(|hole| hole.end - hole.start).sum();
                meter.count(skipped);
                let data =
                    HoleSkippingReader::new(tokio::fs::File::from_std(file.try_clone()?), self.holes.clone());
                let data =
                    data.take(if self.reads_to_end { u64::MAX } else { self.length.saturating_sub(skipped) });
                let upload =
                    fs.upload(at, MeteredReader::new(data, meter)).holes(self.holes.clone()).changes(changes);
                return Ok(replacing!(upload, replacing).await?);
            }
        };
        if let Some(content) = small {
            meter.admit(content.len()).await?;
            return Ok(replacing!(fs.write(at, content).changes(changes), replacing).await?);
        }
        let new = replacing!(fs.begin_file(at).changes(changes), replacing).await?;
        match Box::pin(self.write_without_holes(&new, meter)).await {
            Ok(()) => Ok(Box::pin(new.finish()).await?),
            Err(error) => {
                Box::pin(new.discard()).await;
                Err(error)
            }
        }
    }

    /// Each piece of zeros becomes a hole.
    async fn write_without_holes(&self, copy: &File, meter: &Meter) -> Result<()> {
        let (mut pieces, mut writer, mut end) = (self.pieces(&self.holes), None::<Writer>, 0);
        while let Some(Piece { mut offset, mut bytes, padding, .. }) = pieces.next_admitted(meter).await? {
            bytes.truncate(
                usize::try_from(padding.as_ref().map_or(u64::MAX, |it| it.start.saturating_sub(offset)))
                    .unwrap_or(usize::MAX),
            );
            // The append that makes padding has written the first bytes after it.
            bytes.advance(usize::try_from(u64::saturating_sub(end, offset))?.min(bytes.len()));
            offset = offset.max(end);
            if bytes.iter().any(|byte| *byte != 0) {
                if let Some(writer) = writer.take_if(|_| offset != end) {
                    writer.finish().await?;
                }
                end = offset + bytes.len() as u64;
                writer.get_or_insert_with(|| copy.writer(offset)).write_bytes(bytes).await?;
            }
            if let Some(padding) = padding.filter(|padding| padding.end == pieces.position) {
                if let Some(writer) = writer.take() {
                    writer.finish().await?;
                }
                end = Box::pin(self.make_padding(copy, end, padding)).await?;
            }
        }
        if let Some(writer) = writer {
            writer.finish().await?;
        }
        if end < self.length {
            copy.truncate(self.length).await?;
        }
        Ok(())
    }

    /// Appends the bytes after the padding as a record that is just too long to fit before them. Returns the new end of the copy.
    async fn make_padding(&self, copy: &File, end: u64, padding: Range<u64>) -> Result<u64> {
        let Source::Cluster(_, original) = &self.source else { return Ok(end) };
        let length = padding.end - padding.start + 1;
        let is_possible = copy.chunk_bytes() == original.chunk_bytes()
            && length <= u64::from(copy.chunk_bytes().record_bytes_max())
            && padding.end + length <= self.length
            && end <= padding.start;
        if !is_possible {
            self.has_lost_padding.store(true, Ordering::Relaxed);
            return Ok(end);
        }
        if end < padding.start {
            copy.truncate(padding.start).await?;
        }
        let record = original.read_at(padding.end, length).await?;
        let is_whole = record.len() as u64 == length;
        ensure!(
            is_whole && copy.append_padded(record).await? == padding.end,
            "the file has changed while it was copied"
        );
        Ok(padding.end + length)
    }

    /// Fills an empty local file, a pipe or a device.
    pub(crate) async fn copy_to_local(
        &self,
        sink: &mut tokio::fs::File,
        zeros: Zeros,
        meter: &Meter,
    ) -> Result<()> {
        let skipped: &[Range<u64>] = if zeros == Zeros::AsHoles { &self.holes } else { &[] };
        let (mut pieces, mut end) = (self.pieces(skipped), 0);
        while let Some(Piece { offset, bytes, padding, .. }) = pieces.next_admitted(meter).await? {
            self.has_lost_padding.fetch_or(padding.is_some(), Ordering::Relaxed);
            if offset != end {
                sink.seek(std::io::SeekFrom::Start(offset)).await?;
            }
            match zeros {
                Zeros::AsHoles => write_with_holes(sink, &bytes).await?,
                Zeros::Written => sink.write_all(&bytes).await?,
            }
            end = pieces.position;
        }
        sink.flush().await?;
        if zeros == Zeros::AsHoles {
            // The file can end with a hole.
            sink.set_len(self.length).await?;
        }
        Ok(())
    }

    pub(super) async fn is_equal_to(&self, other: &Self, meter: &Meter) -> Result<bool> {
        if self.length != other.length {
            return Ok(false);
        }
        let (mut ours, mut theirs, mut rest) = (self.pieces(&[]), other.pieces(&[]), Bytes::new());
        while let Some(Piece { mut bytes, .. }) = ours.next_admitted(meter).await? {
            while !bytes.is_empty() {
                if rest.is_empty() {
                    let Some(next) = theirs.next().await? else { return Ok(false) };
                    rest = next.bytes;
                }
                let count = bytes.len().min(rest.len());
                if bytes[..count] != rest[..count] {
                    return Ok(false);
                }
                bytes.advance(count);
                rest.advance(count);
            }
        }
        Ok(ours.position == self.length)
    }
}

/// A piece never spans two chunks.
struct Piece {
    offset: u64,
    bytes: Bytes,
    /// How many of the bytes have come from a disk.
    stored: usize,
    /// The padding at the end of the chunk, if it begins in this piece or before it.
    padding: Option<Range<u64>>,
}

/// Reads a file in order.
struct Pieces<'a> {
    content: &'a Content,
    skipped: &'a [Range<u64>],
    reader: Option<Reader>,
    ends: Option<ChunkEnds>,
    /// The end of the last piece.
    position: u64,
}

impl Pieces<'_> {
    async fn next_admitted(&mut self, meter: &Meter) -> Result<Option<Piece>> {
        let piece = self.next().await?;
        if let Some(Piece { bytes, stored, .. }) = &piece {
            meter.count((bytes.len() - stored) as u64);
            meter.admit(*stored).await?;
        }
        Ok(piece)
    }

    async fn next(&mut self) -> Result<Option<Piece>> {
        while let [hole, rest @ ..] = self.skipped
            && hole.start <= self.position
        {
            (self.position, self.skipped) = (hole.end, rest);
        }
        let (offset, length) = (self.position, self.content.length);
        let bytes = match &self.content.source {
            _ if offset >= length => None,
            Source::Cluster(_, file) => {
                self.reader.get_or_insert_with(|| file.reader_within(0..length)).next().await?
            }
            Source::Local(file) => {
                let end = self.skipped.first().map_or(length, |hole| hole.start.min(length));
                let (file, range) = (file.clone(), offset..end.min(offset + PIECE_BYTES));
                Some(tokio::task::spawn_blocking(move || read_local(&file, range)).await??)
            }
            Source::Memory(content) => Some(content.clone()),
        };
        let Some(bytes) = bytes else { return Ok(None) };
        self.position += bytes.len() as u64;
        let mut piece = Piece { offset, stored: bytes.len(), bytes, padding: None };
        // What is not stored reads as zeros.
        if self.content.looks_for_padding && piece.bytes.last() == Some(&0) {
            Box::pin(self.find_end_of_stored(&mut piece)).await?;
        }
        Ok(Some(piece))
    }

    async fn find_end_of_stored(&mut self, piece: &mut Piece) -> Result<()> {
        let Source::Cluster(fs, file) = &self.content.source else { return Ok(()) };
        let border = (piece.offset + 1).next_multiple_of(file.chunk_bytes().raw().into());
        if border >= self.content.length {
            return Ok(());
        }
        let end =
            self.ends.get_or_insert_with(|| ChunkEnds::new(fs.admin(), file)).around(piece.offset).await?;
        let stored = usize::try_from(end.offset.saturating_sub(piece.offset))?;
        // The replica that has answered may not know of the last writes yet.
        if piece
            .bytes
            .get(stored..)
            .is_some_and(|rest| !rest.is_empty() && rest.iter().all(|byte| *byte == 0))
        {
            (piece.stored, piece.padding) = (stored, end.is_padded.then_some(end.offset..border));
        }
        Ok(())
    }
}

fn read_local(file: &std::fs::File, range: Range<u64>) -> Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(range.end - range.start)?];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}
