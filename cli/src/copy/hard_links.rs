//! Remembers the files with several names that a run has met.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::SystemTime;

use parking_lot::Mutex;

use super::tree::Inode;

/// Limits of the two tables. Further names become separate files, which is reported.
const COPIES_BYTES_MAX: usize = 100 << 20;
const CLAIMS_MAX: usize = 1_000_000;
/// What a copy takes in memory beside its path.
const COPY_BYTES: usize = 136;
/// Files share these locks. With many more locks than jobs, few wait for another file.
const LOCKS: u64 = 1021;

/// The copy of the first name of a file.
#[derive(Clone)]
pub(crate) struct FirstCopy {
    /// `None` in a dry run, if the file would be copied.
    pub(crate) inode: Option<Inode>,
    pub(crate) path: Box<Path>,
    pub(crate) source_modified: SystemTime,
}

#[derive(Default)]
struct Tables {
    copies: BTreeMap<Inode, FirstCopy>,
    copies_bytes: usize,
    claimed: BTreeSet<Inode>,
}

pub(crate) struct HardLinks {
    tables: Mutex<Tables>,
    turns: Vec<tokio::sync::Mutex<()>>,
}

impl HardLinks {
    pub(crate) fn new() -> Self {
        Self { tables: Mutex::default(), turns: (0..LOCKS).map(|_| tokio::sync::Mutex::new(())).collect() }
    }

    /// The names of one file are handled one after the other.
    pub(crate) async fn wait_for_turn(&self, source: Inode) -> tokio::sync::MutexGuard<'_, ()> {
        self.turns[usize::try_from(source.number % LOCKS).unwrap_or(0)].lock().await
    }

    pub(crate) fn copy_of(&self, source: Inode) -> Option<FirstCopy> {
        self.tables.lock().copies.get(&source).cloned()
    }

    pub(crate) fn try_remember(&self, source: Inode, copy: FirstCopy) -> bool {
        let mut tables = self.tables.lock();
        tables.copies_bytes += COPY_BYTES + copy.path.as_os_str().len();
        let has_room = tables.copies_bytes <= COPIES_BYTES_MAX;
        if has_room {
            tables.copies.insert(source, copy);
        }
        has_room
    }

    /// Returns false if this file of the target may stand for another file of the source already.
    pub(crate) fn try_claim(&self, copy: Inode) -> bool {
        let claimed = &mut self.tables.lock().claimed;
        claimed.len() < CLAIMS_MAX && claimed.insert(copy)
    }
}
