//! What a disk and its replicas remember about shared files (`replicas/shared_files.rs`).

use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;

/// What a replica knows about other names of its file. Only in memory: the file system tells it again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Sharing {
    #[default]
    Unknown,
    Alone,
    /// The replica has appended to a file that others may share.
    OwnsTail,
}

pub(crate) struct SharedFiles {
    /// Whether the disk has the format that allows them.
    pub(crate) may_exist: AtomicBool,
    /// Locked from checking a shared file's length until the first append to it, and while a shared file is replaced by a copy.
    /// The value numbers the last such replacement, so that a writer can sync the directory up to it.
    pub(crate) turn: Mutex<u64>,
}

impl SharedFiles {
    pub(crate) fn new(may_exist: bool) -> Self {
        Self { may_exist: may_exist.into(), turn: Mutex::new(0) }
    }
}
