//! Attributes of files, directories and links.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use gfs_types::id::{ChunkHandle, EntryId};
use gfs_types::versions::{VersionId, Versioning};
use gfs_types::volume::Group;
use gfs_types::{Error, Result, pb};

use crate::values::coding::Coding;
use crate::values::entry::{Chunk, Entry, EntryKind, ReadDetails};
use crate::values::versions::{ObjectLock, Retention};

/// Mode that is shown for a file if the masters are of an older release, which stores no modes.
const FILE_MODE: u32 = 0o644;
const DIRECTORY_MODE: u32 = 0o755;

/// The kind of an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Kind {
    /// A file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Symlink,
    /// A named pipe. The programs that use it must run on the same machine.
    Fifo,
    /// A Unix socket. The programs that use it must run on the same machine.
    Socket,
    /// A character device.
    CharacterDevice,
    /// A block device.
    BlockDevice,
}

impl Kind {
    pub(crate) fn parse(kind: pb::FileKind) -> Result<Self> {
        Ok(match kind {
            pb::FileKind::File => Self::File,
            pb::FileKind::Directory => Self::Directory,
            pb::FileKind::Symlink => Self::Symlink,
            pb::FileKind::Fifo => Self::Fifo,
            pb::FileKind::Socket => Self::Socket,
            pb::FileKind::CharacterDevice => Self::CharacterDevice,
            pb::FileKind::BlockDevice => Self::BlockDevice,
            pb::FileKind::Unspecified => return Err(Error::internal("a master's answer lacks a file type")),
        })
    }
}

impl From<Kind> for pb::FileKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::File => Self::File,
            Kind::Directory => Self::Directory,
            Kind::Symlink => Self::Symlink,
            Kind::Fifo => Self::Fifo,
            Kind::Socket => Self::Socket,
            Kind::CharacterDevice => Self::CharacterDevice,
            Kind::BlockDevice => Self::BlockDevice,
        }
    }
}

/// The attributes of an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Attributes {
    /// The entry's id, which is never reused. The root has [`EntryId::ROOT`].
    pub id: EntryId,
    /// The kind of the entry.
    pub kind: Kind,
    /// The name under which the entry was looked up; empty for the root, and if it was looked up by its id.
    pub name: String,
    /// The directory that contains this name; `None` for the root, and for a file that was looked up by its
    /// id.
    pub parent: Option<EntryId>,
    /// Length in bytes of a file or of a link's target. `None` if the masters don't know it: [`File::len`]
    /// returns it.
    ///
    /// [`File::len`]: crate::fs::File::len
    pub length: Option<u64>,
    /// Whether `length` is exact. If not, a client may be writing the file, and `length` may be some seconds
    /// old. [`File::len`] returns the exact length.
    ///
    /// [`File::len`]: crate::fs::File::len
    pub settled: bool,
    /// When the entry was made.
    pub created: SystemTime,
    /// When the content last changed. For a directory: when a name in it was last added, removed or renamed.
    pub modified: SystemTime,
    /// When the content or an attribute last changed.
    pub changed: SystemTime,
    /// The access time, if a program has set one: reads don't update it.
    pub accessed: Option<SystemTime>,
    /// A counter that rises with every change of the content or the attributes. 0 if the masters are of an
    /// older release, which does not count changes.
    pub change: u64,
    /// Permission bits with set-uid, set-gid and sticky bit. Enforced for users with a token.
    pub mode: u32,
    /// User id of the owner, if one was set.
    pub owner: Option<u32>,
    /// Group id, if one was set.
    pub group: Option<u32>,
    /// Number of names (hard links). For a directory: 2 plus the number of its subdirectories.
    pub links: u32,
    /// Number of chunks of a file.
    pub chunk_count: u32,
    /// Wanted number of replicas of a file, or of new files below a directory; `None` if inherited from a
    /// directory above.
    pub replication: Option<u32>,
    /// How long the entry stays in the trash once it is deleted; `None` if inherited from a directory above.
    pub trash: Option<Duration>,
    /// The erasure code of a directory; `None` if inherited from a directory above.
    pub coding: Option<Coding>,
    /// What a symbolic link points to; else empty.
    pub target: String,
    /// Major and minor number of a device.
    pub device: Option<(u32, u32)>,
    /// The requested extended attributes, without those that the entry does not have.
    pub extended: BTreeMap<String, Bytes>,
    /// Whether `extended` has all extended attributes: the entry has none, or a listing has asked for
    /// [details](crate::fs::List::with_details).
    pub has_all_extended: bool,
    /// The handle of a file's first chunk, in a listing with [details](crate::fs::List::with_details). A snapshot has the same
    /// handle as its original, until one of them is written there.
    pub first_chunk: Option<ChunkHandle>,
    /// Whether a listing shows the top directory of a [volume](crate::fs::Volume) that did not answer. Only the id, the
    /// kind, the name and the parent are certain then. It has the mode 700, and no owner or group.
    pub is_stub: bool,
    /// Of the directory that has the setting: whether it keeps versions. [`Usage`](crate::fs::Usage) also shows the
    /// setting of a directory above.
    pub versioning: Versioning,
    /// Of the directory that has the setting: its object lock.
    pub object_lock: Option<ObjectLock>,
    /// Of a file: its id among the versions of its path. `Null` unless it got its name while versions were on.
    pub version_id: VersionId,
    /// Whether the file has no name, and is kept as an old version.
    pub is_old_version: bool,
    /// Whether the file is in a locked directory, so that it can't be changed.
    pub is_immutable: bool,
    /// The retention of such a file. It may be over.
    pub retention: Option<Retention>,
    /// Whether such a file has a legal hold; `None` if nobody has ever said so.
    pub legal_hold: Option<bool>,
    /// Of a file with versions: when it got its path. For other entries, when they were made.
    pub current_since: SystemTime,
    /// For the owner of a file with versions: the last few paths at which it was current before, each with its date.
    pub(crate) earlier_paths: Vec<(String, SystemTime)>,
    /// Of a file: when its content last changed, whatever a program has set as `modified`. Older masters don't tell it.
    pub(crate) written: Option<SystemTime>,
}

impl Attributes {
    /// Whether the entry is a file.
    pub fn is_file(&self) -> bool {
        self.kind == Kind::File
    }
    /// Whether the entry is a directory.
    pub fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }
    /// Whether the entry is a symbolic link.
    pub fn is_symlink(&self) -> bool {
        self.kind == Kind::Symlink
    }

    /// The number of the [volume](crate::fs::Volume) that has the entry; 0 outside of volumes.
    pub fn volume(&self) -> u32 {
        Group::of_id(self.id.raw()).number()
    }
    /// Whether the entry is the top directory of a volume.
    pub fn is_volume_top(&self) -> bool {
        self.volume() != 0 && self.id == Group::of_id(self.id.raw()).top_directory()
    }

    /// Parses the answer to a lookup. If `freshness` allowed a stale answer, the length does not count as exact.
    pub(crate) fn parse_lookup(file: Option<pb::Attributes>, freshness: pb::Freshness) -> Result<Self> {
        let parsed = Self::parse(file)?;
        Ok(Self { settled: parsed.settled && freshness.max_staleness_ms == 0, ..parsed })
    }
    /// Parses a master's answer to a change.
    pub(crate) fn parse(file: Option<pb::Attributes>) -> Result<Self> {
        let file = file.ok_or_else(|| Error::internal("a master's answer lacks the file's attributes"))?;
        let kind = Kind::parse(file.kind())?;
        let is_device = matches!(kind, Kind::CharacterDevice | Kind::BlockDevice);
        let id = EntryId::from_raw(file.id);
        Ok(Self {
            id,
            versioning: file.versioning().into(),
            object_lock: file.lock.map(ObjectLock::parse),
            version_id: if file.has_version_id { VersionId::File(id) } else { VersionId::Null },
            is_old_version: file.is_old_version,
            is_immutable: file.is_immutable,
            retention: file.retention.map(Retention::parse),
            legal_hold: file.legal_hold,
            current_since: from_ns(file.current_since_ns.unwrap_or(file.created_ns)),
            earlier_paths: file
                .earlier_paths
                .into_iter()
                .map(|one| (one.path, from_ns(one.since_ns)))
                .collect(),
            kind,
            name: file.name,
            parent: (file.parent != 0).then(|| EntryId::from_raw(file.parent)),
            length: file.length,
            settled: file.settled,
            created: from_ns(file.created_ns),
            modified: from_ns(file.modified_ns),
            changed: from_ns(file.changed_ns),
            accessed: file.accessed_ns.map(from_ns),
            change: file.change,
            mode: file.mode,
            owner: file.owner,
            group: file.group,
            links: file.links,
            chunk_count: file.chunk_count,
            replication: file.replication,
            trash: file.trash_ms.map(Duration::from_millis),
            coding: file.coding.map(Coding::parse),
            target: file.target,
            device: is_device.then(|| split_device(file.device)),
            extended: file.extended.into_iter().map(|one| (one.name, one.value)).collect(),
            has_all_extended: file.has_all_extended,
            first_chunk: (file.first_chunk != 0).then(|| ChunkHandle::from_raw(file.first_chunk)),
            written: file.written_ns.map(from_ns),
            is_stub: file.is_stub,
        })
    }
}

/// A master's answer about an entry.
#[derive(Debug)]
pub(crate) struct LookupReply {
    pub(crate) attributes: Attributes,
    /// The first chunks, if they were asked for.
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) details: ReadDetails,
    /// The log index of the answer.
    pub(crate) rev: u64,
}

impl LookupReply {
    pub(crate) fn parse(mut reply: pb::FileReply, freshness: pb::Freshness) -> Result<Self> {
        Ok(Self {
            attributes: Attributes::parse_lookup(reply.file, freshness)?,
            details: ReadDetails::take_from(&mut reply.chunks),
            chunks: reply.chunks.into_iter().map(Chunk::from).collect(),
            rev: reply.rev,
        })
    }
}

impl From<Entry> for Attributes {
    /// Converts an entry from older masters. Attributes that they don't report get defaults.
    fn from(entry: Entry) -> Self {
        let (kind, mode, links) = match entry.kind {
            EntryKind::File => (Kind::File, FILE_MODE, 1),
            EntryKind::Directory => (Kind::Directory, DIRECTORY_MODE, 2),
        };
        let modified = UNIX_EPOCH + Duration::from_millis(entry.modified.raw());
        let is_empty = entry.is_file() && entry.chunk_count == 0;
        Self {
            id: entry.id,
            kind,
            name: entry.name,
            parent: None,
            length: is_empty.then_some(0),
            settled: false,
            created: UNIX_EPOCH + Duration::from_millis(entry.created.raw()),
            current_since: UNIX_EPOCH + Duration::from_millis(entry.created.raw()),
            earlier_paths: Vec::new(),
            modified,
            changed: modified,
            accessed: None,
            change: 0,
            mode,
            owner: None,
            group: None,
            links,
            chunk_count: entry.chunk_count,
            replication: (entry.replication != 0).then_some(entry.replication),
            trash: None,
            coding: None,
            target: String::new(),
            device: None,
            extended: BTreeMap::new(),
            has_all_extended: false,
            first_chunk: None,
            written: None,
            is_stub: false,
            versioning: Versioning::Off,
            object_lock: None,
            version_id: VersionId::Null,
            is_old_version: false,
            is_immutable: false,
            retention: None,
            legal_hold: None,
        }
    }
}

fn split_device(device: u64) -> (u32, u32) {
    let part = |shift: u32| u32::try_from(device >> shift & u64::from(u32::MAX)).unwrap_or_default();
    (part(32), part(0))
}

/// Converts nanoseconds since 1970, which are negative for earlier times.
pub(crate) fn from_ns(ns: i64) -> SystemTime {
    let distance = Duration::from_nanos(ns.unsigned_abs());
    if ns < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }
}

/// Nanoseconds since 1970, clamped to the years that the masters can store: 1678 to 2262.
pub(crate) fn to_ns(time: SystemTime) -> i64 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => i64::try_from(after.as_nanos()).unwrap_or(i64::MAX),
        Err(before) => i64::try_from(before.duration().as_nanos()).map_or(i64::MIN, |ns| -ns),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_1970_keep_their_nanoseconds() {
        for ns in [0, 1, -1, 1_700_000_000_123_456_789, -86_400_000_000_001, i64::MAX, i64::MIN] {
            assert_eq!(to_ns(from_ns(ns)), ns);
        }
        let late = UNIX_EPOCH + Duration::from_secs(1 << 40);
        assert_eq!(to_ns(late), i64::MAX);
    }

    #[test]
    fn devices_have_a_major_and_a_minor_number() {
        assert_eq!(split_device((8 << 32) + 17), (8, 17));
    }
}
