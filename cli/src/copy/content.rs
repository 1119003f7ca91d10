//! Copies and compares the content of files, in a cluster or on this machine.

use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use anyhow::Result;
use bytes::{Buf, Bytes};
use gfs_client::fs::{At, Attributes, Changes, File, Gfs, Reader, Upload, Writer};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

use super::holes::{HoleSkippingReader, Zeros, find_holes, write_with_holes};
use super::meter::{Meter, MeteredReader};

/// Size of one read. Files of up to this size are stored in one step.
pub(crate) const PIECE_BYTES: u64 = 1 << 20;

/// What a copy does if its name is taken.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum IfTaken {
    Fail,
    /// A symbolic link is replaced, not followed.
    Replace,
}

enum Source {
    Cluster(Box<File>),
    Local(Arc<std::fs::File>),
    /// The content of a small local file.
    Memory(Bytes),
}

/// A file with its exact length.
pub(crate) struct MeasuredFile {
    source: Source,
    /// The holes that are known without reading, in order.
    holes: Vec<Range<u64>>,
    pub(crate) length: u64,
}

impl MeasuredFile {
    pub(crate) async fn open(fs: &Gfs, entry: &Attributes) -> Result<Self> {
        Self::from_cluster(fs.file_by_id(entry.id), entry).await
    }

    pub(crate) async fn from_cluster(file: File, entry: &Attributes) -> Result<Self> {
        let length = match entry.length.filter(|_| entry.settled) {
            Some(length) => length,
            None => file.len().await?,
        };
        Ok(Self { source: Source::Cluster(Box::new(file)), holes: Vec::new(), length })
    }

    /// Blocks. A small file is read at once, which saves a second call on another thread.
    pub(crate) fn from_local(file: std::fs::File, length: u64) -> Result<Self> {
        if length <= PIECE_BYTES {
            return Ok(Self {
                source: Source::Memory(read_local(&file, 0..length)?),
                holes: Vec::new(),
                length,
            });
        }
        let holes = find_holes(&file)?;
        Ok(Self { source: Source::Local(Arc::new(file)), holes, length })
    }

    fn pieces<'a>(&'a self, skipped: &'a [Range<u64>]) -> Pieces<'a> {
        Pieces { file: self, skipped, reader: None, position: 0 }
    }

    /// Makes a new file with this content. It gets its name when it is complete.
    pub(crate) async fn copy_to(
        &self,
        fs: &Gfs,
        at: At,
        changes: Changes,
        if_taken: IfTaken,
        meter: &Meter,
    ) -> Result<Attributes> {
        let replaces = if_taken == IfTaken::Replace;
        if self.length <= PIECE_BYTES {
            let content = match &self.source {
                Source::Cluster(file) if self.length > 0 => file.read_at(0, self.length).await?,
                Source::Cluster(_) | Source::Local(_) | Source::Memory(_) => {
                    self.pieces(&[]).next().await?.unwrap_or_default()
                }
            };
            meter.admit(content.len()).await?;
            let write = fs.write(at, content).changes(changes);
            let write = if replaces { write.fresh() } else { write.only_new() };
            return Ok(write.await?);
        }
        if let Source::Local(file) = &self.source {
            let upload = upload_local(fs, at, file.try_clone()?, self.holes.clone(), self.length, meter)
                .changes(changes);
            let upload = if replaces { upload.fresh() } else { upload.only_new() };
            return Ok(upload.await?);
        }
        let begin = fs.begin_file(at).changes(changes);
        let begin = if replaces { begin.fresh() } else { begin.only_new() };
        let new = begin.await?;
        match Box::pin(self.write_without_holes(&new, meter)).await {
            Ok(()) => Ok(Box::pin(new.finish()).await?),
            Err(error) => {
                Box::pin(new.discard()).await;
                Err(error)
            }
        }
    }

    /// The cluster does not say where the holes of a file are, so each piece of zeros becomes one.
    async fn write_without_holes(&self, copy: &File, meter: &Meter) -> Result<()> {
        let (mut pieces, mut writer, mut end) = (self.pieces(&self.holes), None::<Writer>, 0);
        while let Some(piece) = pieces.next().await? {
            let offset = pieces.position - piece.len() as u64;
            meter.admit(piece.len()).await?;
            if piece.iter().all(|byte| *byte == 0) {
                continue;
            }
            if let Some(writer) = writer.take_if(|_| offset != end) {
                writer.finish().await?;
            }
            writer.get_or_insert_with(|| copy.writer(offset)).write_bytes(piece).await?;
            end = pieces.position;
        }
        if let Some(writer) = writer {
            writer.finish().await?;
        }
        if end < self.length {
            copy.truncate(self.length).await?;
        }
        Ok(())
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
        while let Some(piece) = pieces.next().await? {
            let offset = pieces.position - piece.len() as u64;
            meter.admit(piece.len()).await?;
            if offset != end {
                sink.seek(std::io::SeekFrom::Start(offset)).await?;
            }
            match zeros {
                Zeros::AsHoles => write_with_holes(sink, &piece).await?,
                Zeros::Written => sink.write_all(&piece).await?,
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

    pub(crate) async fn is_equal_to(&self, other: &Self, meter: &Meter) -> Result<bool> {
        if self.length != other.length {
            return Ok(false);
        }
        let (mut ours, mut theirs, mut rest) = (self.pieces(&[]), other.pieces(&[]), Bytes::new());
        while let Some(mut piece) = ours.next().await? {
            meter.admit(piece.len()).await?;
            while !piece.is_empty() {
                if rest.is_empty() {
                    let Some(next) = theirs.next().await? else { return Ok(false) };
                    rest = next;
                }
                let count = piece.len().min(rest.len());
                if piece[..count] != rest[..count] {
                    return Ok(false);
                }
                piece.advance(count);
                rest.advance(count);
            }
        }
        Ok(ours.position == self.length)
    }
}

/// Prepares the upload of a local file whose position is 0. It ends with the file, or at `length_max`.
pub(crate) fn upload_local(
    fs: &Gfs,
    at: At,
    file: std::fs::File,
    holes: Vec<Range<u64>>,
    length_max: u64,
    meter: &Meter,
) -> Upload<'static, MeteredReader> {
    let skipped: u64 = holes.iter().map(|hole| hole.end - hole.start).sum();
    meter.count(skipped);
    let data = HoleSkippingReader::new(tokio::fs::File::from_std(file), holes.clone());
    let data = AsyncReadExt::take(data, length_max.saturating_sub(skipped));
    fs.upload(at, MeteredReader::new(data, meter)).holes(holes)
}

/// Reads a file in order.
struct Pieces<'a> {
    file: &'a MeasuredFile,
    skipped: &'a [Range<u64>],
    reader: Option<Reader>,
    /// The end of the last piece.
    position: u64,
}

impl Pieces<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        while let [hole, rest @ ..] = self.skipped
            && hole.start <= self.position
        {
            (self.position, self.skipped) = (hole.end, rest);
        }
        let length = self.file.length;
        let piece = match &self.file.source {
            _ if self.position >= length => None,
            Source::Cluster(file) => {
                self.reader.get_or_insert_with(|| file.reader_within(0..length)).next().await?
            }
            Source::Local(file) => {
                let end = self.skipped.first().map_or(length, |hole| hole.start.min(length));
                let (file, range) = (file.clone(), self.position..end.min(self.position + PIECE_BYTES));
                Some(tokio::task::spawn_blocking(move || read_local(&file, range)).await??)
            }
            Source::Memory(content) => Some(content.clone()),
        };
        self.position += piece.as_ref().map_or(0, Bytes::len) as u64;
        Ok(piece)
    }
}

fn read_local(file: &std::fs::File, range: Range<u64>) -> Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(range.end - range.start)?];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}
