//! Snapshots of large trees. Many small commands build a hidden copy, and the last one makes it visible
//! (docs/develop/decisions/0014).
//!
//! The first step makes the cut: the moment that the copy shows (`snapshot_cut.rs`). Before cluster version 17 there is none.
//! Instead the names and chunk lists below the source are frozen, and a chunk can be written until it is copied, so that the
//! finished copy equals the source at the last step.
//!
//! The copy is built in the trash,
//! where clients can't see it. If the build is cancelled, the copy is collected like other trash.

use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId, RequestId};
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;

use crate::change::Change;
use crate::chunks::copy_on_write::{self, is_read_only};
use crate::chunks::write_tracking;
use crate::events::note;
use crate::lookup::cut::{self, AtCut};
use crate::lookup::{path_permissions, permissions, read, volumes};
use crate::metadata::private_directories::close_if_private;
use crate::metadata::{directory_sums, extended_attributes, quota};
use crate::namespace::cut_search::{self, Found};
use crate::namespace::entries::NameSlot;
use crate::namespace::versions::{self, Arrival};
use crate::namespace::{delegated_directories, links, snapshot_cut};
use crate::schema::address::Address;
use crate::schema::attributes::Attributes;
use crate::schema::command::{CUT_LEVEL, Command, PRECONDITIONS_LEVEL, SNAPSHOT_IDS_LEVEL};
use crate::schema::format::{
    self, BuildDetails, Chunk, Entry, Place, SnapshotBuild, Sums, TrashRecord, system,
};
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::{Overlay, Table, View};

/// Maximum number of names and chunks that one step copies, so that no command holds up the log.
pub const BUILD_ROWS_MAX: u32 = 256;
/// Number of names read at a time. Small, because the rest of a batch is read again after each subdirectory.
const NAMES_BATCH: usize = 64;
/// A file with at most this many chunks is copied in one step, a larger one in several.
const INLINE_CHUNKS_MAX: u32 = 64;

impl SnapshotBuild {
    /// Whether the build began at [`SNAPSHOT_IDS_LEVEL`] or later.
    fn uses_ids(&self) -> bool {
        self.more.target_directory.is_some()
    }
}

/// Begins to build the snapshot that a client has requested. A repeated command doesn't begin a second build.
pub(crate) fn begin_snapshot(
    change: &mut Change<'_>,
    source: &FilePath,
    target: &FilePath,
    request: RequestId,
) -> Result<Applied, Rejected> {
    // The leader may repeat this command late. A request that is already answered must not run again.
    if !is_request_unanswered(change.view(), request)? {
        return Err(Rejected::AlreadyAcknowledged { request });
    }
    if let Some(build) = read::running_snapshot(change.view())? {
        let is_this = build.request == request;
        return if is_this { Ok(Applied::Done {}) } else { Err(Rejected::Frozen { entry: build.source }) };
    }
    if let Some(last) = cut::current(change.view())? {
        return Err(Rejected::Frozen { entry: last.source });
    }
    let (original, root) = make_root(change, (source, target), None)?;
    let slot = NameSlot::find_free(change, &Address::from(target))?;
    check_not_delegated(change, &slot, request)?;
    let target_directory = (change.level() >= SNAPSHOT_IDS_LEVEL).then_some(slot.parent);
    let build = SnapshotBuild {
        root,
        source: original,
        source_path: source.clone(),
        target: target.clone(),
        request,
        began_at: change.date(),
        original,
        copy: root,
        after: String::new(),
        rows: 0,
        more: BuildDetails { actor: change.view().actor().cloned(), target_directory },
    };
    change.put_snapshot_build(&build);
    if change.level() >= CUT_LEVEL {
        snapshot_cut::put(change, &build, false)?;
    }
    Ok(Applied::Done {})
}

/// Copies the source itself, to a new entry or over the root of a running build. Returns the ids of the source and of its copy.
fn make_root(
    change: &mut Change<'_>,
    (source, target): (&FilePath, &FilePath),
    build: Option<&SnapshotBuild>,
) -> Result<(EntryId, EntryId), Rejected> {
    let original = match build.filter(|build| build.uses_ids()) {
        Some(build) => path_permissions::entry_by_id(change.view(), build.source)?,
        None => read::stat(change.view(), source)?,
    };
    volumes::check_has_no_volume_below(change.view(), &original)?;
    if target.is_within(source) && target != source && !original.is_file() {
        return Err(Rejected::IntoItself { source: source.clone(), target: target.clone() });
    }
    let slot = match build {
        Some(build) => find_target(change, build)?,
        None => NameSlot::find_free(change, &Address::from(target))?,
    };
    if slot.ancestors.iter().any(|above| above.id == original.id) {
        return Err(Rejected::IntoItself { source: source.clone(), target: target.clone() });
    }
    permissions::check_copy(change.view(), &original, source)?;
    permissions::check_add(change.view(), slot.directory()?, target)?;
    let now = change.date();
    let root = build.map_or_else(|| change.allocate_entry_id(&original.kind), |build| Ok(build.root))?;
    // The copy is built in the trash. With this date it never expires, and the empty path hides it in listings.
    let date = UnixMs::from_raw(u64::MAX);
    let trashed = TrashRecord { entry: root, path: String::new(), deleted_at: now, collect_at: date };
    let mut copy = empty_copy_of(change, root, now, &original);
    permissions::adopt_copy(change.view(), slot.directory()?, &mut copy);
    versions::check_arrival(change, (&slot.ancestors, &slot.name), &copy, Arrival::Brought)?;
    extended_attributes::copy_attributes(change, &original, &mut copy)?;
    change.put_in_trash(&mut copy, &trashed);
    Ok((original.id, root))
}

/// Finds the free name for the copy, wherever its directory is by now.
pub(super) fn find_target(change: &Change<'_>, build: &SnapshotBuild) -> Result<NameSlot, Rejected> {
    let (Some(base), Some((_, name))) = (build.more.target_directory, build.target.split()) else {
        return NameSlot::find_free(change, &Address::from(&build.target));
    };
    let path = FilePath::root().join(name).map_err(|_| Rejected::Damaged {})?;
    let slot = NameSlot::find(change, &Address { base, path, follow: false })?;
    if slot.entry.is_some() { Err(Rejected::AlreadyExists { path: build.target.clone() }) } else { Ok(slot) }
}

/// Continues the search for leases in the source, and makes the cut if it ends without finding one.
fn make_cut(change: &mut Change<'_>, build: SnapshotBuild, limit: u32) -> Result<Applied, Rejected> {
    // Guard snapshot_under_lease: a write after the cut would show in the copy.
    match cut_search::take_step(change, build.source, limit)? {
        Found::Lease(handle) => {
            return Ok(Applied::Built { rows: 0, more: true, still_writable: Some(handle) });
        }
        Found::NoLeaseYet => return Ok(Applied::Built { rows: 0, more: true, still_writable: None }),
        Found::NoLease => {}
    }
    // The source itself may have changed since the beginning.
    let renewed = change.try_part(|change| {
        let root = read::entry(change.view(), build.root).map_err(|_| Rejected::Damaged {})?;
        for (name, _) in extended_attributes::attributes_to_copy(change.view(), &root)? {
            change.put_or_remove_extended(root.id, &name, None);
        }
        make_root(change, (&build.source_path, &build.target), Some(&build))
    });
    match renewed {
        Ok(_) => snapshot_cut::put(change, &build, true)?,
        Err(Rejected::Damaged {}) => return Err(Rejected::Damaged {}),
        Err(rejected) => return end_build(change, build, Err(rejected)),
    }
    Ok(Applied::Built { rows: 0, more: true, still_writable: None })
}

/// Copies an entry without its children and chunks. The copy's length is set when its last chunk is copied.
fn empty_copy_of(change: &Change<'_>, id: EntryId, created_at: UnixMs, original: &Entry) -> Entry {
    let more = Attributes { length: None, ..original.more.for_copy(change.change_counter()) };
    let mut copy = Entry { id, created_at, chunk_count: 0, more, ..original.clone() };
    permissions::restrict_copy(change.view(), &mut copy);
    copy
}

/// Whether a request has no answer yet, and its client may still repeat it.
fn is_request_unanswered(view: &dyn View, request: RequestId) -> Result<bool, Rejected> {
    let session = read::session(view, request.client)?;
    let answered = read::stored_reply(view, request.client, request.sequence)?;
    Ok(request.sequence >= session.first_unacked && answered.is_none())
}

enum Progress {
    /// This many rows were copied, and more are left.
    Copied(u32),
    /// This chunk may still be written, so its lease must end first.
    WaitsForLease(ChunkHandle),
    Complete,
}

/// Copies at most `limit` names and chunks for the snapshot with this root. The last step makes the copy visible.
pub(crate) fn continue_snapshot(
    change: &mut Change<'_>,
    root: EntryId,
    limit: u32,
) -> Result<Applied, Rejected> {
    let mut build = running_build(change.view(), root)?;
    let is_cut = cut::current(change.view())?.map(|cut| cut.is_made);
    if is_cut != Some(true) && !has_source(change.view(), &build)? {
        let missing = match build.uses_ids() {
            true => Rejected::NoSuchEntry { entry: build.source },
            false => Rejected::NotFound { path: build.source_path.clone() },
        };
        return end_build(change, build, Err(missing));
    }
    if is_cut == Some(false) {
        return make_cut(change, build, limit);
    }
    let limit = limit.clamp(1, BUILD_ROWS_MAX);
    let mut taken = 0;
    while taken < limit {
        match copy_rows(change, &mut build, limit - taken, &mut |_, _| false)? {
            Progress::Copied(rows) => taken += rows,
            Progress::WaitsForLease(handle) => {
                build.rows += u64::from(taken);
                change.put_snapshot_build(&build);
                return Ok(Applied::Built { rows: taken, more: true, still_writable: Some(handle) });
            }
            Progress::Complete => {
                return match check_target(change, &build) {
                    Ok(()) => publish_copy(change, build),
                    Err(Rejected::Damaged {}) => Err(Rejected::Damaged {}),
                    Err(rejected) => end_build(change, build, Err(rejected)),
                };
            }
        }
    }
    build.rows += u64::from(taken);
    change.put_snapshot_build(&build);
    Ok(Applied::Built { rows: taken, more: true, still_writable: None })
}

/// Checks that the target name is free, and that the rights and quotas allow the copy.
fn check_target(change: &Change<'_>, build: &SnapshotBuild) -> Result<(), Rejected> {
    let slot = find_target(change, build)?;
    let entry = read::entry(change.view(), build.root).map_err(|_| Rejected::Damaged {})?;
    permissions::check_add(change.view(), slot.directory()?, &build.target)?;
    check_not_delegated(change, &slot, build.request)?;
    versions::check_arrival(change, (&slot.ancestors, &slot.name), &entry, Arrival::Brought)?;
    quota::check_move(change, &[], &slot.ancestors, &entry)
}

/// The steps are commands of the leader, so the client is that of the request.
fn check_not_delegated(change: &Change<'_>, slot: &NameSlot, request: RequestId) -> Result<(), Rejected> {
    if change.level() < PRECONDITIONS_LEVEL {
        return Ok(());
    }
    delegated_directories::check_not_delegated_to_other(change, slot.parent, request.client)
}

/// Cancels a snapshot because a lease can't be revoked, or because the masters' disks are nearly full.
pub(crate) fn abandon_snapshot(
    change: &mut Change<'_>,
    root: EntryId,
    handle: ChunkHandle,
) -> Result<Applied, Rejected> {
    let build = running_build(change.view(), root)?;
    end_build(change, build, Err(Rejected::SnapshotCancelled { handle }))
}

fn running_build(view: &dyn View, root: EntryId) -> Result<SnapshotBuild, Rejected> {
    read::running_snapshot(view)?
        .filter(|build| build.root == root)
        .ok_or(Rejected::NoSuchEntry { entry: root })
}

fn has_source(view: &dyn View, build: &SnapshotBuild) -> Result<bool, Rejected> {
    if build.uses_ids() {
        return read::has_path(view, build.source);
    }
    match read::stat(view, &build.source_path) {
        Ok(entry) => Ok(entry.id == build.source),
        Err(
            Rejected::NotFound { .. }
            | Rejected::NotADirectory { .. }
            | Rejected::TooManyLinks { .. }
            | Rejected::Elsewhere { .. }
            | Rejected::Volume { .. }
            | Rejected::Denied { .. },
        ) => Ok(false),
        Err(rejected) => Err(rejected),
    }
}

/// Makes the finished copy visible under its target name.
fn publish_copy(change: &mut Change<'_>, build: SnapshotBuild) -> Result<Applied, Rejected> {
    let slot = find_target(change, &build)?;
    let mut entry = read::entry(change.view(), build.root).map_err(|_| Rejected::Damaged {})?;
    change.detach_entry(&entry);
    versions::note_arrival(change, (&slot.ancestors, &slot.name), &mut entry, Arrival::Brought)?;
    close_if_private(change, slot.directory()?, &mut entry)?;
    change.put_in_directory(&mut entry, slot.parent, &slot.name);
    directory_sums::update_ancestors_after_add(change, &slot.ancestors, &entry)?;
    note::created(change, slot.as_name(), &entry)?;
    end_build(change, build, Ok(Applied::Entry { entry }))
}

/// Ends a build and stores the answer to the client's request. If the build has failed, its copy is collected as trash.
fn end_build(
    change: &mut Change<'_>,
    build: SnapshotBuild,
    answer: Result<Applied, Rejected>,
) -> Result<Applied, Rejected> {
    change.remove_snapshot_build();
    snapshot_cut::drop_saved_rows(change, BUILD_ROWS_MAX)?;
    if answer.is_err() {
        let mut entry = read::entry(change.view(), build.root).map_err(|_| Rejected::Damaged {})?;
        change.detach_entry(&entry);
        let now = change.now();
        let path = String::new();
        let trashed = TrashRecord { entry: build.root, path, deleted_at: build.began_at, collect_at: now };
        change.put_in_trash(&mut entry, &trashed);
    }
    // If the source or the target's directory was deleted, another entry may have its path. Without an answer, the request runs anew.
    let runs_anew = build.uses_ids() && matches!(answer, Err(Rejected::NoSuchEntry { .. }));
    // Store the answer only if the client can still ask for it.
    if !runs_anew && is_request_unanswered(change.view(), build.request).unwrap_or(false) {
        let command = Command::Snapshot { source: build.source_path, target: build.target };
        change.put_reply(build.request, command.tag(), answer);
    }
    Ok(Applied::Built { rows: 0, more: false, still_writable: None })
}

/// Copies some rows from the current position of the build. A chunk that may still be written is copied only
/// if `copy_anyway` returns true for it.
fn copy_rows(
    change: &mut Change<'_>,
    build: &mut SnapshotBuild,
    limit: u32,
    copy_anyway: &mut dyn FnMut(EntryId, ChunkHandle) -> bool,
) -> Result<Progress, Rejected> {
    let original =
        read::entry(&AtCut::new(change.view())?, build.original).map_err(|_| Rejected::Damaged {})?;
    if original.is_file() {
        copy_chunks(change, build, &original, limit, copy_anyway)
    } else {
        copy_names(change, build, &original, limit, copy_anyway)
    }
}

fn copy_names(
    change: &mut Change<'_>,
    build: &mut SnapshotBuild,
    original: &Entry,
    limit: u32,
    copy_anyway: &mut dyn FnMut(EntryId, ChunkHandle) -> bool,
) -> Result<Progress, Rejected> {
    let batch = NAMES_BATCH.min(limit as usize);
    let from = match build.after.as_str() {
        "" => format::name_key(original.id, ""),
        name => format::key_after_name(original.id, name),
    };
    let names =
        AtCut::new(change.view())?.scan(Table::Name, &from, &format::names_end_key(original.id), batch);
    let (directory, mut sums) = (build.copy, Sums::default());
    let (mut rows, mut stop) = (0, None);
    for row in &names {
        let source = AtCut::new(change.view())?;
        let old = read::entry_of_name_row(&source, original.id, row)?;
        let link_key =
            (build.uses_ids() && old.more.further_names > 0).then(|| system::linked_copy_key(old.id));
        if let Some(key) = &link_key
            && let Some(copy) = read::row(change.view(), Table::System, key)?
        {
            sums = sums.plus(links::add_name_to_copy(change, copy, directory, old.name())?);
            old.name().clone_into(&mut build.after);
            rows += 1;
            continue;
        }
        let attributes = extended_attributes::attributes_to_copy(&source, &old)?;
        let is_small = old.is_file() && old.chunk_count <= INLINE_CHUNKS_MAX;
        let chunks = if is_small { read_chunk_range(&source, &old, 0, old.chunk_count)? } else { Vec::new() };
        let length = if is_small { write_tracking::final_length(&source, &old)? } else { None };
        if let Some(handle) = first_writable_chunk(change.view(), old.id, &chunks, copy_anyway)? {
            stop = Some(if rows == 0 { Progress::WaitsForLease(handle) } else { Progress::Copied(rows) });
            break;
        }
        let id = change.allocate_entry_id(&old.kind)?;
        if let Some(key) = link_key {
            change.put_system_row(key, &id);
        }
        let mut copy = empty_copy_of(change, id, build.began_at, &old);
        extended_attributes::put_copied_attributes(change, &old, attributes, &mut copy);
        if is_small {
            share_chunks(change, build, &mut copy, &chunks)?;
            write_tracking::set_length_of_copy(change, length, &mut copy)?;
        }
        change.put_in_directory(&mut copy, directory, old.name());
        sums = sums.plus(copy.own_sums());
        old.name().clone_into(&mut build.after);
        rows += 1 + copy.chunk_count + extended_attributes::copy_cost_in_rows(&old);
        if !is_small {
            (build.original, build.copy, build.after) = (old.id, copy.id, String::new());
        }
        if !is_small || rows >= limit {
            stop = Some(Progress::Copied(rows));
            break;
        }
    }
    directory_sums::add_copied_entries_to_sums(change, directory, sums)?;
    match stop {
        Some(progress) => Ok(progress),
        None if names.len() < batch => {
            move_build_to_parent(build, original, rows, &AtCut::new(change.view())?)
        }
        None => Ok(Progress::Copied(rows)),
    }
}

fn copy_chunks(
    change: &mut Change<'_>,
    build: &mut SnapshotBuild,
    original: &Entry,
    limit: u32,
    copy_anyway: &mut dyn FnMut(EntryId, ChunkHandle) -> bool,
) -> Result<Progress, Rejected> {
    let mut copy = read::entry(change.view(), build.copy).map_err(|_| Rejected::Damaged {})?;
    let mut chunks = read_chunk_range(&AtCut::new(change.view())?, original, copy.chunk_count, limit)?;
    if let Some(handle) = first_writable_chunk(change.view(), original.id, &chunks, copy_anyway)? {
        let at = chunks.iter().position(|chunk| chunk.handle == handle).unwrap_or(0);
        if at == 0 {
            return Ok(Progress::WaitsForLease(handle));
        }
        chunks.truncate(at);
    }
    let rows = u32::try_from(chunks.len()).map_err(|_| Rejected::Damaged {})?;
    let before = copy.clone();
    share_chunks(change, build, &mut copy, &chunks)?;
    if copy.chunk_count >= original.chunk_count {
        let length = write_tracking::final_length(&AtCut::new(change.view())?, original)?;
        write_tracking::set_length_of_copy(change, length, &mut copy)?;
    }
    change.put_entry(&copy);
    directory_sums::update_sums_for_new_length(change, &before, &copy)?;
    if copy.chunk_count < original.chunk_count {
        return Ok(Progress::Copied(rows));
    }
    move_build_to_parent(build, original, rows, &AtCut::new(change.view())?)
}

/// Continues in the parent directory, after a directory or large file is completely copied.
fn move_build_to_parent(
    build: &mut SnapshotBuild,
    original: &Entry,
    rows: u32,
    view: &dyn View,
) -> Result<Progress, Rejected> {
    if build.copy == build.root {
        return Ok(Progress::Complete);
    }
    let copy = read::entry(view, build.copy).map_err(|_| Rejected::Damaged {})?;
    let (Place::In { parent, name }, Place::In { parent: above, .. }) = (&original.place, &copy.place) else {
        return Err(Rejected::Damaged {});
    };
    // The `place` of a file with hard links may be in another directory than the one being copied.
    let is_linked = original.more.further_names > 0;
    build.original = if is_linked { original_directory_of(view, build, *above)? } else { *parent };
    build.copy = *above;
    let name = if is_linked { copy.name() } else { name };
    name.clone_into(&mut build.after);
    Ok(Progress::Copied(rows + 1))
}

/// Finds the source directory that a directory of the copy was made from. The source directory and its
/// copy have the same path.
fn original_directory_of(view: &dyn View, build: &SnapshotBuild, copy: EntryId) -> Result<EntryId, Rejected> {
    let mut at = build.source;
    for copied in directory_sums::directories_down_to(view, copy)?.iter().skip(1) {
        at = read::child_id(view, at, copied.name())?.ok_or(Rejected::Damaged {})?;
    }
    Ok(at)
}

/// Looks up each chunk by its key. Most files have one, and a scan costs the database as much as many lookups.
fn read_chunk_range(view: &dyn View, file: &Entry, from: u32, count: u32) -> Result<Vec<Chunk>, Rejected> {
    let chunk_at = |index| {
        let handle = read::file_chunk(view, file.id, ChunkIndex::from_raw(index))?;
        read::chunk(view, handle).map_err(|_| Rejected::Damaged {})
    };
    (from..from.saturating_add(count).min(file.chunk_count)).map(chunk_at).collect()
}

fn first_writable_chunk(
    view: &dyn View,
    file: EntryId,
    chunks: &[Chunk],
    copy_anyway: &mut dyn FnMut(EntryId, ChunkHandle) -> bool,
) -> Result<Option<ChunkHandle>, Rejected> {
    for chunk in chunks {
        // Guard snapshot_under_lease: a mutation under an old lease would change both the original and the
        // copy (traps T14).
        if !is_read_only(view, chunk)? && !copy_anyway(file, chunk.handle) {
            return Ok(Some(chunk.handle));
        }
    }
    Ok(None)
}

/// Appends these chunks to the copy. From now on, the original and the copy share them.
fn share_chunks(
    change: &mut Change<'_>,
    build: &SnapshotBuild,
    copy: &mut Entry,
    chunks: &[Chunk],
) -> Result<(), Rejected> {
    for chunk in chunks {
        copy_on_write::share_chunk(change, chunk.handle, build.uses_ids().then_some(copy.replication))?;
        change.put_file_chunk(copy.id, ChunkIndex::from_raw(copy.chunk_count), chunk.handle);
        copy.chunk_count += 1;
    }
    Ok(())
}

/// The chunks that the next step can't copy yet, because clients may still write them; each with its file.
/// The leader revokes their leases together.
pub fn writable_chunks_ahead(
    view: &dyn View,
    build: &SnapshotBuild,
) -> Result<Vec<(EntryId, ChunkHandle)>, Rejected> {
    let mut found = Vec::new();
    let can_copy = match cut::current(view)? {
        Some(cut) => cut.is_made,
        None => has_source(view, build)?,
    };
    if !can_copy {
        return Ok(found);
    }
    let overlay = Overlay::new(view);
    let mut change = Change::new(&overlay, gfs_proto::id::LogIndex::default(), build.began_at)?;
    let mut build = build.clone();
    let mut taken = 0;
    while taken < BUILD_ROWS_MAX {
        let left = BUILD_ROWS_MAX - taken;
        let collect = &mut |file, handle| {
            found.push((file, handle));
            true
        };
        match copy_rows(&mut change, &mut build, left, collect)? {
            Progress::Copied(rows) => taken += rows,
            Progress::WaitsForLease(_) | Progress::Complete => break,
        }
    }
    Ok(found)
}
