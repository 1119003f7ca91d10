//! The mounts of the node, as the kernel lists them. Reading the list never waits for a file system.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

const TABLE: &str = "/proc/self/mountinfo";
/// The kernel's type of gfs mounts.
const KIND: &str = "fuse.gfs";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mounted {
    id: String,
    parent: String,
    /// Each `gfs mount` process has a device of its own, which its binds share.
    pub(crate) device: String,
    pub(crate) point: PathBuf,
    pub(crate) is_gfs: bool,
    /// Those of the mount, not of its file system.
    options: String,
}

impl Mounted {
    pub(crate) fn has_option(&self, option: &str) -> bool {
        self.options.split(',').any(|one| one == option)
    }

    /// Parses a line such as `36 35 0:50 / /mnt rw,noatime shared:1 - fuse.gfs gfs1:7000:/ rw`.
    fn parse(line: &[u8]) -> Option<Self> {
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let [id, parent, device, _, point, options, rest @ ..] = words.as_slice() else { return None };
        let kind = rest.iter().skip_while(|word| **word != b"-").nth(1)?;
        let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
        Some(Self {
            id: text(id),
            parent: text(parent),
            device: text(device),
            point: OsString::from_vec(unescape(point)).into(),
            is_gfs: *kind == KIND.as_bytes(),
            options: text(options),
        })
    }
}

/// The kernel writes spaces, line ends and each backslash as a backslash and three octal digits.
fn unescape(word: &[u8]) -> Vec<u8> {
    let mut parts = word.split(|byte| *byte == b'\\');
    let mut text = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        text.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8));
        text.extend(rest);
    }
    text
}

#[derive(Debug)]
pub(crate) struct MountTable(Vec<Mounted>);

impl MountTable {
    pub(crate) fn read() -> io::Result<Self> {
        Ok(Self::parse(&std::fs::read(TABLE)?))
    }

    pub(crate) fn parse(table: &[u8]) -> Self {
        Self(table.split(|byte| *byte == b'\n').filter_map(Mounted::parse).collect())
    }

    /// The mount that programs see at a directory.
    pub(crate) fn top_at(&self, point: &Path) -> Option<&Mounted> {
        let here: Vec<&Mounted> = self.0.iter().filter(|mounted| mounted.point == point).collect();
        here.iter().rev().find(|below| here.iter().all(|above| above.parent != below.id)).copied()
    }

    /// The number of mounts on top of each other at a directory.
    pub(crate) fn count_at(&self, point: &Path) -> usize {
        self.0.iter().filter(|mounted| mounted.point == point).count()
    }

    /// The mounts at a directory and below it.
    pub(crate) fn below<'a>(&'a self, directory: &'a Path) -> impl Iterator<Item = &'a Mounted> {
        self.0.iter().filter(move |mounted| mounted.point.starts_with(directory))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_mount_is_found_in_any_order() {
        let table = MountTable::parse(
            b"41 40 0:51 / /a\\040b ro,nosuid shared:2 master:1 - fuse.gfs m:7000:/v rw\n\
              40 1 0:50 / /a\\040b rw - tmpfs tmpfs rw\ndamaged\n",
        );
        let top = table.top_at(Path::new("/a b")).unwrap();
        assert!(top.is_gfs && top.device == "0:51" && top.has_option("ro") && !top.has_option("rw"));
        assert_eq!(table.count_at(Path::new("/a b")), 2);
        assert_eq!(table.top_at(Path::new("/a")), None);
    }
}
