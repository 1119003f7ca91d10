//! Invariants that hold after every command. Running masters check those in `rows`. Only tests and simulations
//! check the others, because they are about totals, and a check reads the whole state.

mod events;
mod file_versions;
mod locks;
pub mod rows;
mod tree;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};

use gfs_proto::id::{ChunkHandle, ClientId, EntryId, MasterId, ServerId};
use gfs_proto::size::REPLICATION_MAX;
use gfs_proto::time::UnixMs;

use crate::chunks::lease::POINTS_MAX;
use crate::lookup::read;
use crate::schema::codec::{Encodable, decode};
use crate::schema::format::{
    self, AcceptedReplica, Chunk, CopyOrigin, Counters, Entry, Master, Place, Point, Server, Session,
    StoredReply, system,
};
use crate::schema::reply::Rejected;
use crate::schema::table::{Row, Table, View};
use crate::session::WINDOW_REQUESTS;

/// Checks the whole state. The error describes the first broken invariant.
pub fn check(view: &dyn View) -> Result<(), String> {
    if read::settings(view) == Err(Rejected::NotBootstrapped {}) {
        let rows: usize = Table::ALL.iter().map(|table| all_rows(view, *table).len()).sum();
        return ensure(rows <= 1, || "the state has rows, but no cluster".to_owned());
    }
    let counters = read::counters(view).map_err(|error| error.to_string())?;
    let rows = all_rows(view, Table::Entry).into_iter().filter(|(key, _)| key.len() == 8);
    let entries = decode_by_id::<Entry>(&rows.collect::<Vec<_>>())?;
    check_each_row(view)?;
    tree::check_link_counts(view, &entries)?;
    check_reachable(&entries)?;
    check_entry_counts(&entries, &counters)?;
    let mut references = check_file_chunks(view, &entries)?;
    check_origins(view, &mut references)?;
    for row in view.scan(Table::System, &[system::SAVED_CHUNKS], &[system::SAVED_CHUNKS + 1], usize::MAX) {
        *references.entry(decode_row(&row)?).or_insert(0) += 1;
    }
    check_build(view, &entries)?;
    crate::lookup::trash_index::check(view)?;
    tree::check(view, &entries)?;
    file_versions::check(view, &entries)?;
    check_chunks(view, &references, &counters)?;
    check_drafts(view, &counters)?;
    check_operator_decisions(view)?;
    check_sessions(view, &counters)?;
    locks::check(view)?;
    events::check(view, &entries)?;
    volumes::check(view, &entries, &counters)?;
    super::admin::access::check_invariants(view)?;
    crate::lookup::share_links::check_invariants(view)?;
    check_members(view, &counters)
}

fn ensure(holds: bool, broken: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(broken()) }
}

fn all_rows(view: &dyn View, table: Table) -> Vec<Row> {
    view.scan(table, &[], &format::END, usize::MAX)
}

fn decode_row<T: Encodable>(row: &Row) -> Result<T, String> {
    decode(&row.1).map_err(|error| format!("{:02x?}: {error}", row.0))
}

/// Decodes rows whose keys are numbers.
fn decode_by_id<T: Encodable>(rows: &[Row]) -> Result<BTreeMap<u64, T>, String> {
    let number =
        |key: &[u8]| key.try_into().map(u64::from_be_bytes).map_err(|_| format!("{key:02x?} is no id"));
    rows.iter().map(|row| Ok((number(&row.0)?, decode_row(row)?))).collect()
}

fn check_each_row(view: &dyn View) -> Result<(), String> {
    let rules = rows::Rules::new(view);
    for table in Table::ALL {
        for (key, value) in all_rows(view, table) {
            rules
                .check(table, &key, &value)
                .map_err(|rule| format!("{} {key:02x?}: {rule}", table.name()))?;
        }
    }
    Ok(())
}

/// Every entry can be reached from the root or the trash.
fn check_reachable(entries: &BTreeMap<u64, Entry>) -> Result<(), String> {
    let mut children: BTreeMap<EntryId, Vec<EntryId>> = BTreeMap::new();
    let mut found = Vec::new();
    for entry in entries.values() {
        match &entry.place {
            Place::In { parent, .. } => children.entry(*parent).or_default().push(entry.id),
            Place::Edition { at } => children.entry(at.top).or_default().push(entry.id),
            Place::Root {} | Place::Trash { .. } => found.push(entry.id),
        }
    }
    ensure(entries.contains_key(&EntryId::ROOT.raw()), || "there is no root directory".to_owned())?;
    let mut count = 0;
    while let Some(id) = found.pop() {
        count += 1;
        found.extend(children.remove(&id).unwrap_or_default());
    }
    ensure(count == entries.len(), || {
        format!("entries that can't be reached from the root or the trash, by directory: {children:?}")
    })
}

fn check_entry_counts(entries: &BTreeMap<u64, Entry>, counters: &Counters) -> Result<(), String> {
    let directories = entries.values().filter(|entry| entry.is_directory()).count() as u64;
    let files = entries.len() as u64 - directories;
    ensure((files, directories) == (counters.files, counters.directories), || {
        format!("there are {files} files and {directories} directories, but {counters:?}")
    })?;
    ensure(entries.values().all(|entry| entry.id < counters.next_entry || entry.is_stub()), || {
        "an entry has an id that was never assigned".to_owned()
    })
}

/// Each file has a chunk at every index below its chunk count. Returns how many files have each chunk.
fn check_file_chunks(
    view: &dyn View,
    entries: &BTreeMap<u64, Entry>,
) -> Result<BTreeMap<ChunkHandle, u32>, String> {
    let mut rows = BTreeMap::new();
    let mut references = BTreeMap::new();
    for row in &all_rows(view, Table::FileChunk) {
        let handle: ChunkHandle = decode_row(row)?;
        rows.insert(row.0.clone(), handle);
        *references.entry(handle).or_insert(0) += 1;
    }
    for entry in entries.values() {
        ensure(entry.is_file() || (entry.chunk_count, entry.replication) == (0, 0), || {
            format!("{entry} is no file, but has chunks or a replication")
        })?;
        ensure(!entry.is_file() || (1..=REPLICATION_MAX).contains(&entry.replication), || {
            format!("{entry} can't want {} replicas", entry.replication)
        })?;
        for index in 0..entry.chunk_count {
            let key = format::file_chunk_key(entry.id, gfs_proto::id::ChunkIndex::from_raw(index));
            ensure(rows.remove(&key).is_some(), || format!("{entry} has no chunk {index}"))?;
        }
    }
    ensure(rows.is_empty(), || format!("chunks past the end of a file: {rows:?}"))?;
    Ok(references)
}

/// In the trash, only the unfinished copy of a running snapshot has the expiry date "never" (`u64::MAX`).
fn check_build(view: &dyn View, entries: &BTreeMap<u64, Entry>) -> Result<(), String> {
    let build = read::running_snapshot(view).map_err(|error| error.to_string())?;
    let never = UnixMs::from_raw(u64::MAX);
    let hidden = |entry: &&Entry| entry.place == Place::Trash { collect_at: never };
    let hidden: Vec<EntryId> = entries.values().filter(hidden).map(|entry| entry.id).collect();
    ensure(hidden == build.iter().map(|build| build.root).collect::<Vec<_>>(), || {
        format!("hidden entries: {hidden:?}, but the snapshot is {build:?}")
    })?;
    let has_saved_rows =
        !view.scan(Table::System, &system::CUT_SEARCH, &[system::SAVED_CHUNKS + 1], 1).is_empty();
    ensure(!has_saved_rows || view.get(Table::System, &system::CUT).is_some(), || {
        "rows are saved for no snapshot".to_owned()
    })?;
    let Some(build) = build else { return Ok(()) };
    let mut at = build.copy;
    while at != build.root {
        let above = entries.get(&at.raw()).map(|entry| &entry.place);
        let Some(Place::In { parent, .. }) = above else {
            return Err(format!("{build:?} copies to a place outside of its root"));
        };
        at = *parent;
    }
    Ok(())
}

/// The old chunk in each [`CopyOrigin`] record exists, and the record counts as a reference to this chunk.
fn check_origins(view: &dyn View, references: &mut BTreeMap<ChunkHandle, u32>) -> Result<(), String> {
    for row in &view.scan(Table::System, &[system::ORIGINS], &[system::ORIGINS + 1], usize::MAX) {
        let origin: CopyOrigin = decode_row(row)?;
        let copy = row.0.get(1..).and_then(|copy| copy.try_into().ok()).map(u64::from_be_bytes);
        let copy = read::chunk(view, ChunkHandle::from_raw(copy.unwrap_or_default()));
        let old = read::chunk(view, origin.handle);
        let (Ok(copy), Ok(old)) = (copy, old) else {
            return Err(format!("{:02x?}: {origin:?}: the copy or the old chunk does not exist", row.0));
        };
        ensure(old.version >= origin.version, || format!("{origin:?} is newer than its chunk"))?;
        ensure(copy.lease.is_none(), || format!("{copy} has a lease and an origin"))?;
        *references.entry(old.handle).or_insert(0) += 1;
    }
    Ok(())
}

fn check_chunks(
    view: &dyn View,
    references: &BTreeMap<ChunkHandle, u32>,
    counters: &Counters,
) -> Result<(), String> {
    let chunks = decode_by_id::<Chunk>(&all_rows(view, Table::Chunk))?;
    ensure(chunks.len() as u64 == counters.chunks, || {
        format!("there are {} chunks, but {counters:?}", chunks.len())
    })?;
    ensure(chunks.keys().all(|handle| *handle < counters.next_chunk.raw()), || {
        "a chunk has a handle that was never assigned".to_owned()
    })?;
    let mut pending = BTreeSet::new();
    for (handle, chunk) in &chunks {
        ensure(chunk.handle.raw() == *handle, || format!("{chunk} is stored under the handle {handle}"))?;
        let counted = references.get(&chunk.handle).copied().unwrap_or(0);
        ensure(chunk.references == counted && counted > 0, || {
            format!("{chunk} has {counted} references, but its row says {}", chunk.references)
        })?;
        let writer = chunk.lease.is_some() || chunk.pending.as_ref().is_some_and(|grant| grant.writer);
        // Guard snapshot_under_lease: a shared chunk can't be written.
        ensure(!writer || counted == 1, || format!("{chunk} is shared and can be written"))?;
        if chunk.pending.is_some() {
            pending.insert(system::pending_grant_key(chunk.handle));
        }
    }
    for handle in references.keys() {
        ensure(chunks.contains_key(&handle.raw()), || format!("a file has {handle}, which does not exist"))?;
    }
    let listed = view.scan(Table::System, &[system::PENDING], &[system::PENDING + 1], usize::MAX);
    let listed: BTreeSet<_> = listed.into_iter().map(|(key, _)| key).collect();
    ensure(listed == pending, || format!("pending grants {pending:?}, but the list says {listed:?}"))
}

/// The ranges of handles reserved for drafts lie below the next handle to assign, and don't overlap.
fn check_drafts(view: &dyn View, counters: &Counters) -> Result<(), String> {
    let mut from = 0;
    for range in read::draft_ranges(view).map_err(|error| error.to_string())? {
        let is_next = from <= range.from.raw() && range.from < range.until;
        ensure(is_next && range.until <= counters.next_chunk, || {
            format!("drafts {range:?} overlap, or were never assigned")
        })?;
        from = range.until.raw();
    }
    Ok(())
}

/// Each `AcceptedReplica` record belongs to a pending grant of shards, or one whose only member is the accepted server.
fn check_operator_decisions(view: &dyn View) -> Result<(), String> {
    for row in &view.scan(Table::System, &[system::ACCEPTED], &[system::ACCEPTED + 1], usize::MAX) {
        let accepted: AcceptedReplica = decode_row(row)?;
        let handle = row.0.get(1..).and_then(|handle| handle.try_into().ok()).map(u64::from_be_bytes);
        let chunk = read::chunk(view, ChunkHandle::from_raw(handle.unwrap_or_default()));
        let names_shards = chunk.as_ref().is_ok_and(|chunk| chunk.pending_coded().is_some());
        let pending = chunk.ok().and_then(|chunk| chunk.pending);
        let fits = pending.is_some_and(|pending| {
            let alone = pending.members == [accepted.server] && pending.base == pending.members;
            pending.version == accepted.version
                && (alone || names_shards)
                && !pending.writer
                && !pending.fresh
        });
        ensure(fits, || format!("{accepted:?} belongs to no pending grant of {handle:?}"))?;
    }
    for row in &view.scan(Table::System, &[system::OLDER], &[system::OLDER + 1], usize::MAX) {
        let older: Vec<Point> = decode_row(row)?;
        let handle = row.0.get(1..).and_then(|handle| handle.try_into().ok()).map(u64::from_be_bytes);
        let chunk = read::chunk(view, ChunkHandle::from_raw(handle.unwrap_or_default()));
        let newest = Point { version: chunk.map(|chunk| chunk.confirmed).unwrap_or_default(), serial: 0 };
        ensure(older.last() == Some(&newest) && older.len() <= POINTS_MAX, || {
            format!("chunk {handle:?} has too many points, or the last is not its version: {older:?}")
        })?;
    }
    for row in &view.scan(Table::System, &[system::DECISIONS], &[system::DECISIONS + 1], usize::MAX) {
        let decisions: u64 = decode_row(row)?;
        let handle = row.0.get(1..).and_then(|handle| handle.try_into().ok()).map(u64::from_be_bytes);
        let chunk = read::chunk(view, ChunkHandle::from_raw(handle.unwrap_or_default()));
        ensure(chunk.is_ok() && decisions > 0, || {
            format!("{handle:?} has {decisions} decisions, or does not exist")
        })?;
    }
    Ok(())
}

/// The rows for expiry times, nonces and stored replies match the sessions.
fn check_sessions(view: &dyn View, counters: &Counters) -> Result<(), String> {
    let mut sessions: BTreeMap<ClientId, Session> = BTreeMap::new();
    let mut replies: BTreeMap<ClientId, u32> = BTreeMap::new();
    for row in &all_rows(view, Table::Session) {
        if row.0.len() == 8 {
            let session: Session = decode_row(row)?;
            ensure(row.0 == format::session_key(session.client), || format!("{session:?} has a wrong key"))?;
            sessions.insert(session.client, session);
            continue;
        }
        let _: StoredReply = decode_row(row)?;
        let owner = sessions.values().next_back().filter(|owner| {
            let first = format::reply_key(owner.client, owner.first_unacked);
            (first..format::replies_end_key(owner.client)).contains(&row.0)
        });
        let owner = owner.ok_or_else(|| format!("reply without a session: {:02x?}", row.0))?;
        *replies.entry(owner.client).or_default() += 1;
    }
    ensure(replies.values().all(|count| *count <= WINDOW_REQUESTS), || {
        "a session stores too many replies".to_owned()
    })?;
    ensure(sessions.len() as u64 == counters.sessions, || {
        format!("there are {} sessions, but {counters:?}", sessions.len())
    })?;
    let ends = view.scan(Table::System, &[system::SESSION_ENDS], &[system::SESSION_ENDS + 1], usize::MAX);
    let ends: BTreeSet<_> = ends.into_iter().map(|(key, _)| key).collect();
    let wanted =
        sessions.values().map(|session| system::session_expiry_key(session.expires_at, session.client));
    ensure(ends == wanted.collect(), || "the list of expiry times does not match the sessions".to_owned())?;
    for session in sessions.values() {
        let found = read::row(view, Table::System, &system::nonce_key(session.nonce));
        ensure(found == Ok(Some(session.client)), || format!("{session:?} is not found by its nonce"))?;
    }
    Ok(())
}

/// Every server and master is found by its uuid, and every uuid belongs to one of them.
fn check_members(view: &dyn View, counters: &Counters) -> Result<(), String> {
    let servers: Vec<Server> = read::servers(view).map_err(|error| error.to_string())?;
    for server in &servers {
        ensure(server.server < counters.next_server, || {
            format!("{server:?} has an id that was never assigned")
        })?;
        let found = read::row::<ServerId>(view, Table::System, &system::server_uuid_key(server.uuid));
        ensure(found == Ok(Some(server.server)), || format!("{server:?} is not found by its uuid"))?;
    }
    let masters: Vec<Master> = read::masters(view).map_err(|error| error.to_string())?;
    for master in &masters {
        let found = read::row::<MasterId>(view, Table::System, &system::master_uuid_key(master.uuid));
        ensure(found == Ok(Some(master.master)), || format!("{master:?} is not found by its uuid"))?;
    }
    let identities = view.scan(Table::System, &[0x20], &[0x22], usize::MAX).len();
    ensure(identities == servers.len() + masters.len(), || "a uuid belongs to no server or master".to_owned())
}
