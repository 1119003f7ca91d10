//! Finds the entry at a path, and follows symbolic links as POSIX does. If the view has an actor, checks that it
//! may search each directory on the way, and that a confined actor goes straight to its directory and stays there.

use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;

use crate::lookup::{confinement, file_versions, path_permissions, read, volumes};
use crate::schema::address::Address;
use crate::schema::format::{self, Entry, EntryKind, Place, TrashRecord};
use crate::schema::reply::{Denial, Rejected};
use crate::schema::table::{Table, View};
use crate::schema::volumes::VolumeRefusal;

/// Maximum number of symbolic links followed for one path, as on Linux. A path with more links counts as a loop.
pub(crate) const LINKS_MAX: u32 = 40;
/// Maximum number of names visited for one path, including link targets: a long walk holds up all later commands.
const NAMES_MAX: u32 = 4096;

/// Why a path can't be followed to its end.
enum WalkError {
    /// An entry is missing. Holds the number of path components up to that entry.
    NotFound(usize),
    /// An entry in the middle of the path is not a directory. Holds the number of path components up to that entry.
    NotADirectory(usize),
    Links,
    Denied(Denial),
    /// The path goes on in another group. Holds the path from the root, with the names that are not resolved yet.
    Elsewhere(String),
    /// The state can't be read.
    Damaged,
}

const OUTSIDE: WalkError = WalkError::Denied(Denial::Outside {});

impl WalkError {
    /// Adds the names that were left when the walk reached another group.
    fn with_rest<'n>(mut self, rest: impl Iterator<Item = &'n str>) -> Self {
        if let Self::Elsewhere(path) = &mut self {
            path.extend(rest.filter(|name| !matches!(*name, "" | ".")).flat_map(|name| ["/", name]));
        }
        self
    }

    /// `path` is the part of the address `asked` that was followed.
    fn to_refusal(&self, asked: &Address, path: &FilePath) -> Rejected {
        match self {
            Self::Elsewhere(rest) if rest.split('/').any(|name| name == "..") => {
                VolumeRefusal::LinkLeadsBack { path: asked.path.clone() }.into()
            }
            Self::Elsewhere(rest) => match FilePath::parse(rest) {
                Ok(rest) => Rejected::Elsewhere { asked: asked.clone(), path: Some(rest) },
                Err(_) => Rejected::TooManyLinks { path: asked.path.clone() },
            },
            Self::NotFound(count) => Rejected::NotFound { path: path_prefix(path, *count) },
            Self::NotADirectory(count) => Rejected::NotADirectory { path: path_prefix(path, *count) },
            Self::Links => Rejected::TooManyLinks { path: path.clone() },
            Self::Denied(denial) => denial.refuse(path),
            Self::Damaged => Rejected::Damaged {},
        }
    }
}

impl From<Rejected> for WalkError {
    fn from(_: Rejected) -> Self {
        Self::Damaged
    }
}

fn path_prefix(path: &FilePath, count: usize) -> FilePath {
    let mut first = path.clone();
    for _ in count..path.names().count() {
        first = first.split().map_or_else(FilePath::root, |(parent, _)| parent);
    }
    first
}

/// The end of a walk at a stand-in.
fn leave_at(view: &dyn View, stand_in: &Entry) -> WalkError {
    match volumes::path_at_border(view, stand_in) {
        Ok(path) => WalkError::Elsewhere(path.as_str().trim_end_matches('/').to_owned()),
        Err(_) => WalkError::Damaged,
    }
}

struct PathWalk<'a> {
    view: &'a dyn View,
    /// The directories that were entered so far, each inside the one before it. The last entry may be of another kind.
    ancestors: Vec<Entry>,
    links: u32,
    names: u32,
}

impl<'a> PathWalk<'a> {
    fn starting_at(view: &'a dyn View, start: EntryId) -> Result<Self, Rejected> {
        // A confined actor passes the root, but can't reach it by its id.
        let find = if start == EntryId::ROOT { read::entry } else { path_permissions::entry_by_id };
        let first = match find(view, start) {
            Err(Rejected::NoSuchEntry { .. }) if start == EntryId::ROOT => Err(Rejected::NotBootstrapped {}),
            found => found,
        };
        let mut first = first?;
        // The record of a removed hard link has no content of its own.
        if let Some(file) = first.more.link_to {
            first = path_permissions::entry_by_id(view, file)?;
        }
        Ok(Self { view, ancestors: vec![first], links: 0, names: 0 })
    }

    /// While a confined actor is above its directory: the only name that it may follow.
    fn name_toward_top(&self) -> Option<&'a str> {
        let to = confinement::of(self.view)?;
        self.ancestors.first().filter(|first| first.id == EntryId::ROOT)?;
        to.names().nth(self.ancestors.len() - 1)
    }

    /// Refuses to end above the directory of a confined actor.
    fn check_is_inside(&self) -> Result<(), WalkError> {
        self.name_toward_top().map_or(Ok(()), |_| Err(OUTSIDE))
    }

    /// Takes a confined actor one step toward its directory, whatever the modes are.
    // Guard path_escapes: only directories count, and the last one must be the actor's own.
    fn step_toward_top(&mut self, name: &str) -> Result<(), WalkError> {
        let here = self.ancestors.last().ok_or(WalkError::Damaged)?;
        let Some(id) = read::child_id(self.view, here.id, name)? else {
            return Err(if here.is_stand_in() {
                leave_at(self.view, here).with_rest([name].into_iter())
            } else {
                OUTSIDE
            });
        };
        let entry = read::entry(self.view, id)?;
        let is_last = confinement::of(self.view).is_some_and(|to| to.names().count() == self.ancestors.len());
        if !entry.is_directory() || is_last != confinement::is_top(self.view, id) {
            return Err(OUTSIDE);
        }
        self.ancestors.push(entry);
        Ok(())
    }

    /// Follows these names. After an error, `ancestors` ends at the last directory that was reached.
    fn follow_names<'n>(
        &mut self,
        names: impl Iterator<Item = &'n str>,
        follow_last: bool,
    ) -> Result<(), WalkError> {
        let mut names = names.enumerate().peekable();
        while let Some((at, name)) = names.next() {
            self.names += 1;
            if self.names > NAMES_MAX {
                return Err(WalkError::Links);
            }
            if let Some(only) = self.name_toward_top() {
                match name {
                    "" | "." => {}
                    _ if name == only => self
                        .step_toward_top(name)
                        .map_err(|error| error.with_rest(names.by_ref().map(|(_, name)| name)))?,
                    _ => return Err(OUTSIDE),
                }
                continue;
            }
            let here = self.ancestors.last().ok_or(WalkError::Damaged)?;
            if !here.is_directory() {
                return Err(WalkError::NotADirectory(at));
            }
            // The group of the real directory checks the rights.
            if !name.is_empty() && !here.is_stand_in() {
                path_permissions::check_name(self.view, here, name).map_err(WalkError::Denied)?;
            }
            match name {
                // Only the targets of symbolic links contain such names.
                "" | "." => continue,
                ".." => {
                    self.go_to_parent()?;
                    continue;
                }
                _ => {}
            }
            let directory = here.id;
            let Some(id) = read::child_id(self.view, directory, name)? else {
                // Guard stub_takes_names: only the group of the real directory knows its names.
                if here.is_stand_in() {
                    let rest = std::iter::once(name).chain(names.map(|(_, name)| name));
                    return Err(leave_at(self.view, here).with_rest(rest));
                }
                return Err(WalkError::NotFound(at + 1));
            };
            let entry = read::entry(self.view, id)?.with_name_if_hard_linked(directory, name);
            if let EntryKind::Symlink { target } = &entry.kind
                && (follow_last || names.peek().is_some())
            {
                path_permissions::check_link(self.view, here, &entry).map_err(WalkError::Denied)?;
                self.follow_link(target).map_err(|error| match error {
                    WalkError::NotFound(_) | WalkError::NotADirectory(_) => WalkError::NotFound(at + 1),
                    WalkError::Elsewhere(_) => error.with_rest(names.by_ref().map(|(_, name)| name)),
                    WalkError::Links | WalkError::Denied(_) | WalkError::Damaged => error,
                })?;
            } else {
                self.ancestors.push(entry);
            }
        }
        Ok(())
    }

    fn follow_link(&mut self, target: &str) -> Result<(), WalkError> {
        self.links += 1;
        if self.links > LINKS_MAX {
            return Err(WalkError::Links);
        }
        let before = self.ancestors.clone();
        if target.starts_with('/') {
            self.ancestors = vec![read::entry(self.view, EntryId::ROOT)?];
        }
        let followed = self.follow_names(target.split('/'), true);
        if followed.is_err() {
            self.ancestors = before;
        }
        followed
    }

    /// Goes to the parent directory. The root is its own parent.
    fn go_to_parent(&mut self) -> Result<(), WalkError> {
        if self.ancestors.last().is_some_and(|here| confinement::is_top(self.view, here.id)) {
            return Err(OUTSIDE);
        }
        if self.ancestors.len() > 1 {
            self.ancestors.pop();
            return Ok(());
        }
        let here = self.ancestors.last().ok_or(WalkError::Damaged)?;
        match here.place {
            Place::Root {} => {}
            Place::In { parent, .. } => self.ancestors = vec![read::entry(self.view, parent)?],
            Place::Trash { .. } | Place::Edition { .. } => return Err(WalkError::NotFound(0)),
        }
        Ok(())
    }
}

/// The entries on the way to an address, from the base or the root down to the entry itself, which may be a stand-in. If
/// a file has several names, the returned entry has the name in this path.
fn resolve(view: &dyn View, at: &Address) -> Result<Vec<Entry>, Rejected> {
    let mut walk = PathWalk::starting_at(view, at.start_directory())?;
    walk.follow_names(at.path.names(), at.follow)
        .and_then(|()| walk.check_is_inside())
        .map_err(|error| error.to_refusal(at, &at.path))?;
    Ok(walk.ancestors)
}

/// Like [`resolve`], for the directory of an address, whose path consists of `directory` and `name`. The last entry is a
/// stand-in only if the name is that of this volume's top directory.
pub(crate) fn resolve_directory(
    view: &dyn View,
    at: &Address,
    directory: &FilePath,
    name: &str,
) -> Result<Vec<Entry>, Rejected> {
    let refuse = |error: WalkError| error.with_rest(std::iter::once(name)).to_refusal(at, directory);
    let mut walk = PathWalk::starting_at(view, at.start_directory())?;
    // A confined actor is told the path that it has asked for, not a part of it.
    let refuse_whole = |error| {
        if matches!(error, WalkError::Denied(Denial::Outside {})) {
            Denial::Outside {}.refuse(at)
        } else {
            refuse(error)
        }
    };
    walk.follow_names(directory.names(), true).and_then(|()| walk.check_is_inside()).map_err(refuse_whole)?;
    if let Some(stand_in) = walk.ancestors.last().filter(|last| last.is_stand_in()) {
        let named = read::child_id(view, stand_in.id, name)?.map(|id| read::entry(view, id)).transpose()?;
        if named.is_none_or(|named| named.is_stand_in()) {
            return Err(refuse(leave_at(view, stand_in)));
        }
    }
    Ok(walk.ancestors)
}

/// Like [`resolve`], but follows all links, and stops without an error where an entry is missing. Also
/// returns how many names of the path were found.
pub(crate) fn resolve_existing_prefix(
    view: &dyn View,
    at: &Address,
) -> Result<(Vec<Entry>, usize), Rejected> {
    let mut walk = PathWalk::starting_at(view, at.start_directory())?;
    let reached = match walk.follow_names(at.path.names(), true) {
        Ok(()) => at.path.names().count(),
        Err(WalkError::NotFound(count)) => count.saturating_sub(1),
        Err(error) => return Err(error.to_refusal(at, &at.path)),
    };
    walk.check_is_inside().map_err(|error| error.to_refusal(at, &at.path))?;
    volumes::check_is_here(view, walk.ancestors.last().ok_or(Rejected::Damaged {})?, at)?;
    Ok((walk.ancestors, reached))
}

/// The directories from the root on that exist on the way to an address, and how many names of its path they stand for. Below a
/// directory with versions no link is followed: keys are names, whatever has taken their place.
pub(crate) fn resolve_existing_directories(
    view: &dyn View,
    at: &Address,
    follows_last: bool,
) -> Result<(Vec<Entry>, usize), Rejected> {
    let mut walk = PathWalk::starting_at(view, at.start_directory())?;
    if !walk.ancestors.iter().all(Entry::is_directory) {
        return Err(Rejected::NotADirectory { path: at.path.clone() });
    }
    // The old versions of a deleted directory can be listed by its id.
    let find = if at.path.is_root() && walk.ancestors.iter().any(Entry::has_versions) {
        directories_down_to
    } else {
        directories_from_root
    };
    walk.ancestors = find(view, at.start_directory())?;
    let (mut names, mut reached) = (at.path.names().peekable(), 0);
    while let Some(name) = names.next() {
        let is_last = names.peek().is_none();
        let follows = (follows_last || !is_last) && !walk.ancestors.iter().any(Entry::has_versions);
        match walk.follow_names(std::iter::once(name), follows) {
            Ok(()) if walk.ancestors.last().is_some_and(Entry::is_directory) => reached += 1,
            Ok(()) if follows => return Err(WalkError::NotADirectory(reached + 1).to_refusal(at, &at.path)),
            Ok(()) => {
                walk.ancestors.pop();
                break;
            }
            Err(WalkError::NotFound(_)) => break,
            Err(error) => return Err(error.with_rest(names).to_refusal(at, &at.path)),
        }
    }
    walk.check_is_inside().map_err(|error| error.to_refusal(at, &at.path))?;
    volumes::check_is_here(view, walk.ancestors.last().ok_or(Rejected::Damaged {})?, at)?;
    Ok((walk.ancestors, reached))
}

pub fn look_up(view: &dyn View, at: &Address) -> Result<Entry, Rejected> {
    let entry = look_up_even_stand_in(view, at)?;
    volumes::check_is_here(view, &entry, at)?;
    Ok(entry)
}

pub(crate) fn look_up_even_stand_in(view: &dyn View, at: &Address) -> Result<Entry, Rejected> {
    resolve(view, at)?.pop().ok_or(Rejected::Damaged {})
}

/// The path from the root that an address means, without symbolic links. Names that lead to nothing stay as they are.
/// A deleted entry has the path from which it was deleted. `None` if the address starts at an id without a path.
pub fn real_path(view: &dyn View, at: &Address) -> Option<String> {
    let mut walk = PathWalk::starting_at(view, at.start_directory()).ok()?;
    let mut reached = 0;
    let count = at.path.names().count();
    for name in at.path.names() {
        if walk.follow_names(std::iter::once(name), at.follow || reached + 1 < count).is_err() {
            break;
        }
        reached += 1;
    }
    let (first, below) = walk.ancestors.split_first()?;
    let names = below.iter().map(Entry::name).chain(at.path.names().skip(reached));
    let mut path = present_or_former_path(view, first)?.trim_end_matches('/').to_owned();
    path.extend(names.flat_map(|name| ["/", name]));
    Some(if path.is_empty() { "/".to_owned() } else { path })
}

/// The other paths that a path means through symbolic links: for the name at its end, and for what that leads to. A path
/// that leads to another group is resolved up to the border.
pub fn other_meanings(view: &dyn View, path: &FilePath) -> Vec<String> {
    let meaning = |follow| {
        let at = Address { follow, ..Address::from(path) };
        match look_up(view, &at) {
            Err(Rejected::Elsewhere { path, .. }) => path.map(|path| path.to_string()),
            Ok(_) | Err(_) => real_path(view, &at),
        }
    };
    let mut others: Vec<_> =
        [false, true].into_iter().filter_map(meaning).filter(|other| other != path.as_str()).collect();
    others.dedup();
    others
}

fn present_or_former_path(view: &dyn View, entry: &Entry) -> Option<String> {
    if let Some(path) = read::path_of(view, entry.id).ok()?.or(file_versions::former_path(view, entry).ok()?)
    {
        return Some(path);
    }
    let entries = directories_down_to(view, entry.id).ok()?;
    let (top, below) = entries.split_first()?;
    let Place::Trash { collect_at } = top.place else { return None };
    let trashed: TrashRecord =
        read::row(view, Table::Trash, &format::trash_key(collect_at, top.id)).ok()??;
    let mut path = Some(trashed.path).filter(|path| !path.is_empty())?;
    path.extend(below.iter().flat_map(|entry| ["/", entry.name()]));
    Some(path)
}

/// The directories from the root down to `directory`.
///
/// # Errors
/// [`Rejected::NoSuchEntry`] if the directory does not exist, or is in the trash.
pub(crate) fn directories_from_root(view: &dyn View, directory: EntryId) -> Result<Vec<Entry>, Rejected> {
    let ancestors = directories_down_to(view, directory)?;
    if ancestors.first().is_some_and(|first| first.id == EntryId::ROOT) {
        return Ok(ancestors);
    }
    Err(Rejected::NoSuchEntry { entry: directory })
}

/// The directories from the root, or from the trash, down to `directory`.
pub fn directories_down_to(view: &dyn View, directory: EntryId) -> Result<Vec<Entry>, Rejected> {
    let mut ancestors = vec![read::entry(view, directory)?];
    for _ in 0..read::CLIMB_MAX {
        let Some(parent) = ancestors.last().and_then(Entry::parent) else { break };
        ancestors.push(read::entry(view, parent).map_err(|_| Rejected::Damaged {})?);
    }
    ancestors.reverse();
    Ok(ancestors)
}
