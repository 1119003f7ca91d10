//! Remembers the files with several names that a run has met.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::SystemTime;

use parking_lot::Mutex;

use super::tree::Inode;

/// The memory for files with several names is divided by this to get the number of copies that can be claimed.
const BYTES_PER_CLAIM: usize = 100;
/// What a copy takes in memory beside its path.
const COPY_BYTES: usize = 136;
/// Files share these locks. With many more locks than jobs, few wait for another file.
const LOCKS: u64 = 1021;

/// The copy of the first name of a file.
#[derive(Clone)]
pub(super) struct FirstCopy {
    /// `None` in a dry run, if the file would be copied.
    pub(super) inode: Option<Inode>,
    pub(super) path: Box<Path>,
    pub(super) source_modified: SystemTime,
}

#[derive(Default)]
struct Tables {
    copies: BTreeMap<Inode, FirstCopy>,
    copies_bytes: usize,
    claimed: BTreeSet<Inode>,
}

pub(super) struct HardLinks {
    /// Limits the tables. Further names become separate files, which is reported.
    bytes_max: usize,
    tables: Mutex<Tables>,
    turns: Vec<tokio::sync::Mutex<()>>,
}

impl HardLinks {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            tables: Mutex::default(),
            turns: (0..LOCKS).map(|_| tokio::sync::Mutex::new(())).collect(),
        }
    }

    /// The names of one file are handled one after the other.
    pub(super) async fn wait_for_turn(&self, source: Inode) -> tokio::sync::MutexGuard<'_, ()> {
        self.turns[usize::try_from(source.number % LOCKS).unwrap_or(0)].lock().await
    }

    pub(super) fn copy_of(&self, source: Inode) -> Option<FirstCopy> {
        self.tables.lock().copies.get(&source).cloned()
    }

    pub(super) fn try_remember(&self, source: Inode, copy: FirstCopy) -> bool {
        let mut tables = self.tables.lock();
        tables.copies_bytes += COPY_BYTES + copy.path.as_os_str().len();
        let has_room = tables.copies_bytes <= self.bytes_max;
        if has_room {
            tables.copies.insert(source, copy);
        }
        has_room
    }

    /// Returns false if this file of the target may stand for another file of the source already.
    pub(super) fn try_claim(&self, copy: Inode) -> bool {
        let claimed = &mut self.tables.lock().claimed;
        claimed.len() < self.bytes_max / BYTES_PER_CLAIM && claimed.insert(copy)
    }
}
