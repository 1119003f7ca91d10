//! Finds what was deleted at the named path, a version or an entry of the trash, and restores that.

use std::time::Duration;

use futures::TryStreamExt;
use gfs_types::id::EntryId;
use gfs_types::versions::{VersionId, Versioning};

use super::removal::Span;
use super::tree::Sources;
use super::{Undelete, UndeleteOutcome, Undeleted, UndeletedPath};
use crate::fs::{At, Attributes, Cause, Error, ErrorKind, FileVersion, Result, run_change, run_read};
use crate::namespace::trash::{Deleted, PutBack, newest_at, not_in_trash};
use crate::tree::trash::{TrashPaths, VolumesBelow};

/// `None` if nothing is there.
pub(super) fn if_present<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::WrongType) => Ok(None),
        found => found.map(Some),
    }
}

impl Undelete {
    pub(super) async fn undo(&self) -> Result<Undeleted> {
        let (fs, path) = (&self.fs, self.path.as_str());
        let top = fs.directory_with_versions(path).await?;
        if let Some(id) = self.id.filter(|_| top.is_some())
            && let Some(version) = if_present(fs.file_version(path, id).await)?
        {
            return self.restore_version(&version).await;
        }
        let paths = run_read(path, fs.core().trash_paths(path, Duration::ZERO)).await?;
        let deleted = run_read(path, self.find_in_trash(&paths)).await?;
        if top.is_some()
            && self.id.is_none()
            && let Some(version) = self.last_old_file(deleted.as_ref()).await?
        {
            return self.restore_version(&version).await;
        }
        // A locked directory takes nothing back from the trash.
        let is_locked = top.as_ref().is_some_and(|top| top.object_lock.is_some());
        let sources = Sources { paths, has_trash: !is_locked, has_versions: top.is_some() };
        let present = if_present(fs.attributes(path).await)?.filter(Attributes::is_directory);
        let fills = self.fills_existing && present.is_some() && self.id.is_none() && self.target == path;
        let is_meant =
            |it: &Deleted| !fills && (!is_locked || self.id.is_some() || !it.trashed.entry.is_directory());
        match (deleted.clone().filter(is_meant), self.id) {
            (Some(deleted), _) => self.restore_from_trash(&deleted, sources).await,
            (None, Some(VersionId::File(id))) => {
                // With an id, `path` need not be where the entry was.
                self.restore_named(id, PutBack::Plain).await.map(|()| self.only(Some(id)))
            }
            (None, Some(id)) => {
                run_read(path, async { Err(not_in_trash(format!("{path} with the id {id}"))) }).await
            }
            (None, None) => {
                let undone = match present {
                    Some(_) if !self.fills_existing => Undeleted::default(),
                    Some(_) => self.restore_below(&sources, Span::Everything, Undeleted::default()).await?,
                    None => {
                        self.restore_below(&sources, Span::LastRemoval(None), Undeleted::default()).await?
                    }
                };
                let is_taken = |one: &UndeletedPath| matches!(one.outcome, UndeleteOutcome::Exists);
                let error = match undone.in_earlier_pages == 0 && undone.below.iter().all(is_taken) {
                    true if deleted.is_some() || !undone.below.is_empty() => {
                        Cause::AlreadyExists { path: self.target.clone() }
                    }
                    true => not_in_trash(path),
                    false => return Ok(undone),
                };
                run_read(path, async { Err(error) }).await
            }
        }
    }

    fn only(&self, id: Option<EntryId>) -> Undeleted {
        let (path, target) = (self.path.clone(), self.target.clone());
        Undeleted {
            named: Some(UndeletedPath {
                path,
                target,
                id,
                outcome: UndeleteOutcome::Restored,
                earlier_file: None,
            }),
            ..Undeleted::default()
        }
    }

    async fn find_in_trash(&self, paths: &TrashPaths) -> Result<Option<Deleted>, Cause> {
        let trash = self.fs.core().trash_at(paths.clone(), VolumesBelow::LeftOut, Duration::ZERO);
        let id = self.id;
        let is_meant = move |it: &Deleted| {
            std::future::ready(id.is_none_or(|id| id == VersionId::File(it.trashed.entry.id)))
        };
        newest_at(Box::pin(trash.try_filter(is_meant)), &self.path).await
    }

    /// The newest old version, unless the path is a directory or its file went to the trash.
    async fn last_old_file(&self, in_trash: Option<&Deleted>) -> Result<Option<FileVersion>> {
        let (fs, path) = (&self.fs, self.path.as_str());
        let Some((directory, name)) = path.rsplit_once('/').filter(|(directory, _)| !directory.is_empty())
        else {
            return Ok(None);
        };
        if fs.attributes(At::from(path).itself()).await.is_ok_and(|entry| entry.is_directory()) {
            return Ok(None);
        }
        let files = fs.old_versions(directory).key(name).stream();
        let newest = files.try_filter(|version| std::future::ready(!version.is_marker())).try_next().await?;
        let Some(deleted) = in_trash.filter(|_| newest.is_some()) else { return Ok(newest) };
        // While versions are suspended, a file without an id goes to the trash, and leaves the marker `null`.
        let latest = if_present(fs.file_version(path, None).await)?;
        let is_marked = latest.is_some_and(|latest| {
            matches!(latest.id, VersionId::Marker(_))
                && (deleted.version_order > 0 || deleted.deleted_in < latest.order / 2)
        });
        Ok(newest.filter(|_| is_marked))
    }

    async fn restore_version(&self, version: &FileVersion) -> Result<Undeleted> {
        self.check_stays_at_path()?;
        let (fs, path) = (&self.fs, self.path.as_str());
        match &version.file {
            Some(_) if self.is_dry_run && self.id.is_none() => self.check_target_is_free().await?,
            Some(_) | None if self.is_dry_run => {}
            // Without an id, the masters replace nothing.
            Some(_) => drop(fs.restore_version(path, self.id).await?),
            None => fs.remove_version(path, version.id).await?,
        }
        Ok(self.only(version.file.as_ref().map(|file| file.id)))
    }

    pub(super) fn check_stays_at_path(&self) -> Result<()> {
        if self.path == self.target {
            return Ok(());
        }
        Err(Cause::version_at_other_path(&self.path).into())
    }

    pub(super) async fn check_target_is_free(&self) -> Result<()> {
        if if_present(self.fs.attributes(At::from(&self.target).itself()).await)?.is_none() {
            return Ok(());
        }
        run_read(&self.target, async { Err(Cause::AlreadyExists { path: self.target.clone() }) }).await
    }

    async fn restore_named(&self, id: EntryId, how: PutBack) -> Result<()> {
        if self.is_dry_run {
            return self.check_target_is_free().await;
        }
        let source =
            if self.path == self.target { format!("the deleted entry {id}") } else { self.path.clone() };
        run_change(&self.target, self.fs.core().restore_in_tree(id, &source, &self.target, how)).await
    }

    async fn restore_from_trash(&self, deleted: &Deleted, mut sources: Sources) -> Result<Undeleted> {
        let (fs, id) = (&self.fs, deleted.trashed.entry.id);
        let is_directory = deleted.trashed.entry.is_directory();
        // The files of an empty directory may have been deleted one by one before it.
        let goes_below = is_directory && (self.since.is_some() || self.was_emptied(id).await?);
        if goes_below
            && sources.has_versions
            && !fs.old_versions(&self.path).page_size(1).page().await?.versions.is_empty()
        {
            self.check_stays_at_path()?;
        }
        let mut how = PutBack::Plain;
        if self.path == self.target
            && let Some(directory) = self.vanished_parent().await?
        {
            if sources.paths.can_put_back {
                how = PutBack::WithDirectories;
            } else if !self.is_dry_run {
                fs.create_dir(directory).parents().await?;
            }
        }
        self.restore_named(id, how).await?;
        let mut undone = self.only(Some(id));
        if goes_below {
            sources.has_versions |= self.since.is_some() && self.path == self.target;
            undone = self.restore_below(&sources, Span::LastRemoval(Some(deleted)), undone).await?;
        }
        Ok(undone)
    }

    /// Whether a deleted directory has neither names nor old versions.
    async fn was_emptied(&self, directory: EntryId) -> Result<bool> {
        let emptied = async {
            let keeps_versions = self.fs.attributes(directory).await?.versioning != Versioning::Off;
            let has_names = self.fs.list(directory).page_size(1).stream().try_next().await?.is_some();
            Ok(!(has_names || (keeps_versions && self.fs.own_usage(directory).await?.versions > 0)))
        };
        // The restore tells if the directory has expired.
        emptied.await.or_else(
            |error: Error| if error.kind() == ErrorKind::Unavailable { Err(error) } else { Ok(false) },
        )
    }

    /// The directory of the path, if it is missing and can't be restored. A gateway removes it so with its last object.
    async fn vanished_parent(&self) -> Result<Option<&str>> {
        let (path, mut vanished) = (self.path.as_str(), None);
        for above in path.rmatch_indices('/').map(|(end, _)| &path[..end]).filter(|above| !above.is_empty()) {
            if self.fs.exists(above).await? {
                break;
            }
            // That one has its settings and its other entries.
            if self.fs.trash(above).newest().await?.is_some() {
                return Ok(None);
            }
            vanished.get_or_insert(above);
        }
        Ok(vanished)
    }
}
