//! Works out which file was at each path below a directory at a given time, and who could reach it.

use std::collections::BTreeMap;
use std::time::SystemTime;

use gfs_types::id::EntryId;
use gfs_types::versions::is_hidden_name;

use super::key_below;
use crate::fs::{Attributes, Changes, FileVersion};
use crate::namespace::versions::DirectoryRights;
use crate::tree::trash::TrashPaths;

/// The mode of a directory while it is filled, and for good if its original is gone.
pub(super) const PRIVATE: u32 = 0o700;
pub(super) const SEARCH_FOR_ALL: u32 = 0o111;
/// How many earlier paths the masters keep for a file.
const EARLIER_PATHS_MAX: usize = 3;

/// A file, and where it is now.
#[derive(Clone)]
pub(super) struct PastFile {
    pub(super) entry: Attributes,
    /// The key of a current file, or the one at which a file became an old version.
    pub(super) last_key: String,
    /// Of an old version: the restored directory and the directories in `last_key`. Empty if they are unknown.
    directories: Vec<DirectoryRights>,
}

/// What was at a path since some time; no file for a delete marker.
struct Occupant {
    since: SystemTime,
    file: Option<PastFile>,
}

/// A file that had a path outside of the directory at that time. That may be a former path of the directory itself.
pub(super) struct Stray {
    pub(super) id: EntryId,
    pub(super) last_key: String,
    /// `None` if the masters have forgotten it.
    pub(super) path: Option<String>,
}

/// The tree at one time. A key is a path below the restored directory, which has the empty key itself.
pub(super) struct Past {
    pub(super) time: SystemTime,
    path: String,
    pub(super) paths: TrashPaths,
    occupants: BTreeMap<String, Occupant>,
    /// The directories that exist now.
    pub(super) directories: BTreeMap<String, Attributes>,
    pub(super) strays: Vec<Stray>,
}

fn is_hidden(key: &str) -> bool {
    key.split('/').any(is_hidden_name)
}

fn depth_of(key: &str) -> usize {
    key.matches('/').count()
}

/// The keys of the directories above an entry, beginning with the empty one.
fn directories_above(key: &str) -> impl Iterator<Item = &str> {
    std::iter::once("").chain(key.match_indices('/').map(|(end, _)| &key[..end]))
}

fn is_open(directory: &DirectoryRights) -> bool {
    directory.mode & SEARCH_FOR_ALL == SEARCH_FOR_ALL
}

fn rights_of(directory: &Attributes) -> DirectoryRights {
    let (owner, group) = (directory.owner.unwrap_or(0), directory.group.unwrap_or(0));
    DirectoryRights { id: directory.id, owner, group, mode: directory.mode }
}

impl Past {
    pub(super) fn new(time: SystemTime, path: &str, paths: TrashPaths) -> Self {
        let (occupants, directories, strays) = Default::default();
        Self { time, path: path.to_owned(), paths, occupants, directories, strays }
    }

    pub(super) fn count(&self) -> usize {
        self.occupants.len() + self.directories.len() + self.strays.len()
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (&str, &PastFile)> {
        self.occupants.iter().filter_map(|(key, it)| Some((key.as_str(), it.file.as_ref()?)))
    }

    pub(super) fn has_file(&self, key: &str) -> bool {
        self.occupants.get(key).is_some_and(|it| it.file.is_some())
    }

    pub(super) fn has_file_or_marker(&self, key: &str) -> bool {
        self.occupants.contains_key(key)
    }

    pub(super) fn add_current(&mut self, key: &str, entry: Attributes) {
        if !entry.is_directory() {
            self.offer_file(&PastFile { entry, last_key: key.to_owned(), directories: Vec::new() }, None);
        } else if !is_hidden(key) {
            self.directories.insert(key.to_owned(), entry);
        }
    }

    /// The key of `version` begins at the restored directory.
    pub(super) fn add_old_version(&mut self, version: FileVersion) {
        let FileVersion { key, file, modified, old_since, mut directories, .. } = version;
        let Some(entry) = file else { return self.offer(&key, modified, old_since, None) };
        // The masters leave out the directory that has the versions.
        let top = self.directories.get("").filter(|it| it.versioning != crate::fs::Versioning::Off);
        directories.splice(..0, top.map(rights_of));
        let above = directories.len().checked_sub(depth_of(&key) + 1).unwrap_or(directories.len());
        let is_reached_by_all = directories.drain(..above).all(|it| is_open(&it));
        if let Some(first) = directories.first_mut().filter(|_| !is_reached_by_all) {
            first.mode &= PRIVATE;
        }
        self.offer_file(&PastFile { entry, last_key: key, directories }, old_since);
    }

    /// A restored file overlaps the versions that were current meanwhile, so the latest arrival counts.
    fn offer(&mut self, key: &str, since: SystemTime, until: Option<SystemTime>, file: Option<&PastFile>) {
        let is_latest = self.occupants.get(key).is_none_or(|other| other.since < since);
        if since <= self.time && until.is_none_or(|until| self.time < until) && is_latest && !is_hidden(key) {
            self.occupants.insert(key.to_owned(), Occupant { since, file: file.cloned() });
        }
    }

    fn offer_file(&mut self, file: &PastFile, until: Option<SystemTime>) {
        let entry = &file.entry;
        self.offer(&file.last_key, entry.current_since, until, Some(file));
        let stray = |path| Stray { id: entry.id, last_key: file.last_key.clone(), path };
        let mut until = entry.current_since;
        for (path, since) in entry.earlier_paths.iter().rev() {
            let asked = self.paths.as_asked(path);
            match asked.as_ref().and_then(|path| key_below(&self.path, path)) {
                Some(key) => self.offer(key, *since, Some(until), Some(file)),
                None if (*since..until).contains(&self.time) && !path.is_empty() => {
                    self.strays.push(stray(Some(path.clone())));
                }
                None => {}
            }
            until = *since;
        }
        if entry.earlier_paths.len() == EARLIER_PATHS_MAX && (entry.created..until).contains(&self.time) {
            self.strays.push(stray(None));
        }
    }

    /// The directory at this depth above the file's last key; `None` if it is unknown.
    fn directory_of(&self, file: &PastFile, depth: usize) -> Option<DirectoryRights> {
        if file.entry.is_old_version {
            return file.directories.get(depth).copied();
        }
        self.directories.get(directories_above(&file.last_key).nth(depth)?).map(rights_of)
    }

    /// Whether the file has moved from `key` into a directory that keeps somebody out. Its copy must then do so too.
    pub(super) fn has_moved_to_private(&self, key: &str, file: &PastFile) -> bool {
        let mut depths = shared_directories(key, file)..=depth_of(&file.last_key);
        depths.any(|depth| self.directory_of(file, depth).is_none_or(|it| !is_open(&it)))
    }

    /// The directories of the copy, each with its final attributes. A directory gets the rights of the one that has its path now
    /// only if all its files come from that one. Otherwise it is private.
    // Guard name_taken_for_directory: a name says nothing about who could enter the directory that had it before.
    pub(super) fn directories_of_copy(&self) -> BTreeMap<&str, DirectoryCopy> {
        let old_enough = self.directories.iter().filter(|(_, it)| it.created <= self.time);
        let mut all: BTreeMap<&str, DirectoryCopy> = BTreeMap::new();
        for (key, directory) in old_enough {
            all.insert(key, DirectoryCopy { original: Some(directory.clone()), owners: Owners::None });
            for above in directories_above(key) {
                all.entry(above).or_default();
            }
        }
        for (key, file) in self.files() {
            let shared = shared_directories(key, file);
            for (depth, directory) in directories_above(key).enumerate() {
                let copy = all.entry(directory).or_default();
                let source = self.directory_of(file, depth).filter(|_| depth < shared);
                if depth < shared {
                    copy.keep_only_if_it_is(source);
                }
                copy.owners.add(source.map_or(file.entry.owner.unwrap_or(0), |it| it.owner));
            }
        }
        all
    }
}

/// How many directories, with the restored one, are above both `key` and the file's last key.
fn shared_directories(key: &str, file: &PastFile) -> usize {
    directories_above(key)
        .zip(directories_above(&file.last_key))
        .take_while(|(one, other)| one == other)
        .count()
}

/// Who owned the directories from which the files below a copy come.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Owners {
    #[default]
    None,
    One(u32),
    Several,
}

impl Owners {
    fn add(&mut self, owner: u32) {
        *self =
            if *self == Self::None || *self == Self::One(owner) { Self::One(owner) } else { Self::Several };
    }
}

#[derive(Default)]
pub(super) struct DirectoryCopy {
    /// `None` if the copy is private.
    pub(super) original: Option<Attributes>,
    owners: Owners,
}

impl DirectoryCopy {
    fn keep_only_if_it_is(&mut self, source: Option<DirectoryRights>) {
        match (&mut self.original, source) {
            (Some(original), Some(source)) if original.id == source.id => original.mode &= source.mode,
            (original, _) => *original = None,
        }
    }

    pub(super) fn rights(&self) -> Changes {
        match (&self.original, self.owners) {
            (Some(original), _) => Changes::like(original),
            (None, Owners::One(owner @ 1..)) => Changes::new().mode(PRIVATE).owner(owner),
            (None, _) => Changes::new().mode(PRIVATE),
        }
    }
}
