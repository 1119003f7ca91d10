//! Measures the log in bytes and decides how much to purge. openraft only counts entries, each of which can
//! have up to 1 MiB.

use std::collections::VecDeque;
use std::io;

use rocksdb::{DB, Range};

use super::{ENTRIES, column_family};

/// The log's size is tracked for runs of consecutive entries (pieces) of about this size. A piece that is partly
/// purged or truncated counts in full until all its entries are gone.
const PIECE_BYTES: u64 = 1 << 20;

/// Number of key ranges that are sampled when a log is opened, to estimate its size.
const PARTS: u64 = 64;

/// Size of the log, counted in pieces. The piece with the oldest entries comes first.
#[derive(Debug, Default)]
pub(crate) struct LogSize {
    pieces: VecDeque<SizePiece>,
    bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct SizePiece {
    /// The index after the last entry of this piece.
    next: u64,
    bytes: u64,
}

impl LogSize {
    /// Estimates the size of the entries `first..next` on the disk.
    pub(super) fn estimate_from_disk(db: &DB, first: u64, next: u64) -> io::Result<Self> {
        let step = next.saturating_sub(first).div_ceil(PARTS);
        let edges = (0..=PARTS).map(|part| first.saturating_add(part.saturating_mul(step)).min(next));
        let keys: Vec<[u8; 8]> = edges.map(u64::to_be_bytes).collect();
        let parts: Vec<Range<'_>> = keys.windows(2).map(|edges| Range::new(&edges[0], &edges[1])).collect();
        let mut sizes = Self::default();
        let estimates = db.get_approximate_sizes_cf(column_family(db, ENTRIES)?, &parts);
        for (end, bytes) in keys.iter().skip(1).zip(estimates).filter(|(_, bytes)| *bytes > 0) {
            sizes.add(u64::from_be_bytes(*end) - 1, bytes);
        }
        Ok(sizes)
    }

    /// Counts new entries at the end of the log, up to index `last`. `bytes` is their total size.
    pub(crate) fn add(&mut self, last: u64, bytes: u64) {
        self.bytes += bytes;
        match self.pieces.back_mut() {
            Some(piece) if piece.bytes < PIECE_BYTES => {
                piece.next = last + 1;
                piece.bytes += bytes;
            }
            Some(_) | None => self.pieces.push_back(SizePiece { next: last + 1, bytes }),
        }
    }

    /// Stops counting the entries from this index on, which were truncated.
    pub(crate) fn truncate_from(&mut self, from: u64) {
        // A piece starts where the previous one ends. Drop the pieces that start at or after `from`.
        while let Some(before) = self.pieces.len().checked_sub(2)
            && self.pieces[before].next >= from
        {
            self.bytes -= self.pieces.pop_back().map_or(0, |piece| piece.bytes);
        }
        if let Some(piece) = self.pieces.back_mut() {
            piece.next = piece.next.min(from);
        }
    }

    /// Stops counting the entries up to this index, which were purged.
    pub(crate) fn purge(&mut self, last: u64) {
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.next <= last + 1) {
            self.bytes -= piece.bytes;
        }
        assert_eq!(self.bytes, self.pieces.iter().map(|piece| piece.bytes).sum::<u64>());
    }

    /// If the log is larger than `bytes_max`: the index of the last entry to purge, so that about half of
    /// `bytes_max` is left.
    pub(crate) fn purge_index_if_too_large(&self, bytes_max: u64) -> Option<u64> {
        let mut left = self.bytes;
        let is_purged = self.pieces.iter().take_while(|piece| {
            let is_purged = left > bytes_max / 2;
            left -= piece.bytes;
            is_purged
        });
        if self.bytes > bytes_max { is_purged.last().map(|piece| piece.next - 1) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_log_is_cut_to_half_of_the_limit() {
        let mut sizes = LogSize::default();
        (0..10).for_each(|index| sizes.add(index, PIECE_BYTES));
        assert_eq!(sizes.purge_index_if_too_large(10 * PIECE_BYTES), None);
        assert_eq!(sizes.purge_index_if_too_large(8 * PIECE_BYTES), Some(5));
        sizes.purge(5);
        assert_eq!((sizes.bytes, sizes.purge_index_if_too_large(8 * PIECE_BYTES)), (4 * PIECE_BYTES, None));
        assert_eq!(sizes.purge_index_if_too_large(0), Some(9), "purge everything");
    }

    #[test]
    fn truncated_and_purged_pieces_are_not_counted() {
        let mut sizes = LogSize::default();
        // Four entries fill a piece.
        let add = |sizes: &mut LogSize, from: u64, until: u64| {
            (from..until).for_each(|index| sizes.add(index, PIECE_BYTES / 4));
        };
        add(&mut sizes, 0, 12);
        sizes.truncate_from(6);
        assert_eq!(sizes.bytes, 2 * PIECE_BYTES);
        add(&mut sizes, 6, 10);
        assert_eq!((sizes.bytes, sizes.purge_index_if_too_large(PIECE_BYTES)), (3 * PIECE_BYTES, Some(9)));
        sizes.purge(4);
        assert_eq!(sizes.bytes, 2 * PIECE_BYTES);
        sizes.truncate_from(0);
        sizes.purge(0);
        assert_eq!(sizes.bytes, 0);
    }
}
