//! The image's `/data` is writable for all, so that a container can run as any user. A server makes it private.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

const SHARED: u32 = 0o1777;

/// Takes an empty directory that is shared like `/tmp` for this user alone, if it is theirs. Root's stay as they are.
pub(crate) fn make_private_if_unused(directory: &Path) {
    let user = rustix::process::getuid();
    let is_own = |found: fs::Metadata| found.uid() == user.as_raw() && found.mode() & 0o7777 == SHARED;
    if !user.is_root()
        && fs::metadata(directory).is_ok_and(is_own)
        && fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none())
        && let Err(error) = fs::set_permissions(directory, Permissions::from_mode(0o700))
    {
        tracing::warn!(directory = %directory.display(), %error, "can't make the data directory private");
    }
}
