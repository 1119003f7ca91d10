//! Clears the mode bits for others of each entry that is made in, or moved into, a private directory
//! (docs/use/permissions.md).

use gfs_proto::access::{PRIVATE_ATTRIBUTE, PRIVATE_ON};

use crate::change::Change;
use crate::lookup::read;
use crate::schema::command::SHARING_LEVEL;
use crate::schema::format::{self, Entry, EntryKind};
use crate::schema::reply::Rejected;
use crate::schema::table::Table;

const OTHERS: u32 = 0o007;

/// Call this before an entry is stored in `directory`.
pub(crate) fn close_if_private(
    change: &Change<'_>,
    directory: &Entry,
    entry: &mut Entry,
) -> Result<(), Rejected> {
    let is_open = entry.mode() & OTHERS != 0 && !matches!(entry.kind, EntryKind::Symlink { .. });
    if !is_open || directory.more.extended == 0 || change.level() < SHARING_LEVEL {
        return Ok(());
    }
    let value: Option<Vec<u8>> =
        read::row(change.view(), Table::Entry, &format::extended_key(directory.id, PRIVATE_ATTRIBUTE))?;
    if value.as_deref() == Some(PRIVATE_ON) {
        entry.more.mode = Some(entry.mode() & !OTHERS);
    }
    Ok(())
}
