//! One change below a watched directory.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_types::id::EntryId;
use gfs_types::pb;

use crate::values::attributes::Kind;

/// What an [`Event`] reports.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum EventKind {
    /// The path has a new entry, which may have replaced another one.
    Created,
    /// A file was written in place or truncated. This comes when its writer closes or syncs it, or else about a minute after
    /// the last write.
    Written,
    /// Mode, owner, times or other attributes were changed.
    Changed,
    /// The path is gone, with all that was below it.
    Removed,
    /// The entry has moved here from [`Event::moved_from`], with all that is below it. It may have replaced another one.
    Moved,
    /// An old version or a delete marker of the path was removed.
    VersionRemoved,
    /// Events are missing here: list the directory to learn what is in it. The masters keep events for a limited time and size.
    Gap,
}

impl EventKind {
    /// The name in lower case, as `gfs watch` prints it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Written => "written",
            Self::Changed => "changed",
            Self::Removed => "removed",
            Self::Moved => "moved",
            Self::VersionRemoved => "version_removed",
            Self::Gap => "gap",
        }
    }
}

/// A change below a watched directory.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Event {
    /// What has happened.
    pub kind: EventKind,
    /// The path that was given to [`Gfs::watch`](crate::fs::Gfs::watch), or the one to which that directory has moved,
    /// and the names below it. For a gap, only the former.
    pub path: String,
    /// The former path of a moved entry.
    pub moved_from: Option<String>,
    /// The id of the entry.
    pub id: EntryId,
    /// Whether the entry is a file, a directory, or something else.
    pub entry_kind: Kind,
    /// The length of a file after the change, if the masters knew it.
    pub length: Option<u64>,
    /// Whether entries came, went or moved together with this directory. They have no events of their own.
    pub has_entries: bool,
    /// In a directory with versions: the id of the version, or of the delete marker that a removal has left.
    pub version: Option<String>,
    /// When the change was committed. For a gap: when it was found.
    pub time: SystemTime,
}

impl Event {
    pub(super) fn gap(path: &str, directory: EntryId, date_ms: u64) -> Self {
        Self {
            kind: EventKind::Gap,
            path: path.to_owned(),
            moved_from: None,
            id: directory,
            entry_kind: Kind::Directory,
            length: None,
            has_entries: false,
            version: None,
            time: UNIX_EPOCH + Duration::from_millis(date_ms),
        }
    }

    pub(super) fn directory_moved(from: String, to: &str, directory: EntryId, date_ms: u64) -> Self {
        Self {
            kind: EventKind::Moved,
            moved_from: Some(from),
            has_entries: true,
            ..Self::gap(to, directory, date_ms)
        }
    }

    /// A kind that only newer masters know counts as a change of attributes.
    pub(super) fn parse(directory: &str, event: pb::Event) -> gfs_types::Result<Self> {
        let kind = match event.kind() {
            pb::EventKind::Created => EventKind::Created,
            pb::EventKind::Written => EventKind::Written,
            pb::EventKind::Changed | pb::EventKind::Unspecified => EventKind::Changed,
            pb::EventKind::Removed | pb::EventKind::Marked => EventKind::Removed,
            pb::EventKind::Moved => EventKind::Moved,
            pb::EventKind::VersionRemoved => EventKind::VersionRemoved,
        };
        let below = |path: &str| format!("{}/{path}", directory.trim_end_matches('/'));
        let entry_kind = Kind::parse(event.entry_kind())?;
        Ok(Self {
            kind,
            path: below(&event.path),
            moved_from: (kind == EventKind::Moved).then(|| below(&event.moved_from)),
            id: EntryId::from_raw(event.entry),
            entry_kind,
            length: event.length.filter(|_| entry_kind == Kind::File),
            has_entries: event.has_entries,
            version: event.version,
            time: UNIX_EPOCH + Duration::from_millis(event.date_ms),
        })
    }
}
