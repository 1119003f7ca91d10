//! Chooses the directories of the primary, and makes their snapshots.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use futures::TryStreamExt;
use gfs_client::fs::{Attributes, Cause, EntryId, Gfs, Versioning};
use gfs_gateway::is_bucket_name;
use gfs_proto::id::ClusterId;
use gfs_proto::path::{FilePath, UNFINISHED_PREFIX};

use super::records::{CopiedDirectory, Ownership, VersionedDirectory};
use super::store::{CLOSED_MODE, path_in_store, remove_for_good};
use crate::args::StandbyRun;
use crate::cmd::transfer::resume::marker_name;
use crate::exit::{IfFound, usage_error};
use crate::files::remote_path::{join_path, normalize_path};
use crate::values::date::to_unix_ms;

/// Each takes a line in the manifest, and a promotion sets each one by one.
const VERSIONED_MAX: usize = 100_000;

/// The part of `path` below `directory`: empty, or beginning with a slash.
pub(super) fn rest_below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    path.strip_prefix(directory).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The paths of the directories above one, without the root.
pub(super) fn parents_of(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').skip(1).map(|(end, _)| &path[..end])
}

pub(super) fn parse_path(typed: &str) -> Result<String> {
    let path = normalize_path(typed);
    FilePath::parse(&path).map_err(|reason| usage_error(format!("{typed:?}: {reason}")))?;
    Ok(path)
}

/// The directories to copy. One that lies inside another is copied with that.
pub(super) async fn choose(primary: &Gfs, args: &StandbyRun, root: &str) -> Result<Vec<String>> {
    let mut chosen =
        args.directories.iter().map(|typed| parse_path(typed)).collect::<Result<BTreeSet<_>>>()?;
    if let Some(path) = chosen.iter().find(|path| *path == "/" || rest_below(path, "/.gfs").is_some()) {
        return Err(usage_error(format!(
            "{path} can't be copied as a whole: name the top-level directories that you want to copy, or add --buckets"
        )));
    }
    let mut entries = primary.list(root).stream();
    while args.buckets
        && let Some(entry) = entries.try_next().await?
    {
        if entry.is_directory() && is_bucket_name(&entry.name) {
            chosen.insert(join_path(root, &entry.name));
        }
    }
    Ok(chosen.iter().filter(|path| !parents_of(path).any(|above| chosen.contains(above))).cloned().collect())
}

/// One moment of a directory of the primary.
pub(super) struct Snapshot {
    pub(super) id: EntryId,
    pub(super) description: CopiedDirectory,
}

/// The snapshots that a primary holds for one standby.
pub(super) struct Outgoing<'a> {
    pub(super) primary: &'a Gfs,
    pub(super) standby: ClusterId,
}

impl Outgoing<'_> {
    /// A snapshot can't leave its metadata volume. There it gets a name that has no versions, and that S3 doesn't show.
    fn holder_in(&self, volume: Option<&str>) -> String {
        match volume {
            Some(top) => {
                join_path(top, &marker_name(UNFINISHED_PREFIX, &[self.standby.to_string().as_bytes()]))
            }
            None => path_in_store(&format!("outgoing/{}", self.standby)),
        }
    }

    async fn volume_of(&self, directory: &Attributes) -> Result<Option<String>> {
        let volumes = if directory.volume() == 0 { Vec::new() } else { self.primary.volumes().await? };
        Ok(volumes
            .into_iter()
            .find(|volume| volume.number == directory.volume())
            .map(|volume| volume.path.to_string()))
    }

    /// Removes the snapshots of this run, or of one that was killed.
    pub(super) async fn clear(&self, directories: &[String]) -> Result<()> {
        remove_for_good(self.primary, &self.holder_in(None)).await?;
        for volume in self.primary.volumes().await? {
            let top = volume.path.as_str();
            if directories.iter().any(|path| rest_below(path, top).is_some()) {
                remove_for_good(self.primary, &self.holder_in(Some(top))).await?;
            }
        }
        Ok(())
    }

    /// Refuses a directory that no run could copy.
    pub(super) async fn check(&self, path: &str) -> Result<Attributes> {
        let directory = self.primary.attributes(path).await?;
        if !directory.is_directory() {
            return Err(Cause::NotADirectory { path: path.to_owned() }.into());
        }
        if directory.is_volume_top() || !self.primary.volumes_below(directory.id).await?.is_empty() {
            return Err(usage_error(format!(
                "{path} can't be copied as a whole, because it is or contains a metadata volume, of which no snapshot can be taken: name the directories in it instead"
            )));
        }
        let top = self.primary.directory_with_versions(path).await?;
        if top.is_some_and(|top| top.id != directory.id && top.object_lock.is_some()) {
            return Err(usage_error(format!(
                "{path} is a part of a locked directory, and such a directory can only be copied as a whole: name the parent directory that has the object lock"
            )));
        }
        Ok(directory)
    }

    pub(super) async fn take(&self, path: &str, number: usize) -> Result<Snapshot> {
        let (fs, directory) = (self.primary, self.check(path).await?);
        let holder = self.holder_in(self.volume_of(&directory).await?.as_deref());
        if !fs.exists(&holder).await? {
            fs.create_dir(&holder).parents().mode(CLOSED_MODE).await?;
        }
        let id = fs.copy(path, format!("{holder}/{number}")).returning_id().await?;
        let mut description = CopiedDirectory { path: path.to_owned(), ..CopiedDirectory::default() };
        description.taken_ms = to_unix_ms(fs.attributes(id).await?.created);
        for parent in parents_of(path) {
            description.parents.push(Ownership::of(&fs.attributes(parent).await?));
        }
        description.versioned = find_versioned(fs, fs.attributes(path).await?).await?;
        Ok(Snapshot { id, description })
    }
}

/// Lists only the directories on the way to those with versions.
async fn find_versioned(fs: &Gfs, top: Attributes) -> Result<Vec<VersionedDirectory>> {
    let (mut found, mut waiting) = (Vec::new(), vec![(String::new(), top)]);
    while let Some((below, directory)) = waiting.pop() {
        if directory.versioning != Versioning::Off {
            ensure!(
                found.len() < VERSIONED_MAX,
                "the tree has more than {VERSIONED_MAX} directories with versioning, which is more than a standby can copy"
            );
            found.push(VersionedDirectory::of(below, &directory));
        } else if fs
            .own_usage(directory.id)
            .await
            .if_found()?
            .is_some_and(|usage| usage.versioned_directories > 0)
        {
            let mut entries = fs.list(directory.id).stream();
            while let Some(entry) = entries.try_next().await? {
                waiting.extend(entry.is_directory().then(|| (format!("{below}/{}", entry.name), entry)));
            }
        }
    }
    Ok(found)
}
