//! Copies a directory with versions as it was at a given time.
//!
//! The copy is private, and has a mark, until it is complete. A second run with the same arguments continues it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use futures::stream::{self, StreamExt, TryStreamExt};
use gfs_types::id::EntryId;
use gfs_types::versions::is_hidden_name;

use super::deletions::{Deletion, Remains};
use super::one_path::if_present;
use super::past::{DirectoryCopy, PRIVATE, Past, PastFile, SEARCH_FOR_ALL, Stray};
use super::tree::Sources;
use super::{AT_A_TIME, Undelete, UndeleteOutcome, Undeleted, UndeletedPath, join};
use crate::fs::{At, Attributes, Cause, Changes, Error, ErrorKind, FileVersion, New, Result, run_read};
use crate::values::durations::to_epoch_ms;

/// The extended attribute of an unfinished copy: the time in milliseconds, and the path of the source.
const MARK: &str = "user.gfs.as-of";
/// By how much the caller's idea of the present may be ahead of this machine's clock.
const CLOCKS_DIFFER: Duration = Duration::from_secs(300);

/// The directories of the copy by their keys. Empty in a dry run.
type Made<'a> = BTreeMap<&'a str, EntryId>;

fn address_in(made: &Made<'_>, key: &str) -> Result<At> {
    let (directory, name) = key.rsplit_once('/').unwrap_or(("", key));
    let id = made.get(directory).ok_or_else(|| {
        Cause::internal("a directory that is needed to restore the earlier state was not created")
    })?;
    Ok((*id, name).into())
}

/// Whether a second run may succeed where this one has failed.
fn may_succeed_later(outcome: &UndeleteOutcome) -> bool {
    use ErrorKind::{Full, TooFewServers, Unavailable};
    matches!(outcome, UndeleteOutcome::Failed(error) if matches!(error.kind(), Full | TooFewServers | Unavailable))
}

impl Undelete {
    pub(super) async fn copy_as_of(&self, time: SystemTime) -> Result<Undeleted> {
        let (fs, path) = (&self.fs, &self.path);
        let refuse = |why: &str| Err(Cause::bad_argument(format!("{path}: {why}")).into());
        if self.target == *path || self.id.is_some() || self.since.is_some() {
            return refuse(
                "to restore an earlier state, give a target path that differs from the source path, and give neither an entry id nor a start time",
            );
        }
        if to_epoch_ms(time) > fs.core().environment.clock.wall().plus(CLOCKS_DIFFER).raw() {
            return refuse("the time to restore is in the future; a date without a time zone is read as UTC");
        }
        let Some(top) = fs.directory_with_versions(path).await? else {
            return refuse(
                "versioning is not turned on for this path: it keeps no versions, so its earlier states can't be restored",
            );
        };
        let mark = format!("{} {path}", to_epoch_ms(time));
        let begun = self.find_unfinished_copy(&mark).await?;
        let source = if_present(fs.attributes(path).await)?;
        if source.as_ref().is_some_and(|source| !source.is_directory()) {
            return Err(Cause::NotADirectory { path: path.clone() }.into());
        }
        let past = Box::pin(self.read_past(time, source, top.id)).await?;
        let mut missing = Box::pin(self.find_in_trash_at(&past)).await?;
        missing.extend(Box::pin(self.find_unplaced(&past)).await?);
        if past.files().next().is_none() {
            return match missing.is_empty() {
                true => refuse("there is nothing to restore: it had no versioned file at the given time"),
                false => Ok(Undeleted { below: missing, ..Undeleted::default() }),
            };
        }
        let directories = past.directories_of_copy();
        let made = self.make_directories(&directories, begun, mark).await?;
        let mut undone = Box::pin(self.copy_files(&past, &made)).await;
        if !self.is_dry_run && !undone.below.iter().any(|one| may_succeed_later(&one.outcome)) {
            Box::pin(self.open_directories(&directories, &made)).await?;
        }
        undone.below.extend(missing);
        Ok(undone)
    }

    /// Returns the target if an earlier run with this mark has left it unfinished. Refuses any other entry there.
    async fn find_unfinished_copy(&self, mark: &str) -> Result<Option<EntryId>> {
        let at = At::from(&self.target).itself();
        let Some(found) = if_present(self.fs.attributes_with_extended(at, &[MARK]).await)? else {
            return Ok(None);
        };
        let found_mark = found.extended.get(MARK).map(|it| String::from_utf8_lossy(it)).unwrap_or_default();
        // Another user could prepare a directory with the mark, to receive private files.
        let uid = self.fs.identity().await?.user.map_or(0, |user| user.uid);
        let is_ours = found.is_directory() && found.mode & 0o077 == 0 && found.owner.unwrap_or(0) == uid;
        match found_mark.split_once(' ').filter(|(_, path)| is_ours && *path == self.path) {
            Some(_) if found_mark == mark => Ok(Some(found.id)),
            Some((ms, _)) => {
                let ms: u64 = ms.parse().unwrap_or(0);
                let (target, seconds, rest) = (&self.target, ms / 1000, ms % 1000);
                let what = format!(
                    "{target} holds an unfinished restore of another point in time: to finish that one, repeat the restore with the time @{seconds}.{rest:03}; to start a new one, remove {target} first"
                );
                Err(Cause::bad_argument(what).into())
            }
            None => self.check_target_is_free().await.map(|()| None),
        }
    }

    async fn read_past(&self, time: SystemTime, source: Option<Attributes>, top: EntryId) -> Result<Past> {
        let paths = run_read(&self.path, self.fs.core().trash_paths(&self.path, Duration::ZERO)).await?;
        let mut past = Past::new(time, &self.path, paths);
        // Current files first: one that is replaced meanwhile is then among the old versions.
        if let Some(source) = &source {
            let mut current = self.fs.find(source).stream();
            while let Some(found) = current.try_next().await? {
                past.add_current(found.path.trim_start_matches('/'), found.attributes);
                self.check_count(past.count())?;
            }
            past.add_current("", source.clone());
        }
        let mut old = self.fs.old_versions(&self.path).stream();
        while let Some(version) = old.try_next().await? {
            past.add_old_version(version);
            self.check_count(past.count())?;
        }
        if let Some(source) = source.filter(|source| source.id != top) {
            match self.add_versions_of_former_paths(&mut past, source.id, top).await {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                added => added?,
            }
        }
        Ok(past)
    }

    /// Old versions stay at their paths if a directory below the one with versions is renamed.
    async fn add_versions_of_former_paths(
        &self,
        past: &mut Past,
        source: EntryId,
        top: EntryId,
    ) -> Result<()> {
        let mut all = self.fs.old_versions(top).stream();
        while let Some(version) = all.try_next().await? {
            let depth = version.directories.iter().position(|directory| directory.id == source);
            if let Some(key) = depth.and_then(|depth| version.key.splitn(depth + 2, '/').nth(depth + 1)) {
                past.add_old_version(FileVersion { key: key.to_owned(), ..version.clone() });
                self.check_count(past.count())?;
            }
        }
        Ok(())
    }

    fn failure_below(&self, key: &str, id: EntryId, what: String) -> UndeletedPath {
        self.outcome_below(key, id, UndeleteOutcome::Failed(Cause::bad_argument(what).into()))
    }

    /// What was there at that time, but is in the trash now: links, removed versions, and what was removed or replaced while
    /// versions were not on.
    async fn find_in_trash_at(&self, past: &Past) -> Result<Vec<UndeletedPath>> {
        let sources = Sources { paths: past.paths.clone(), has_trash: true, has_versions: false };
        let time_ms = to_epoch_ms(past.time);
        let mut was_there = |it: &Deletion| (it.created_ms..it.deleted_ms).contains(&time_ms);
        let all = self.read_deletions(&sources, String::new(), &mut was_there).await?.deletions;
        let mut missing = Vec::new();
        for (key, deletions) in all.iter().filter(|(key, _)| !key.split('/').any(is_hidden_name)) {
            let mut newest_first = deletions.clone();
            newest_first.sort_by_key(|it| std::cmp::Reverse(it.created_ms));
            for Deletion { remains, id, .. } in newest_first {
                let why = match remains {
                    Remains::File | Remains::HardLink if !past.has_file(key) => {
                        "it has no old version, but is"
                    }
                    Remains::Version { .. } if !past.has_file_or_marker(key) => {
                        "its version was removed, and is"
                    }
                    Remains::Directory if self.may_hold_files(id).await? => {
                        "this directory is, with its files,"
                    }
                    Remains::File
                    | Remains::HardLink
                    | Remains::Version { .. }
                    | Remains::Directory
                    | Remains::Marker => continue,
                };
                let what = format!("{why} in the trash: `gfs undelete` with --id {id} and --to restores it");
                missing.push(self.failure_below(key, id, what));
                break;
            }
        }
        Ok(missing)
    }

    /// False if a deleted directory has nothing but directories below it, and no old versions.
    async fn may_hold_files(&self, directory: EntryId) -> Result<bool> {
        let search = async {
            let mut below = self.fs.find(directory).stream();
            while let Some(found) = below.try_next().await? {
                if !found.attributes.is_directory() {
                    return Ok(true);
                }
            }
            Ok(self.fs.own_usage(directory).await?.versions > 0)
        };
        search.await.or_else(
            |error: Error| if error.kind() == ErrorKind::Unavailable { Err(error) } else { Ok(true) },
        )
    }

    /// The files that may have been below the directory at that time, at a path that is unknown.
    async fn find_unplaced(&self, past: &Past) -> Result<Vec<UndeletedPath>> {
        let (mut is_another_directory, mut unplaced) = (BTreeMap::new(), Vec::new());
        let mut reported = BTreeSet::new();
        for Stray { id, last_key, path } in past.strays.iter().filter(|stray| reported.insert(stray.id)) {
            let step = format!("`gfs cat` with --id {id} reads it");
            let Some((path, (directory, _))) =
                path.as_ref().and_then(|path| Some((path, path.rsplit_once('/')?)))
            else {
                let what = format!("it was renamed too often to determine its path at that time: {step}");
                unplaced.push(self.failure_below(last_key, *id, what));
                continue;
            };
            if !is_another_directory.contains_key(directory) {
                let found = self.fs.attributes(directory).await;
                is_another_directory.insert(directory, found.is_ok_and(|it| it.created <= past.time));
            }
            if is_another_directory.get(directory) == Some(&false) {
                let what = format!(
                    "at that time it was {path}, whose directory has been renamed or removed: {step}"
                );
                unplaced.push(self.failure_below(last_key, *id, what));
            }
        }
        Ok(unplaced)
    }

    /// Makes the target and the directories in it, all private.
    async fn make_directories<'a>(
        &self,
        directories: &BTreeMap<&'a str, DirectoryCopy>,
        begun: Option<EntryId>,
        mark: String,
    ) -> Result<Made<'a>> {
        if self.is_dry_run {
            return Ok(Made::new());
        }
        let private = Changes::new().mode(PRIVATE);
        let top = match begun {
            Some(top) => top,
            None => self.fs.create_dir(&self.target).changes(private.clone().extended(MARK, mark)).await?.id,
        };
        let mut made = Made::from([("", top)]);
        for key in directories.keys().filter(|key| !key.is_empty()) {
            let at = address_in(&made, key)?;
            let directory = match self.fs.create_dir(&at).changes(private.clone()).await {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => self.fs.attributes(at).await,
                made => made,
            };
            made.insert(key, directory.map_err(|error| error.named(&join(&self.target, key)))?.id);
        }
        Ok(made)
    }

    async fn copy_files(&self, past: &Past, made: &Made<'_>) -> Undeleted {
        let mut first_keys = BTreeMap::new();
        let mut files: Vec<_> = past
            .files()
            .map(|(key, file)| {
                let first =
                    if file.entry.links > 1 { *first_keys.entry(file.entry.id).or_insert(key) } else { key };
                (key, file, Some(first).filter(|first| *first != key))
            })
            .collect();
        // The further names of a file need its copy.
        files.sort_by_key(|(.., first)| first.is_some());
        let mut undone = Undeleted::default();
        let turns: Vec<_> = files.chunk_by(|one, other| one.2.is_some() == other.2.is_some()).collect();
        for turn in turns {
            let copy = |at: usize| self.restore_file(past, made, turn[at].0, turn[at].1, turn[at].2);
            let mut copies = stream::iter(0..turn.len()).map(copy).buffered(AT_A_TIME).enumerate();
            while let Some((at, outcome)) = copies.next().await {
                let (key, file, _) = turn[at];
                let outcome = outcome
                    .unwrap_or_else(|error| UndeleteOutcome::Failed(error.named(&join(&self.target, key))));
                let is_given_up = self.is_cluster_gone(&outcome).await;
                undone.below.push(self.outcome_below(key, file.entry.id, outcome));
                self.progress.report(&undone);
                if is_given_up {
                    undone.untried = (files.len() - undone.below.len()) as u64;
                    return undone;
                }
            }
        }
        undone
    }

    /// `first_key` is another name of the file, whose copy exists.
    async fn restore_file(
        &self,
        past: &Past,
        made: &Made<'_>,
        key: &str,
        file: &PastFile,
        first_key: Option<&str>,
    ) -> Result<UndeleteOutcome> {
        let (entry, time) = (&file.entry, past.time);
        // A program can set the modification time back, but not the time of change. A move renews that one too.
        let is_in_place = !entry.is_old_version && entry.current_since <= time;
        let is_changed = entry.changed > time && (is_in_place || entry.modified > time);
        let is_written = is_changed || entry.written.is_some_and(|written| written > time);
        let outcome = if is_written { UndeleteOutcome::WrittenSince } else { UndeleteOutcome::Restored };
        if self.is_dry_run {
            return Ok(outcome);
        }
        let at = address_in(made, key)?;
        let is_linked = match first_key {
            Some(first) => self.fs.hard_link(address_in(made, first)?, &at).await.is_ok(),
            None => false,
        };
        match if is_linked { Ok(()) } else { Box::pin(self.copy_entry(key, file, &at)).await } {
            // An earlier run has made it, in one step.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            copied => copied?,
        }
        if entry.is_file() && past.has_moved_to_private(key, file) {
            self.fs.change(at, Changes::new().mode(entry.mode & PRIVATE)).await?;
        }
        Ok(outcome)
    }

    async fn copy_entry(&self, key: &str, file: &PastFile, at: &At) -> Result<()> {
        use ErrorKind::{CrossesVolumes, InvalidInput, Protected, Unsupported};
        let (fs, entry) = (&self.fs, &file.entry);
        if let Some(new) = New::special_like(entry) {
            return fs.make(at, new.changes(Changes::like(entry))).await.map(drop);
        }
        match fs.copy_file(entry.id, at).await {
            Err(error) if matches!(error.kind(), CrossesVolumes | InvalidInput | Protected | Unsupported) => {
            }
            copied => return copied.map(drop),
        }
        // The other kind of snapshot has no limit of size, but finds its file only by a path.
        let present = join(&self.path, &file.last_key);
        if !entry.is_old_version && fs.copy(&present, join(&self.target, key)).await.is_ok() {
            if if_present(fs.attributes(&present).await)?.is_some_and(|still| still.id == entry.id) {
                return Ok(());
            }
            fs.remove(at).await?;
        }
        let extended = fs.extended(entry.id).await?.into_iter();
        let changes =
            extended.fold(Changes::like(entry), |changes, (name, value)| changes.extended(name, value));
        let content = fs.open(entry.id).await?.reader(..);
        fs.upload(at, content).changes(changes).only_new().await.map(drop)
    }

    /// Gives the directories their rights. The target comes last, and loses its mark in the same step.
    async fn open_directories(
        &self,
        directories: &BTreeMap<&str, DirectoryCopy>,
        made: &Made<'_>,
    ) -> Result<()> {
        for ((key, directory), id) in directories.iter().rev().zip(made.values().rev()) {
            let mut rights = directory.rights();
            if key.is_empty() {
                if let Some(source) = &directory.original
                    && !self.is_reached_by_all(source).await
                {
                    rights = rights.mode(source.mode & PRIVATE);
                }
                rights = rights.extended(MARK, "");
            }
            // A user can't give a directory away. It then stays private.
            unless_denied(self.fs.change(*id, rights).await)?;
            if key.is_empty() {
                unless_denied(self.fs.remove_extended(*id, MARK).await)?;
            }
        }
        Ok(())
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

fn unless_denied(changed: Result<Attributes>) -> Result<()> {
    changed
        .map(drop)
        .or_else(|error: Error| if error.kind() == ErrorKind::PermissionDenied { Ok(()) } else { Err(error) })
}
