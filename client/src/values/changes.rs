//! Arguments of calls that change entries: attributes to set, conditions, and options.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gfs_types::id::EntryId;
use gfs_types::pb;
use gfs_types::time::to_millis;

use crate::values::attributes::{Attributes, Kind, to_ns};
use crate::values::coding::Coding;
use crate::values::versions::Retention;

/// Attributes to set; the others stay as they are.
///
/// ```
/// # use std::time::Duration;
/// use gfs_client::Changes;
///
/// let changes = Changes::new().mode(0o640).replication(2).trash(Duration::from_secs(86_400));
/// ```
#[derive(Clone, PartialEq, Debug, Default)]
#[must_use]
pub struct Changes(pub(crate) pb::Changes);

impl Changes {
    /// An empty set of changes.
    pub fn new() -> Self {
        Self::default()
    }
    /// Copies mode, owner, group, modification time and access time of another entry, as `cp -p` does.
    pub fn like(other: &Attributes) -> Self {
        Self(pb::Changes {
            mode: Some(other.mode),
            owner: other.owner,
            group: other.group,
            modified_ns: Some(to_ns(other.modified)),
            accessed_ns: other.accessed.map(to_ns),
            ..pb::Changes::default()
        })
    }

    setters! {
        /// Sets the permission bits with set-uid, set-gid and sticky bit.
        pub fn mode(self, mode: u32) => self.0.mode = Some(mode);
        /// Sets the user id of the owner.
        pub fn owner(self, owner: u32) => self.0.owner = Some(owner);
        /// Sets the group id.
        pub fn group(self, group: u32) => self.0.group = Some(group);
        /// Sets the modification time, from 1678 to 2262. The next change of the content replaces it.
        pub fn modified(self, time: SystemTime) =>
            (self.0.modified_ns, self.0.modified_now) = (Some(to_ns(time)), false);
        /// Sets the modification time to the present, on the masters' clock.
        pub fn modified_now(self) => (self.0.modified_ns, self.0.modified_now) = (None, true);
        /// Sets the access time, from 1678 to 2262.
        pub fn accessed(self, time: SystemTime) =>
            (self.0.accessed_ns, self.0.accessed_now) = (Some(to_ns(time)), false);
        /// Sets the access time to the present, on the masters' clock.
        pub fn accessed_now(self) => (self.0.accessed_ns, self.0.accessed_now) = (None, true);
        /// Sets the wanted number of replicas of a file, or of new files below a directory. With `None`, a
        /// directory above decides.
        pub fn replication(self, replicas: impl Into<Option<u32>>) =>
            self.0.replication = Some(replicas.into().unwrap_or(0));
    }
    /// Sets how long the entry, and everything below it, stays in the trash after it is deleted. With `None`,
    /// a directory above decides.
    pub fn trash(mut self, time: impl Into<Option<Duration>>) -> Self {
        let ms = |time: Duration| to_millis(time).min(u64::MAX - 1);
        self.0.trash_ms = Some(time.into().map_or(u64::MAX, ms));
        self
    }
    /// Sets the erasure code of the files below a directory. With `None`, a directory above decides.
    pub fn coding(mut self, coding: impl Into<Option<Coding>>) -> Self {
        self.0.coding = coding.into().map(Coding::to_message);
        self.0.inherits_coding = self.0.coding.is_none();
        self
    }
    /// Fails if the masters have not stored the erasure code: older ones ignore the field.
    pub(crate) fn check_coding_is_kept(&self, changed: Attributes) -> gfs_types::Result<Attributes> {
        if self.0.coding.is_none() || changed.coding.is_some() {
            return Ok(changed);
        }
        let what = "the masters are too old for erasure coding: upgrade them";
        Err(gfs_types::Error::NotUpgraded { what: what.to_owned() })
    }
    setters! {
        /// Sets the maximum number of files and directories below a directory. `None` means no limit.
        pub fn entries_max(self, entries: impl Into<Option<u64>>) =>
            self.0.entries_max = Some(entries.into().unwrap_or(0));
        /// Sets the maximum number of bytes of all files below a directory, not multiplied by their replicas.
        /// `None` means no limit.
        pub fn bytes_max(self, bytes: impl Into<Option<u64>>) =>
            self.0.bytes_max = Some(bytes.into().unwrap_or(0));

        /// Gives a file that is written into a locked directory this retention instead of the directory's default. Elsewhere
        /// the call fails. [`Gfs::retain`](crate::fs::Gfs::retain) changes the retention of an existing file.
        pub fn retention(self, retention: Retention) => self.0.retention = Some(retention.to_message());
        /// Like [`Changes::retention`], for the legal hold.
        pub fn legal_hold(self, is_on: bool) => self.0.legal_hold = Some(is_on);
    }
    /// Fails if the masters have named a file without its retention or legal hold: older ones ignore these fields.
    pub(crate) fn check_lock_is_kept(&self, named: Attributes) -> gfs_types::Result<Attributes> {
        if named.is_immutable || (self.0.retention.is_none() && self.0.legal_hold.is_none()) {
            return Ok(named);
        }
        let what = "the file was stored without its retention or legal hold, because the masters run a release that is too old for that: upgrade them";
        Err(gfs_types::Error::NotUpgraded { what: what.to_owned() })
    }

    /// Sets an extended attribute. Call this again to set more of them.
    pub fn extended(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.0.extended.push(pb::Extended { name: name.into(), value: value.into() });
        self
    }

    /// Merges two sets of changes. If both set the same attribute, `later` wins.
    pub fn and(self, later: Self) -> Self {
        let (Self(old), Self(new)) = (self, later);
        let sets_modified = new.modified_now || new.modified_ns.is_some();
        let sets_accessed = new.accessed_now || new.accessed_ns.is_some();
        let mut extended = old.extended;
        extended.retain(|one| new.extended.iter().all(|other| other.name != one.name));
        extended.extend(new.extended);
        Self(pb::Changes {
            mode: new.mode.or(old.mode),
            owner: new.owner.or(old.owner),
            group: new.group.or(old.group),
            modified_ns: if sets_modified { new.modified_ns } else { old.modified_ns },
            accessed_ns: if sets_accessed { new.accessed_ns } else { old.accessed_ns },
            modified_now: if sets_modified { new.modified_now } else { old.modified_now },
            accessed_now: if sets_accessed { new.accessed_now } else { old.accessed_now },
            replication: new.replication.or(old.replication),
            trash_ms: new.trash_ms.or(old.trash_ms),
            coding: new.coding.or(old.coding).filter(|_| !new.inherits_coding),
            inherits_coding: new.inherits_coding || (old.inherits_coding && new.coding.is_none()),
            entries_max: new.entries_max.or(old.entries_max),
            bytes_max: new.bytes_max.or(old.bytes_max),
            extended,
            retention: new.retention.or(old.retention),
            legal_hold: new.legal_hold.or(old.legal_hold),
            inherits_mode: if new.mode.is_some() { new.inherits_mode } else { old.inherits_mode },
            inherits_owner: if new.owner.is_some() {
                new.inherits_owner
            } else {
                old.inherits_owner || new.inherits_owner
            },
            inherits_group: if new.group.is_some() {
                new.inherits_group
            } else {
                old.inherits_group || new.inherits_group
            },
        })
    }

    /// Whether nothing is changed.
    pub fn is_empty(&self) -> bool {
        self.0 == pb::Changes::default()
    }
}

/// A condition for a change: if the entry does not meet it, the masters refuse the change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Condition(pub(crate) pb::Condition);

impl Condition {
    /// The entry must have this id.
    pub fn is(id: EntryId) -> Self {
        Self(pb::Condition { id: id.raw(), change: 0 })
    }
    /// The entry must be the one with these attributes, and its content and attributes must not have changed
    /// since. The masters' check sees every write that was acknowledged before the conditional call.
    ///
    /// Attributes from [`Client::download`](crate::Client::download) reflect all earlier writes. Others may miss
    /// the last half second: the call then fails with [`Error::Changed`](crate::Error::Changed). Fetch them again
    /// and retry.
    pub fn unchanged(since: &Attributes) -> Self {
        Self(pb::Condition { id: since.id.raw(), change: since.change })
    }
}

/// An entry to make with [`Gfs::make`](crate::fs::Gfs::make).
#[derive(Clone, PartialEq, Debug)]
#[must_use]
pub struct New {
    pub(crate) kind: Kind,
    pub(crate) parents: bool,
    pub(crate) changes: Changes,
    pub(crate) target: String,
    pub(crate) device: u64,
}

impl New {
    fn of_kind(kind: Kind) -> Self {
        Self { kind, parents: false, changes: Changes::new(), target: String::new(), device: 0 }
    }
    /// An empty file.
    pub fn file() -> Self {
        Self::of_kind(Kind::File)
    }
    /// An empty directory.
    pub fn directory() -> Self {
        Self::of_kind(Kind::Directory)
    }
    /// A symbolic link. Nothing needs to be at `target`.
    pub fn symlink(target: impl Into<String>) -> Self {
        Self { target: target.into(), ..Self::of_kind(Kind::Symlink) }
    }
    /// A named pipe.
    pub fn fifo() -> Self {
        Self::of_kind(Kind::Fifo)
    }
    /// A socket.
    pub fn socket() -> Self {
        Self::of_kind(Kind::Socket)
    }
    /// A character device with its major and minor number.
    pub fn character_device(major: u32, minor: u32) -> Self {
        Self { device: device_number(major, minor), ..Self::of_kind(Kind::CharacterDevice) }
    }
    /// A block device with its major and minor number.
    pub fn block_device(major: u32, minor: u32) -> Self {
        Self { device: device_number(major, minor), ..Self::of_kind(Kind::BlockDevice) }
    }

    /// A link, pipe, socket or device like this one, without its attributes. `None` for a file or a directory.
    pub fn special_like(other: &Attributes) -> Option<Self> {
        let (major, minor) = other.device.unwrap_or_default();
        let new = Self {
            target: other.target.clone(),
            device: device_number(major, minor),
            ..Self::of_kind(other.kind)
        };
        (!other.is_file() && !other.is_directory()).then_some(new)
    }

    setters! {
        /// Also makes the missing directories of the path. Directories that exist already are no error.
        pub fn parents(self) => self.parents = true;
        /// Sets attributes in the same step.
        pub fn changes(self, changes: Changes) => self.changes = changes;
    }
}

fn device_number(major: u32, minor: u32) -> u64 {
    u64::from(major) << 32 | u64::from(minor)
}

/// Options of [`Client::remove`](crate::Client::remove). By default it moves a file or an empty directory to
/// the trash.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
#[must_use]
pub struct RemoveOptions {
    pub(crate) recursive: bool,
    pub(crate) only_file: bool,
    pub(crate) only_directory: bool,
    pub(crate) forever: bool,
    pub(crate) condition: Option<Condition>,
}

impl RemoveOptions {
    /// The default options: the call moves a file or an empty directory to the trash.
    pub fn new() -> Self {
        Self::default()
    }
    setters! {
        /// Also removes a directory with everything in it.
        pub fn recursive(self) => self.recursive = true;
        /// Refuses directories, as `unlink` does.
        pub fn only_file(self) => (self.only_file, self.only_directory) = (true, false);
        /// Refuses everything but directories, as `rmdir` does.
        pub fn only_directory(self) => (self.only_file, self.only_directory) = (false, true);
        /// Removes the entry for good instead of moving it to the trash: it can't be restored.
        pub fn forever(self) => self.forever = true;
        /// Deletes the entry only if it meets this condition.
        pub fn only_if(self, condition: Condition) => self.condition = Some(condition);
    }
}

/// Options of [`Client::move_to`](crate::Client::move_to). By default the target must not exist.
#[derive(Clone, PartialEq, Debug, Default)]
#[must_use]
pub struct MoveOptions {
    pub(crate) replace: bool,
    pub(crate) condition: Option<Condition>,
    pub(crate) source_condition: Option<Condition>,
    pub(crate) changes: Changes,
    pub(crate) length: Option<u64>,
    pub(crate) is_written_in_order: bool,
    /// The reserved id of a new file in a delegated directory.
    pub(crate) reserved: Option<EntryId>,
    /// Of a small file: the leader may replace a file, if it keeps its attributes.
    pub(crate) inherits: bool,
}

impl MoveOptions {
    /// The default options: the target must not exist.
    pub fn new() -> Self {
        Self::default()
    }
    setters! {
        /// Whether an entry at the target may be replaced. The replaced entry goes to the trash in the same step.
        pub fn replace(self, replace: bool) => self.replace = replace;
        /// The target must exist, and is replaced only if it meets this condition.
        pub fn replace_only(self, condition: Condition) =>
            (self.replace, self.condition) = (true, Some(condition));
        /// Sets attributes of the moved entry in the same step.
        pub fn changes(self, changes: Changes) => self.changes = changes;
        /// The final length of a moved file. The masters don't check it: set it only if this program has just
        /// written the file and no other program has.
        pub fn length(self, length: u64) => self.length = Some(length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_zero_and_inherited_values_are_sent_differently() {
        let sent = |changes: Changes| (changes.0.replication, changes.0.trash_ms, changes.0.bytes_max);
        assert_eq!(sent(Changes::new()), (None, None, None));
        let zero = Changes::new().trash(Duration::ZERO).replication(1).bytes_max(5);
        assert_eq!(sent(zero), (Some(1), Some(0), Some(5)));
        let inherited = Changes::new().trash(None).replication(None).bytes_max(None);
        assert_eq!(sent(inherited), (Some(0), Some(u64::MAX), Some(0)));
        assert_eq!(Changes::new().trash(Duration::MAX).0.trash_ms, Some(u64::MAX - 1));
        assert!(Changes::new().is_empty() && !Changes::new().mode(0).is_empty());
    }

    #[test]
    fn later_changes_replace_earlier_ones() {
        let time = std::time::UNIX_EPOCH + Duration::from_secs(5);
        let first = Changes::new().mode(0o600).owner(1).modified(time).extended("a", "1").extended("b", "1");
        let both = first.and(Changes::new().owner(2).modified_now().extended("a", "2"));
        let expected =
            Changes::new().mode(0o600).owner(2).modified_now().extended("b", "1").extended("a", "2");
        assert_eq!(both, expected);
    }

    #[test]
    fn later_coding_replaces_an_earlier_one() {
        let (own, inherited) = (Changes::new().coding(Coding::none()), Changes::new().coding(None));
        assert_eq!(own.clone().and(inherited.clone()), inherited);
        assert_eq!(inherited.and(own.clone()).and(Changes::new()), own);
    }

    #[test]
    fn last_call_that_sets_a_time_wins() {
        let time = std::time::UNIX_EPOCH + Duration::from_secs(5);
        let now = Changes::new().modified(time).modified_now().0;
        assert_eq!((now.modified_ns, now.modified_now), (None, true));
        let then = Changes::new().accessed_now().accessed(time).0;
        assert_eq!((then.accessed_ns, then.accessed_now), (Some(5_000_000_000), false));
    }
}
