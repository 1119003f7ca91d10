//! Attributes of files and directories: how they are stored, read and changed.

use std::borrow::Cow;
use std::fmt;

use gfs_proto::id::{ChunkIndex, ClientId, EntryId};
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use gfs_proto::versions::Versioning;
use gfs_proto::volume::Group;

use crate::schema::codec::{record, sparse};
use crate::schema::coding_rule::CodingRule;
use crate::schema::file_versions::{FormerVersion, ObjectLock, Retention};
use crate::schema::format::{Entry, EntryKind, Place};
use crate::schema::reply::Rejected;

/// The bits that a mode may have: permissions, set-uid, set-gid and sticky.
pub const MODE_MASK: u32 = 0o7777;
/// The bits of a mode that let everybody search a directory.
pub(crate) const SEARCH_FOR_ALL: u32 = 0o111;
/// This value of `trash_ms` means that the time is inherited from a directory above.
pub const TRASH_INHERITED: u64 = u64::MAX;

sparse! {
    /// Attributes of an entry. Stored from cluster version 2 on.
    pub struct Attributes {
        /// Length of a file in bytes, up to the end of the last chunk with data. `None` if the file has no
        /// chunks or the masters don't know the length.
        1 length: Option<u64>,
        /// Modification time in nanoseconds, if a client has set it since the last change of the content.
        2 modified: Option<i64>,
        /// When the attributes last changed; `None` if they haven't changed since `modified_at`.
        3 changed: Option<UnixMs>,
        /// Access time in nanoseconds. Reads don't change it: clients set it explicitly.
        4 accessed: Option<i64>,
        /// Change counter: each change of content or attributes sets a higher value.
        5 change: u64,
        /// Permission bits.
        6 mode: Option<u32>,
        7 owner: Option<u32>,
        8 group: Option<u32>,
        /// Number of a file's hard links, not counting its main name in `Entry::place`.
        9 further_names: u32,
        /// How long the entry stays in the trash after a deletion, in milliseconds. `None` if inherited from
        /// a directory above.
        10 trash_ms: Option<u64>,
        /// Of a directory: wanted replicas of new files below it. 0 if inherited from a directory above.
        11 replication: u32,
        /// Of a directory: number of subdirectories directly in it.
        12 subdirectories: u32,
        /// Of a directory: maximum number of names below it. 0 for no limit.
        13 entries_max: u64,
        /// Of a directory: maximum number of bytes of files below it. 0 for no limit.
        14 bytes_max: u64,
        15 extended: u32,
        /// Bytes of the values of all extended attributes.
        16 extended_bytes: u32,
        /// Whether a session has ever kept the file open with `Hold`. If not, there are no holder rows to look for.
        17 held: bool,
        /// Of a deleted entry: the directories that were above it, from the root on. Stored from cluster version 9 on.
        18 deleted_from: Vec<FormerDirectory>,
        /// Of a deleted entry: the entries and bytes that it counts for the quotas of those directories.
        19 counted_entries: u64,
        20 counted_bytes: u64,
        /// Of a stand-in (`lookup/volumes.rs`): the group that has the real directory. Stored from cluster version 12 on.
        21 stands_for: Option<Group>,
        /// Of a directory in the root group: number of stubs below it.
        22 volumes_below: u32,
        /// Of a directory: whether it keeps the files that lose their names below it. This and the next five are stored from
        /// cluster version 13 on.
        23 versioning: Versioning,
        24 lock: Option<ObjectLock>,
        /// Of a file: whether it got its name while versions were on. If not, it is a `null` version.
        25 has_version_id: bool,
        /// Of a file: whether it is a version in a locked directory. Only such a file has the next two.
        26 is_immutable: bool,
        27 retention: Option<Retention>,
        28 legal_hold: Option<bool>,
        /// Of a directory: the names of its queues of events. This and the next one are stored from cluster version 13 on.
        30 event_queues: Vec<String>,
        /// Of a file: whether clients have written it since its last event.
        31 owes_event: bool,
        /// Of a deleted entry: the change counter of its deletion. This and the following are stored from cluster version 16 on.
        32 deleted_in: u64,
        /// Of a deleted entry: the user who has deleted it.
        33 deleted_by: Option<u32>,
        /// Of a deleted entry that only records a removed hard link: the file, which has kept its other names.
        34 link_to: Option<EntryId>,
        /// Of a removed version, and of an old one that has become current because all newer ones were removed.
        35 former_version: Option<FormerVersion>,
        /// Of a directory: the session that removes it file by file, and the change counter at which it began.
        36 removal: Option<(ClientId, u64)>,
        /// Of a file with versions: when it got its path. `None` if it was made there.
        37 current_since: Option<UnixMs>,
        /// Of a file with versions: the last few paths at which it was current before, each with its date. The oldest first.
        /// From cluster version 23 on, a path begins with the id of the directory that has the versions, as in `17/a/b`.
        38 earlier_paths: Vec<(String, UnixMs)>,
        /// Whether a deleted file has expired, but is kept because it is open. Stored from cluster version 19 on.
        39 is_overdue: bool,
        /// Of a directory. `None` if inherited from a directory above. Stored from cluster version 20 on.
        40 coding: Option<CodingRule>,
    }
}

record! {
    /// A directory above a deleted entry, as it was at the deletion. The entry may outlast it.
    pub struct FormerDirectory {
        id: EntryId,
        owner: u32,
        group: u32,
        mode: u32,
        had_quota: bool,
    }
}

impl FormerDirectory {
    pub fn of(directory: &Entry) -> Self {
        Self {
            id: directory.id,
            owner: directory.owner_or_root(),
            group: directory.group_or_root(),
            mode: directory.mode(),
            had_quota: directory.has_quota(),
        }
    }
}

sparse! {
    /// Number and size of the entries below a directory, without the directory itself. A file counts once for
    /// each of its names.
    #[derive(Copy)]
    pub struct Sums {
        /// Number of files, links and special files.
        1 files: u64,
        2 directories: u64,
        /// Total length of the files, in bytes.
        3 bytes: u64,
        /// Number of old versions and delete markers. This and the next three are stored from cluster version 13 on.
        4 versions: u64,
        5 version_bytes: u64,
        /// Number of directories that keep versions, and of those among them that are locked.
        6 versioned: u64,
        7 locked: u64,
    }
}

impl Attributes {
    pub(crate) fn forget_deletion(&mut self) {
        (self.deleted_from, self.counted_entries, self.counted_bytes) = (Vec::new(), 0, 0);
        (self.deleted_in, self.deleted_by, self.former_version, self.removal) = (0, None, None, None);
        self.is_overdue = false;
    }
    pub(crate) fn forget_version(&mut self) {
        (self.has_version_id, self.is_immutable, self.retention, self.legal_hold) =
            (false, false, None, None);
    }
    /// The attributes of a new copy of this entry. The copy has one name and nothing below it yet.
    pub(crate) fn for_copy(&self, change: u64) -> Self {
        Self {
            change,
            further_names: 0,
            subdirectories: 0,
            held: false,
            is_overdue: false,
            extended: 0,
            extended_bytes: 0,
            event_queues: Vec::new(),
            owes_event: false,
            versioning: Versioning::Off,
            lock: None,
            has_version_id: false,
            is_immutable: false,
            retention: None,
            legal_hold: None,
            former_version: None,
            removal: None,
            current_since: None,
            earlier_paths: Vec::new(),
            ..self.clone()
        }
    }
}

impl Sums {
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }
    fn combine(self, other: Self, both: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            files: both(self.files, other.files),
            directories: both(self.directories, other.directories),
            bytes: both(self.bytes, other.bytes),
            versions: both(self.versions, other.versions),
            version_bytes: both(self.version_bytes, other.version_bytes),
            versioned: both(self.versioned, other.versioned),
            locked: both(self.locked, other.locked),
        }
    }
    /// The entries that count for a quota.
    pub fn entries(self) -> u64 {
        self.files.saturating_add(self.directories).saturating_add(self.versions)
    }
    /// The bytes that count for a quota.
    pub fn all_bytes(self) -> u64 {
        self.bytes.saturating_add(self.version_bytes)
    }
}

sparse! {
    /// Changes to the attributes of an entry. Fields that are not set stay as they are.
    pub struct Changes {
        /// Permission bits.
        1 mode: Option<u32>,
        2 owner: Option<u32>,
        3 group: Option<u32>,
        /// Modification time in nanoseconds.
        4 modified: Option<i64>,
        /// Access time in nanoseconds.
        5 accessed: Option<i64>,
        /// Sets the modification time to the time of this command, unless `modified` is set.
        6 modified_now: bool,
        /// Sets the access time to the time of this command, unless `accessed` is set.
        7 accessed_now: bool,
        /// Wanted replicas; 0 inherits the number from a directory above. A file keeps the inherited number
        /// when the directory's number changes.
        8 replication: Option<u32>,
        /// Time in the trash, in milliseconds. [`TRASH_INHERITED`] inherits it from a directory above.
        9 trash_ms: Option<u64>,
        /// Of a directory: maximum number of names below it. 0: no limit.
        10 entries_max: Option<u64>,
        /// Of a directory: maximum number of bytes below it. 0: no limit.
        11 bytes_max: Option<u64>,
        /// Names and values of extended attributes.
        12 extended: Vec<(String, Vec<u8>)>,
        /// Of a file that gets its name in a locked directory. These two need cluster version 13.
        13 retention: Option<Retention>,
        14 legal_hold: Option<bool>,
        /// Of a file that replaces another one: whether it gets the mode, the owner and the group that the other one has at
        /// that moment, instead of those above. These three need cluster version 16.
        15 inherits_mode: bool,
        16 inherits_owner: bool,
        17 inherits_group: bool,
        /// Of a directory. `Some(None)` inherits the rule from a directory above. Needs cluster version 20.
        18 coding: Option<Option<CodingRule>>,
    }
}

impl Changes {
    pub fn protects(&self) -> bool {
        self.retention.is_some() || self.legal_hold.is_some()
    }
    pub(crate) fn inherits_rights(&self) -> bool {
        self.inherits_mode || self.inherits_owner || self.inherits_group
    }

    /// These changes with the inherited rights filled in.
    // Guard chmod_undone: the client has read the rights before its upload, and they may have changed since.
    pub fn replacing(&self, replaced: Option<&Entry>) -> Cow<'_, Self> {
        if !self.inherits_rights() {
            return Cow::Borrowed(self);
        }
        let mut changes =
            Self { inherits_mode: false, inherits_owner: false, inherits_group: false, ..self.clone() };
        if let Some(old) = replaced.filter(|old| old.is_file()) {
            changes.mode = if self.inherits_mode { Some(old.mode()) } else { self.mode };
            changes.owner = if self.inherits_owner { old.more.owner } else { self.owner };
            changes.group = if self.inherits_group { old.more.group } else { self.group };
        }
        Cow::Owned(changes)
    }

    pub(crate) fn sets_only_replication(&self) -> bool {
        self.replication.is_some() && *self == Self { replication: self.replication, ..Self::default() }
    }

    /// The part of these changes that also applies to parent directories created on the way: owner and group.
    pub(crate) fn owner_and_group_only(&self) -> Self {
        Self { owner: self.owner, group: self.group, ..Self::default() }
    }
}

record! {
    /// A condition on an entry: the command is refused if another entry is found, or if the entry has changed.
    #[derive(Copy, Default)]
    pub struct Condition {
        /// The id of the entry; 0 for any.
        id: EntryId,
        /// The change counter of the entry; 0 for any.
        change: u64,
    }
}

impl Condition {
    /// Whether the condition is empty. An empty condition accepts any entry, and even a missing one.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
    /// Refuses an entry that doesn't meet the condition.
    pub fn check(&self, entry: &Entry) -> Result<(), Rejected> {
        let is_it = self.id == EntryId::default() || self.id == entry.id;
        let is_unchanged = self.change == 0 || self.change == entry.more.change;
        if is_it && is_unchanged { Ok(()) } else { Err(Rejected::Changed { entry: entry.id }) }
    }
}

impl Entry {
    pub fn is_file(&self) -> bool {
        self.kind == EntryKind::File {}
    }
    /// Whether this is the top of something in the trash that can still be undeleted at this time.
    pub fn is_restorable(&self, now: UnixMs) -> bool {
        matches!(self.place, Place::Trash { collect_at } if collect_at > now) && !self.more.is_overdue
    }
    pub fn is_directory(&self) -> bool {
        self.kind == EntryKind::Directory {}
    }
    /// Whether this directory only stands for one of another group.
    pub fn is_stand_in(&self) -> bool {
        self.more
            .stands_for
            .is_some_and(|group| group.is_root() || !gfs_proto::fault::has_bug("stub_takes_names"))
    }
    /// Whether this is the root group's stand-in for the top directory of a volume.
    pub fn is_stub(&self) -> bool {
        self.more.stands_for.is_some_and(|group| !group.is_root())
    }
    /// The entry's name in its directory; empty for the root and in the trash.
    pub fn name(&self) -> &str {
        match &self.place {
            Place::In { name, .. } => name,
            Place::Root {} | Place::Trash { .. } | Place::Edition { .. } => "",
        }
    }
    /// The directory that contains the entry's name, if there is one.
    pub fn parent(&self) -> Option<EntryId> {
        match &self.place {
            Place::In { parent, .. } => Some(*parent),
            Place::Root {} | Place::Trash { .. } | Place::Edition { .. } => None,
        }
    }
    /// Returns this entry with the name under which it was found. The stored row of a file with hard links may contain
    /// another of its names.
    #[must_use]
    pub fn with_name_if_hard_linked(mut self, parent: EntryId, name: &str) -> Self {
        if self.more.further_names > 0 {
            self.place = Place::In { parent, name: name.to_owned() };
        }
        self
    }

    /// How many bytes of a file lie in one chunk, including holes. All of the chunk if the file's length is unknown.
    pub fn length_of_chunk(&self, index: ChunkIndex, chunk_bytes: u32) -> u32 {
        let rest =
            self.length().unwrap_or(u64::MAX).saturating_sub(u64::from(index.raw()) * u64::from(chunk_bytes));
        u32::try_from(rest).map_or(chunk_bytes, |rest| rest.min(chunk_bytes))
    }

    /// Length in bytes of a file, or of the target of a link. `None` if the masters don't know the length of
    /// the file yet. Then only the replicas of its last chunk with data know the length.
    pub fn length(&self) -> Option<u64> {
        match &self.kind {
            EntryKind::File {} if self.chunk_count > 0 => self.more.length,
            EntryKind::Symlink { target } => Some(target.len() as u64),
            EntryKind::File {}
            | EntryKind::Directory {}
            | EntryKind::Fifo {}
            | EntryKind::Socket {}
            | EntryKind::CharacterDevice { .. }
            | EntryKind::BlockDevice { .. } => Some(0),
        }
    }
    /// Modification time in nanoseconds.
    pub fn modified_ns(&self) -> i64 {
        self.more.modified.unwrap_or_else(|| to_nanoseconds(self.modified_at))
    }
    /// When content or attributes last changed, in nanoseconds.
    pub fn changed_ns(&self) -> i64 {
        to_nanoseconds(self.more.changed.unwrap_or(self.modified_at))
    }
    /// Permission bits, or the default for this kind of entry if none were set.
    pub fn mode(&self) -> u32 {
        self.more.mode.unwrap_or(match self.kind {
            EntryKind::Directory {} => 0o755,
            EntryKind::Symlink { .. } => 0o777,
            EntryKind::File {}
            | EntryKind::Fifo {}
            | EntryKind::Socket {}
            | EntryKind::CharacterDevice { .. }
            | EntryKind::BlockDevice { .. } => 0o644,
        })
    }
    /// Link count as in POSIX: the number of names. For a directory, 2 plus the number of subdirectories. 0
    /// in the trash.
    pub fn link_count(&self) -> u32 {
        match self.place {
            Place::Trash { .. } | Place::Edition { .. } => 0,
            Place::Root {} | Place::In { .. } if self.is_directory() => {
                self.more.subdirectories.saturating_add(2)
            }
            Place::Root {} | Place::In { .. } => self.more.further_names.saturating_add(1),
        }
    }

    /// What each name of this entry adds to its ancestors' totals of files and bytes, without the entries below it.
    pub fn own_sums(&self) -> Sums {
        if self.is_directory() {
            let (versioned, locked) = (self.has_versions().into(), self.more.lock.is_some().into());
            return Sums { directories: 1, versioned, locked, ..Sums::default() };
        }
        let bytes = if self.is_file() { self.length().unwrap_or(0) } else { 0 };
        Sums { files: 1, bytes, ..Sums::default() }
    }

    /// Records a change of the content of a file, or of the names in a directory.
    pub(crate) fn mark_content_changed(&mut self, now: UnixMs, change: u64) {
        self.modified_at = now;
        self.more.modified = None;
        self.more.changed = None;
        self.more.change = change;
    }
    /// Records a change of the entry's attributes or names.
    pub(crate) fn mark_attributes_changed(&mut self, now: UnixMs, change: u64) {
        self.more.changed = Some(now).filter(|now| *now != self.modified_at);
        self.more.change = change;
    }

    /// Changes the attributes in the entry's own row, except a file's replication, which may be inherited from above.
    pub(crate) fn apply_changes(&mut self, changes: &Changes, now: UnixMs) -> Result<(), Rejected> {
        if changes.modified_now {
            (self.modified_at, self.more.modified) = (now, None);
        }
        if changes.accessed_now {
            self.more.accessed = Some(to_nanoseconds(now));
        }
        let more = &mut self.more;
        more.modified = changes.modified.or(more.modified);
        more.accessed = changes.accessed.or(more.accessed);
        more.mode = changes.mode.map(|mode| mode & MODE_MASK).or(more.mode);
        more.owner = changes.owner.or(more.owner);
        more.group = changes.group.or(more.group);
        if let Some(trash_ms) = changes.trash_ms {
            more.trash_ms = Some(trash_ms).filter(|time| *time != TRASH_INHERITED);
        }
        if !self.is_directory() {
            if changes.coding.flatten().is_some() {
                let path = FilePath::root().join(self.name()).unwrap_or_else(|_| FilePath::root());
                return Err(Rejected::NotADirectory { path });
            }
            let is_limited = changes.entries_max.or(changes.bytes_max).is_some_and(|limit| limit > 0);
            return if is_limited { Err(Rejected::NoQuota { entry: self.id }) } else { Ok(()) };
        }
        let more = &mut self.more;
        more.replication = changes.replication.unwrap_or(more.replication);
        more.coding = changes.coding.unwrap_or(more.coding);
        more.entries_max = changes.entries_max.unwrap_or(more.entries_max);
        more.bytes_max = changes.bytes_max.unwrap_or(more.bytes_max);
        Ok(())
    }
}

/// Converts a time to nanoseconds, the unit that clients use.
pub fn to_nanoseconds(time: UnixMs) -> i64 {
    i64::try_from(time.raw()).unwrap_or(i64::MAX).saturating_mul(1_000_000)
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id;
        match &self.kind {
            EntryKind::File {} => write!(f, "file {id} *{} {} chunks", self.replication, self.chunk_count),
            EntryKind::Directory {} => write!(f, "directory {id}"),
            EntryKind::Symlink { target } => write!(f, "link {id} to {target}"),
            EntryKind::Fifo {} => write!(f, "fifo {id}"),
            EntryKind::Socket {} => write!(f, "socket {id}"),
            EntryKind::CharacterDevice { number } => write!(f, "character device {id} {number}"),
            EntryKind::BlockDevice { number } => write!(f, "block device {id} {number}"),
        }
    }
}

impl fmt::Display for Changes {
    /// Lists the attributes to change, as `name=value` words.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { mode, owner, group, modified, accessed, modified_now, accessed_now, .. } = self;
        let Self { replication, trash_ms, entries_max, bytes_max, extended, .. } = self;
        let mode = mode.map(|mode| format!("{mode:o}"));
        let now = |is_set: &bool| is_set.then(|| "now".to_owned());
        let words = [
            ("mode", mode),
            ("owner", owner.map(|id| id.to_string())),
            ("group", group.map(|id| id.to_string())),
            ("modified", modified.map(|time| time.to_string()).or_else(|| now(modified_now))),
            ("accessed", accessed.map(|time| time.to_string()).or_else(|| now(accessed_now))),
            ("replication", replication.map(|count| count.to_string())),
            ("trash_ms", trash_ms.map(|time| time.to_string())),
            ("entries_max", entries_max.map(|limit| limit.to_string())),
            ("bytes_max", bytes_max.map(|limit| limit.to_string())),
            ("extended", (!extended.is_empty()).then(|| extended.len().to_string())),
            ("retention", self.retention.map(|retention| format!("{}:{}", retention.mode, retention.until))),
            (
                "code",
                self.coding.map(|own| own.map_or_else(|| "default".to_owned(), |rule| rule.to_string())),
            ),
            ("legal_hold", self.legal_hold.map(|is_on| is_on.to_string())),
        ];
        words.iter().try_for_each(|(name, value)| match value {
            Some(value) => write!(f, " {name}={value}"),
            None => Ok(()),
        })
    }
}
