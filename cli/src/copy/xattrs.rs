//! Extended attributes. `put -a` stores those named `user.*`, and `get -a` restores them. All others belong to the
//! operating system, and are not copied.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::path::Path;
use std::sync::Once;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use bytes::Bytes;
use gfs_client::fs::{Attributes, Changes, Error, Gfs};
use rustix::buffer::spare_capacity;
use rustix::fs::{XattrFlags, getxattr, listxattr, removexattr, setxattr};
use rustix::io::Errno;

use crate::copy::preserve::change_time;
use crate::exit::{failed_with, print_to_stderr};

const PREFIX: &str = "user.";
/// Linux limits the list of attribute names, and the value of one attribute, to this size.
const BYTES_MAX: usize = 64 << 10;
/// By how much the clocks of this machine and the masters may differ.
const CLOCKS_DIFFER: Duration = Duration::from_secs(60);

pub(crate) type ExtendedAttributes = BTreeMap<String, Bytes>;

/// Whether this command created the entry. A new entry has no extended attributes to look up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EntryOrigin {
    New,
    Existing,
}

/// The extended attributes of a local file that goes into a locked directory. It can't get them later.
pub(crate) async fn changes_if_locked(fs: &Gfs, local: &Path, remote: &str) -> Result<Option<Changes>> {
    // The caller reports a failure when it has stored the file.
    let wanted = read_local_xattrs(local).unwrap_or_default();
    let directory = remote.rsplit_once('/').map_or("", |(directory, _)| directory);
    if wanted.is_empty() || directory.is_empty() || fs.own_usage(directory).await?.object_lock.is_none() {
        return Ok(None);
    }
    Ok(Some(wanted.into_iter().fold(Changes::new(), |changes, (name, value)| changes.extended(name, value))))
}

/// Gives an entry of the cluster the extended attributes of a local file or directory.
pub(crate) async fn mirror_xattrs_to_cluster(
    fs: &Gfs,
    local: &Path,
    entry: &Attributes,
    origin: EntryOrigin,
) -> Result<()> {
    let wanted = read_local_xattrs(local).context("can't read the extended attributes")?;
    let existing = match origin {
        EntryOrigin::New => ExtendedAttributes::new(),
        EntryOrigin::Existing => read_remote_xattrs(fs, entry).await?,
    };
    for (name, value) in wanted.iter().filter(|(name, value)| existing.get(*name) != Some(value)) {
        let stored = fs.set_extended(entry, name, value).await;
        stored.with_context(|| format!("can't store the extended attribute {name}"))?;
    }
    for name in existing.keys().filter(|name| !wanted.contains_key(*name)) {
        fs.remove_extended(entry, name).await?;
    }
    Ok(())
}

/// Like [`mirror_xattrs_to_cluster`], for an entry that was stored earlier. A local file is skipped if it has no extended
/// attributes and has not changed since: no stored attribute can be outdated then.
pub(crate) async fn mirror_xattrs_if_changed(
    fs: &Gfs,
    local: &Path,
    metadata: &Metadata,
    entry: &Attributes,
) -> Result<()> {
    let may_differ = may_be_newer(change_time(metadata), entry.changed)
        || !read_local_xattrs(local).is_ok_and(|own| own.is_empty());
    if may_differ { mirror_xattrs_to_cluster(fs, local, entry, EntryOrigin::Existing).await } else { Ok(()) }
}

/// Gives a local file or directory the extended attributes of an entry of the cluster. Attributes that this
/// machine refuses are left out, and the user is told.
pub(crate) async fn mirror_xattrs_to_local(fs: &Gfs, entry: &Attributes, local: &Path) -> Result<()> {
    let wanted = read_remote_xattrs(fs, entry).await?;
    static WARNED: Once = Once::new();
    let warn = |what: &str| print_to_stderr(&format!("gfs: {}: {what}", local.display()));
    match replace_local_xattrs(local, &wanted) {
        Ok(()) => {}
        Err(Errno::NOTSUP) => {
            WARNED.call_once(|| warn("this filesystem has no extended attributes: they are left out"))
        }
        Err(error) => warn(&format!("extended attributes are left out: {error}")),
    }
    Ok(())
}

/// Whether an entry may have changed since its local copy was written.
pub(crate) fn may_differ(entry: &Attributes, local: &Metadata) -> bool {
    may_be_newer(entry.changed, change_time(local))
}

fn may_be_newer(time: SystemTime, than: SystemTime) -> bool {
    time + CLOCKS_DIFFER >= than
}

/// The extended attributes of an entry. Older masters store none.
async fn read_remote_xattrs(fs: &Gfs, entry: &Attributes) -> Result<ExtendedAttributes, Error> {
    match fs.extended(entry).await {
        Err(error) if failed_with!(error, NotUpgraded) => Ok(ExtendedAttributes::new()),
        all => Ok(all?.into_iter().filter(|(name, _)| name.starts_with(PREFIX)).collect()),
    }
}

/// The names of all extended attributes of a local file, each ended by a zero byte.
pub(crate) fn list_local_xattrs(path: &Path) -> Result<Vec<u8>, Errno> {
    let mut names = Vec::with_capacity(BYTES_MAX);
    match listxattr(path, spare_capacity(&mut names)) {
        Ok(_) | Err(Errno::NOTSUP) => Ok(names),
        Err(error) => Err(error),
    }
}

/// The extended attributes of a local file or directory; none if its filesystem does not support them.
pub(crate) fn read_local_xattrs(path: &Path) -> Result<ExtendedAttributes, Errno> {
    let names = list_local_xattrs(path)?;
    let mut found = ExtendedAttributes::new();
    for name in names.split(|byte| *byte == 0) {
        let Some(name) = std::str::from_utf8(name).ok().filter(|name| name.starts_with(PREFIX)) else {
            continue;
        };
        let mut value = Vec::with_capacity(BYTES_MAX);
        match getxattr(path, name, spare_capacity(&mut value)) {
            Ok(_) => found.insert(name.to_owned(), Bytes::copy_from_slice(&value)),
            // The attribute was removed meanwhile.
            Err(Errno::NODATA) => None,
            Err(error) => return Err(error),
        };
    }
    Ok(found)
}

/// Sets the extended attributes of a local file or directory, and removes all others.
pub(crate) fn replace_local_xattrs(path: &Path, wanted: &ExtendedAttributes) -> Result<(), Errno> {
    let existing = read_local_xattrs(path)?;
    for (name, value) in wanted.iter().filter(|(name, value)| existing.get(*name) != Some(value)) {
        setxattr(path, name.as_str(), value, XattrFlags::empty())?;
    }
    for name in existing.keys().filter(|name| !wanted.contains_key(*name)) {
        removexattr(path, name.as_str())?;
    }
    Ok(())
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
        for wanted in [
            ExtendedAttributes::from([one("user.a", b"1\0\xff"), one("user.empty", b"")]),
            ExtendedAttributes::from([one("user.a", b"2"), one("user.b", &[b'v'; 1000])]),
            ExtendedAttributes::new(),
        ] {
            replace_local_xattrs(&path, &wanted).unwrap();
            assert_eq!(read_local_xattrs(&path).unwrap(), wanted);
        }
    }

    #[test]
    fn filesystem_without_extended_attributes_is_no_error() {
        let path = Path::new("/proc/self/stat");
        assert_eq!(read_local_xattrs(path), Ok(ExtendedAttributes::new()));
        replace_local_xattrs(path, &ExtendedAttributes::new()).unwrap();
    }
}
