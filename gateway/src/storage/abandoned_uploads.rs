//! Removes unfinished uploads that were abandoned, and their directories once these are empty
//! ([`crate::storage::staging`] says where they are). It follows no symbolic link: users could plant one.

use std::time::{Duration, SystemTime};

use futures::TryStreamExt;
use gfs_client::fs::{At, Attributes, Changes, EntryId, Error, Gfs};

use crate::error::failed_with;
use crate::mapping::object_paths::{UPLOADS, is_bucket_name};
use crate::metrics::Metrics;
use crate::storage::object_store::ObjectStore;
use crate::storage::staging::{USER_PREFIX, place_of_pointer};

impl ObjectStore {
    /// Removes the unfinished uploads of all users from a directory. The caller has checked that its bucket may be
    /// deleted.
    pub(crate) async fn remove_all_uploads(&self, place: EntryId) {
        remove_best_effort(self.own_fs(), place, UPLOADS).await;
    }

    /// Removes unfinished uploads that have not changed for this long, by the clock of the masters.
    pub(crate) async fn remove_abandoned_uploads(
        &self,
        after: Duration,
        metrics: &Metrics,
    ) -> Result<(), Error> {
        let mut sweep = Sweep { fs: &self.fs, metrics, after, now: None };
        let mut buckets = self.fs.list(self.root.path()).stream();
        let mut swept = Ok(());
        while let Some(bucket) = buckets.try_next().await? {
            // A volume that does not answer must not keep the uploads of the buckets after it.
            if bucket.is_directory() && is_bucket_name(&bucket.name) && !bucket.is_stub {
                swept = swept.and(ignore_missing(sweep.sweep_bucket(&bucket).await));
            }
        }
        swept
    }
}

fn ignore_missing(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(error) if failed_with!(error, NotFound | NotADirectory) => Ok(()),
        result => result,
    }
}

/// Returns whether this call has removed the entry: another gateway may have been faster.
async fn remove_best_effort(fs: &Gfs, parent: EntryId, name: &str) -> bool {
    let removed = fs.remove((parent, name)).recursive().forever().await;
    let is_removed = removed.is_ok();
    if let Err(error) = ignore_missing(removed) {
        tracing::debug!(?name, %error, "can't remove an unfinished upload: it is removed later");
    }
    is_removed
}

struct Sweep<'a> {
    fs: &'a Gfs,
    metrics: &'a Metrics,
    after: Duration,
    now: Option<SystemTime>,
}

impl Sweep<'_> {
    async fn uploads_directory_in(&self, place: EntryId) -> Result<Option<EntryId>, Error> {
        match self.fs.attributes(At::from((place, UPLOADS)).itself()).await {
            Err(error) if failed_with!(error, NotFound | NotADirectory) => Ok(None),
            found => Ok(Some(found?).filter(Attributes::is_directory).map(|found| found.id)),
        }
    }

    async fn sweep_bucket(&mut self, bucket: &Attributes) -> Result<(), Error> {
        let Some(shared) = self.uploads_directory_in(bucket.id).await? else { return Ok(()) };
        let mut entries = self.fs.list(shared).stream();
        let mut swept = Ok(());
        while let Some(entry) = entries.try_next().await? {
            // Behind a link, a place may be in another volume.
            swept = swept.and(ignore_missing(match place_of_pointer(&entry.name) {
                Some(place) => self.sweep_other_place(bucket, shared, &entry, place).await,
                None => self.sweep_entry(bucket, shared, &entry).await,
            }));
        }
        swept
    }

    async fn sweep_other_place(
        &mut self,
        bucket: &Attributes,
        pointers: EntryId,
        pointer: &Attributes,
        place: EntryId,
    ) -> Result<(), Error> {
        if let Some(shared) = self.uploads_directory_in(place).await? {
            let mut entries = self.fs.list(shared).stream();
            while let Some(entry) = entries.try_next().await? {
                // The place may be a bucket of another gateway, which has its own pointers.
                if place_of_pointer(&entry.name).is_none() {
                    ignore_missing(self.sweep_entry(bucket, shared, &entry).await)?;
                }
            }
            self.remove_if_empty(place, UPLOADS).await;
            return Ok(());
        }
        if !self.is_old(pointers, pointer).await? {
            return Ok(());
        }
        match self
            .fs
            .remove((pointers, pointer.name.as_str()))
            .only_file()
            .forever()
            .if_unchanged(pointer)
            .await
        {
            Err(error) if failed_with!(error, Changed | IsADirectory) => Ok(()),
            removed => removed,
        }
    }

    /// Sweeps an upload, or the directory of a user.
    async fn sweep_entry(
        &mut self,
        bucket: &Attributes,
        shared: EntryId,
        entry: &Attributes,
    ) -> Result<(), Error> {
        if !entry.is_directory() || !entry.name.starts_with(USER_PREFIX) {
            return self.remove_if_abandoned(bucket, shared, entry).await;
        }
        let mut uploads = self.fs.list(entry.id).stream();
        while let Some(upload) = uploads.try_next().await? {
            self.remove_if_abandoned(bucket, entry.id, &upload).await?;
        }
        // The user may have lost the right to write here, or have got a quota further down.
        self.remove_if_empty(shared, &entry.name).await;
        Ok(())
    }

    async fn remove_if_empty(&self, parent: EntryId, name: &str) {
        if let Err(error) = self.fs.remove((parent, name)).only_directory().forever().await {
            tracing::debug!(?name, %error, "keeping a directory for uploads");
        }
    }

    async fn remove_if_abandoned(
        &mut self,
        bucket: &Attributes,
        directory: EntryId,
        upload: &Attributes,
    ) -> Result<(), Error> {
        if self.is_old(directory, upload).await? {
            tracing::info!(bucket = %bucket.id, upload = %upload.id, "removing abandoned upload");
            if remove_best_effort(self.fs, directory, &upload.name).await {
                self.metrics.abandoned_uploads.increment(1);
            }
        }
        Ok(())
    }

    async fn is_old(&mut self, directory: EntryId, entry: &Attributes) -> Result<bool, Error> {
        let now = match self.now {
            Some(now) => now,
            // Get the present time from the masters by touching the directory: the gateway's clock could be wrong.
            None => *self.now.insert(self.fs.change(directory, Changes::new().accessed_now()).await?.changed),
        };
        Ok(now.duration_since(entry.changed).unwrap_or_default() > self.after)
    }
}
