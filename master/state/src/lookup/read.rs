//! Lookups in the state at one point of the log.

use std::collections::BTreeSet;

use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, ClientId, EntryId, MasterId, ServerId, Uuid};
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;

use crate::lookup::{holders, path_permissions, path_walk, permissions, volumes};
use crate::schema::address::Address;
use crate::schema::codec::{Encodable, decode};
use crate::schema::format::{
    self, AcceptedReplica, Chunk, CopyOrigin, Counters, DraftRange, Entry, EntryKind, Master, Place, Point,
    Server, ServerDirectories, Session, Settings, SnapshotBuild, StoredReply, Sums, TrashRecord,
    UncountedEntries, system,
};
use crate::schema::reply::Rejected;
use crate::schema::table::{Row, Table, View};

/// Maximum number of rows that a lookup returns, whatever the caller asks for.
pub const PAGE_ROWS_MAX: usize = 10_000;
/// Default number of replicas that are enough to write. With one replica, a broken disk could lose acknowledged data.
const MIN_REPLICAS_DEFAULT: u32 = 2;
/// Default time for which a chunkserver may be silent before its replicas are replaced. It is longer than a
/// restart takes, because a restart is no reason to copy the server's disks (trap T46).
const LOST_AFTER_DEFAULT_MS: u64 = 10_000;
/// Default number of bytes per second that each chunkserver copies for repairs: about what a hard disk writes.
const REPAIR_RATE_DEFAULT: u64 = 100_000_000;
/// Maximum number of additional hard links of a file. Limited because finding a file's path may try every link.
pub const NAMES_PER_FILE_MAX: usize = 1000;
/// Maximum number of steps from an entry up to the root. Moves can make a tree deeper than the longest path; an
/// entry that is deeper than this counts as unreachable.
pub const CLIMB_MAX: usize = 4096;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// Whether there are more items after this page.
    pub more: bool,
}

/// Reads and decodes the row of a key. If the row can't be decoded, this master must stop.
pub fn row<T: Encodable>(view: &dyn View, table: Table, key: &[u8]) -> Result<Option<T>, Rejected> {
    view.get(table, key).map(|bytes| decode_value(&bytes)).transpose()
}

pub(super) fn decode_value<T: Encodable>(bytes: &[u8]) -> Result<T, Rejected> {
    decode(bytes).map_err(|_| Rejected::Damaged {})
}

/// Reads one page of rows, and converts each row with `item`.
fn read_page<T>(
    rows: impl FnOnce(usize) -> Vec<Row>,
    limit: usize,
    item: impl FnMut(&Row) -> Result<T, Rejected>,
) -> Result<Page<T>, Rejected> {
    let limit = limit.min(PAGE_ROWS_MAX);
    let rows = rows(limit + 1);
    let items = rows.iter().take(limit).map(item).collect::<Result<_, _>>()?;
    Ok(Page { items, more: rows.len() > limit })
}

pub fn settings(view: &dyn View) -> Result<Settings, Rejected> {
    row(view, Table::System, &system::SETTINGS)?.ok_or(Rejected::NotBootstrapped {})
}

/// The state's clock, which never goes back.
pub fn clock(view: &dyn View) -> Result<UnixMs, Rejected> {
    Ok(row(view, Table::System, &system::CLOCK)?.unwrap_or_default())
}

/// The next ids, and the numbers of entries, chunks and sessions.
pub fn counters(view: &dyn View) -> Result<Counters, Rejected> {
    row(view, Table::System, &system::COUNTERS)?.ok_or(Rejected::NotBootstrapped {})
}

/// The snapshot of a large tree that is being built, if there is one.
pub fn running_snapshot(view: &dyn View) -> Result<Option<SnapshotBuild>, Rejected> {
    row(view, Table::System, &system::BUILD)
}

/// The handle that the next new chunk gets. If a replica has a lower handle but the state has no such chunk, the
/// replica is garbage, an orphan or a draft.
pub fn next_chunk_handle(view: &dyn View) -> Result<ChunkHandle, Rejected> {
    Ok(counters(view)?.next_chunk)
}

/// The id at which numbering resumed after the last restart of all masters (docs/develop/decisions/0026); 0 if none.
pub fn first_id_after_skip(view: &dyn View) -> Result<u64, Rejected> {
    Ok(row(view, Table::System, &system::FIRST_ID)?.unwrap_or_default())
}

/// Handles that are reserved for drafts. Chunkservers may store a chunk with such a handle before its file exists.
pub fn draft_ranges(view: &dyn View) -> Result<Vec<DraftRange>, Rejected> {
    Ok(row(view, Table::System, &system::DRAFTS)?.unwrap_or_default())
}

pub fn is_in_draft_ranges(open: &[DraftRange], handle: ChunkHandle) -> bool {
    open.iter().any(|range| (range.from..range.until).contains(&handle))
}

/// The ranges of handles that were skipped at restarts of all masters (docs/develop/decisions/0026) and end after
/// `handle`. The value of each row is the first handle of its range.
pub fn skipped_ranges_after(view: &dyn View, handle: ChunkHandle) -> Result<Vec<Row>, Rejected> {
    let after = ChunkHandle::from_raw(handle.raw().saturating_add(1));
    Ok(view.scan(Table::System, &system::skipped_handles_key(after), &[system::SKIPPED + 1], PAGE_ROWS_MAX))
}

/// Whether the handle lies in a range that was skipped at a restart of all masters. A chunk with such a handle was
/// made after the backup from which this state was restored (docs/develop/decisions/0026).
pub fn is_skipped(view: &dyn View, handle: ChunkHandle) -> Result<bool, Rejected> {
    Ok(end_of_skipped_range(view, handle)?.is_some())
}

/// The first handle after the skipped range that contains this one.
pub(crate) fn end_of_skipped_range(
    view: &dyn View,
    handle: ChunkHandle,
) -> Result<Option<ChunkHandle>, Rejected> {
    let after = ChunkHandle::from_raw(handle.raw().saturating_add(1));
    let next = view.scan(Table::System, &system::skipped_handles_key(after), &[system::SKIPPED + 1], 1);
    let Some((key, from)) = next.first() else { return Ok(None) };
    let until = system::parse_skipped_handles_key(key).ok_or(Rejected::Damaged {})?;
    Ok((decode_value::<ChunkHandle>(from)? <= handle).then_some(until))
}

/// Whether a piece is an orphan: its handle or version was assigned after the backup that this state comes from.
pub fn is_orphaned(view: &dyn View, stored: ChunkHandle, version: ChunkVersion) -> Result<bool, Rejected> {
    is_orphaned_by(view, stored, |last, next| last < version && version < next)
}

/// Like [`is_orphaned`], but also true for a piece that may have become an orphan at an earlier restart of all masters.
///
/// A chunk's version jumps after each such restart, and only the last jump is stored. So all pieces from before an earlier jump
/// count, although some are merely stale.
pub fn may_be_orphaned(
    view: &dyn View,
    stored: ChunkHandle,
    version: ChunkVersion,
) -> Result<bool, Rejected> {
    // Versions this far apart have a jump between them: its target grows by about this much each second.
    const LEAP_MIN: u64 = 1 << 16;
    let is_before_leap = |last: ChunkVersion| {
        version != ChunkVersion::NONE && last.raw().saturating_sub(version.raw()) >= LEAP_MIN
    };
    is_orphaned_by(view, stored, |last, next| (last < version && version < next) || is_before_leap(last))
}

/// `is_passed` gets the chunk's versions before and after their last jump, and says whether the piece's version was skipped.
fn is_orphaned_by(
    view: &dyn View,
    stored: ChunkHandle,
    is_passed: impl Fn(ChunkVersion, ChunkVersion) -> bool,
) -> Result<bool, Rejected> {
    let handle = stored.chunk();
    match chunk(view, handle) {
        Err(Rejected::NoSuchChunk { .. }) => return is_skipped(view, handle),
        found => found.map(drop)?,
    }
    let leap: Option<(ChunkVersion, ChunkVersion)> =
        row(view, Table::System, &system::skipped_versions_key(handle))?;
    Ok(leap.is_some_and(|(last, next)| is_passed(last, next))
        && !skipped_ranges_after(view, ChunkHandle::default())?.is_empty())
}

/// An entry by its id, also if it is in the trash.
pub fn entry(view: &dyn View, id: EntryId) -> Result<Entry, Rejected> {
    row(view, Table::Entry, &format::entry_key(id))?.ok_or_else(|| volumes::refuse_missing_id(view, id))
}

/// The entries that other rows of this view refer to, in the order of `ids`.
pub fn referenced_entries(
    view: &dyn View,
    ids: impl Iterator<Item = EntryId>,
) -> Result<Vec<Entry>, Rejected> {
    referenced_rows(view, Table::Entry, &ids.map(format::entry_key).collect::<Vec<_>>())
}

/// The rows of keys that must exist, in the order of `keys`.
pub fn referenced_rows<T: Encodable>(
    view: &dyn View,
    table: Table,
    keys: &[Vec<u8>],
) -> Result<Vec<T>, Rejected> {
    let values = view.values(table, keys);
    values.into_iter().map(|value| decode_value(&value.ok_or(Rejected::Damaged {})?)).collect()
}

pub fn child_id(view: &dyn View, directory: EntryId, name: &str) -> Result<Option<EntryId>, Rejected> {
    row(view, Table::Name, &format::name_key(directory, name))
}

pub fn is_empty(view: &dyn View, directory: EntryId) -> bool {
    let from = format::name_key(directory, "");
    view.scan(Table::Name, &from, &format::names_end_key(directory), 1).is_empty()
}

/// The entry of a path, with symbolic links followed.
pub fn stat(view: &dyn View, path: &FilePath) -> Result<Entry, Rejected> {
    path_walk::look_up(view, &Address::from(path).following_links())
}

/// A file by its id, also if it is in the trash. Refuses other kinds of entries.
pub fn file_by_id(view: &dyn View, id: EntryId) -> Result<Entry, Rejected> {
    let entry = entry(view, id)?;
    if entry.is_file() { Ok(entry) } else { Err(Rejected::NotAFile { entry: id }) }
}

/// All names of an entry, each with its directory. The root and entries in the trash have no names.
pub fn names_of(view: &dyn View, entry: &Entry) -> Result<Vec<(EntryId, String)>, Rejected> {
    let Place::In { parent, name } = &entry.place else { return Ok(Vec::new()) };
    let mut names = vec![(*parent, name.clone())];
    if entry.more.further_names > 0 {
        let (from, until) = format::link_key_range(entry.id);
        for (key, _) in view.scan(Table::Entry, &from, &until, NAMES_PER_FILE_MAX) {
            let (parent, name) = format::parse_link_key(&key).ok_or(Rejected::Damaged {})?;
            names.push((parent, name.to_owned()));
        }
    }
    Ok(names)
}

/// A path of an entry; `None` if all its names are in the trash, or below a deleted directory.
pub fn path_of(view: &dyn View, id: EntryId) -> Result<Option<String>, Rejected> {
    path_of_entry(view, &entry(view, id)?)
}

pub fn path_of_entry(view: &dyn View, entry: &Entry) -> Result<Option<String>, Rejected> {
    if entry.place == (Place::Root {}) {
        return Ok(Some("/".to_owned()));
    }
    for (parent, name) in names_of(view, entry)? {
        if let Some(mut path) = path_of_directory(view, parent)? {
            path.push('/');
            path.push_str(&name);
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// The path of a directory, without a slash at the end: the root's is empty.
fn path_of_directory(view: &dyn View, id: EntryId) -> Result<Option<String>, Rejected> {
    let mut names = Vec::new();
    let mut at = id;
    for _ in 0..CLIMB_MAX {
        match entry(view, at).map_err(|_| Rejected::Damaged {})?.place {
            Place::Root {} => {
                return Ok(Some(names.iter().rev().flat_map(|name: &String| ["/", name.as_str()]).collect()));
            }
            Place::Trash { .. } | Place::Edition { .. } => return Ok(None),
            Place::In { parent, name } => {
                names.push(name);
                at = parent;
            }
        }
    }
    Ok(None)
}

/// Whether an entry has a path: it exists, and neither it nor a directory above it is in the trash.
pub fn has_path(view: &dyn View, id: EntryId) -> Result<bool, Rejected> {
    match path_of(view, id) {
        Ok(path) => Ok(path.is_some()),
        Err(Rejected::NoSuchEntry { .. }) => Ok(false),
        Err(damaged) => Err(damaged),
    }
}

/// Whether an entry can be changed: it has a path, or a session holds it.
pub fn has_path_or_is_held(view: &dyn View, id: EntryId) -> Result<bool, Rejected> {
    Ok(has_path(view, id)? || holders::is_held(view, id)?)
}

/// Refuses a file that no client may write: it is immutable, or it is deleted and no session holds it.
pub fn check_is_writable(view: &dyn View, file: &Entry) -> Result<(), Rejected> {
    file.check_is_mutable()?;
    let is_in_use = path_of_entry(view, file)?.is_some() || holders::is_held(view, file.id)?;
    if is_in_use { Ok(()) } else { Err(Rejected::NoSuchEntry { entry: file.id }) }
}

/// Selects some of the names in a directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct NameFilter<'a> {
    /// Only names after this one.
    pub after: &'a str,
    /// Only names that begin with this text.
    pub prefix: &'a str,
}

impl NameFilter<'_> {
    /// The range of keys of the selected names in a directory.
    pub fn key_range(&self, directory: EntryId) -> (Vec<u8>, Vec<u8>) {
        let prefix = format::name_key(directory, self.prefix);
        let mut until = prefix.clone();
        let until = match until.last_mut() {
            // UTF-8 text never ends with the byte 0xff, so this byte can be raised.
            Some(last) if !self.prefix.is_empty() => {
                *last = last.saturating_add(1);
                until
            }
            _ => format::names_end_key(directory),
        };
        let from = if self.after.is_empty() {
            prefix
        } else {
            prefix.max(format::key_after_name(directory, self.after))
        };
        (from, until)
    }
}

/// The entries of a directory, sorted by name.
pub fn list_entries(
    view: &dyn View,
    at: &Address,
    names: NameFilter<'_>,
    limit: usize,
) -> Result<Page<Entry>, Rejected> {
    let directory = path_walk::look_up(view, at)?;
    if !directory.is_directory() {
        return Err(Rejected::NotADirectory { path: at.path.clone() });
    }
    permissions::check_list(view, &directory, at)?;
    let (from, until) = names.key_range(directory.id);
    let limit = limit.min(PAGE_ROWS_MAX);
    // Actors don't see `.gfs` in the root, so read one more row there.
    let hidden = usize::from(directory.id == EntryId::ROOT && view.actor().is_some());
    let mut rows = view.scan(Table::Name, &from, &until, limit + 1 + hidden);
    rows.retain(|row| hidden == 0 || !is_hidden_name(view, directory.id, row));
    let more = rows.len() > limit;
    rows.truncate(limit);
    Ok(Page { items: entries_of_name_rows(view, directory.id, &rows)?, more })
}

/// Like [`entry_of_name_row`] for each row, with one batched read.
pub(crate) fn entries_of_name_rows(
    view: &dyn View,
    directory: EntryId,
    rows: &[Row],
) -> Result<Vec<Entry>, Rejected> {
    let ids = rows.iter().map(|(_, id)| decode_value(id)).collect::<Result<Vec<EntryId>, _>>()?;
    let mut entries = Vec::with_capacity(rows.len());
    for (entry, (key, _)) in referenced_entries(view, ids.into_iter())?.into_iter().zip(rows) {
        let name = format::parse_name_key(key).ok_or(Rejected::Damaged {})?;
        entries.push(entry.with_name_if_hard_linked(directory, name));
    }
    Ok(entries)
}

/// Whether this row is the name `/.gfs` and the view has an actor. Listings and searches then leave it out.
pub(crate) fn is_hidden_name(view: &dyn View, directory: EntryId, (key, _): &Row) -> bool {
    view.actor().is_some()
        && format::parse_name_key(key).is_some_and(|name| path_permissions::is_reserved(directory, name))
}

/// The entry of a row in the table of names.
pub fn entry_of_name_row(view: &dyn View, directory: EntryId, (key, id): &Row) -> Result<Entry, Rejected> {
    let name = format::parse_name_key(key).ok_or(Rejected::Damaged {})?;
    Ok(entry(view, decode_value(id)?)
        .map_err(|_| Rejected::Damaged {})?
        .with_name_if_hard_linked(directory, name))
}

/// Lists a directory by name, from the entry after `after`, for clients that know only files and directories.
/// A link to a file or directory is shown as its target, and all other entries are left out.
pub fn list_files_and_directories(
    view: &dyn View,
    path: &FilePath,
    after: &str,
    limit: usize,
) -> Result<Page<Entry>, Rejected> {
    let at = Address::from(path).following_links();
    let mut after = after.to_owned();
    loop {
        let Page { items, more } = list_entries(view, &at, NameFilter { after: &after, prefix: "" }, limit)?;
        items.last().map(Entry::name).unwrap_or_default().clone_into(&mut after);
        let mut shown = Vec::with_capacity(items.len());
        for entry in items {
            shown.extend(as_file_or_directory(view, entry)?);
        }
        // Clients treat an empty page as the end of the list, so continue until the page has an entry.
        if !shown.is_empty() || !more || limit == 0 {
            return Ok(Page { items: shown, more });
        }
    }
}

/// Converts an entry for clients that know only files and directories. A link to a file or directory becomes
/// its target, under the link's name. Returns `None` for all other entries.
fn as_file_or_directory(view: &dyn View, entry: Entry) -> Result<Option<Entry>, Rejected> {
    if entry.is_file() || entry.is_directory() {
        return Ok(Some(entry));
    }
    let (EntryKind::Symlink { .. }, Place::In { parent, name }) = (&entry.kind, &entry.place) else {
        return Ok(None);
    };
    let path = FilePath::root().join(name).map_err(|_| Rejected::Damaged {})?;
    match path_walk::look_up(view, &Address { base: *parent, path, follow: true }) {
        Ok(found) if found.is_file() || found.is_directory() => {
            Ok(Some(Entry { place: entry.place, ..found }))
        }
        Err(Rejected::Damaged {}) => Err(Rejected::Damaged {}),
        Ok(_) | Err(_) => Ok(None),
    }
}

/// Number and size of the entries below a directory, without the [`uncounted_entries`].
pub fn directory_sums(view: &dyn View, directory: EntryId) -> Result<Sums, Rejected> {
    Ok(row(view, Table::Entry, &format::sums_key(directory))?.unwrap_or_default())
}

/// Entries made before cluster version 2 that are not yet in their directories' totals; `None` if none are left.
pub fn uncounted_entries(view: &dyn View) -> Result<Option<UncountedEntries>, Rejected> {
    row(view, Table::System, &system::UNCOUNTED)
}

pub fn chunk(view: &dyn View, handle: ChunkHandle) -> Result<Chunk, Rejected> {
    row(view, Table::Chunk, &format::chunk_key(handle))?.ok_or(Rejected::NoSuchChunk { handle })
}

pub fn file_chunk(view: &dyn View, file: EntryId, index: ChunkIndex) -> Result<ChunkHandle, Rejected> {
    row(view, Table::FileChunk, &format::file_chunk_key(file, index))?.ok_or(Rejected::Damaged {})
}

/// At most `count` chunks of a file, from `first` on, in order; the file may be in the trash.
pub fn file_chunks(
    view: &dyn View,
    file: EntryId,
    first: ChunkIndex,
    count: usize,
) -> Result<Vec<(ChunkIndex, Chunk)>, Rejected> {
    let file = file_by_id(view, file)?;
    let from = format::file_chunk_key(file.id, first);
    let rows =
        view.scan(Table::FileChunk, &from, &format::file_chunks_end_key(file.id), count.min(PAGE_ROWS_MAX));
    let mut chunks = Vec::with_capacity(rows.len());
    for ((_, handle), index) in rows.iter().zip(first.raw()..) {
        let chunk = chunk(view, decode_value(handle)?).map_err(|_| Rejected::Damaged {})?;
        chunks.push((ChunkIndex::from_raw(index), chunk));
    }
    Ok(chunks)
}

pub type FileChunk = (EntryId, ChunkIndex);

/// At most `limit` chunks of all files, ordered by file id and index, starting at `(file, index)`. Includes files
/// in the trash and in unfinished snapshots. A chunk that several files share appears once for each file.
pub fn chunks_of_files(
    view: &dyn View,
    (file, index): FileChunk,
    limit: usize,
) -> Result<Vec<(FileChunk, ChunkHandle)>, Rejected> {
    let (from, mut rows) = (format::file_chunk_key(file, index), Vec::new());
    view.visit(Table::FileChunk, &from, &format::END, limit, &mut |key, handle| {
        rows.push(format::parse_file_chunk_key(key).zip(decode_value::<ChunkHandle>(handle).ok()));
    });
    rows.into_iter().map(|row| row.ok_or(Rejected::Damaged {})).collect()
}

/// The chunk that a copy-on-write copy was made from. `None` once the masters have recorded that this original
/// has a newer version.
pub fn copy_origin(view: &dyn View, copy: ChunkHandle) -> Result<Option<CopyOrigin>, Rejected> {
    row(view, Table::System, &system::copy_origin_key(copy))
}

/// At most `limit` copy-on-write copies that can't be written until their old chunk gets a new version.
pub fn copies_with_origin(view: &dyn View, limit: usize) -> Result<BTreeSet<ChunkHandle>, Rejected> {
    let rows = view.scan(Table::System, &[system::ORIGINS], &[system::ORIGINS + 1], limit);
    let handle = |(key, _): &Row| {
        let raw = key.get(1..).and_then(|raw| raw.try_into().ok()).ok_or(Rejected::Damaged {})?;
        Ok(ChunkHandle::from_raw(u64::from_be_bytes(raw)))
    };
    rows.iter().map(handle).collect()
}

/// The replica that an operator has accepted, if the chunk's pending grant comes from such a decision.
pub fn accepted_replica(view: &dyn View, handle: ChunkHandle) -> Result<Option<AcceptedReplica>, Rejected> {
    row(view, Table::System, &system::accepted_replica_key(handle))
}

/// The content states (version and mutation count) in which a replica that a grant left out still has all data.
/// The list is cleared before a client gets a lease.
pub fn older_points(view: &dyn View, handle: ChunkHandle) -> Result<Vec<Point>, Rejected> {
    Ok(row(view, Table::System, &system::older_points_key(handle))?.unwrap_or_default())
}

/// How long a chunkserver may be silent before its replicas are replaced, in milliseconds.
pub fn lost_after_ms(view: &dyn View) -> Result<u64, Rejected> {
    Ok(row(view, Table::System, &system::LOST_AFTER)?.unwrap_or(LOST_AFTER_DEFAULT_MS))
}

/// [`lost_after_ms`], unless it has its default. The row does not tell: a volume also stores the default.
pub fn chosen_lost_after_ms(view: &dyn View) -> Result<Option<u64>, Rejected> {
    Ok(Some(lost_after_ms(view)?).filter(|chosen| *chosen != LOST_AFTER_DEFAULT_MS))
}

/// How many bytes per second each chunkserver sends and receives for repairs.
pub fn repair_rate(view: &dyn View) -> Result<u64, Rejected> {
    Ok(row(view, Table::System, &system::REPAIR_RATE)?.unwrap_or(REPAIR_RATE_DEFAULT))
}

/// How many replicas are enough to write a chunk, unless the file wants fewer (docs/develop/decisions/0009).
pub fn min_replicas(view: &dyn View) -> Result<u32, Rejected> {
    Ok(row(view, Table::System, &system::MIN_REPLICAS)?.unwrap_or(MIN_REPLICAS_DEFAULT))
}

/// The newest cluster version that every master knows (see
/// [`LEVEL`](crate::schema::command::LEVEL)).
pub fn cluster_level(view: &dyn View) -> Result<u32, Rejected> {
    Ok(row(view, Table::System, &system::LEVEL)?.unwrap_or_default())
}

/// How often an operator has accepted a partial replica as this chunk's content. A copy-on-write copy inherits
/// the count. Data acknowledged before the last such decision may be lost.
pub fn decision_count(view: &dyn View, handle: ChunkHandle) -> Result<u64, Rejected> {
    Ok(row(view, Table::System, &system::decision_count_key(handle))?.unwrap_or_default())
}

/// At most `limit` chunks by handle, from `from` on.
pub fn chunks(view: &dyn View, from: ChunkHandle, limit: usize) -> Result<Page<Chunk>, Rejected> {
    let limit = limit.min(PAGE_ROWS_MAX);
    let (mut items, mut outcome) = (Vec::<Chunk>::with_capacity(limit + 1), Ok(()));
    view.visit(Table::Chunk, &format::chunk_key(from), &format::END, limit + 1, &mut |_, value| {
        if outcome.is_ok() {
            outcome = decode_value(value).map(|chunk| items.push(chunk));
        }
    });
    let more = items.len() > limit;
    items.truncate(limit);
    outcome.map(|()| Page { items, more })
}

pub fn existing_chunks(view: &dyn View, handles: &[ChunkHandle]) -> Result<Vec<Chunk>, Rejected> {
    let keys: Vec<_> = handles.iter().copied().map(format::chunk_key).collect();
    view.values(Table::Chunk, &keys).iter().flatten().map(|chunk| decode_value(chunk)).collect()
}

/// At most `limit` chunks with a pending grant, by handle, from `from` on. A new leader resumes these grants.
pub fn pending_grants(
    view: &dyn View,
    from: ChunkHandle,
    limit: usize,
) -> Result<Page<ChunkHandle>, Rejected> {
    let from = system::pending_grant_key(from);
    read_page(
        |limit| view.scan(Table::System, &from, &[system::PENDING + 1], limit),
        limit,
        |(key, _)| system::parse_pending_grant_key(key).ok_or(Rejected::Damaged {}),
    )
}

/// All chunkservers ever registered, by id.
pub fn servers(view: &dyn View) -> Result<Vec<Server>, Rejected> {
    let rows = view.scan(Table::System, &[system::SERVERS], &[system::SERVERS + 1], usize::MAX);
    rows.iter().map(|(_, server)| decode_value(server)).collect()
}

pub fn server(view: &dyn View, id: ServerId) -> Result<Option<Server>, Rejected> {
    row(view, Table::System, &system::server_key(id))
}

pub fn server_by_uuid(view: &dyn View, uuid: Uuid) -> Result<Option<Server>, Rejected> {
    let id: Option<ServerId> = row(view, Table::System, &system::server_uuid_key(uuid))?;
    id.map_or(Ok(None), |id| server(view, id))
}

pub fn server_directories(view: &dyn View, server: ServerId) -> Result<Option<ServerDirectories>, Rejected> {
    row(view, Table::System, &system::directories_key(server))
}

/// All masters and shadows that were ever given an id, by id.
pub fn masters(view: &dyn View) -> Result<Vec<Master>, Rejected> {
    let rows = view.scan(Table::System, &[system::MASTERS], &[system::MASTERS + 1], usize::MAX);
    rows.iter().map(|(_, master)| decode_value(master)).collect()
}

pub fn master(view: &dyn View, id: MasterId) -> Result<Option<Master>, Rejected> {
    row(view, Table::System, &system::master_key(id))
}

/// Fails if the session has ended, or never existed.
pub fn session(view: &dyn View, client: ClientId) -> Result<Session, Rejected> {
    row(view, Table::Session, &format::session_key(client))?.ok_or(Rejected::SessionExpired { client })
}

pub fn stored_reply(
    view: &dyn View,
    client: ClientId,
    sequence: u64,
) -> Result<Option<StoredReply>, Rejected> {
    row(view, Table::Session, &format::reply_key(client, sequence))
}

/// At most `limit` open sessions.
pub fn first_sessions(view: &dyn View, limit: usize) -> Result<Vec<ClientId>, Rejected> {
    let rows = view.scan(Table::System, &[system::SESSION_ENDS], &[system::SESSION_ENDS + 1], limit);
    rows.iter()
        .map(|(key, _)| {
            system::parse_session_expiry_key(key).map(|(_, client)| client).ok_or(Rejected::Damaged {})
        })
        .collect()
}

/// When the next session expires unless it is used.
pub fn next_session_end(view: &dyn View) -> Result<Option<UnixMs>, Rejected> {
    let rows = view.scan(Table::System, &[system::SESSION_ENDS], &[system::SESSION_ENDS + 1], 1);
    let Some((key, _)) = rows.first() else { return Ok(None) };
    system::parse_session_expiry_key(key).map(|(ends_at, _)| Some(ends_at)).ok_or(Rejected::Damaged {})
}

/// The rows of the trash by expiry date, starting after `after`.
pub fn trash(
    view: &dyn View,
    after: Option<&TrashRecord>,
    limit: usize,
) -> Result<Page<TrashRecord>, Rejected> {
    let mut from = Vec::new();
    if let Some(after) = after {
        from = format::trash_key(after.collect_at, after.entry);
        from.push(0);
    }
    read_page(
        |limit| view.scan(Table::Trash, &from, &format::END, limit),
        limit,
        |(_, row)| decode_value(row),
    )
}

/// Deleted entries that can still be restored, by expiry date.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestorablePage {
    pub items: Vec<(TrashRecord, Entry)>,
    /// Where the next page begins; `None` after the last one.
    pub next: Option<(UnixMs, EntryId)>,
}

/// Entries that were deleted at or below a path and can still be restored at `now`, starting after a
/// position. Reads at most [`PAGE_ROWS_MAX`] rows, even if none of them matches.
pub fn restorable_entries(
    view: &dyn View,
    now: UnixMs,
    below: &FilePath,
    after: Option<(UnixMs, EntryId)>,
    limit: usize,
) -> Result<RestorablePage, Rejected> {
    let now = now.max(clock(view)?);
    let mut from = format::trash_key_after(now);
    if let Some((collect_at, id)) = after {
        let mut behind = format::trash_key(collect_at, id);
        behind.push(0);
        from = from.max(behind);
    }
    let is_dense = after.is_some() && super::trash_index::is_dense(view, below, &from);
    let keys = if is_dense { None } else { super::trash_index::keys_below(view, below, now)? };
    let rows: Box<dyn Iterator<Item = Vec<u8>> + '_> = match keys {
        None => Box::new(trash_values(view, from)),
        Some(keys) => {
            let next = keys.into_iter().filter(move |key| *key >= from);
            Box::new(next.filter_map(move |key| view.get(Table::Trash, &key)))
        }
    };
    let mut rows_read = 0;
    let mut page = RestorablePage { items: Vec::new(), next: None };
    let mut last = None;
    for row in rows.take(PAGE_ROWS_MAX) {
        rows_read += 1;
        if page.items.len() >= limit.clamp(1, PAGE_ROWS_MAX) {
            page.next = last;
            return Ok(page);
        }
        let trashed: TrashRecord = decode_value(&row)?;
        last = Some((trashed.collect_at, trashed.entry));
        // An entry without a path can't be restored: it is part of a tree that is being collected, or of an
        // unfinished snapshot.
        let Ok(path) = FilePath::parse(&trashed.path) else { continue };
        if path.is_within(below) {
            let entry = entry(view, trashed.entry).map_err(|_| Rejected::Damaged {})?;
            if path_permissions::may_use_deleted(view, &trashed, &entry)? {
                page.items.push((trashed, entry));
            }
        }
    }
    page.next = last.filter(|_| rows_read == PAGE_ROWS_MAX);
    Ok(page)
}

/// The values of the trash from a key on. They are read in steps, because most pages need only the first ones.
fn trash_values(view: &dyn View, from: Vec<u8>) -> impl Iterator<Item = Vec<u8>> {
    const STEP_ROWS: usize = 256;
    let mut next = Some(from);
    let steps = std::iter::from_fn(move || {
        let rows = view.scan(Table::Trash, &next.take()?, &format::END, STEP_ROWS);
        next = rows.get(STEP_ROWS - 1).map(|(key, _)| key.iter().copied().chain([0]).collect::<Vec<u8>>());
        Some(rows)
    });
    steps.flatten().map(|(_, value)| value)
}

/// Counts the deleted entries that can still be restored at `now`. Looks only at the first `limit` rows of
/// the trash that have not expired, and also returns whether there are more.
pub fn count_restorable(view: &dyn View, now: UnixMs, limit: usize) -> Result<(u64, bool), Rejected> {
    let from = format::trash_key_after(now.max(clock(view)?));
    let rows: Page<TrashRecord> = read_page(
        |limit| view.scan(Table::Trash, &from, &format::END, limit),
        limit,
        |(_, row)| decode_value(row),
    )?;
    // Don't count entries without a path: they can't be restored.
    let count = rows.items.iter().filter(|trashed| !trashed.path.is_empty()).count();
    Ok((count as u64, rows.more))
}

pub fn next_trash_expiry(view: &dyn View) -> Result<Option<UnixMs>, Rejected> {
    Ok(trash(view, None, 1)?.items.first().map(|trashed| trashed.collect_at))
}

/// The session that holds the delegation of a directory. The session may have ended since.
pub fn claiming_session(view: &dyn View, directory: EntryId) -> Result<Option<ClientId>, Rejected> {
    row(view, Table::Entry, &format::delegation_key(directory))
}
