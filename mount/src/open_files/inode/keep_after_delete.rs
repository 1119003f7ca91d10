//! Keeps an open file usable after its last name is deleted, here or on another host.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use fuser::Errno;
use gfs_client::fs::{Attributes, File};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::{Inode, MountContext};
use crate::caches::pinned_files::{Hold, LateHold, try_hold};
use crate::errno::{KernelResult, into_errno, is_not_found};
use crate::memory_limit::UNIT_BYTES;
use crate::open_files::visible_attributes::ContentVersion;

/// Memory for all copies of a mount.
pub(crate) const COPIES_BYTES_MAX: usize = 16 << 20;
/// Largest file that is copied: what one request to a chunkserver fetches.
const COPY_BYTES_MAX: u32 = 1 << 20;
const _: () = assert!(COPY_BYTES_MAX as u64 == UNIT_BYTES && COPY_BYTES_MAX as usize <= COPIES_BYTES_MAX);
/// A file that is open for reading is held after this time. Most files are closed sooner, and cost the masters no commit.
pub(crate) const HOLD_AFTER: Duration = Duration::from_secs(1);
/// Pause between two attempts to hold a file.
pub(crate) const HOLD_PAUSE: Duration = Duration::from_secs(30);

/// What keeps a file readable that was just opened.
#[derive(Debug)]
pub(crate) enum Protection {
    Held(File),
    HeldSoon(LateHold),
    /// A copy, until the file is held.
    Copied(ContentCopy),
    /// The trash, until the file is held.
    Trash,
}

/// The whole content of a small file.
#[derive(Debug)]
pub(crate) struct ContentCopy {
    data: Bytes,
    version: ContentVersion,
    change: u64,
    _room: OwnedSemaphorePermit,
}

impl ContentCopy {
    /// `None` if the file is too long, memory is short, or the content can't be read now. Fails with `ENOENT` if the file
    /// is gone.
    pub(crate) async fn try_read(
        file: &File,
        entry: &Attributes,
        shared: &MountContext,
    ) -> KernelResult<Option<Self>> {
        let length = entry.length.and_then(|length| u32::try_from(length).ok());
        let Some(length) = length.filter(|length| *length <= COPY_BYTES_MAX) else { return Ok(None) };
        let Ok(room) = shared.copies.clone().try_acquire_many_owned(length) else { return Ok(None) };
        let (version, change) = (ContentVersion::from_attributes(entry), entry.change);
        match tokio::time::timeout(super::LOOK_TIMEOUT, file.read_at(0, length.into())).await {
            Ok(Ok(data)) => Ok(Some(Self { data, version, change, _room: room })),
            Ok(Err(error)) if is_not_found(&error) => Err(Errno::ENOENT),
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }
}

impl Inode {
    /// Call this after a handle was added.
    pub(crate) fn protect(&self, protection: Protection) {
        let mut usage = self.usage.lock();
        usage.hold_at.get_or_insert_with(|| Instant::now() + HOLD_AFTER);
        usage.copy = None;
        match protection {
            Protection::Held(held) => usage.held = Some(held),
            Protection::HeldSoon(hold) => _ = usage.late_hold.get_or_insert(hold),
            Protection::Copied(copy) => usage.copy = Some(copy),
            Protection::Trash => {}
        }
    }
    /// Whether it is time for [`Inode::hold_for_readers`]. If so, the next attempt is put off.
    pub(crate) fn take_turn_to_hold(&self) -> bool {
        let mut usage = self.usage.lock();
        let now = Instant::now();
        let is_due = usage.held.is_none() && usage.hold_at.is_some_and(|at| at <= now);
        if is_due {
            usage.hold_at = Some(now + HOLD_PAUSE);
        }
        is_due
    }
    pub(crate) async fn hold_for_readers(&self) {
        let hold = try_hold(self.file.clone()).await;
        let mut usage = self.usage.lock();
        match hold {
            Hold::Held(held) => (usage.held, usage.copy) = (Some(held), None),
            Hold::Late(hold) if usage.handles > 0 => _ = usage.late_hold.get_or_insert(hold),
            Hold::Deleted => usage.hold_at = None,
            Hold::Late(_) | Hold::Failed => {}
        }
    }
    /// Keeps the file usable, because this mount is about to remove its last name.
    pub(crate) async fn hold_for_unlink(&self) -> KernelResult<()> {
        match self.file.hold().await {
            Ok(held) => {
                let mut usage = self.usage.lock();
                (usage.held, usage.is_unlinked_here) = (Some(held), true);
                Ok(())
            }
            // Another host was faster. The name may belong to a new file.
            Err(error) if is_not_found(&error) => Ok(()),
            Err(error) => Err(into_errno(error)),
        }
    }
    pub(crate) fn is_held(&self) -> bool {
        self.usage.lock().held.is_some()
    }
    /// Whether this mount has deleted the last name of the file, and keeps it usable.
    pub(crate) fn is_unlinked_here(&self) -> bool {
        self.usage.lock().is_unlinked_here
    }

    /// Reads from the copy, if there is one and the content has not changed since.
    pub(crate) fn read_copy(&self, range: &Range<u64>) -> Option<Bytes> {
        let usage = self.usage.lock();
        let copy = usage.copy.as_ref()?;
        let state = self.state.lock();
        // The deletion itself counts as a change.
        let is_same = !state.unsaved().is_written
            && state.content_version() == copy.version
            && (state.change_counter() == copy.change || state.is_deleted());
        let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX).min(copy.data.len());
        is_same.then(|| copy.data.slice(within(range.start)..within(range.end)))
    }
}
