//! The options of a mount.

use std::path::PathBuf;

use rustix::mount::MountFlags;

use crate::memory_limit::MEMORY_BYTES;
use crate::mount_table::MountTableEntry;

/// The options of `mount` that switch a flag of the kernel on or off.
const FLAGS: [(&str, MountFlags, bool); 13] = [
    ("ro", MountFlags::RDONLY, true),
    ("rw", MountFlags::RDONLY, false),
    ("noexec", MountFlags::NOEXEC, true),
    ("exec", MountFlags::NOEXEC, false),
    ("nosuid", MountFlags::NOSUID, true),
    ("suid", MountFlags::NOSUID, false),
    ("nodev", MountFlags::NODEV, true),
    ("dev", MountFlags::NODEV, false),
    ("noatime", MountFlags::NOATIME, true),
    ("atime", MountFlags::NOATIME, false),
    ("sync", MountFlags::SYNCHRONOUS, true),
    ("async", MountFlags::SYNCHRONOUS, false),
    ("dirsync", MountFlags::DIRSYNC, true),
];

/// Options of a mount.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub struct MountOptions {
    pub(crate) others: bool,
    pub(crate) closes_fast: bool,
    pub(crate) has_local_locks: bool,
    pub(crate) adds_group_write: bool,
    pub(crate) replaces: bool,
    pub(crate) source: String,
    pub(crate) flags: MountFlags,
    pub(crate) memory_bytes: u64,
    pub(crate) unsaved_directory: Option<PathBuf>,
}

impl Default for MountOptions {
    fn default() -> Self {
        Self {
            others: false,
            closes_fast: false,
            has_local_locks: false,
            adds_group_write: false,
            replaces: false,
            source: "gfs".to_owned(),
            flags: MountFlags::NOSUID | MountFlags::NODEV,
            memory_bytes: MEMORY_BYTES,
            unsaved_directory: None,
        }
    }
}

impl MountOptions {
    /// The default options: the mount is readable and writable, only the user who mounts can access it, and
    /// set-uid programs and devices have no effect.
    pub fn new() -> Self {
        Self::default()
    }
    /// Refuses all changes.
    pub fn read_only(mut self) -> Self {
        self.flags |= MountFlags::RDONLY;
        self
    }
    /// Lets other users access the mount, too, as far as modes and owners allow it.
    pub fn allow_other(mut self) -> Self {
        self.others = true;
        self
    }
    /// Lets `close` return before the data is on the disks; `fsync` still waits. If this host fails, files that
    /// were closed in the last seconds may be empty.
    pub fn close_fast(mut self) -> Self {
        self.closes_fast = true;
        self
    }
    /// Leaves `flock` and `fcntl` to the kernel. Locks are then fast and never lost, but exclude only programs on this mount.
    pub fn local_locks(mut self) -> Self {
        self.has_local_locks = true;
        self
    }
    /// In a set-gid directory that its group may change, lets the group write the new entries that all may read.
    pub fn group_write(mut self) -> Self {
        self.adds_group_write = true;
        self
    }
    /// Replaces an existing mount at the mount point. Programs can keep using the files that they have open.
    pub fn replace(mut self) -> Self {
        self.replaces = true;
        self
    }
    /// The name that `df` and `mount` show as the source.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.source = name.into();
        self
    }
    /// The local directory in which the mount keeps changes that it can't save when it ends, and looks for those of
    /// earlier mounts.
    pub fn unsaved_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.unsaved_directory = Some(directory.into());
        self
    }
    /// Limits the memory for unsaved writes and for reading ahead. Returns false if the limit is too low:
    /// see [`MEMORY_BYTES_MIN`](crate::MEMORY_BYTES_MIN).
    pub fn memory(&mut self, bytes: u64) -> bool {
        self.memory_bytes = bytes;
        bytes >= crate::MEMORY_BYTES_MIN
    }
    /// Adds an option of `mount` that the kernel supports for every file system, such as `noexec`, `suid` or
    /// `dev`. Of two opposite options the last one wins. Returns false if there is no such option.
    pub fn flag(&mut self, name: &str) -> bool {
        let Some((_, flag, on)) = FLAGS.into_iter().find(|(known, ..)| *known == name) else { return false };
        self.flags.set(flag, on);
        true
    }

    /// The name that `df` and `mount` show as the source.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Whether the mount takes the place of another one.
    pub fn replaces(&self) -> bool {
        self.replaces
    }

    /// The options of an existing mount.
    pub(crate) fn of_mounted(mounted: &MountTableEntry) -> Self {
        let on =
            FLAGS.iter().filter(|(name, _, on)| *on && mounted.has_option(name)).map(|(_, flag, _)| *flag);
        let flags = on.collect();
        Self {
            others: mounted.has_option("allow_other"),
            source: mounted.source.clone(),
            flags,
            ..Self::default()
        }
    }
    /// The options in the words of `mount`, as `fusermount3` wants them.
    pub(crate) fn to_option_words(&self) -> Vec<String> {
        let on = FLAGS.iter().filter(|(_, flag, on)| *on && self.flags.contains(*flag));
        let mut words: Vec<String> = on.map(|(name, ..)| (*name).to_owned()).collect();
        let source = self.source.replace('\\', "\\\\").replace(',', "\\,");
        words.extend([
            "default_permissions".to_owned(),
            "subtype=gfs".to_owned(),
            format!("fsname={source}"),
        ]);
        if self.others {
            words.push("allow_other".to_owned());
        }
        words
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_of_two_opposite_flags_wins() {
        let mut options = MountOptions::new().read_only();
        assert!(options.flag("exec") && options.flag("rw") && options.flag("noexec") && !options.flag("x"));
        assert_eq!(options.flags, MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC);
        assert!(options.flag("suid") && options.flag("dev"));
        assert_eq!(options.flags, MountFlags::NOEXEC);
    }

    #[test]
    fn commas_in_the_source_are_escaped() {
        let words = MountOptions::new().name("a:1,b:2:/x").allow_other().to_option_words();
        assert_eq!(
            words,
            ["nosuid", "nodev", "default_permissions", "subtype=gfs", r"fsname=a:1\,b:2:/x", "allow_other"]
        );
    }
}
