//! Reads what is left of a file, and names the ranges that no replica can supply.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use gfs_types::size::BLOCK_BYTES;
use gfs_types::{Error, Result, Retry};

use crate::chunk::read_failover::{Patience, Piece};
use crate::file::open_file::OpenFile;
use crate::file::read::{read_full_piece, split_into_pieces};

/// After one chunk has been waited for in vain, the next ones get only this long.
const NEXT_CHUNK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct Salvager {
    file: OpenFile,
    rest: Range<u64>,
    /// Up to here the file is read block by block, because a piece has failed.
    careful_until: u64,
    timeout: Duration,
}

impl Salvager {
    pub(crate) fn new(file: OpenFile, length: u64) -> Self {
        Self { timeout: file.core.timeout(), file, rest: 0..length, careful_until: 0 }
    }

    /// The next range with its bytes, or with the reason why they are missing. `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<(Range<u64>, Result<Bytes>)>> {
        let OpenFile { core, state, .. } = &self.file;
        loop {
            let start = self.rest.start;
            let Some(mut piece) = split_into_pieces(core.chunk_bytes, self.rest.clone()).next() else {
                return Ok(None);
            };
            if start < self.careful_until {
                piece = Piece { length: piece.length.min(BLOCK_BYTES), ..piece };
            }
            let mut end = start + u64::from(piece.length);
            let read = read_full_piece(core, state, piece, Patience::Salvage(self.timeout)).await;
            match &read {
                Ok(_) => {}
                Err(Error::Corrupt { .. } | Error::Unreadable { .. }) if piece.length > BLOCK_BYTES => {
                    self.careful_until = end;
                    continue;
                }
                Err(Error::Corrupt { .. } | Error::Unreadable { .. }) => {}
                Err(error)
                    if error.retry() == Retry::Never && !matches!(error, Error::DeadlineExceeded { .. }) =>
                {
                    return Err(error.clone());
                }
                Err(_) => {
                    // The chunk is missing only if the masters answer.
                    core.locate_chunks(state, piece.index, core.timeout()).await?;
                    self.timeout = self.timeout.min(NEXT_CHUNK_TIMEOUT);
                    end = self.rest.end.min(core.chunk_bytes.start_of(piece.index.next()).raw());
                }
            }
            self.rest.start = end;
            return Ok(Some((start..end, read)));
        }
    }
}
