//! The mounts of this host, as the kernel lists them.
//!
//! Asking the kernel never waits for a file system, unlike `stat` of a mount whose process does not answer.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The kernel's type of gfs mounts.
pub(crate) const KIND: &str = "fuse.gfs";
const TABLE: &str = "/proc/self/mountinfo";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MountTableEntry {
    id: u32,
    parent: u32,
    /// Major and minor number. Each mounted cluster has numbers of its own.
    pub(crate) device: (u32, u32),
    point: PathBuf,
    kind: String,
    pub(crate) source: String,
    /// The options of the mount and of its file system.
    options: Vec<String>,
}

impl MountTableEntry {
    /// Whether `gfs mount` has made this mount.
    pub(crate) fn is_gfs(&self) -> bool {
        self.kind == KIND
    }
    /// Whether `gfs mount` may have made this mount: older releases call the type of root's mounts `fuse`.
    pub(crate) fn may_be_gfs(&self) -> bool {
        self.is_gfs() || self.kind == "fuse"
    }
    /// Whether an option is among those that the kernel shows.
    pub(crate) fn has_option(&self, option: &str) -> bool {
        self.options.iter().any(|one| one == option)
    }

    /// Parses a line such as `36 35 98:0 / /mnt rw,noatime shared:1 - fuse.gfs gfs1:7000:/ rw`.
    fn parse(line: &[u8]) -> Option<Self> {
        let mut words = line.split(|byte| *byte == b' ');
        let id = parse_number(words.next()?)?;
        let parent = parse_number(words.next()?)?;
        let device = std::str::from_utf8(words.next()?).ok()?.split_once(':')?;
        let device = (device.0.parse().ok()?, device.1.parse().ok()?);
        let point = PathBuf::from(OsString::from_vec(unescape(words.nth(1)?)));
        let text = |word: &[u8]| String::from_utf8_lossy(&unescape(word)).into_owned();
        let own = text(words.next()?);
        // Skip the optional fields, such as `shared:1`, which end at a lone `-`.
        let mut words = words.skip_while(|word| *word != b"-").skip(1);
        let kind = text(words.next()?);
        let source = text(words.next()?);
        let shared = words.next().map(text).unwrap_or_default();
        let options = own.split(',').chain(shared.split(',')).map(str::to_owned).collect();
        Some(Self { id, parent, device, point, kind, source, options })
    }
}

fn parse_number(word: &[u8]) -> Option<u32> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// Replaces `\040` and the like: the kernel writes spaces, tabs, line ends and backslashes in this way.
fn unescape(word: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(word.len());
    let mut rest = word;
    while let [first, behind @ ..] = rest {
        let code =
            behind.get(..3).filter(|_| *first == b'\\').and_then(|code| std::str::from_utf8(code).ok());
        let byte = code.and_then(|code| u8::from_str_radix(code, 8).ok());
        text.push(byte.unwrap_or(*first));
        rest = if byte.is_some() { &behind[3..] } else { behind };
    }
    text
}

/// The mount that programs see at a directory, if something is mounted there. `point` must be an absolute path
/// without symbolic links.
pub(crate) fn mount_at(point: &Path) -> io::Result<Option<MountTableEntry>> {
    Ok(topmost_mount(&std::fs::read(TABLE)?, point))
}

fn topmost_mount(table: &[u8], point: &Path) -> Option<MountTableEntry> {
    let here: Vec<MountTableEntry> = table
        .split(|byte| *byte == b'\n')
        .filter_map(MountTableEntry::parse)
        .filter(|mounted| mounted.point == point)
        .collect();
    // Of several mounts at one place, each is the parent of the one that covers it.
    let is_covered = |below: &MountTableEntry| here.iter().any(|mounted| mounted.parent == below.id);
    here.iter().find(|mounted| !is_covered(mounted)).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOME: &[u8] = b"22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/root rw
40 22 0:52 / /mnt/a\\040b rw,noexec shared:5 master:2 - fuse.gfs gfs1:7000:/photos\\134x rw,allow_other
42 41 0:53 / /mnt/g rw - fuse.sshfs host:/ rw
41 22 0:54 / /mnt/g rw - fuse.gfs / rw
";

    #[test]
    fn covered_mounts_are_not_seen() {
        let at = |point: &str| topmost_mount(SOME, Path::new(point));
        assert!(at("/mnt").is_none());
        let other = at("/mnt/g").unwrap();
        assert_eq!((other.device, other.is_gfs()), ((0, 53), false));
    }

    #[test]
    fn names_with_spaces_are_read() {
        let spaced = topmost_mount(SOME, Path::new("/mnt/a b")).unwrap();
        assert!(spaced.is_gfs());
        assert_eq!(spaced.source, "gfs1:7000:/photos\\x");
        assert!(spaced.has_option("noexec") && spaced.has_option("allow_other") && !spaced.has_option("ro"));
    }
}
