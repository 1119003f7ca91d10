//! The bytes of one file: as read by processes, and as stored on the disk.

use gfs_proto::random::Random;

/// Bytes that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// An inode: the content of a file, without its name.
#[derive(Clone, Default)]
pub(super) struct Inode {
    pub(super) now: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// Changes since the last sync.
    pub(super) changes: Vec<Change>,
    pub(super) opened: u64,
    /// A write to the disk failed and was not reported yet.
    pub(super) unwritten: bool,
    /// Reads of each of these ranges fail until it is overwritten at once.
    pub(super) bad_sectors: Vec<std::ops::Range<usize>>,
}

/// A change that is not durable yet.
#[derive(Clone)]
pub(super) enum Change {
    Write(usize, Vec<u8>),
    Length(usize),
}

impl Inode {
    pub(super) fn write(bytes: &mut Vec<u8>, offset: usize, data: &[u8]) {
        if bytes.len() < offset {
            bytes.resize(offset, 0);
        }
        let (inside, beyond) = data.split_at(data.len().min(bytes.len() - offset));
        bytes[offset..offset + inside.len()].copy_from_slice(inside);
        bytes.extend_from_slice(beyond);
    }
    pub(super) fn sync(&mut self) {
        for change in self.changes.drain(..) {
            match change {
                Change::Write(offset, data) => Self::write(&mut self.durable, offset, &data),
                Change::Length(length) => self.durable.resize(length, 0),
            }
        }
    }
    /// Keeps, drops or tears each unsynced change at random.
    pub(super) fn apply_power_cut(&mut self, random: &dyn Random) {
        for change in std::mem::take(&mut self.changes) {
            let fate = random.below(4);
            match change {
                Change::Length(length) if fate < 2 => self.durable.resize(length, 0),
                Change::Length(_) => {}
                Change::Write(offset, data) if fate == 0 => Self::write(&mut self.durable, offset, &data),
                Change::Write(_, _) if fate == 1 => {}
                Change::Write(offset, data) => {
                    let mut at = 0;
                    while at < data.len() {
                        let end = ((offset + at) / SECTOR_BYTES + 1) * SECTOR_BYTES - offset;
                        let end = end.min(data.len());
                        if random.below(2) == 0 {
                            Self::write(&mut self.durable, offset + at, &data[at..end]);
                        }
                        at = end;
                    }
                }
            }
        }
        self.now = self.durable.clone();
    }
}
