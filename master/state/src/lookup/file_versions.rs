//! Finds the versions of a path, and decides who may see an old one (`schema/file_versions.rs` explains the words).

use gfs_proto::id::{ChunkIndex, EntryId};
use gfs_proto::time::UnixMs;
use gfs_proto::versions::{VersionId, VersionRule, is_hidden_name};

use crate::lookup::{confinement, path_permissions, path_walk, read};
use crate::schema::actor::{READ, SEARCH};
use crate::schema::address::Address;
use crate::schema::attributes::FormerDirectory;
use crate::schema::codec::decode;
use crate::schema::file_versions::{
    self, Edition, EditionKey, OriginsStart, VersionLimit, VersionOrigin, refusal,
};
use crate::schema::format::{self, Chunk, Entry, system};
use crate::schema::reply::Rejected;
use crate::schema::table::{Row, Table, View};

/// A name that has versions: it lies below a top, and is not hidden.
pub struct VersionedName<'a> {
    /// The directories from the root to the top.
    pub(crate) down_to_top: &'a [Entry],
    pub top: &'a Entry,
    /// The directories between the top and the name that exist.
    pub(crate) below_top: &'a [Entry],
    pub key: String,
}

impl<'a> VersionedName<'a> {
    /// `rest` is the path below the last one of `ancestors`.
    pub(crate) fn of(ancestors: &'a [Entry], rest: &str) -> Option<Self> {
        let (down_to_top, below_top) =
            ancestors.split_at(ancestors.iter().position(Entry::has_versions)? + 1);
        let mut key: String = below_top.iter().flat_map(|directory| [directory.name(), "/"]).collect();
        key.push_str(rest);
        let is_hidden = key.split('/').any(is_hidden_name);
        (!is_hidden).then_some(Self { down_to_top, top: down_to_top.last()?, below_top, key })
    }
}

/// Where the address of a version leads.
pub struct VersionPath {
    /// The directories from the root on, as far as they exist.
    pub ancestors: Vec<Entry>,
    /// The names after them, with slashes between them.
    pub rest: String,
    /// The entry that has the name now.
    pub entry: Option<Entry>,
}

/// One version of a path.
#[expect(clippy::large_enum_variant, reason = "it is returned and taken apart at once")]
pub enum Version {
    Current(Entry),
    Old(EditionKey, Edition),
}

impl VersionPath {
    pub fn find(view: &dyn View, at: &Address) -> Result<Self, Rejected> {
        let is_directory = || Rejected::IsADirectory { path: at.path.clone() };
        let (mut ancestors, mut reached) = path_walk::resolve_existing_directories(view, at, false)?;
        let count = at.path.names().count();
        if reached == count {
            reached = count.checked_sub(1).ok_or_else(is_directory)?;
            ancestors.pop();
            confinement::check_has_top(view, &ancestors, at)?;
        }
        let rest = at.path.names().skip(reached).collect::<Vec<_>>().join("/");
        let directory = ancestors.last().ok_or_else(is_directory)?.id;
        let entry = read::child_id(view, directory, &rest)?.map(|id| read::entry(view, id)).transpose()?;
        Ok(Self { ancestors, rest, entry })
    }

    pub fn name(&self) -> Option<VersionedName<'_>> {
        VersionedName::of(&self.ancestors, &self.rest)
    }
    pub(crate) fn require_name(&self, at: &Address) -> Result<VersionedName<'_>, Rejected> {
        self.name().ok_or_else(|| refusal(VersionRule::NoVersions, at))
    }
    pub fn current(&self) -> Option<&Entry> {
        self.entry.as_ref().filter(|entry| entry.is_file())
    }

    /// The id that clients see for the current file. If its directory was moved here, the key may have a `null` file
    /// version.
    pub fn id_of_current(&self, view: &dyn View, file: &Entry) -> VersionId {
        let has_null = |name: VersionedName<'_>| {
            view.get(Table::Entry, &file_versions::null_key(name.top.id, &name.key)).is_some()
        };
        let has_id = file.more.has_version_id || self.name().is_some_and(has_null);
        if has_id { VersionId::File(file.id) } else { VersionId::Null }
    }

    /// The version with this id, or the latest one, if the caller may see it.
    pub fn version(&self, view: &dyn View, id: Option<VersionId>, at: &Address) -> Result<Version, Rejected> {
        let is_meant = |file: &&Entry| {
            id.is_none_or(|id| id == VersionId::File(file.id) || id == self.id_of_current(view, file))
        };
        if let Some(file) = self.current().filter(is_meant) {
            return Ok(Version::Current(file.clone()));
        }
        let missing = || match id {
            Some(_) => refusal(VersionRule::NoSuchVersion, at),
            None => Rejected::NotFound { path: at.path.clone() },
        };
        let name = self.name().ok_or_else(missing)?;
        let found = match id {
            Some(id) => by_id(view, name.top.id, &name.key, id)?,
            None => {
                newest(view, &name, 1)?.pop().filter(|(_, file_version)| file_version.old_since.is_none())
            }
        };
        match found {
            Some((place, file_version)) if may_see(view, name.top, &file_version, None)? => {
                Ok(Version::Old(place, file_version))
            }
            Some(_) | None => Err(missing()),
        }
    }
}

pub fn decode_file_version((key, value): &Row) -> Result<(EditionKey, Edition), Rejected> {
    EditionKey::parse(key).zip(decode(value).ok()).ok_or(Rejected::Damaged {})
}

/// The newest file versions of a key.
pub(crate) fn newest(
    view: &dyn View,
    name: &VersionedName<'_>,
    limit: usize,
) -> Result<Vec<(EditionKey, Edition)>, Rejected> {
    let (top, key) = (name.top.id, &name.key);
    let rows = view.scan(
        Table::Entry,
        &file_versions::key_prefix(top, key),
        &file_versions::end_of_key(top, key),
        limit,
    );
    rows.iter().map(decode_file_version).collect()
}

pub(crate) fn by_id(
    view: &dyn View,
    top: EntryId,
    key: &str,
    id: VersionId,
) -> Result<Option<(EditionKey, Edition)>, Rejected> {
    let order = match id {
        VersionId::Null => read::row(view, Table::Entry, &file_versions::null_key(top, key))?,
        VersionId::File(_) | VersionId::Marker(_) => {
            place_of(view, top, id)?.filter(|place| place.key == key).map(|place| place.order)
        }
    };
    let Some(order) = order else { return Ok(None) };
    let place = EditionKey { top, key: key.to_owned(), order };
    let file_version = read::row(view, Table::Entry, &place.row_key())?.ok_or(Rejected::Damaged {})?;
    Ok(Some((place, file_version)))
}

/// Where the file version with this [unique id](Edition::unique_id) is, if the top has it.
pub(crate) fn place_of(view: &dyn View, top: EntryId, id: VersionId) -> Result<Option<EditionKey>, Rejected> {
    Ok(match id {
        VersionId::Null => None,
        VersionId::File(file) => {
            let file: Option<Entry> = read::row(view, Table::Entry, &format::entry_key(file))?;
            file.and_then(|file| file.file_version_key().filter(|place| place.top == top).cloned())
        }
        VersionId::Marker(id) => {
            let order = file_versions::order_of_marker(id);
            read::row(view, Table::Entry, &file_versions::marker_key(top, order))?.map(|key| EditionKey {
                top,
                key,
                order,
            })
        }
    })
}

/// When a newer version came; `None` for the latest one. A marker does not notice a directory that is moved over it.
pub fn old_since(
    view: &dyn View,
    at: &EditionKey,
    file_version: &Edition,
) -> Result<Option<UnixMs>, Rejected> {
    if file_version.old_since.is_some() {
        return Ok(file_version.old_since);
    }
    let mut id = at.top;
    for name in at.key.split('/') {
        let Some(child) = read::child_id(view, id, name)? else { return Ok(None) };
        id = child;
    }
    let current = read::entry(view, id)?;
    Ok(current.is_file().then_some(current.created_at.max(file_version.made_at)))
}

/// The present spelling of one of a file's earlier paths; `None` if its directory with versions is deleted.
pub fn resolve_earlier_path(view: &dyn View, stored: &str) -> Option<String> {
    let (top, key) = stored.split_once('/')?;
    if top.is_empty() {
        return Some(stored.to_owned());
    }
    let top =
        Some(EntryId::from_raw(top.parse().ok()?)).filter(|top| read::has_path(view, *top) == Ok(true))?;
    let directories = path_walk::directories_down_to(view, top).ok()?;
    let names = directories.iter().skip(1).map(Entry::name).chain([key]);
    Some(names.flat_map(|name| ["/", name]).collect())
}

/// The directories between the top and an old version, with the rights that they have now, or had last.
pub fn former_directories(view: &dyn View, file_version: &Edition) -> Result<Vec<FormerDirectory>, Rejected> {
    file_version.directories.iter().map(|former| present_or_former(view, former)).collect()
}

/// `None` before cluster version 16.
pub(crate) fn origins_start(view: &dyn View) -> Result<Option<OriginsStart>, Rejected> {
    read::row(view, Table::System, &system::ORIGINS_START)
}

pub(crate) fn origin(view: &dyn View, directory: EntryId) -> Result<VersionOrigin, Rejected> {
    Ok(read::row(view, Table::System, &system::version_origin_key(directory))?.unwrap_or_default())
}

/// An entry with the mode that counts for it. That of an old version is limited by later changes of the current file.
// Guard chmod_misses_versions: closing a file closes its history.
pub fn with_limited_mode(view: &dyn View, mut entry: Entry) -> Result<Entry, Rejected> {
    let Some(at) = entry.file_version_key() else { return Ok(entry) };
    let limit: Option<VersionLimit> =
        read::row(view, Table::Entry, &file_versions::limit_key(at.top, &at.key))?;
    if let Some(limit) = limit.filter(|limit| at.order < limit.order && entry.mode() & limit.closed_bits != 0)
    {
        entry.more.mode = Some(entry.mode() & !limit.closed_bits);
    }
    Ok(entry)
}

/// A former directory of a file version or a deleted entry as it is now, or as it was last.
pub(crate) fn present_or_former(
    view: &dyn View,
    former: &FormerDirectory,
) -> Result<FormerDirectory, Rejected> {
    let present: Option<Entry> = read::row(view, Table::Entry, &format::entry_key(former.id))?;
    match present {
        Some(directory) => Ok(FormerDirectory::of(&directory)),
        None => Ok(origin(view, former.id)?.last.unwrap_or_else(|| former.clone())),
    }
}

/// Whether the caller, who has reached the top, may know of a file version. For a list, it must also be allowed to read
/// the directories from the depth `listed_from` on; the top has the depth 0.
// Guard version_escapes: an old version stays as private as its directory.
pub(crate) fn may_see(
    view: &dyn View,
    top: &Entry,
    file_version: &Edition,
    listed_from: Option<usize>,
) -> Result<bool, Rejected> {
    let Some(actor) = view.actor() else { return Ok(true) };
    let is_listed = |depth| listed_from.is_some_and(|first| depth >= first);
    let mut above = 0;
    if path_permissions::is_outside(view, top.id)? {
        let Some(count) = confinement::count_above_top(view, &file_version.directories)? else {
            return Ok(false);
        };
        above = count;
    } else if !actor.may(top, if is_listed(0) { READ | SEARCH } else { SEARCH }) {
        return Ok(false);
    }
    for (former, depth) in file_version.directories.iter().zip(1..).skip(above) {
        let directory = present_or_former(view, former)?;
        if !actor.could_search(&directory) || (is_listed(depth) && !actor.could_list(&directory)) {
            return Ok(false);
        }
    }
    // The directory may have been moved into a private one.
    match file_version.directories.last() {
        Some(parent) if read::has_path(view, parent.id)? => {
            match path_permissions::entry_by_id(view, parent.id) {
                Err(Rejected::Denied { .. }) => Ok(false),
                reached => reached.map(|_| true),
            }
        }
        Some(_) | None => Ok(true),
    }
}

/// Whether the caller has the rights of the owner of a directory with versions. A confined actor has none above its own.
pub(crate) fn acts_as_owner(view: &dyn View, top: &Entry) -> Result<bool, Rejected> {
    Ok(view.actor().is_none_or(|actor| actor.owns(top)) && !path_permissions::is_outside(view, top.id)?)
}

/// Whether the directories of a file version show it to everybody. Only those from the depth `from` on count, and none
/// of `above`: the caller vouches for the others. `listed_from` is as for [`may_see`].
pub(crate) fn is_in_public_directories(
    view: &dyn View,
    (top, file_version): (&Entry, &Edition),
    (above, from): (&[Entry], usize),
    listed_from: Option<usize>,
) -> Result<bool, Rejected> {
    for (depth, former) in
        [&FormerDirectory::of(top)].into_iter().chain(&file_version.directories).enumerate().skip(from)
    {
        let wanted = if listed_from.is_some_and(|first| depth >= first) { READ | SEARCH } else { SEARCH };
        if present_or_former(view, former)?.mode & wanted != wanted {
            return Ok(false);
        }
    }
    // The directory may have been moved into a private one.
    match file_version.directories.last() {
        Some(parent) if read::has_path(view, parent.id)? => {
            let is_open =
                |one: &Entry| one.mode() & SEARCH != 0 || above.iter().any(|other| other.id == one.id);
            Ok(path_walk::directories_down_to(view, parent.id)?.iter().all(is_open))
        }
        Some(_) | None => Ok(true),
    }
}

/// Whether others may not read the file of a file version, or could not read the one that its marker has deleted.
pub(crate) fn is_private(view: &dyn View, file_version: &Edition) -> Result<bool, Rejected> {
    file_version.file.map_or(Ok(file_version.is_private), |id| {
        Ok(!with_limited_mode(view, read::entry(view, id)?)?.is_readable_by_others())
    })
}

/// The immutable file that has this chunk, if the chunk names it.
pub(crate) fn immutable_file_of(view: &dyn View, chunk: &Chunk) -> Result<Option<Entry>, Rejected> {
    let file: Option<Entry> = read::row(view, Table::Entry, &format::entry_key(chunk.file))?;
    let Some(file) = file.filter(|file| file.more.is_immutable) else { return Ok(None) };
    // The file may have left the chunk to a snapshot before it became immutable.
    for index in (0..file.chunk_count).map(ChunkIndex::from_raw) {
        if read::file_chunk(view, file.id, index)? == chunk.handle {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

/// Whether a directory has neither names nor file versions.
pub fn is_empty(view: &dyn View, directory: &Entry) -> bool {
    let has_file_versions = || !first_rows(view, directory.id, 1).is_empty();
    read::is_empty(view, directory.id) && !(directory.has_versions() && has_file_versions())
}

pub fn first_rows(view: &dyn View, top: EntryId, limit: usize) -> Vec<Row> {
    view.scan(
        Table::Entry,
        &file_versions::key_prefix(top, ""),
        &file_versions::end_of_prefix(top, ""),
        limit,
    )
}

/// Whether the entry is an old version in a directory that is not deleted.
pub(crate) fn is_kept(view: &dyn View, entry: &Entry) -> Result<bool, Rejected> {
    entry.file_version_key().map_or(Ok(false), |at| read::has_path(view, at.top))
}

/// The path that an old version had, if its top is not deleted.
pub fn former_path(view: &dyn View, entry: &Entry) -> Result<Option<String>, Rejected> {
    let Some(at) = entry.file_version_key() else { return Ok(None) };
    Ok(read::path_of(view, at.top)?.map(|top| format!("{top}/{}", at.key)))
}
