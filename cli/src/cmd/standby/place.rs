//! Makes one directory of the standby equal to its complete copy, with its locks and retentions. Each step can be repeated.

use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::{At, Attributes, Cause, ErrorKind, Gfs, ObjectLock, Versioning};
use tokio_util::sync::CancellationToken;

use super::access::Access;
use super::records::{CopiedDirectory, Ownership, VersionedDirectory};
use super::retentions;
use super::send::ExactCopy;
use super::sources::{parents_of, rest_below};
use super::stamps::Placing;
use super::store::{CLOSED_MODE, path_in_store, remove_for_good};
use crate::copy::policy::Pair;
use crate::copy::tree::Directory;
use crate::copy::tree::wanted::Wanted;
use crate::exit::{IfFound, with_advice};

const JOBS: u16 = 64;
/// The longest retention while the files get theirs. The primary may have lowered its limit after it set some.
const ANY_RETENTION: Duration = Duration::from_secs(200 * 366 * 86_400);

pub(super) struct Placement<'a> {
    pub(super) fs: &'a Gfs,
    pub(super) directory: &'a CopiedDirectory,
    /// The path of its complete copy.
    pub(super) files: String,
    pub(super) access: &'a Access,
    pub(super) is_quiet: bool,
    pub(super) stop: &'a CancellationToken,
}

impl Placement<'_> {
    /// The standby's own directory, if it has one.
    pub(super) async fn find_present(&self) -> Result<Option<Attributes>> {
        let path = &self.directory.path;
        match self.fs.attributes(path).await.if_found()? {
            Some(present) if !present.is_directory() => Err(with_advice(
                Cause::NotADirectory { path: path.clone() }.into(),
                "move that entry away with `gfs mv`, then run `gfs standby promote` again",
            )),
            present => Ok(present),
        }
    }

    /// The files of the present directory that were changed before `unchanged_before_ms` are as the copy has found them.
    pub(super) async fn run(&self, exists: bool, unchanged_before_ms: u64) -> Result<()> {
        let (fs, path) = (self.fs, self.directory.path.as_str());
        self.make_parents().await?;
        // A directory that got its setting after the snapshot may be missing in the copy.
        let mut versioned = Vec::new();
        for one in &self.directory.versioned {
            let copy =
                fs.attributes(At::from(format!("{}{}", self.files, one.below)).itself()).await.if_found()?;
            versioned.extend(copy.filter(Attributes::is_directory).map(|_| one));
        }
        let locked: Vec<_> = versioned.iter().copied().filter(|one| one.lock.is_some()).collect();
        let is_snapshot = !exists && self.try_place_snapshot(&locked).await?;
        if !is_snapshot {
            self.make_closed_directory(path).await?;
            self.narrow_buckets_in(path).await?;
        }
        for one in &locked {
            self.open_lock(&format!("{path}{}", one.below)).await?;
        }
        // A private directory closes what is moved into it.
        let (copy, own) = (fs.attributes(&self.files).await?, fs.attributes(path).await?);
        if !is_snapshot || !locked.is_empty() || Ownership::of(&copy) != Ownership::of(&own) {
            let merge = ExactCopy {
                top: Pair::of_directories(
                    &Directory::in_cluster(fs, copy.id),
                    &Directory::in_cluster(fs, own.id),
                )
                .await?,
                variant: Box::new(Placing {
                    unchanged_before_ms: if is_snapshot { u64::MAX } else { unchanged_before_ms },
                }),
                path,
                jobs: JOBS,
                bytes_per_second: None,
                is_quiet: self.is_quiet,
                removes_for_good: false,
            };
            Box::pin(merge.run(self.stop)).await?;
        }
        for VersionedDirectory { below, is_suspended, lock } in versioned {
            let own = format!("{path}{below}");
            if let Some(lock) = lock {
                Box::pin(retentions::apply(fs, &format!("{}{below}", self.files), &own)).await?;
                fs.set_object_lock(&own, lock.to_object_lock()).await?;
            } else if fs.own_usage(&own).await?.object_lock.is_none() {
                let set = fs
                    .set_versioning(&own, if *is_suspended { Versioning::Suspended } else { Versioning::On })
                    .await;
                set.with_context(|| format!("can't turn on versioning for {own}"))?;
            }
        }
        Ok(())
    }

    /// The directories above get the rights that they have on the primary: these may be all that keeps others out.
    async fn make_parents(&self) -> Result<()> {
        for (path, wanted) in parents_of(&self.directory.path).zip(&self.directory.parents) {
            let present = self.make_closed_directory(path).await?;
            if let Some((name, _)) = self.access.buckets().find(|(_, bucket)| bucket == path) {
                self.access.narrow(self.fs, name, &present).await?;
            }
            if Ownership::of(&present) != *wanted {
                let owner = wanted.owner.or(present.owner.map(|_| 0));
                let group = wanted.group.or(present.group.map(|_| 0));
                let changes = Wanted { owner, group, ..Wanted::with_mode(wanted.mode) }.to_changes();
                self.fs.change(present.id, changes).await?;
            }
        }
        Ok(())
    }

    /// Returns the directory as it is, if it exists. A former primary may have another entry there, which was kept aside.
    async fn make_closed_directory(&self, path: &str) -> Result<Attributes> {
        let is_inside = rest_below(path, &self.directory.path).is_some_and(|rest| !rest.is_empty());
        match self
            .fs
            .attributes(if is_inside { At::from(path).itself() } else { path.into() })
            .await
            .if_found()?
        {
            Some(present) if present.is_directory() => return Ok(present),
            Some(_) if is_inside => self.fs.remove(path).await?,
            Some(_) | None => {}
        }
        Ok(self.fs.create_dir(path).mode(CLOSED_MODE).await?)
    }

    async fn make_closed_directories(&self, top: &str, below: &str) -> Result<Attributes> {
        for above in parents_of(below) {
            self.make_closed_directory(&format!("{top}{above}")).await?;
        }
        self.make_closed_directory(&format!("{top}{below}")).await
    }

    /// `top` is the directory, or a snapshot that is about to get its name.
    // Guard data_before_deny: no key must find an object that a policy denies it.
    async fn narrow_buckets_in(&self, top: &str) -> Result<()> {
        for (name, bucket) in self.access.buckets() {
            if let Some(below) = rest_below(&bucket, &self.directory.path) {
                self.access.narrow(self.fs, name, &self.make_closed_directories(top, below).await?).await?;
            }
        }
        Ok(())
    }

    /// Places all at once, apart from the locked directories: only an empty directory can get a lock.
    async fn try_place_snapshot(&self, locked: &[&VersionedDirectory]) -> Result<bool> {
        let (fs, staging) = (self.fs, path_in_store("staging"));
        if locked.iter().any(|one| one.below.is_empty()) {
            return Ok(false);
        }
        remove_for_good(fs, &staging).await?;
        fs.copy(&self.files, &staging).await?;
        for one in locked {
            remove_for_good(fs, &format!("{staging}{}", one.below)).await?;
        }
        self.narrow_buckets_in(&staging).await?;
        match fs.rename(&staging, &self.directory.path).await {
            Err(error) if error.kind() == ErrorKind::CrossesVolumes => {
                remove_for_good(fs, &staging).await.map(|()| false)
            }
            renamed => Ok(renamed.map(|_| true)?),
        }
    }

    /// Locks a directory without a default retention, which its files could not give back for their own.
    async fn open_lock(&self, path: &str) -> Result<()> {
        let (top, lock) = (&self.directory.path, ObjectLock::new().with_longest(ANY_RETENTION));
        let below = rest_below(path, top).unwrap_or_default();
        let mut set = self.fs.set_object_lock(self.make_closed_directories(top, below).await?.id, lock).await;
        // Only an empty directory can get an object lock. This one had none while this cluster was the primary, and can be removed:
        // its files are in the copy, or were kept aside.
        if set.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotEmpty) {
            self.fs.remove(path).recursive().await?;
            set = self.fs.set_object_lock(self.make_closed_directories(top, below).await?.id, lock).await;
            self.narrow_buckets_in(top).await?;
        }
        set.map(drop).with_context(|| format!("can't set the object lock of {path}"))
    }
}
