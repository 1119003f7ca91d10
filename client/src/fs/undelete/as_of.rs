//! Copies a directory with versions as it was at a given time.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use futures::stream::{self, StreamExt, TryStreamExt};
use gfs_types::versions::is_hidden_name;

use super::deletions::{Deletion, Remains, to_ms};
use super::one_path::if_present;
use super::tree::Sources;
use super::{AT_A_TIME, Undelete, UndeleteOutcome, Undeleted, UndeletedPath, join, key_below};
use crate::fs::{Attributes, Cause, Changes, Error, ErrorKind, New, Result, run_read};
use crate::tree::trash::TrashPaths;

/// The mode of a directory while it is filled, and for good if its original is gone.
const PRIVATE: u32 = 0o700;
const SEARCH_FOR_ALL: u32 = 0o111;

/// What was at a path since some time; no entry for a delete marker.
struct Occupant {
    since: SystemTime,
    entry: Option<Attributes>,
    /// Where the file is, if it is a current one.
    present_key: Option<String>,
}

/// The tree at one time.
struct Past {
    time: SystemTime,
    occupants: BTreeMap<String, Occupant>,
    /// The directories that exist now.
    directories: BTreeMap<String, Attributes>,
}

impl Past {
    /// A restored file overlaps the versions that were current meanwhile, so the latest arrival counts.
    fn offer(&mut self, key: &str, until: Option<SystemTime>, new: impl FnOnce() -> Occupant) {
        if until.is_none_or(|until| self.time < until) && !key.split('/').any(is_hidden_name) {
            let new = new();
            if new.since <= self.time && self.occupants.get(key).is_none_or(|other| other.since < new.since) {
                self.occupants.insert(key.to_owned(), new);
            }
        }
    }

    fn offer_entry(
        &mut self,
        (directory, paths): (&str, &TrashPaths),
        key: &str,
        entry: &Attributes,
        until: Option<SystemTime>,
    ) {
        let occupant = |since| Occupant {
            since,
            entry: Some(entry.clone()),
            present_key: until.is_none().then(|| key.to_owned()),
        };
        self.offer(key, until, || occupant(entry.current_since));
        let mut until = entry.current_since;
        for (path, since) in entry.earlier_paths.iter().rev() {
            if let Some(path) = paths.as_asked(path)
                && let Some(key) = key_below(directory, &path)
            {
                self.offer(key, Some(until), || occupant(*since));
            }
            until = *since;
        }
    }
}

impl Undelete {
    pub(super) async fn copy_as_of(&self, time: SystemTime) -> Result<Undeleted> {
        let (fs, path) = (&self.fs, &self.path);
        let refuse = |why: &str| Err(Cause::bad_argument(format!("{path}: {why}")).into());
        if self.target == *path || self.id.is_some() || self.since.is_some() {
            return refuse(
                "an earlier state is copied to a new path, which must be given, and takes neither an id nor a start",
            );
        }
        if fs.directory_with_versions(path).await?.is_none() {
            return refuse("it keeps no versions, so its earlier states are unknown");
        }
        self.check_target_is_free().await?;
        let source = if_present(fs.attributes(path).await)?;
        if source.as_ref().is_some_and(|source| !source.is_directory()) {
            return Err(Cause::NotADirectory { path: path.clone() }.into());
        }
        let past = self.read_past(time, source.is_some()).await?;
        let entries: Vec<_> = past
            .occupants
            .iter()
            .filter_map(|(key, it)| Some((key.as_str(), it.entry.as_ref()?, it.present_key.as_deref())))
            .collect();
        if entries.is_empty() {
            return refuse("no file with a version was below it at that time");
        }
        let directories = self.make_directories(&past, &entries).await?;
        let mut undone = Undeleted::default();
        let without_versions = self.find_without_versions(&past).await?;
        let copies = stream::iter(0..entries.len()).map(|at| self.copy_entry(entries[at], time));
        let mut copies = copies.buffered(AT_A_TIME).enumerate();
        while let Some((at, outcome)) = copies.next().await {
            let outcome = outcome.unwrap_or_else(UndeleteOutcome::Failed);
            let is_given_up = self.is_cluster_gone(&outcome).await;
            undone.below.push(self.outcome_below(entries[at].0, entries[at].1.id, outcome));
            self.progress.report(&undone);
            if is_given_up {
                undone.untried = (entries.len() - undone.below.len()) as u64;
                return Ok(undone);
            }
        }
        for (key, rights) in directories.into_iter().rev() {
            self.give_rights(&join(&self.target, key), rights).await?;
        }
        if let Some(source) = source.filter(|_| !self.is_dry_run) {
            let mode =
                if self.is_reached_by_all(&source).await { source.mode } else { source.mode & PRIVATE };
            self.give_rights(&self.target, Changes::like(&source).mode(mode)).await?;
        }
        undone.below.extend(without_versions);
        Ok(undone)
    }

    /// What was there at that time, but has gone to the trash: links, and files that were replaced while versions were suspended.
    async fn find_without_versions(&self, past: &Past) -> Result<Vec<UndeletedPath>> {
        let paths = run_read(&self.path, self.fs.core().trash_paths(&self.path, Duration::ZERO)).await?;
        let sources = Sources { paths, has_trash: true, has_versions: false };
        let all = self.read_deletions(&sources, String::new(), &mut |_: &Deletion| true).await?.deletions;
        let time_ms = to_ms(past.time);
        let was_there = |it: &&Deletion| {
            matches!(it.remains, Remains::File | Remains::HardLink)
                && (it.created_ms..it.deleted_ms).contains(&time_ms)
        };
        let is_missing = |key: &String| {
            !key.split('/').any(is_hidden_name) && past.occupants.get(key).is_none_or(|it| it.entry.is_none())
        };
        let report = |(key, deletions): (&String, &Vec<Deletion>)| {
            let id = deletions.iter().find(was_there)?.id;
            let what = format!(
                "it has left no version, and is in the trash: `gfs undelete` with --id {id} and --to restores it"
            );
            Some(self.outcome_below(key, id, UndeleteOutcome::Failed(Cause::bad_argument(what).into())))
        };
        Ok(all.iter().filter(|(key, _)| is_missing(key)).filter_map(report).collect())
    }

    async fn read_past(&self, time: SystemTime, exists: bool) -> Result<Past> {
        let paths = run_read(&self.path, self.fs.core().trash_paths(&self.path, Duration::ZERO)).await?;
        let mut past = Past { time, occupants: BTreeMap::new(), directories: BTreeMap::new() };
        // Current files first: one that is replaced meanwhile is then among the old versions.
        let mut current = self.fs.find(&self.path).stream();
        while exists && let Some(found) = current.try_next().await? {
            let key = found.path.trim_start_matches('/');
            if !found.attributes.is_directory() {
                past.offer_entry((&self.path, &paths), key, &found.attributes, None);
            } else if !key.is_empty() && !key.split('/').any(is_hidden_name) {
                past.directories.insert(key.to_owned(), found.attributes);
            }
            self.check_count(past.occupants.len() + past.directories.len())?;
        }
        let mut old = self.fs.old_versions(&self.path).stream();
        while let Some(version) = old.try_next().await? {
            match &version.file {
                Some(file) => past.offer_entry((&self.path, &paths), &version.key, file, version.old_since),
                None => past.offer(&version.key, version.old_since, || Occupant {
                    since: version.modified,
                    entry: None,
                    present_key: None,
                }),
            }
            self.check_count(past.occupants.len())?;
        }
        Ok(past)
    }

    /// Makes the target and the directories in it, all private. Returns the rights that they get in the end.
    async fn make_directories<'a>(
        &self,
        past: &'a Past,
        entries: &[Source<'a>],
    ) -> Result<BTreeMap<&'a str, Changes>> {
        let mut wanted = BTreeMap::new();
        if self.is_dry_run {
            return Ok(wanted);
        }
        let old_enough = past.directories.iter().filter(|(_, directory)| directory.created <= past.time);
        let paths = entries
            .iter()
            .map(|(key, entry, _)| (*key, *entry))
            .chain(old_enough.map(|(key, it)| (key.as_str(), it)));
        for (key, entry) in paths {
            let ends =
                key.match_indices('/').map(|(end, _)| end).chain(entry.is_directory().then_some(key.len()));
            for directory in ends.map(|end| &key[..end]) {
                let of_owner = || entry.owner.into_iter().fold(Changes::new().mode(PRIVATE), Changes::owner);
                let original =
                    past.directories.get(directory).filter(|original| original.created <= past.time);
                wanted.entry(directory).or_insert_with(|| original.map_or_else(of_owner, Changes::like));
            }
        }
        let private = || New::directory().changes(Changes::new().mode(PRIVATE));
        self.fs.make(&self.target, private()).await?;
        for key in wanted.keys() {
            self.fs.make(join(&self.target, key), private()).await?;
        }
        Ok(wanted)
    }

    async fn copy_entry(
        &self,
        (key, entry, present_key): Source<'_>,
        time: SystemTime,
    ) -> Result<UndeleteOutcome> {
        let (fs, target) = (&self.fs, &join(&self.target, key));
        // A program can set the modification time back, but not the time of change. A move or a replacement renews that one too.
        let is_in_place = present_key.is_some() && entry.current_since <= time;
        let outcome = if entry.changed > time && (is_in_place || entry.modified > time) {
            UndeleteOutcome::WrittenSince
        } else {
            UndeleteOutcome::Restored
        };
        if self.is_dry_run {
            return Ok(outcome);
        }
        if entry.is_symlink() {
            return fs.symlink(&entry.target, target).await.map(|_| outcome);
        }
        if !entry.is_file() {
            return Err(Cause::bad_argument(format!("{key} is a special file, which is not copied")).into());
        }
        // A snapshot takes no space, but finds its file only by a path.
        if let Some(present) = present_key.map(|key| join(&self.path, key))
            && fs.copy(&present, target).await.is_ok()
        {
            if if_present(fs.attributes(&present).await)?.is_some_and(|still| still.id == entry.id) {
                return Ok(outcome);
            }
            fs.remove(target).await?;
        }
        let extended = fs.extended(entry.id).await?;
        let changes = extended
            .into_iter()
            .fold(Changes::like(entry), |changes, (name, value)| changes.extended(name, value));
        let content = fs.open(entry.id).await?.reader(..);
        fs.upload(target, content).changes(changes).only_new().await?;
        Ok(outcome)
    }

    /// A user can't give a directory away. It then stays private.
    async fn give_rights(&self, directory: &str, rights: Changes) -> Result<()> {
        let given = self.fs.change(directory, rights).await.map(drop);
        given.or_else(
            |error: Error| if error.kind() == ErrorKind::PermissionDenied { Ok(()) } else { Err(error) },
        )
    }

    /// Whether no directory above this one keeps anybody out.
    async fn is_reached_by_all(&self, directory: &Attributes) -> bool {
        let mut next = directory.parent;
        while let Some(id) = next {
            match self.fs.attributes(id).await {
                Ok(above) if above.mode & SEARCH_FOR_ALL == SEARCH_FOR_ALL => {
                    next = above.parent.filter(|_| !above.is_volume_top())
                }
                Ok(_) | Err(_) => return false,
            }
        }
        true
    }
}

/// The key that an entry had, the entry, and its key now if it is a current file.
type Source<'a> = (&'a str, &'a Attributes, Option<&'a str>);
