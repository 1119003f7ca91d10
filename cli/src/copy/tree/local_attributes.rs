//! Reads and sets the modes, owners and times of local entries, and makes local links, FIFOs, sockets and devices.

use std::fs::{Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use gfs_client::EntryKind;
use gfs_client::fs::{Attributes, EntryId, Kind};
use gfs_proto::time::UnixMs;
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, UTIME_OMIT, major, makedev, minor, mknodat, utimensat,
};
use rustix::io::Errno;

use super::wanted::{SET_ID, Wanted, mode_for_other_group};
use super::xattrs::{self, ExtendedAttributes};
use crate::exit::usage_error;
use crate::files::umask::mode_within_source;
use crate::values::date::to_timespec;

const MODE_BITS: u32 = 0o7777;
const WRITE_BY_OWNER: u32 = 0o200;

fn to_system_time(seconds: i64, nanos: i64) -> SystemTime {
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let whole = if seconds < 0 { UNIX_EPOCH.checked_sub(whole) } else { UNIX_EPOCH.checked_add(whole) };
    whole.unwrap_or(UNIX_EPOCH) + Duration::from_nanos(nanos.unsigned_abs())
}

fn kind_of(local: &Metadata) -> Kind {
    match FileType::from_raw_mode(local.mode()) {
        FileType::RegularFile | FileType::Unknown => Kind::File,
        FileType::Directory => Kind::Directory,
        FileType::Symlink => Kind::Symlink,
        FileType::Fifo => Kind::Fifo,
        FileType::Socket => Kind::Socket,
        FileType::CharacterDevice => Kind::CharacterDevice,
        FileType::BlockDevice => Kind::BlockDevice,
    }
}

/// `created` is the start of 1970 if the file system doesn't know it.
pub(crate) fn attributes_of(local: &Metadata) -> Box<Attributes> {
    let mut entry = Attributes::from(gfs_client::Entry {
        id: EntryId::ROOT,
        kind: EntryKind::File,
        name: String::new(),
        created: UnixMs::from_raw(0),
        modified: UnixMs::from_raw(0),
        replication: 0,
        chunk_count: 0,
    });
    entry.kind = kind_of(local);
    (entry.length, entry.settled) = (Some(local.len()), true);
    entry.created = local.created().unwrap_or(UNIX_EPOCH);
    entry.modified = to_system_time(local.mtime(), local.mtime_nsec());
    entry.accessed = Some(to_system_time(local.atime(), local.atime_nsec()));
    // A copy can have an old modification time, but never an old change time.
    entry.changed = entry.modified.max(to_system_time(local.ctime(), local.ctime_nsec()));
    (entry.mode, entry.owner, entry.group) = (local.mode() & MODE_BITS, Some(local.uid()), Some(local.gid()));
    entry.links = u32::try_from(local.nlink()).unwrap_or(u32::MAX);
    if matches!(entry.kind, Kind::CharacterDevice | Kind::BlockDevice) {
        entry.device = Some((major(local.rdev()), minor(local.rdev())));
    }
    Box::new(entry)
}

/// Returns the wanted extended attributes, unless the file system has refused them. As for `cp -p`, an owner that this user may not
/// set is no error. Only if `present` is a link, `path` is not followed.
pub(super) fn set_attributes(
    path: &Path,
    present: &Attributes,
    wanted: &Wanted,
) -> io::Result<ExtendedAttributes> {
    let is_link = present.is_symlink();
    let set_mode =
        |mode| if is_link { Ok(()) } else { std::fs::set_permissions(path, Permissions::from_mode(mode)) };
    let set_ids =
        |owner, group| if is_link { lchown(path, owner, group) } else { chown(path, owner, group) }.is_ok();
    let mut stored = xattrs::change(path, wanted);
    if stored == Err(Errno::ACCESS) && present.mode & WRITE_BY_OWNER == 0 {
        set_mode(present.mode | WRITE_BY_OWNER)?;
        stored = xattrs::change(path, wanted);
        set_mode(present.mode)?;
    }
    let extended = match stored {
        Ok(()) => wanted.extended.clone(),
        Err(Errno::NOTSUP | Errno::NOSPC | Errno::TOOBIG | Errno::RANGE) => ExtendedAttributes::new(),
        Err(error) => return Err(error.into()),
    };
    let (owner, group) = (
        wanted.owner.filter(|it| Some(*it) != present.owner),
        wanted.group.filter(|it| Some(*it) != present.group),
    );
    let mut mode = wanted.mode;
    if owner.or(group).is_some() {
        // The new group must not have the rights of the old one, not even for a moment.
        if let Some(narrow) =
            mode.map(|mode| mode_within_source(present.mode, mode)).filter(|it| *it != present.mode)
        {
            set_mode(narrow)?;
        }
        if !set_ids(owner, group) {
            // The file must not run with the rights of the user who copies it.
            mode = mode.map(|mode| if present.is_directory() { mode } else { mode & !SET_ID });
            if group.is_some() && !set_ids(None, group) {
                mode = mode.map(mode_for_other_group);
            }
        }
    }
    mode.map_or(Ok(()), set_mode)?;
    if wanted.modified.or(wanted.accessed).is_some() {
        let [last_access, last_modification] = [wanted.accessed, wanted.modified]
            .map(|time| time.map_or(Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT }, to_timespec));
        let flags = if is_link { AtFlags::SYMLINK_NOFOLLOW } else { AtFlags::empty() };
        utimensat(CWD, path, &Timestamps { last_access, last_modification }, flags)?;
    }
    Ok(extended)
}

/// Only root may make devices.
pub(super) fn make_special(path: &Path, entry: &Attributes) -> Result<()> {
    let kind = match entry.kind {
        Kind::Symlink => return Ok(symlink(&entry.target, path)?),
        Kind::Fifo => FileType::Fifo,
        Kind::Socket => FileType::Socket,
        Kind::CharacterDevice => FileType::CharacterDevice,
        Kind::BlockDevice => FileType::BlockDevice,
        Kind::File | Kind::Directory | _ => {
            return Err(usage_error("this release can't copy this type of file"));
        }
    };
    let (major, minor) = entry.device.unwrap_or_default();
    let made = mknodat(CWD, path, kind, Mode::from(0o600), makedev(major, minor));
    made.map_err(io::Error::from).context("can't make the FIFO, socket or device")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path) -> Box<Attributes> {
        attributes_of(&path.symlink_metadata().unwrap())
    }

    #[test]
    fn restored_attributes_equal_the_original() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "x").unwrap();
        for modified in
            [UNIX_EPOCH + Duration::new(1_700_000_000, 123), UNIX_EPOCH - Duration::from_millis(1500)]
        {
            let wanted =
                Wanted { modified: Some(modified), accessed: Some(UNIX_EPOCH), ..Wanted::with_mode(0o751) };
            set_attributes(&path, &read(&path), &wanted).unwrap();
            let local = read(&path);
            assert_eq!((local.mode, local.modified, local.accessed), (0o751, modified, Some(UNIX_EPOCH)));
        }
    }

    #[test]
    fn links_fifos_and_sockets_are_made() {
        let dir = tempfile::tempdir().unwrap();
        let mut entry = read(dir.path());
        for (kind, name) in [(Kind::Symlink, "link"), (Kind::Fifo, "fifo"), (Kind::Socket, "socket")] {
            let path = dir.path().join(name);
            (entry.kind, entry.target) = (kind, "no/where".to_owned());
            make_special(&path, &entry).unwrap();
            set_attributes(&path, &read(&path), &Wanted::like(&entry)).unwrap();
            assert_eq!((read(&path).kind, read(&path).modified), (kind, entry.modified));
        }
    }
}
