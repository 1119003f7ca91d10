//! The blocks of a replica that a write beyond its end has skipped, and that nothing has written since. Their bytes are known to
//! be zeros, so they can be written without the log: a recovery zeroes them again (docs/develop/decisions/0121).

use std::io;
use std::ops::Range;

use gfs_proto::blocks::BlockSet;
use gfs_proto::size::BLOCK_BYTES;

use crate::store::files::File;
use crate::store::formats::checksums;
use crate::store::formats::records::Change;
use crate::store::types::error::with_retries;

/// Follows from the changes that a recovery would replay, and from nothing else. A checksum does not prove a hole
/// (docs/develop/decisions/0022).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Holes(BlockSet);

impl Holes {
    /// Notes a change of a replica that had `length_before` bytes.
    pub(crate) fn apply(&mut self, change: &Change, length_before: u32) {
        if change.length == 0 {
            return;
        }
        for block in length_before.div_ceil(BLOCK_BYTES)..checksums::block_of(change.offset) {
            self.0.insert(block);
        }
        checksums::blocks_in(change.offset, change.length).for_each(|block| self.0.remove(block));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
    pub(crate) fn contains(&self, block: u32) -> bool {
        self.0.contains(block)
    }

    /// Whether a file has other bytes than zeros in these holes.
    pub(crate) fn have_data_in(&self, file: &dyn File) -> io::Result<bool> {
        for block in self.0.iter() {
            if has_data(file, block)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Makes the holes read as zeros in a file. The caller syncs it.
    pub(crate) fn clear_in(&self, file: &dyn File) -> io::Result<()> {
        let blocks: Vec<u32> = self.0.iter().collect();
        let mut runs = blocks.chunk_by(|block, next| block + 1 == *next);
        runs.try_for_each(|run| clear_blocks(file, run[0]..run[run.len() - 1] + 1))
    }
}

/// Makes whole blocks read as zeros. Takes no space where they do so already.
pub(crate) fn clear_blocks(file: &dyn File, blocks: Range<u32>) -> io::Result<()> {
    let (start, end) = (checksums::start_of(blocks.start), checksums::start_of(blocks.end));
    if file.punch_hole(start.into(), (end - start).into()).is_ok() {
        return Ok(());
    }
    for block in blocks {
        if has_data(file, block)? {
            file.write_at(&checksums::ZEROS, checksums::start_of(block).into())?;
        }
    }
    Ok(())
}

fn has_data(file: &dyn File, block: u32) -> io::Result<bool> {
    let mut bytes = vec![0; BLOCK_BYTES as usize];
    with_retries(|| file.read_at(&mut bytes, checksums::start_of(block).into()))?;
    Ok(bytes != checksums::ZEROS)
}
