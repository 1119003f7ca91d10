//! Converts the open flags of FUSE requests, and chooses the caching flags of replies.

use fuser::{FopenFlags, OpenFlags};
use rustix::fs::OFlags;

use crate::open_files::handles::Caching;
use crate::open_files::inode::SaveScope;

pub(super) fn to_open_flags(flags: OpenFlags) -> OFlags {
    OFlags::from_bits_retain(flags.0.cast_unsigned())
}

/// What each write must save. `O_SYNC` is `O_DSYNC` and one more bit, and rustix's `OFlags::DSYNC` has both.
pub(super) fn sync_scope(how: OFlags) -> Option<SaveScope> {
    if how.contains(OFlags::SYNC) {
        Some(SaveScope::All)
    } else {
        how.intersects(OFlags::SYNC).then_some(SaveScope::Data)
    }
}

/// How the kernel should cache an opened file. Files that are opened to append are not cached: the kernel
/// would split an appended record at page borders.
pub(super) fn cache_flags(how: OFlags, caching: Caching) -> FopenFlags {
    match (how.contains(OFlags::APPEND), caching) {
        (true, _) | (false, Caching::Bypass) => FopenFlags::FOPEN_DIRECT_IO,
        (false, Caching::Keep) => FopenFlags::FOPEN_KEEP_CACHE,
        (false, Caching::Drop) => FopenFlags::empty(),
    }
}
