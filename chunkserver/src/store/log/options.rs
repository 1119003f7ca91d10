//! Data and callback of a log record.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::store::types::error::{Error, Result};

/// When a record's callback is called.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SyncLevel {
    /// The record is written with the next one, which its caller adds at once. The log's thread is not woken for it.
    WithNext,
    /// When the record is written. The record then survives the end of the process. Causes no sync.
    Written,
    /// When the record is synced. The record then survives a power cut.
    Durable,
}

/// The callback of a log record. It runs on the log's thread, so it must not block.
pub(crate) type RecordCallback = Box<dyn FnOnce(Result<()>) + Send>;

/// The first failure of a disk. Set once, shared by everything that uses the disk.
pub(crate) type FirstFailure = Arc<OnceLock<Error>>;

/// The data that follows a record's head, and the callback to run when the record is written or durable.
pub(crate) struct AppendOptions {
    pub(crate) data: Bytes,
    pub(crate) sync_level: SyncLevel,
    pub(crate) done: Option<RecordCallback>,
}

impl AppendOptions {
    /// No data and no callback. The record causes no sync.
    pub(crate) fn without_sync() -> Self {
        Self { data: Bytes::new(), sync_level: SyncLevel::Written, done: None }
    }
    /// No data and no callback. The record causes a sync.
    pub(crate) fn with_sync() -> Self {
        Self { sync_level: SyncLevel::Durable, ..Self::without_sync() }
    }
}
