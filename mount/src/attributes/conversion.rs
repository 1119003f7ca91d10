//! Converts attributes to the form that the kernel expects.

use std::ffi::OsStr;
use std::time::SystemTime;

use fuser::{Errno, FileAttr, FileType, INodeNo};
use gfs_client::{Attributes, EntryId, Kind};

use crate::errno::KernelResult;

/// The set-uid and set-gid bits.
pub(crate) const PRIVILEGES: u32 = SET_UID | SET_GID;
const SET_UID: u32 = 0o4000;
/// The set-gid bit. On a directory, it means that new entries inherit the directory's group.
pub(crate) const SET_GID: u32 = 0o2000;
pub(crate) const MODE: u32 = 0o7777;
/// The block size that is reported to programs. They use it for reads and writes. A larger size would make
/// buffered random reads slow.
const BLOCK_BYTES: u32 = 128 << 10;

/// Settings of a mount that determine how attributes are shown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KernelView {
    /// The directory that is mounted.
    pub(crate) root: EntryId,
    /// The user who is shown as the owner of entries without an owner.
    pub(crate) owner: u32,
    /// The group that is shown for entries without a group.
    pub(crate) group: u32,
    pub(crate) users: IdSwap,
    pub(crate) groups: IdSwap,
}

/// Two user or group ids that the mount swaps: the id of the login token in the cluster, and the local id of the
/// user who mounts. So the token's files appear to belong to that user.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IdSwap {
    pub(crate) cluster: u32,
    pub(crate) local: u32,
}

impl IdSwap {
    /// Converts an id, in either direction.
    pub(crate) fn apply(self, id: u32) -> u32 {
        match id {
            _ if id == self.cluster => self.local,
            _ if id == self.local => self.cluster,
            _ => id,
        }
    }
}

impl KernelView {
    /// The inode number of an entry. The mounted directory itself always has number 1.
    pub(crate) fn inode(&self, id: EntryId) -> INodeNo {
        if id == self.root { INodeNo::ROOT } else { INodeNo(id.raw()) }
    }
    pub(crate) fn entry_id(&self, inode: INodeNo) -> EntryId {
        if inode == INodeNo::ROOT { self.root } else { EntryId::from_raw(inode.0) }
    }
    pub(crate) fn group_or_default(&self, attributes: &Attributes) -> u32 {
        attributes.group.unwrap_or(self.group)
    }

    /// The attributes of an entry whose exact length is known.
    pub(crate) fn to_file_attr(self, entry: &Attributes, length: u64) -> FileAttr {
        let (major, minor) = entry.device.unwrap_or_default();
        FileAttr {
            ino: self.inode(entry.id),
            size: length,
            blocks: length.div_ceil(512),
            atime: entry.accessed.unwrap_or(entry.modified),
            mtime: entry.modified,
            ctime: entry.changed,
            crtime: entry.created,
            kind: to_file_type(entry.kind),
            perm: u16::try_from(entry.mode & MODE).unwrap_or_default(),
            nlink: entry.links,
            uid: self.users.apply(entry.owner.unwrap_or(self.owner)),
            gid: self.groups.apply(self.group_or_default(entry)),
            rdev: device_number(major, minor),
            blksize: BLOCK_BYTES,
            flags: 0,
        }
    }
}

pub(crate) fn to_file_type(kind: Kind) -> FileType {
    match kind {
        Kind::Directory => FileType::Directory,
        Kind::Symlink => FileType::Symlink,
        Kind::Fifo => FileType::NamedPipe,
        Kind::Socket => FileType::Socket,
        Kind::CharacterDevice => FileType::CharDevice,
        Kind::BlockDevice => FileType::BlockDevice,
        // Kinds that this release does not know are listed as files, but can't be opened.
        Kind::File | _ => FileType::RegularFile,
    }
}

/// The mode of a file after an unprivileged user has written it, or after its owner has changed: both remove
/// the set-uid and set-gid bits.
pub(crate) fn without_set_id_bits(mode: u32) -> u32 {
    const GROUP_EXECUTES: u32 = 0o010;
    let removed = if mode & GROUP_EXECUTES == 0 { SET_UID } else { PRIVILEGES };
    mode & !removed
}

/// A device number as Linux writes it: 12 bits for the major number, 20 for the minor one.
fn device_number(major: u32, minor: u32) -> u32 {
    (minor & 0xff) | ((major & 0xfff) << 8) | ((minor & 0xfff00) << 12)
}
pub(crate) fn split_device(number: u32) -> (u32, u32) {
    (number >> 8 & 0xfff, (number & 0xff) | (number >> 12 & 0xfff00))
}

/// Converts a name for the cluster, where names are UTF-8.
pub(crate) fn utf8_name(name: &OsStr) -> KernelResult<&str> {
    name.to_str().ok_or(Errno::EILSEQ)
}

/// Placeholder attributes for an entry of which only the id and the kind are known, such as `..`.
pub(crate) fn placeholder_attributes(inode: INodeNo) -> FileAttr {
    let never = SystemTime::UNIX_EPOCH;
    FileAttr {
        ino: inode,
        size: 0,
        blocks: 0,
        atime: never,
        mtime: never,
        ctime: never,
        crtime: never,
        kind: FileType::Directory,
        perm: 0,
        nlink: 2,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: BLOCK_BYTES,
        flags: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_numbers_match_linux() {
        for (major, minor) in [(1, 3), (8, 17), (259, 300_000), (4095, 1_048_575)] {
            assert_eq!(split_device(device_number(major, minor)), (major, minor));
        }
        assert_eq!(device_number(8, 1), 0x801);
    }

    #[test]
    fn set_gid_is_kept_without_group_execute_permission() {
        assert_eq!(without_set_id_bits(0o6755), 0o755);
        assert_eq!(without_set_id_bits(0o6745), 0o2745);
        assert_eq!(without_set_id_bits(0o644), 0o644);
    }
}
