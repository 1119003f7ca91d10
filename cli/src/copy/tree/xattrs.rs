//! The extended attributes of local entries. Those named `user.*` are copied; all others belong to the operating system.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use rustix::buffer::spare_capacity;
use rustix::fs::{XattrFlags, getxattr, listxattr, llistxattr, removexattr, setxattr};
use rustix::io::Errno;

use super::wanted::Wanted;

pub(super) const USER_PREFIX: &str = "user.";
const ACL: &str = "system.posix_acl_access";
/// Linux limits the list of attribute names, and the value of one attribute, to this size.
const BYTES_MAX: usize = 64 << 10;

pub(crate) type ExtendedAttributes = BTreeMap<String, Bytes>;

pub(super) fn may_have_any(path: &Path, is_followed: bool) -> bool {
    // Any name is too long for this.
    let no_room: &mut [u8] = &mut [0];
    !matches!(
        if is_followed { listxattr(path, no_room) } else { llistxattr(path, no_room) },
        Ok(0) | Err(Errno::NOTSUP)
    )
}

fn read_value(path: &Path, name: &str) -> Result<Vec<u8>, Errno> {
    let mut value = Vec::with_capacity(BYTES_MAX);
    getxattr(path, name, spare_capacity(&mut value)).map(|_| value)
}

/// Only the attributes named `user.*` get their values. There are none if the file system does not support them.
pub(super) fn read_all(path: &Path) -> Result<ExtendedAttributes, Errno> {
    let mut names = Vec::with_capacity(BYTES_MAX);
    match listxattr(path, spare_capacity(&mut names)) {
        Ok(_) | Err(Errno::NOTSUP) => {}
        Err(error) => return Err(error),
    }
    let mut found = ExtendedAttributes::new();
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let name = std::str::from_utf8(name).unwrap_or("not UTF-8");
        match if name.starts_with(USER_PREFIX) { read_value(path, name) } else { Ok(Vec::new()) } {
            Ok(value) => found.insert(name.to_owned(), Bytes::copy_from_slice(&value)),
            // The attribute was removed meanwhile.
            Err(Errno::NODATA) => None,
            Err(error) => return Err(error),
        };
    }
    Ok(found)
}

pub(super) fn change(path: &Path, wanted: &Wanted) -> Result<(), Errno> {
    for name in &wanted.unwanted {
        removexattr(path, name.as_str())
            .or_else(|error| if error == Errno::NODATA { Ok(()) } else { Err(error) })?;
    }
    wanted
        .extended
        .iter()
        .try_for_each(|(name, value)| setxattr(path, name.as_str(), value, XattrFlags::empty()))
}

/// The bits of group and others that must be off in a copy without the ACL. With an ACL, the group's bits are only an upper limit,
/// and a named user or group may have fewer rights than the others.
pub(super) fn bits_limited_by_acl(path: &Path) -> u32 {
    read_value(path, ACL).map_or(0, |acl| limited_bits(&acl))
}

/// An ACL has four bytes of version, and then for each entry two bytes of tag, two of rights, and four of id.
fn limited_bits(acl: &[u8]) -> u32 {
    const NAMED_USER: u8 = 0x02;
    const OWNING_GROUP: u8 = 0x04;
    const NAMED_GROUP: u8 = 0x08;
    const MASK: u8 = 0x10;
    let (entries, _) = acl.get(4..).unwrap_or_default().as_chunks::<8>();
    let limited = entries.iter().map(|entry| match entry[0] {
        NAMED_USER | NAMED_GROUP | MASK => (!u32::from(entry[2]) & 0o7) * 0o11,
        OWNING_GROUP => (!u32::from(entry[2]) & 0o7) * 0o10,
        _ => 0,
    });
    limited.fold(0, |all, bits| all | bits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extended_attributes_are_written_and_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "x").unwrap();
        let one = |name: &str, value: &'static [u8]| (name.to_owned(), Bytes::from_static(value));
        let read = || {
            read_all(&path).unwrap().into_iter().filter(|(name, _)| name.starts_with(USER_PREFIX)).collect()
        };
        for extended in [
            ExtendedAttributes::from([one("user.a", b"1\0\xff"), one("user.empty", b"")]),
            ExtendedAttributes::from([one("user.a", b"2"), one("user.b", &[b'v'; 1000])]),
            ExtendedAttributes::new(),
        ] {
            change(
                &path,
                &Wanted { extended: extended.clone(), ..Wanted::default() }.replacing_extended(&read()),
            )
            .unwrap();
            assert_eq!(extended, read());
        }
    }

    #[test]
    fn filesystem_without_extended_attributes_is_no_error() {
        let path = Path::new("/proc/self/stat");
        assert_eq!(read_all(path), Ok(ExtendedAttributes::new()));
        change(path, &Wanted::default()).unwrap();
    }

    #[test]
    fn copy_without_its_acl_gives_nobody_more() {
        let mode_without = |mode: u32, entries: &[(u8, u8)]| {
            let acl = entries.iter().flat_map(|(tag, rights)| [*tag, 0, *rights, 0, 0, 0, 0, 0]);
            mode & !limited_bits(&[2, 0, 0, 0].into_iter().chain(acl).collect::<Vec<_>>())
        };
        // One user may write, and the group may do nothing.
        assert_eq!(mode_without(0o660, &[(1, 6), (2, 6), (4, 0), (0x10, 6), (0x20, 0)]), 0o600);
        // One user is kept out.
        assert_eq!(mode_without(0o644, &[(1, 6), (2, 0), (4, 4), (0x10, 4), (0x20, 4)]), 0o600);
        assert_eq!(mode_without(0o664, &[(1, 6), (2, 6), (4, 4), (0x10, 6), (0x20, 4)]), 0o644);
    }
}
