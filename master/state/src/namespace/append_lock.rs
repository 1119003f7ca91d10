//! The locks for appends across the border of a chunk (`client/src/file/border_lock.rs`). They are empty files in the root, or
//! in the top directory of a volume, where users may add no names.
//! So whoever may write a file makes and removes its lock with full rights. The lock then
//! belongs to root, and can't be used to store anything.

use gfs_proto::id::{ChunkHandle, EntryId};
use gfs_proto::limits::BORDER_LOCK_LIFE;
use gfs_proto::path::UNFINISHED_PREFIX;
use gfs_proto::time::UnixMs;

use crate::lookup::permissions::{self, DataUse};
use crate::lookup::{read, volumes};
use crate::schema::address::Address;
use crate::schema::attributes::Changes;
use crate::schema::command::{BORDER_LOCKS_LEVEL, Command};
use crate::schema::format::EntryKind;
use crate::schema::reply::Rejected;
use crate::schema::table::View;

/// The directory that has the locks of this group of masters.
pub fn directory_of_locks(view: &dyn View) -> Result<EntryId, Rejected> {
    Ok(volumes::group_with_range(view)?.map_or(EntryId::ROOT, |group| group.top_directory()))
}

/// The file whose lock would have this name.
pub fn locked_file(name: &str) -> Option<EntryId> {
    let id = u64::from_str_radix(name.strip_prefix(UNFINISHED_PREFIX)?, 16).ok()?;
    (name == format!("{UNFINISHED_PREFIX}{id:016x}")).then(|| EntryId::from_raw(id))
}

/// Whether this is the address of the lock of a file that the view's actor may write.
pub fn is_own_lock(view: &dyn View, at: &Address) -> bool {
    let file = at.path.as_str().strip_prefix('/').and_then(locked_file);
    file.is_some_and(|file| {
        directory_of_locks(view).is_ok_and(|directory| at.start_directory() == directory)
            && read::cluster_level(view).is_ok_and(|level| level >= BORDER_LOCKS_LEVEL)
            && permissions::file_for(view, file, DataUse::Write).is_ok()
    })
}

/// Whether the command only makes or removes the lock of a file that the view's actor may write.
pub(crate) fn is_use_of_own_lock(view: &dyn View, command: &Command) -> bool {
    if let Command::Make { at, kind: EntryKind::File {}, parents: false, changes } = command {
        return is_own_lock(view, at) && *changes == Changes::default();
    }
    matches!(command, Command::Remove { at, recursive: false, forever: true, .. } if is_own_lock(view, at))
}

/// Refuses an append across a border while a client of an earlier release may be writing one under its lock.
pub fn check_not_locked(view: &dyn View, file: EntryId, now: UnixMs) -> Result<(), Rejected> {
    let name = format!("{UNFINISHED_PREFIX}{:016x}", file.raw());
    let Some(lock) = read::child_id(view, directory_of_locks(view)?, &name)? else { return Ok(()) };
    if now.since(read::entry(view, lock)?.created_at) < BORDER_LOCK_LIFE {
        return Err(Rejected::StillWritable { handle: ChunkHandle::default() });
    }
    Ok(())
}
