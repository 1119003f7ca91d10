//! Finds the deleted entries of a path without reading the whole trash, and adds up their sizes.

use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;

use crate::lookup::read;
use crate::schema::codec::decode;
use crate::schema::command::TRASH_INDEX_LEVEL;
use crate::schema::format::{self, TrashRecord, system};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// With more entries below a path, the trash is read in its own order: they would be sorted again for each page.
const FOUND_MAX: usize = 100_000;
/// Number of rows that [`is_dense`] reads, and how many of them must match.
const SAMPLE_ROWS: usize = 256;
const DENSE_ROWS: usize = SAMPLE_ROWS / 8;
const TRASH_KEY_BYTES: usize = 16;

fn index_key(path: &str, rest: &[u8]) -> Vec<u8> {
    [&[system::TRASH_PATHS], path.as_bytes(), rest].concat()
}

pub(crate) fn key_of(trashed: &TrashRecord) -> Vec<u8> {
    index_key(&trashed.path, &[vec![0], format::trash_key(trashed.collect_at, trashed.entry)].concat())
}

/// Whether the index has all entries that can be restored after `now`.
fn is_complete(view: &dyn View, now: UnixMs) -> Result<bool, Rejected> {
    let unindexed: Option<UnixMs> = read::row(view, Table::System, &system::UNINDEXED_TRASH)?;
    Ok(read::cluster_level(view)? >= TRASH_INDEX_LEVEL && unindexed.is_none_or(|until| until <= now))
}

pub(crate) fn stored_total(view: &dyn View) -> u64 {
    read::row(view, Table::System, &system::TRASH_BYTES).ok().flatten().unwrap_or_default()
}

/// The sizes that the entries had when they were deleted. `None` while some are not counted.
pub fn total_bytes(view: &dyn View, now: UnixMs) -> Result<Option<u64>, Rejected> {
    Ok(is_complete(view, now)?.then(|| stored_total(view)))
}

/// Whether so many rows from this key on are below a path that reading the trash is cheaper than sorting the index.
pub(crate) fn is_dense(view: &dyn View, below: &FilePath, from: &[u8]) -> bool {
    let rows = view.scan(Table::Trash, from, &format::END, SAMPLE_ROWS);
    let records = rows.iter().filter_map(|(_, row)| read::decode_value::<TrashRecord>(row).ok());
    let paths = records.filter_map(|trashed| FilePath::parse(&trashed.path).ok());
    paths.filter(|path| path.is_within(below)).count() >= DENSE_ROWS
}

/// The sorted keys of the trash for all that was deleted at or below a path. `None` if the index is of no use for that.
pub(crate) fn keys_below(
    view: &dyn View,
    below: &FilePath,
    now: UnixMs,
) -> Result<Option<Vec<Vec<u8>>>, Rejected> {
    if *below == FilePath::root() || !is_complete(view, now)? {
        return Ok(None);
    }
    let rows_after = |byte: u8| {
        view.scan(
            Table::System,
            &index_key(below.as_str(), &[byte]),
            &index_key(below.as_str(), &[byte + 1]),
            FOUND_MAX,
        )
    };
    let trash_key = |(key, _): (Vec<u8>, Vec<u8>)| key[key.len().saturating_sub(TRASH_KEY_BYTES)..].to_vec();
    let mut keys: Vec<Vec<u8>> = [0, b'/'].into_iter().flat_map(rows_after).map(trash_key).collect();
    keys.sort_unstable();
    Ok(Some(keys).filter(|keys| keys.len() < FOUND_MAX))
}

/// Checks that the index names only entries of the trash, and that the total is their sum.
pub(crate) fn check(view: &dyn View) -> Result<(), String> {
    let mut total = 0_u64;
    for (key, bytes) in
        view.scan(Table::System, &[system::TRASH_PATHS], &[system::TRASH_PATHS + 1], usize::MAX)
    {
        let trashed =
            read::row::<TrashRecord>(view, Table::Trash, &key[key.len().saturating_sub(TRASH_KEY_BYTES)..]);
        if !trashed.is_ok_and(|trashed| trashed.is_some_and(|trashed| key_of(&trashed) == key)) {
            return Err(format!("the trash index has the key {key:02x?}, which names no entry of the trash"));
        }
        total = total.saturating_add(decode(&bytes).unwrap_or_default());
    }
    if total == stored_total(view) {
        Ok(())
    } else {
        Err(format!("the trash has {total} bytes, but its recorded total is {}", stored_total(view)))
    }
}
