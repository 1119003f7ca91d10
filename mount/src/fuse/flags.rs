//! Converts the flags and modes in calls of the kernel, and the flags in replies.

use fuser::{FileType, FopenFlags};
use rustix::fs::OFlags;

use crate::open_files::handles::Caching;
use crate::open_files::inode::SaveScope;

pub(super) fn to_open_flags(flags: i32) -> OFlags {
    OFlags::from_bits_retain(flags.cast_unsigned())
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

pub(super) fn file_type_of_mode(mode: u32) -> Option<FileType> {
    Some(match rustix::fs::FileType::from_raw_mode(mode) {
        rustix::fs::FileType::RegularFile => FileType::RegularFile,
        rustix::fs::FileType::Fifo => FileType::NamedPipe,
        rustix::fs::FileType::Socket => FileType::Socket,
        rustix::fs::FileType::CharacterDevice => FileType::CharDevice,
        rustix::fs::FileType::BlockDevice => FileType::BlockDevice,
        rustix::fs::FileType::Directory | rustix::fs::FileType::Symlink | rustix::fs::FileType::Unknown => {
            return None;
        }
    })
}
