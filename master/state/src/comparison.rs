//! The checksums by which masters compare their states (docs/develop/decisions/0050). Masters of two releases compare
//! them, too, so the way they are computed must not change.

use crc32c::crc32c_append;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, EntryId, LogIndex, ServerId};

use super::admin::checks;
use super::invariant::rows::{Broken, Rules};
use super::lookup::read;
use super::schema::command::CODING_LEVEL;
use super::schema::format;
use super::{Chunk, CodedForm, Rejected, Table, View, Writes};

/// Number of rows of a page.
const PAGE_ROWS: usize = 1000;
/// Number of rows that are in memory at a time. A row can have 64 KiB.
const BATCH_ROWS: usize = 100;
const _: () = assert!(PAGE_ROWS.is_multiple_of(BATCH_ROWS));
/// Maximum number of rows that a page names for one broken rule.
const BROKEN_ROWS_MAX: usize = 4;
/// Sorts after every key, also after a damaged one.
const AFTER_ALL_KEYS: [u8; 512] = [0xff; 512];

/// Some consecutive rows of one table.
#[derive(Debug, Default)]
pub struct ExaminedPage {
    /// The key and the checksum of each row.
    pub rows: Vec<(Vec<u8>, u32)>,
    /// The checksum of all rows.
    pub crc: u32,
    /// Whether the table may have further rows.
    pub more: bool,
    pub broken: Vec<(Vec<u8>, Broken)>,
}

fn add_row(crc: u32, table: Table, key: &[u8], value: Option<&[u8]>) -> u32 {
    let value_length = value.map_or(0, |value| value.len() as u64 + 1);
    let head = (value_length << 24) | ((key.len() as u64) << 8) | table as u64;
    crc32c_append(crc32c_append(crc32c_append(crc, &head.to_le_bytes()), key), value.unwrap_or_default())
}

/// Adds the writes of one log entry to a running checksum.
pub fn add_writes(crc: u32, index: LogIndex, writes: &Writes) -> u32 {
    let crc = crc32c_append(crc, &index.raw().to_le_bytes());
    writes.iter().fold(crc, |crc, (table, key, value)| add_row(crc, table, key, value))
}

/// Reads the page that begins at the key `from`, and checks its invariants.
pub fn examine_page(view: &dyn View, table: Table, from: &[u8]) -> ExaminedPage {
    let rules = Rules::new(view);
    let mut page = ExaminedPage { more: true, ..ExaminedPage::default() };
    while page.more && page.rows.len() < PAGE_ROWS {
        let next =
            page.rows.last().map_or_else(|| from.to_vec(), |(last, _)| [last.as_slice(), &[0]].concat());
        let batch = view.scan(table, &next, &AFTER_ALL_KEYS, BATCH_ROWS);
        page.more = batch.len() == BATCH_ROWS;
        for (key, value) in batch {
            if let Err(rule) = rules.check(table, &key, &value)
                && page.broken.iter().filter(|(_, known)| *known == rule).count() < BROKEN_ROWS_MAX
            {
                page.broken.push((key.clone(), rule));
            }
            let crc = add_row(0, table, &key, Some(&value));
            page.crc = crc32c_append(page.crc, &crc.to_le_bytes());
            page.rows.push((key, crc));
        }
    }
    page
}

/// A checksum of the rows that allow the deletion of a replica or a shard; 0 if they forbid it.
pub fn garbage_checksum(
    view: &dyn View,
    server: ServerId,
    stored: ChunkHandle,
    version: ChunkVersion,
) -> Result<u32, Rejected> {
    // Masters of older releases take a shard for a chunk that is newer than their state.
    if stored.is_shard() && read::cluster_level(view)? < CODING_LEVEL {
        return Ok(0);
    }
    let handle = stored.chunk();
    // Older masters compute this checksum too, and lack the wider rule of `may_be_orphaned`.
    if checks::are_deletions_stopped(view) || read::is_orphaned(view, handle, version)? {
        return Ok(0);
    }
    let key = format::chunk_key(handle);
    let (is_needed, is_draft) = match read::chunk(view, handle) {
        Ok(chunk) => {
            let is_named = chunk.names_piece(server, stored.shard_index());
            let involves_shards = stored.is_shard() || chunk.coded().is_some();
            (is_named || (involves_shards && !names_complete_form(&chunk)) || version > chunk.version, false)
        }
        Err(Rejected::NoSuchChunk { .. }) => {
            let is_draft = read::is_in_draft_ranges(&read::draft_ranges(view)?, handle);
            (handle >= read::next_chunk_handle(view)?, is_draft)
        }
        Err(damaged) => return Err(damaged),
    };
    let crc = add_row(is_draft.into(), Table::Chunk, &key, view.get(Table::Chunk, &key).as_deref());
    Ok(if is_needed { 0 } else { crc.max(1) })
}

/// Whether no grant is pending, and the confirmed one names all shards or as many replicas as the chunk wants.
fn names_complete_form(chunk: &Chunk) -> bool {
    chunk.pending.is_none()
        && chunk.coded().map_or(chunk.members.len() >= chunk.goal as usize, CodedForm::has_all_shards)
}

/// Names a row for operators, by its table and ids. The rest of a key may be the name of a file or a user.
pub fn describe_row(table: Table, key: &[u8]) -> String {
    let number =
        |at: usize| key.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |raw| u64::from_be_bytes(*raw));
    let entry = EntryId::from_raw(number(0));
    let row = match table {
        Table::System => format!("a row of kind {:02x}", key.first().copied().unwrap_or_default()),
        Table::Entry if key.len() == 8 => entry.to_string(),
        Table::Entry => format!("a further row of {entry}"),
        Table::Name => format!("a name in {entry}"),
        Table::FileChunk => {
            let index = format::parse_file_chunk_key(key).map_or(0, |(_, index)| index.raw());
            format!("index {index} of {entry}")
        }
        Table::Chunk => ChunkHandle::from_raw(number(0)).to_string(),
        Table::Session => ClientId::from_raw(number(0)).to_string(),
        Table::Trash => EntryId::from_raw(number(8)).to_string(),
    };
    format!("table {}, {row}", table.name())
}
