//! Holes of sparse local files: they are not read, sent or written.

use std::fs::File;
use std::io::{self, SeekFrom};
use std::iter::Peekable;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec::IntoIter;

use rustix::io::Errno;
use tokio::io::{AsyncRead, AsyncSeek, AsyncSeekExt, AsyncWriteExt, ReadBuf};

/// Minimum size of a hole that is not sent. Data is written in units of this size, so smaller holes are sent as zeros.
const HOLE_BYTES_MIN: u64 = 1 << 20;
/// Blocks of zeros of this size become holes of the local file.
const HOLE_BYTES: usize = 64 << 10;
/// Unit in which the system counts a file's space on the disk.
const SECTOR_BYTES: u64 = 512;

/// The holes of a file, in order. Moves the file's position to 0.
pub(crate) fn find_holes(file: &File) -> io::Result<Vec<Range<u64>>> {
    let metadata = file.metadata()?;
    let length = metadata.len();
    let mut holes = Vec::new();
    let is_sparse = metadata.is_file() && metadata.blocks() * SECTOR_BYTES < length;
    if !is_sparse || length < HOLE_BYTES_MIN {
        return Ok(holes);
    }
    let seek = |to| match rustix::fs::seek(file, to) {
        // The rest of the file is a hole, or the filesystem does not report holes.
        Err(Errno::NXIO | Errno::INVAL) => Ok(length),
        found => found.map(|found| found.min(length)),
    };
    let mut position = 0;
    while position < length {
        let start = seek(rustix::fs::SeekFrom::Hole(position))?;
        let end = if start < length { seek(rustix::fs::SeekFrom::Data(start))? } else { length };
        if end - start.min(end) >= HOLE_BYTES_MIN {
            holes.push(start..end);
        }
        if end <= position {
            // The file has changed during the search.
            break;
        }
        position = end;
    }
    rustix::fs::seek(file, rustix::fs::SeekFrom::Start(0))?;
    Ok(holes)
}

pub(crate) struct HoleSkippingReader {
    file: tokio::fs::File,
    holes: Peekable<IntoIter<Range<u64>>>,
    position: u64,
    is_seeking: bool,
}

impl HoleSkippingReader {
    /// Reads a file whose position is 0.
    pub(crate) fn new(file: tokio::fs::File, holes: Vec<Range<u64>>) -> Self {
        Self { file, holes: holes.into_iter().peekable(), position: 0, is_seeking: false }
    }
}

impl AsyncRead for HoleSkippingReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            if this.is_seeking {
                ready!(Pin::new(&mut this.file).poll_complete(cx))?;
                this.is_seeking = false;
            }
            let position = this.position;
            let Some(hole) = this.holes.next_if(|hole| hole.start <= position) else { break };
            Pin::new(&mut this.file).start_seek(SeekFrom::Start(hole.end))?;
            (this.position, this.is_seeking) = (hole.end, true);
        }
        let Some(hole) = this.holes.peek() else { return Pin::new(&mut this.file).poll_read(cx, buf) };
        let data = usize::try_from(hole.start - this.position).unwrap_or(usize::MAX).min(buf.remaining());
        let mut part = ReadBuf::new(buf.initialize_unfilled_to(data));
        ready!(Pin::new(&mut this.file).poll_read(cx, &mut part))?;
        let count = part.filled().len();
        buf.advance(count);
        this.position += count as u64;
        Poll::Ready(Ok(()))
    }
}

/// How blocks of zeros are stored. Only regular files can have holes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Zeros {
    AsHoles,
    Written,
}

/// Writes bytes, but skips whole blocks of zeros.
pub(crate) async fn write_with_holes(sink: &mut tokio::fs::File, bytes: &[u8]) -> io::Result<()> {
    let is_hole = |block: &[u8]| block.len() == HOLE_BYTES && block.iter().all(|byte| *byte == 0);
    let mut rest = bytes;
    while !rest.is_empty() {
        let count = |holes: bool| {
            rest.chunks(HOLE_BYTES).take_while(|block| is_hole(block) == holes).map(<[u8]>::len).sum()
        };
        let hole: usize = count(true);
        if hole > 0 {
            sink.seek(SeekFrom::Current(i64::try_from(hole).map_err(io::Error::other)?)).await?;
            rest = &rest[hole..];
        } else {
            let data: usize = count(false);
            sink.write_all(&rest[..data]).await?;
            rest = &rest[data..];
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn blocks_of_zeros_become_holes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sparse");
        let mut sink = tokio::fs::File::create(&path).await.unwrap();
        let bytes = [vec![0; 4 * HOLE_BYTES], vec![7; 10], vec![0; 8 * HOLE_BYTES]].concat();
        for piece in bytes.chunks(1 << 20) {
            write_with_holes(&mut sink, piece).await.unwrap();
        }
        sink.flush().await.unwrap();
        sink.set_len(bytes.len() as u64).await.unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), bytes);
        let stored = path.metadata().unwrap().blocks() * 512;
        assert!(stored < 4 * HOLE_BYTES as u64, "{stored} bytes on the disk");
    }

    #[tokio::test]
    async fn data_of_a_sparse_file_is_read_without_its_holes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sparse");
        let file = File::options().read(true).write(true).create_new(true).open(&path).unwrap();
        let mib = 1 << 20;
        for at in [2 * mib, 9 * mib] {
            file.write_all_at(&[7; 8192], at).unwrap();
        }
        file.set_len(20 * mib).unwrap();
        let holes = find_holes(&file).unwrap();
        assert_eq!(holes, [0..2 * mib, 2 * mib + 8192..9 * mib, 9 * mib + 8192..20 * mib]);
        let mut data = Vec::new();
        HoleSkippingReader::new(tokio::fs::File::from_std(file), holes).read_to_end(&mut data).await.unwrap();
        assert!(data == [7; 16384]);
        std::fs::write(&path, [0; 4096]).unwrap();
        assert_eq!(find_holes(&File::open(&path).unwrap()).unwrap(), []);
    }
}
