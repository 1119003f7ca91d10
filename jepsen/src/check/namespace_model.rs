//! A model of the namespace: how each operation changes the tree, and what it answers. The model is
//! independent of the masters' code.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::history::outcome::Refusal;

/// Operations on the namespace. Paths begin with a slash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Call {
    Mkdir {
        path: String,
    },
    Create {
        path: String,
    },
    Delete {
        path: String,
        recursive: bool,
    },
    Rename {
        source: String,
        target: String,
        replace: bool,
    },
    Snapshot {
        source: String,
        target: String,
    },
    /// Restores the entry with this id from the trash.
    Undelete {
        id: u64,
        /// The path at which the caller last saw the entry.
        source: String,
        target: String,
        /// Whether the entry may have expired by the clock of some master. If so, a refusal to restore it is
        /// always allowed.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        expires: bool,
    },
    Stat {
        path: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stale: Option<Stale>,
    },
    List {
        path: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stale: Option<Stale>,
    },
}

/// The limits of a lookup that allows old answers (promise P8).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stale {
    /// Largest allowed age of the state that the answer comes from.
    pub(crate) bound_ms: u64,
    /// Lowest allowed log index of the state that the answer comes from.
    pub(crate) floor: u64,
    /// The number of the shadow that was asked; `None` for a master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) shadow: Option<u32>,
}

impl Call {
    pub(crate) fn changes(&self) -> bool {
        !matches!(self, Self::Stat { .. } | Self::List { .. })
    }

    /// The limits, if this is a lookup that allows old answers.
    pub(crate) fn stale(&self) -> Option<Stale> {
        match self {
            Self::Stat { stale, .. } | Self::List { stale, .. } => *stale,
            Self::Mkdir { .. }
            | Self::Create { .. }
            | Self::Delete { .. }
            | Self::Rename { .. }
            | Self::Snapshot { .. }
            | Self::Undelete { .. } => None,
        }
    }

    /// The paths of the call.
    pub(crate) fn paths(&self) -> (&str, Option<&str>) {
        match self {
            Self::Mkdir { path }
            | Self::Create { path }
            | Self::Delete { path, .. }
            | Self::Stat { path, .. }
            | Self::List { path, .. } => (path, None),
            Self::Rename { source, target, .. }
            | Self::Snapshot { source, target }
            | Self::Undelete { source, target, .. } => (source, Some(target)),
        }
    }
}

/// An answer, and the log index at which it was decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) rev: u64,
    /// The created or found entry, or the entries of a listed directory by name.
    pub(crate) entries: Vec<Entry>,
}

/// A file or directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) id: u64,
    pub(crate) directory: bool,
}

/// Marks an entry whose id no client has seen. The first answer with this entry sets the id.
const UNSEEN_ID: u64 = 0;

/// Paths, each with its id and whether it is a directory.
type Paths = BTreeMap<String, (u64, bool)>;

/// All paths, and the trash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Tree(Paths, Trash);

/// Deleted entries by id. Each value has the paths of the entry and of everything below it, relative to the
/// entry. Entries whose id is unknown are dropped, because they can't be undeleted. Copies of the tree share
/// this map, because it grows and rarely changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Trash(Arc<BTreeMap<u64, Paths>>);

impl Hash for Trash {
    /// Hashing the ids is enough, because states are also compared in full.
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.len().hash(state);
        self.0.keys().for_each(|id| id.hash(state));
    }
}

/// The operation or its answer contradicts the state.
#[derive(Debug)]
pub(crate) struct Refused;

impl From<Refusal> for Refused {
    fn from(_: Refusal) -> Self {
        Self
    }
}

/// Whether a path lies below another one.
pub(super) fn is_below(path: &str, above: &str) -> bool {
    match path.strip_prefix(above) {
        Some(rest) => !rest.is_empty() && (above == "/" || rest.starts_with('/')),
        None => false,
    }
}

impl Tree {
    /// The id of an entry and whether it is a directory, or why the path leads nowhere.
    fn find(&self, path: &str) -> Result<(u64, bool), Refusal> {
        if path == "/" {
            return Ok((UNSEEN_ID, true));
        }
        if let Some(entry) = self.0.get(path) {
            return Ok(*entry);
        }
        // Either a name in the path is missing, or a file stands where the path needs a directory.
        let mut above = Self::parent(path);
        while above != "/" && !self.0.contains_key(above) {
            above = Self::parent(above);
        }
        let ends_at_file = self.0.get(above).is_some_and(|(_, directory)| !directory);
        Err(if ends_at_file { Refusal::NotADirectory } else { Refusal::NotFound })
    }

    fn parent(path: &str) -> &str {
        match path.rfind('/') {
            Some(0) | None => "/",
            Some(at) => &path[..at],
        }
    }

    fn below<'a>(&'a self, path: &str) -> impl Iterator<Item = (&'a String, &'a (u64, bool))> {
        let prefix = if path == "/" { path.to_owned() } else { format!("{path}/") };
        let end = prefix.clone();
        self.0.range(prefix..).take_while(move |(name, _)| name.starts_with(&end))
    }

    /// Names, ids and types of the entries of a directory.
    fn children<'a>(&'a self, path: &str) -> impl Iterator<Item = (&'a str, u64, bool)> {
        let start = if path == "/" { 1 } else { path.len() + 1 };
        self.below(path)
            .filter(move |(name, _)| !name[start..].contains('/'))
            .map(move |(name, (id, directory))| (&name[start..], *id, *directory))
    }

    /// Returns why no entry can be created at a path.
    fn obstacle(&self, path: &str) -> Option<Refusal> {
        match self.find(Self::parent(path)) {
            Err(refusal) => Some(refusal),
            Ok((_, false)) => Some(Refusal::NotADirectory),
            Ok((_, true)) => self.find(path).is_ok().then_some(Refusal::AlreadyExists),
        }
    }

    /// Returns why a rename can't put an entry at its target, which may already exist.
    fn target_obstacle(&self, source: &str, target: &str, replace: bool) -> Option<Refusal> {
        let obstacle = self.obstacle(target)?;
        // Like rename(2), renaming an entry to itself does nothing.
        if obstacle != Refusal::AlreadyExists || source == target {
            return (source != target).then_some(obstacle);
        }
        if !replace {
            return Some(obstacle);
        }
        // A file can be replaced by a file, an empty directory by a directory.
        match (self.find(source).ok()?, self.find(target).ok()?) {
            ((_, true), (_, false)) => Some(Refusal::NotADirectory),
            ((_, false), (_, true)) => Some(Refusal::IsADirectory),
            ((_, true), (_, true)) if self.below(target).next().is_some() => Some(Refusal::NotEmpty),
            _ => None,
        }
    }

    /// Returns every reason to refuse an operation in this state. The replay calls this function for every
    /// refusal in many states, so nothing is copied.
    fn objections(&self, call: &Call) -> impl Iterator<Item = Refusal> {
        let objections = match call {
            Call::Mkdir { path } | Call::Create { path } => [self.obstacle(path), None, None],
            Call::Delete { path, recursive } => {
                let full = !recursive && self.below(path).next().is_some();
                let root = (path == "/").then_some(Refusal::Invalid);
                [self.find(path).err(), full.then_some(Refusal::NotEmpty), root]
            }
            Call::Rename { source, target, replace } => {
                let found = self.find(source);
                let inside = found.is_ok() && is_below(target, source);
                let root = source == "/" || target == "/";
                let invalid = root.then_some(Refusal::Invalid);
                let obstacle = self.target_obstacle(source, target, *replace);
                [found.err().or(invalid), inside.then_some(Refusal::IntoItself), obstacle]
            }
            Call::Snapshot { source, target } => {
                let found = self.find(source);
                let inside = matches!(found, Ok((_, true))) && is_below(target, source);
                [found.err(), inside.then_some(Refusal::IntoItself), self.obstacle(target)]
            }
            Call::Undelete { id, target, .. } => [self.trashed(*id).err(), self.obstacle(target), None],
            Call::Stat { path, .. } => [self.find(path).err(), None, None],
            Call::List { path, .. } => match self.find(path) {
                Ok((_, directory)) => [(!directory).then_some(Refusal::NotADirectory), None, None],
                Err(refusal) => [Some(refusal), None, None],
            },
        };
        objections.into_iter().flatten()
    }

    fn take(&mut self, path: &str) -> Vec<(String, (u64, bool))> {
        let mut paths: Vec<String> = self.below(path).map(|(name, _)| name.clone()).collect();
        paths.push(path.to_owned());
        paths.into_iter().filter_map(|path| self.0.remove_entry(&path)).collect()
    }

    fn rename(&mut self, source: &str, target: &str) {
        if source == target {
            return;
        }
        if self.0.contains_key(target) {
            self.bury(target);
        }
        for (path, entry) in self.take(source) {
            self.0.insert(format!("{target}{}", &path[source.len()..]), entry);
        }
    }

    /// Copies a tree. The root of the copy gets the id in the answer. Ids below the root are learned from
    /// lookups.
    fn snapshot(&mut self, source: &str, target: &str, id: u64) -> Result<(), Refused> {
        let (_, directory) = self.find(source)?;
        let copies: Vec<_> = self
            .below(source)
            .map(|(path, (_, directory))| (format!("{target}{}", &path[source.len()..]), *directory))
            .collect();
        self.0.insert(target.to_owned(), (id, directory));
        self.0.extend(copies.into_iter().map(|(path, directory)| (path, (UNSEEN_ID, directory))));
        Ok(())
    }

    /// Moves an entry with everything below it into the trash.
    fn bury(&mut self, path: &str) {
        let id = self.0.get(path).map_or(UNSEEN_ID, |(id, _)| *id);
        let taken = self.take(path);
        if id != UNSEEN_ID {
            let paths = taken.into_iter().map(|(name, entry)| (name[path.len()..].to_owned(), entry));
            Arc::make_mut(&mut self.1.0).insert(id, paths.collect());
        }
    }

    /// Forgets all deleted entries.
    pub(super) fn empty_trash(&mut self) {
        self.1 = Trash::default();
    }

    /// Whether the entry with this id in the trash is a directory.
    fn trashed(&self, id: u64) -> Result<bool, Refusal> {
        let entry = self.1.0.get(&id).and_then(|paths| paths.get(""));
        entry.map(|(_, directory)| *directory).ok_or(Refusal::NotFound)
    }

    fn undelete(&mut self, id: u64, target: &str, answered: Option<&Entry>) -> Result<(), Refused> {
        let directory = self.trashed(id)?;
        if answered.is_some_and(|answered| answered.id != id || answered.directory != directory) {
            return Err(Refused);
        }
        self.0.insert(target.to_owned(), (id, directory));
        let paths = Arc::make_mut(&mut self.1.0).remove(&id).unwrap_or_default();
        self.0.extend(paths.into_iter().map(|(name, entry)| (format!("{target}{name}"), entry)));
        Ok(())
    }

    /// Whether any existing or deleted entry has this id.
    fn has(&self, id: u64) -> bool {
        let mut all = self.0.values().chain(self.1.0.values().flat_map(BTreeMap::values));
        all.any(|(other, _)| *other == id)
    }

    /// Checks the answer to a lookup. Returns the paths whose ids were unknown before, with their ids. These
    /// ids must be unique.
    pub(crate) fn look(&self, call: &Call, reply: Option<&Reply>) -> Result<Vec<(String, u64)>, Refused> {
        let mut learnt = Vec::new();
        let mut fits = |path: String, answered: &Entry, id: u64, directory: bool| {
            if id == UNSEEN_ID && answered.id != UNSEEN_ID && path != "/" {
                learnt.push((path, answered.id));
            }
            answered.directory == directory && (answered.id == id || id == UNSEEN_ID)
        };
        let good = match call {
            Call::Stat { path, .. } => {
                let (id, directory) = self.find(path)?;
                let answered = reply.and_then(|reply| reply.entries.first());
                answered.is_none_or(|answered| fits(path.clone(), answered, id, directory))
            }
            Call::List { path, .. } => {
                let (_, directory) = self.find(path)?;
                let mut children = self.children(path);
                let here = path.trim_end_matches('/');
                let same = |reply: &Reply| {
                    reply.entries.iter().all(|answered| {
                        children.next().is_some_and(|(name, id, directory)| {
                            name == answered.name && fits(format!("{here}/{name}"), answered, id, directory)
                        })
                    }) && children.next().is_none()
                };
                directory && reply.is_none_or(same)
            }
            Call::Mkdir { .. }
            | Call::Create { .. }
            | Call::Delete { .. }
            | Call::Rename { .. }
            | Call::Snapshot { .. }
            | Call::Undelete { .. } => false,
        };
        let ids: BTreeSet<u64> = learnt.iter().map(|(_, id)| *id).collect();
        let new = ids.len() == learnt.len() && !ids.iter().any(|id| self.has(*id));
        if good && new { Ok(learnt) } else { Err(Refused) }
    }

    /// Applies an operation. `reply` is `None` if its answer is unknown.
    pub(crate) fn apply(&mut self, call: &Call, reply: Option<&Reply>) -> Result<(), Refused> {
        if let Some(refusal) = self.objections(call).next() {
            return Err(refusal.into());
        }
        let answered = reply.and_then(|reply| reply.entries.first());
        let id = answered.map_or(UNSEEN_ID, |entry| entry.id);
        match call {
            Call::Mkdir { path } | Call::Create { path } => {
                let directory = matches!(call, Call::Mkdir { .. });
                if answered.is_some_and(|answered| answered.directory != directory) {
                    return Err(Refused);
                }
                self.0.insert(path.clone(), (id, directory));
                Ok(())
            }
            Call::Delete { path, .. } => {
                self.bury(path);
                Ok(())
            }
            Call::Rename { source, target, .. } => {
                self.rename(source, target);
                Ok(())
            }
            Call::Snapshot { source, target } => self.snapshot(source, target, id),
            Call::Undelete { id, target, .. } => self.undelete(*id, target, answered),
            Call::Stat { .. } | Call::List { .. } => {
                for (path, id) in self.look(call, reply)? {
                    if let Some(entry) = self.0.get_mut(&path) {
                        entry.0 = id;
                    }
                }
                Ok(())
            }
        }
    }

    /// Whether an operation can be refused in this state. If `reason` is given, it must be the right one.
    pub(crate) fn refuses(&self, call: &Call, reason: Option<Refusal>) -> bool {
        let is_reason = |objection: Refusal| reason.is_none_or(|reason| reason == objection);
        let expired = matches!(call, Call::Undelete { expires: true, .. });
        (expired && is_reason(Refusal::NotFound)) || self.objections(call).any(is_reason)
    }
}

#[cfg(test)]
impl Tree {
    /// The answer to a lookup.
    pub(crate) fn answer(&self, call: &Call) -> Option<Vec<Entry>> {
        self.look(call, None).ok()?;
        let path = call.paths().0;
        if matches!(call, Call::Stat { .. }) {
            let (id, directory) = self.find(path).ok()?;
            return Some(vec![Entry { name: String::new(), id, directory }]);
        }
        let children = self.children(path);
        Some(children.map(|(name, id, directory)| Entry { name: name.to_owned(), id, directory }).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::Refusal::{AlreadyExists, IntoItself, IsADirectory, NotADirectory, NotEmpty, NotFound};
    use super::*;

    #[test]
    fn each_operation_has_the_right_reasons_for_refusal() {
        let mut tree = Tree::default();
        for (path, directory) in [("/d", true), ("/d/e", true), ("/d/f", false), ("/x", false), ("/y", true)]
        {
            let call = if directory {
                Call::Mkdir { path: path.into() }
            } else {
                Call::Create { path: path.into() }
            };
            tree.apply(&call, None).unwrap();
        }
        let path = str::to_owned;
        let rename = |source: &str, target: &str, replace| Call::Rename {
            source: path(source),
            target: path(target),
            replace,
        };
        let copy = |source: &str, target: &str| Call::Snapshot { source: path(source), target: path(target) };
        let delete = |name: &str, recursive| Call::Delete { path: path(name), recursive };
        for (call, reasons) in [
            (Call::Mkdir { path: path("/z") }, &[][..]),
            (Call::Mkdir { path: path("/x") }, &[AlreadyExists]),
            (Call::Create { path: path("/z/z") }, &[NotFound]),
            (Call::Create { path: path("/x/z/z") }, &[NotADirectory]),
            (delete("/d", false), &[NotEmpty]),
            (delete("/d", true), &[]),
            (delete("/d/f/g", true), &[NotADirectory]),
            (rename("/x", "/d/f", false), &[AlreadyExists]),
            (rename("/x", "/d/f", true), &[]),
            (rename("/x", "/x", false), &[]),
            (rename("/x", "/y", true), &[IsADirectory]),
            (rename("/y", "/x", true), &[NotADirectory]),
            (rename("/y", "/d", true), &[NotEmpty]),
            (rename("/d", "/d/e/z", false), &[IntoItself]),
            // The source is missing and the target exists, so both reasons are right.
            (rename("/z", "/x", false), &[NotFound, AlreadyExists]),
            (copy("/d", "/d/z"), &[IntoItself]),
            (copy("/d", "/y"), &[AlreadyExists]),
            (Call::List { path: path("/x"), stale: None }, &[NotADirectory]),
            (Call::Undelete { id: 7, source: path("/q"), target: path("/q"), expires: true }, &[NotFound]),
        ] {
            assert_eq!(tree.objections(&call).collect::<Vec<_>>(), reasons, "{call:?}");
            for reason in [AlreadyExists, IntoItself, IsADirectory, NotADirectory, NotEmpty, NotFound] {
                assert_eq!(
                    tree.refuses(&call, Some(reason)),
                    reasons.contains(&reason),
                    "{call:?} {reason:?}"
                );
            }
            assert_eq!(tree.refuses(&call, None), !reasons.is_empty(), "{call:?}");
        }
    }
}
