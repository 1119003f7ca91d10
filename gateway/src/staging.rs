//! The directory of a bucket in which objects are written before they get their names.
//!
//! It is `.gfs-uploads` for access keys without a user, and the private `.gfs-uploads/user-UID` for a user. The
//! gateway creates and cleans these with its own rights. It follows no symbolic link there: users could plant one.

use std::time::{Duration, SystemTime};

use futures::TryStreamExt;
use gfs_client::fs::{At, Attributes, Changes, EntryId, Error, Gfs, New};
use s3s::{S3Result, s3_error};

use crate::error::{failed_with, to_s3_error};
use crate::names::{ObjectAddress, UPLOADS, is_bucket_name};
use crate::record::random_id;
use crate::store::ObjectStore;
use crate::users::{Right, may};

const USER_PREFIX: &str = "user-";
const SET_GID: u32 = 0o2000;

impl ObjectStore {
    pub(crate) fn uploads_path(&self, bucket: &str) -> String {
        match self.user() {
            None => format!("{bucket}/{UPLOADS}"),
            Some(user) => format!("{bucket}/{UPLOADS}/{USER_PREFIX}{}", user.uid),
        }
    }
    pub(crate) fn new_hidden_path(&self, bucket: &str, kind: &str) -> String {
        format!("{}/{kind}-{}", self.uploads_path(bucket), random_id())
    }

    /// Checks that the user may store this object, before any content is sent, and makes the user's directory. The
    /// masters check the right again when the object gets its name.
    pub(crate) async fn prepare_upload_of_user(&self, address: &ObjectAddress) -> S3Result<()> {
        let Some(acting) = &self.acting else { return Ok(()) };
        let user = &*acting.user;
        let bucket = self.check_bucket(&address.bucket).await?;
        let parent = self.nearest_directory_above(address).await?;
        if !may(Some(user), &parent, Right::AddNames) {
            return Err(s3_error!(AccessDenied, "{} may not write in the directory of this key", user.name));
        }
        let shared = find_or_make(&acting.own, bucket.id, UPLOADS, Changes::new()).await?;
        let private = Changes::new().mode(0o700).owner(user.uid).group(user.gid);
        let private =
            find_or_make(&acting.own, shared.id, &format!("{USER_PREFIX}{}", user.uid), private).await?;
        if private.owner != Some(user.uid) {
            let path = self.uploads_path(&address.bucket);
            return Err(s3_error!(AccessDenied, "{path} belongs to another user: remove it"));
        }
        Ok(())
    }

    /// The group that a user's new file would get at this address. The gateway has to set it itself, because the
    /// file is created in the uploads directory, and a rename does not change its group.
    pub(crate) async fn group_of_new_file(&self, address: &ObjectAddress) -> S3Result<Option<u32>> {
        let Some(user) = self.user() else { return Ok(None) };
        let parent = self.nearest_directory_above(address).await?;
        Ok(Some(parent.group.filter(|_| parent.mode & SET_GID != 0).unwrap_or(user.gid)))
    }

    async fn nearest_directory_above(&self, address: &ObjectAddress) -> S3Result<Attributes> {
        for path in address.parent_paths().iter().rev() {
            match self.fs.attributes(path).await {
                Ok(found) if found.is_directory() => return Ok(found),
                Err(error) if !failed_with!(error, NotFound | NotADirectory) => {
                    return Err(to_s3_error(error));
                }
                Ok(_) | Err(_) => {}
            }
        }
        self.check_bucket(&address.bucket).await
    }

    /// Removes the unfinished uploads of all users. The caller has checked that the bucket may be deleted.
    pub(crate) async fn remove_all_uploads(&self, bucket: EntryId) {
        let fs = self.acting.as_ref().map_or(&self.fs, |acting| &acting.own);
        remove_best_effort(fs, bucket, UPLOADS).await;
    }

    /// Removes unfinished uploads that have not changed for this long, by the clock of the masters.
    pub(crate) async fn remove_abandoned_uploads(&self, after: Duration) -> Result<(), Error> {
        let mut sweep = Sweep { fs: &self.fs, after, now: None };
        let mut buckets = self.fs.list(self.root.path()).stream();
        while let Some(bucket) = buckets.try_next().await? {
            if !bucket.is_directory() || !is_bucket_name(&bucket.name) {
                continue;
            }
            match sweep.sweep_bucket(&bucket).await {
                Err(error) if failed_with!(error, NotFound | NotADirectory) => {}
                swept => swept?,
            }
        }
        Ok(())
    }
}

async fn find_or_make(fs: &Gfs, parent: EntryId, name: &str, changes: Changes) -> S3Result<Attributes> {
    let look = || fs.attributes(At::from((parent, name)).itself());
    let found = match look().await {
        Err(error) if failed_with!(error, NotFound) => {
            match fs.make((parent, name), New::directory().changes(changes)).await {
                Err(error) if failed_with!(error, AlreadyExists) => look().await,
                made => made,
            }
        }
        found => found,
    };
    let found = Some(found.map_err(to_s3_error)?).filter(Attributes::is_directory);
    found.ok_or_else(|| s3_error!(AccessDenied, "{name} in this bucket is no directory: remove it"))
}

async fn remove_best_effort(fs: &Gfs, parent: EntryId, name: &str) {
    if let Err(error) = fs.remove((parent, name)).recursive().forever().await
        && !failed_with!(error, NotFound)
    {
        tracing::debug!(?name, %error, "can't remove an unfinished upload: it is removed later");
    }
}

struct Sweep<'a> {
    fs: &'a Gfs,
    after: Duration,
    now: Option<SystemTime>,
}

impl Sweep<'_> {
    async fn sweep_bucket(&mut self, bucket: &Attributes) -> Result<(), Error> {
        let shared = self.fs.attributes(At::from((bucket.id, UPLOADS)).itself()).await?;
        if !shared.is_directory() {
            return Ok(());
        }
        let mut entries = self.fs.list(shared.id).stream();
        while let Some(entry) = entries.try_next().await? {
            if !entry.is_directory() || !entry.name.starts_with(USER_PREFIX) {
                self.remove_if_abandoned(bucket, shared.id, &entry).await?;
                continue;
            }
            let mut uploads = self.fs.list(entry.id).stream();
            while let Some(upload) = uploads.try_next().await? {
                self.remove_if_abandoned(bucket, entry.id, &upload).await?;
            }
        }
        Ok(())
    }

    async fn remove_if_abandoned(
        &mut self,
        bucket: &Attributes,
        directory: EntryId,
        upload: &Attributes,
    ) -> Result<(), Error> {
        let now = match self.now {
            Some(now) => now,
            // Get the present time from the masters by touching the directory: the gateway's clock could be wrong.
            None => *self.now.insert(self.fs.change(directory, Changes::new().accessed_now()).await?.changed),
        };
        if now.duration_since(upload.changed).unwrap_or_default() > self.after {
            tracing::info!(bucket = ?bucket.name, name = ?upload.name, "removing abandoned upload");
            remove_best_effort(self.fs, directory, &upload.name).await;
        }
        Ok(())
    }
}
