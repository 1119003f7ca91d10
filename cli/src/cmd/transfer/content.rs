//! Copies and compares the content of files.

use bytes::{Buf, Bytes};
use gfs_client::fs::{At, Attributes, Changes, File, Gfs, Reader, Result, Writer};
use indicatif::ProgressBar;

/// Files of up to this size are stored in one step.
const SMALL_BYTES: u64 = 1 << 20;

/// A file with its exact length.
pub(crate) struct MeasuredFile {
    file: File,
    pub(crate) length: u64,
}

impl MeasuredFile {
    pub(crate) async fn open(fs: &Gfs, entry: &Attributes) -> Result<Self> {
        let file = fs.file_by_id(entry.id);
        let length = match entry.length.filter(|_| entry.settled) {
            Some(length) => length,
            None => file.len().await?,
        };
        Ok(Self { file, length })
    }

    fn reader(&self) -> Reader {
        self.file.reader_within(0..self.length)
    }

    /// Makes a new file with this content. It gets its name when it is complete.
    pub(crate) async fn copy_to(
        &self,
        fs: &Gfs,
        at: At,
        changes: Changes,
        bar: &ProgressBar,
    ) -> Result<Attributes> {
        if self.length <= SMALL_BYTES {
            let content =
                if self.length == 0 { Bytes::new() } else { self.file.read_at(0, self.length).await? };
            bar.inc(self.length);
            return fs.write(at, content).changes(changes).only_new().await;
        }
        let new = fs.begin_file(at).changes(changes).only_new().await?;
        match self.write_without_holes(&new, bar).await {
            Ok(()) => new.finish().await,
            Err(error) => {
                new.discard().await;
                Err(error)
            }
        }
    }

    /// The cluster does not say where the holes of a file are, so each piece of zeros becomes one.
    async fn write_without_holes(&self, copy: &File, bar: &ProgressBar) -> Result<()> {
        let (mut reader, mut writer) = (self.reader(), None::<Writer>);
        while let Some(piece) = reader.next().await? {
            let offset = reader.position() - piece.len() as u64;
            bar.inc(piece.len() as u64);
            if piece.iter().any(|byte| *byte != 0) {
                writer.get_or_insert_with(|| copy.writer(offset)).write_bytes(piece).await?;
            } else if let Some(writer) = writer.take() {
                writer.finish().await?;
            }
        }
        match writer {
            Some(writer) => writer.finish().await.map(drop),
            None => copy.truncate(self.length).await.map(drop),
        }
    }

    pub(crate) async fn is_equal_to(&self, other: &Self, bar: &ProgressBar) -> Result<bool> {
        if self.length != other.length || self.length == 0 {
            return Ok(self.length == other.length);
        }
        let (mut ours, mut theirs, mut rest) = (self.reader(), other.reader(), Bytes::new());
        while let Some(mut piece) = ours.next().await? {
            bar.inc(piece.len() as u64);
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
        Ok(ours.position() == self.length)
    }
}
