//! A position in a file, with buffers for reading and writing there. Each call may be dropped without losing bytes.

use bytes::{Buf, Bytes, BytesMut};
use gfs_client::fs::{Appending, File, Result, SeekableReader, Writer};
use tokio::io::AsyncWriteExt;

/// Shorter writes are collected. No cluster limits an append to less.
const BUFFER_BYTES: usize = 64 << 10;

pub(crate) struct Cursor {
    pub(crate) file: File,
    position: u64,
    /// Is at `position` whenever it has fetched bytes.
    reader: SeekableReader,
    /// Accepted bytes that end at `position`.
    unsent: BytesMut,
    /// Accepted bytes before `unsent` whose append has not succeeded yet. A repeat stores them once.
    appending: Option<Appending>,
    /// Continues with `unsent`.
    writer: Option<Writer>,
    /// If writes go to the end of the file: the most bytes of one append.
    pub(crate) append_bytes_max: Option<usize>,
}

impl Cursor {
    pub(crate) fn new(file: File) -> Self {
        Self {
            reader: file.seekable_reader(),
            file,
            position: 0,
            unsent: BytesMut::new(),
            appending: None,
            writer: None,
            append_bytes_max: None,
        }
    }

    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Call [`Cursor::flush`] first.
    pub(crate) fn seek(&mut self, position: u64) {
        self.reader.set_position(position);
        self.position = position;
    }

    pub(crate) fn forget_reads(&mut self) {
        self.reader.discard_buffer();
    }

    /// The bytes that can be read without waiting.
    pub(crate) fn unread(&self) -> &[u8] {
        self.reader.buffer()
    }

    /// Reads up to `count` of the bytes that are fetched.
    pub(crate) fn take(&mut self, count: usize) -> Bytes {
        let taken = self.reader.take_buffered(count);
        self.position += taken.len() as u64;
        taken
    }

    /// Fetches bytes for a caller that wants this many. Afterwards there are none only at the end of the file.
    pub(crate) async fn fetch(&mut self, wanted: usize) -> Result<()> {
        if !self.unread().is_empty() {
            return Ok(());
        }
        self.flush().await?;
        self.reader.set_position(self.position);
        self.reader.fill_buffer(wanted).await
    }

    /// Fills `target`, up to the end of the file, and returns the number of bytes.
    pub(crate) async fn read_into(&mut self, target: &mut [u8]) -> Result<usize> {
        let mut filled = 0;
        while filled < target.len() {
            self.fetch(target.len() - filled).await?;
            let piece = self.take(target.len() - filled);
            if piece.is_empty() {
                break;
            }
            target[filled..][..piece.len()].copy_from_slice(&piece);
            filled += piece.len();
        }
        Ok(filled)
    }

    /// Accepts a write if the buffer has room for it.
    pub(crate) fn try_buffer(&mut self, data: &[u8]) -> bool {
        if self.unsent.len() + data.len() > BUFFER_BYTES {
            return false;
        }
        self.forget_reads();
        self.unsent.extend_from_slice(data);
        self.position += data.len() as u64;
        true
    }

    pub(crate) async fn write(&mut self, mut data: Bytes) -> Result<()> {
        self.forget_reads();
        self.send_buffer().await?;
        if self.try_buffer(&data) {
            return Ok(());
        }
        while data.has_remaining() {
            if let Some(most) = self.append_bytes_max {
                // If this fails, the caller has the error and the bytes, so they are not kept for a repeat.
                let piece = data.split_to(most.min(data.len()));
                self.position = piece.len() as u64 + self.file.append(piece).await?;
            } else {
                let writer = self.writer.get_or_insert_with(|| self.file.writer(self.position));
                self.position += writer.write_buf(&mut data).await? as u64;
            }
        }
        Ok(())
    }

    async fn finish_append(&mut self) -> Result<()> {
        if let Some(appending) = &mut self.appending {
            let end = self.file.append_repeatable(appending).await? + appending.data().len() as u64;
            self.position = end + self.unsent.len() as u64;
            self.appending = None;
        }
        Ok(())
    }

    async fn send_buffer(&mut self) -> Result<()> {
        self.finish_append().await?;
        if self.unsent.is_empty() {
            return Ok(());
        }
        if self.append_bytes_max.is_some() {
            self.appending = Some(Appending::new(self.unsent.split().freeze()));
            return self.finish_append().await;
        }
        let start = self.position - self.unsent.len() as u64;
        let writer = self.writer.get_or_insert_with(|| self.file.writer(start));
        Ok(writer.write_all_buf(&mut self.unsent).await?)
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.unsent.is_empty() && self.appending.is_none() && self.writer.is_none()
    }

    /// Waits until all writes are acknowledged. A writer that has failed is kept, so that each later call fails too.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.send_buffer().await?;
        if let Some(writer) = &mut self.writer {
            writer.flush().await?;
            self.writer = None;
        }
        Ok(())
    }
}
