//! Modes, owners and times of local files: read by `put -p`, set by `get -p`. Also copies links, FIFOs,
//! sockets and devices for `-a`.

use std::fs::{Metadata, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::values::date::to_timespec;
use anyhow::{Context, Result};
use gfs_client::fs::{At, Attributes, Cause, Changes, Error, Gfs, Kind, New};
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, UTIME_OMIT, makedev, mknodat, utimensat,
};

use crate::exit::{failed_with, usage_error};

pub(crate) const MODE_BITS: u32 = 0o7777;
/// Bits that let a program run with the rights of its owner or group.
pub(crate) const SET_ID: u32 = 0o6000;

pub(crate) fn owner_mode_and_times(local: &Metadata) -> Changes {
    times_of(local).mode(local.mode() & MODE_BITS).owner(local.uid()).group(local.gid())
}

fn times_of(local: &Metadata) -> Changes {
    Changes::new()
        .modified(modification_time(local))
        .accessed(to_system_time(local.atime(), local.atime_nsec()))
}

/// Gives an entry the owner, mode and times of a local file. As for `cp -p`, an owner that this user may not set is no
/// error.
pub(crate) async fn change_like_local(fs: &Gfs, at: At, local: &Metadata) -> Result<Attributes, Error> {
    match fs.change(&at, owner_mode_and_times(local)).await {
        Err(error) if failed_with!(error, Denied) => {
            let kept = if local.is_dir() { MODE_BITS } else { MODE_BITS & !SET_ID };
            fs.change(at, times_of(local).mode(local.mode() & kept)).await
        }
        changed => changed,
    }
}

/// Whether an entry has the same mode, owner and group as a local file.
pub(crate) fn has_owner_and_mode(entry: &Attributes, local: &Metadata) -> bool {
    (entry.mode, entry.owner, entry.group) == (local.mode() & MODE_BITS, Some(local.uid()), Some(local.gid()))
}

pub(crate) fn modification_time(local: &Metadata) -> SystemTime {
    to_system_time(local.mtime(), local.mtime_nsec())
}

/// When content or attributes were last changed. A copy can have an old modification time, but never an old change
/// time.
pub(crate) fn change_time(local: &Metadata) -> SystemTime {
    modification_time(local).max(to_system_time(local.ctime(), local.ctime_nsec()))
}

fn to_system_time(seconds: i64, nanos: i64) -> SystemTime {
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let whole = if seconds < 0 { UNIX_EPOCH.checked_sub(whole) } else { UNIX_EPOCH.checked_add(whole) };
    whole.unwrap_or(UNIX_EPOCH) + Duration::from_nanos(nanos.unsigned_abs())
}

/// Gives a local file, directory or link the owner, mode and times of an entry. As for `cp -p`, an owner that
/// this user may not set is no error.
pub(crate) fn apply_attributes(path: &Path, entry: &Attributes) -> io::Result<()> {
    let has_owner = entry.owner.is_some() && entry.group.is_some();
    let is_owned = lchown(path, entry.owner, entry.group).is_ok() && has_owner;
    if !is_owned {
        lchown(path, None, entry.group).ok();
    }
    if !entry.is_symlink() {
        // If the owner can't be set, the file must not run with the rights of the user who copies it.
        let mode = if is_owned { entry.mode } else { entry.mode & !SET_ID };
        std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    Ok(utimensat(CWD, path, &timestamps_of(entry), AtFlags::SYMLINK_NOFOLLOW)?)
}

pub(crate) fn timestamps_of(entry: &Attributes) -> Timestamps {
    let omit = Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT };
    Timestamps {
        last_access: entry.accessed.map_or(omit, to_timespec),
        last_modification: to_timespec(entry.modified),
    }
}

/// How to store a local link, FIFO, socket or device; `None` for a file or directory.
pub(crate) fn special_entry_for(path: &Path, local: &Metadata) -> Result<Option<New>> {
    let kind = local.file_type();
    let device = local.rdev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    Ok(Some(if kind.is_symlink() {
        let target = std::fs::read_link(path)?;
        let target = target.to_str().ok_or_else(|| usage_error("the target of the link is not UTF-8"))?;
        New::symlink(target)
    } else if kind.is_fifo() {
        New::fifo()
    } else if kind.is_socket() {
        New::socket()
    } else if kind.is_char_device() {
        New::character_device(major, minor)
    } else if kind.is_block_device() {
        New::block_device(major, minor)
    } else {
        return Ok(None);
    }))
}

pub(crate) fn new_special_like(original: &Attributes) -> Result<New> {
    let (major, minor) = original.device.unwrap_or_default();
    Ok(match original.kind {
        Kind::Symlink => New::symlink(&original.target),
        Kind::Fifo => New::fifo(),
        Kind::Socket => New::socket(),
        Kind::CharacterDevice => New::character_device(major, minor),
        Kind::BlockDevice => New::block_device(major, minor),
        Kind::File | Kind::Directory | _ => {
            return Err(Cause::internal("an entry has an unknown kind").into());
        }
    })
}

/// Whether a local path is a link, FIFO, socket or device that equals this entry.
pub(crate) fn is_same_special(path: &Path, local: &Metadata, entry: &Attributes) -> bool {
    let kind = local.file_type();
    let device = Some((rustix::fs::major(local.rdev()), rustix::fs::minor(local.rdev())));
    match entry.kind {
        Kind::Symlink => {
            kind.is_symlink()
                && std::fs::read_link(path).is_ok_and(|target| target == Path::new(&entry.target))
        }
        Kind::Fifo => kind.is_fifo(),
        Kind::Socket => kind.is_socket(),
        Kind::CharacterDevice => kind.is_char_device() && device == entry.device,
        Kind::BlockDevice => kind.is_block_device() && device == entry.device,
        Kind::File | Kind::Directory | _ => false,
    }
}

/// Makes a link, FIFO, socket or device on this machine. Only the administrator may make devices.
pub(crate) fn make_special(path: &Path, entry: &Attributes) -> Result<()> {
    let kind = match entry.kind {
        Kind::Symlink => return Ok(symlink(&entry.target, path)?),
        Kind::Fifo => FileType::Fifo,
        Kind::Socket => FileType::Socket,
        Kind::CharacterDevice => FileType::CharacterDevice,
        Kind::BlockDevice => FileType::BlockDevice,
        Kind::File | Kind::Directory | _ => {
            return Err(usage_error("this release does not know this kind of entry"));
        }
    };
    let (major, minor) = entry.device.unwrap_or_default();
    mknodat(CWD, path, kind, Mode::from(0o600), makedev(major, minor))
        .context("can't make the FIFO, socket or device")
}

#[cfg(test)]
mod tests {
    use gfs_client::{Entry, EntryKind};
    use gfs_proto::id::EntryId;
    use gfs_proto::time::UnixMs;

    use super::*;

    /// The attributes of a file as masters send them.
    fn entry() -> Attributes {
        let zero = UnixMs::from_raw(0);
        let (id, kind) = (EntryId::from_raw(7), EntryKind::File);
        Entry { id, kind, name: "a".into(), created: zero, modified: zero, replication: 3, chunk_count: 0 }
            .into()
    }

    #[test]
    fn restored_attributes_equal_the_original() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "x").unwrap();
        for modified in
            [UNIX_EPOCH + Duration::new(1_700_000_000, 123), UNIX_EPOCH - Duration::from_millis(1500)]
        {
            let mut entry = entry();
            (entry.mode, entry.modified, entry.accessed) = (0o751, modified, Some(UNIX_EPOCH));
            apply_attributes(&path, &entry).unwrap();
            let local = path.metadata().unwrap();
            assert_eq!((local.mode() & MODE_BITS, modification_time(&local)), (0o751, modified));
            assert_eq!(local.atime(), 0);
            let again = owner_mode_and_times(&local);
            assert_eq!(again, Changes::like(&entry).owner(local.uid()).group(local.gid()));
        }
    }

    #[test]
    fn set_id_bits_are_dropped_if_the_owner_is_unknown() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "x").unwrap();
        let own = path.metadata().unwrap();
        let mut entry = entry();
        entry.mode = 0o6755;
        for (owner, group, mode) in
            [(None, None, 0o755), (None, Some(own.gid()), 0o755), (Some(own.uid()), Some(own.gid()), 0o6755)]
        {
            (entry.owner, entry.group) = (owner, group);
            apply_attributes(&path, &entry).unwrap();
            assert_eq!(path.metadata().unwrap().mode() & MODE_BITS, mode, "{owner:?} {group:?}");
        }
    }

    #[test]
    fn links_fifos_and_sockets_are_made_and_recognised() {
        let dir = tempfile::tempdir().unwrap();
        let mut entry = entry();
        for (kind, name) in [(Kind::Symlink, "link"), (Kind::Fifo, "fifo"), (Kind::Socket, "socket")] {
            let path = dir.path().join(name);
            (entry.kind, entry.target) = (kind, "no/where".to_owned());
            make_special(&path, &entry).unwrap();
            apply_attributes(&path, &entry).unwrap();
            let local = path.symlink_metadata().unwrap();
            assert!(is_same_special(&path, &local, &entry), "{name}");
            assert!(special_entry_for(&path, &local).unwrap().is_some());
            entry.target = "elsewhere".to_owned();
            assert_eq!(is_same_special(&path, &local, &entry), kind != Kind::Symlink);
        }
    }
}
