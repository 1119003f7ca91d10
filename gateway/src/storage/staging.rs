//! The directories in which objects are written before they get their names.
//!
//! An unfinished object must count in the same quotas as the finished one. So its *place* is the deepest directory
//! above its key that has a quota, or else the bucket. There it is in `.gfs-uploads`, or, for the key of a user, in
//! the private `.gfs-uploads/user-UID`. The `.gfs-uploads` of the bucket has a *pointer* to each other place, for lists
//! of uploads and for the removal of abandoned ones.
//!
//! The gateway makes these directories with its own rights. It follows no symbolic link there: users could plant one.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{
    At, Attributes, Cause, Changes, EntryId, Error, Gfs, New, Usage, VersionId, Versioning,
};
use gfs_proto::path::PATH_DEPTH_MAX;
use s3s::{S3Result, s3_error};

use crate::error::{failed_with, if_present, quota_exceeded, retry_on_conflict, to_s3_error};
use crate::mapping::object_paths::{ObjectAddress, UPLOADS};
use crate::mapping::symlinks::select_symlinks;
use crate::storage::file_permissions::{Right, may, others_may};
use crate::storage::object_store::{ATTEMPTS, ObjectStore, SET_GID, too_many_conflicts};

pub(crate) const USER_PREFIX: &str = "user-";
/// A pointer is an empty file with the name `place-WHO-ID`. `WHO` is a uid or `gateway`, and `ID` that of the place.
const POINTER_PREFIX: &str = "place-";
/// Maximum number of lookups at a time.
const LOOKUPS: usize = 16;

/// Where an object is staged.
pub(crate) struct Staging {
    address: ObjectAddress,
    /// The path of the place.
    place: String,
    /// The directories from the bucket down to the object that have a quota of bytes.
    limited: Vec<String>,
    pub(crate) has_bucket: bool,
}

impl Staging {
    pub(crate) fn is_in_bucket(&self) -> bool {
        self.place == self.address.bucket
    }
    pub(crate) fn has_quota(&self) -> bool {
        !self.limited.is_empty()
    }
}

fn has_own_quota(usage: &Usage) -> bool {
    usage.bytes_max.or(usage.entries_max).is_some()
}

/// The place that an entry of a bucket's `.gfs-uploads` points to; `None` if it is no pointer.
pub(crate) fn place_of_pointer(name: &str) -> Option<EntryId> {
    let (_, id) = name.strip_prefix(POINTER_PREFIX)?.split_once('-')?;
    id.parse().ok().map(EntryId::from_raw)
}

impl ObjectStore {
    /// The connection with the gateway's own rights.
    pub(crate) fn own_fs(&self) -> &Gfs {
        self.acting.as_ref().map_or(&self.fs, |acting| &acting.own)
    }
    pub(crate) fn uploads_path(&self, place: &str) -> String {
        match self.user() {
            None => format!("{place}/{UPLOADS}"),
            Some(user) => format!("{place}/{UPLOADS}/{USER_PREFIX}{}", user.uid),
        }
    }
    fn pointer_prefix(&self) -> String {
        let who = self.user().map_or_else(|| "gateway".to_owned(), |user| user.uid.to_string());
        format!("{POINTER_PREFIX}{who}-")
    }

    pub(crate) async fn staging_for(&self, address: &ObjectAddress) -> S3Result<Staging> {
        let fs = self.own_fs();
        let ask = |path: String| async move {
            match fs.own_usage(&path).await {
                Ok(usage) => Ok(Some((path, usage))),
                Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath) => Ok(None),
                Err(error) => Err(to_s3_error(error)),
            }
        };
        let paths = [vec![address.bucket.clone()], address.parent_paths()].concat();
        let found: Vec<Option<(String, Usage)>> =
            stream::iter(paths).map(ask).buffered(LOOKUPS).try_collect().await?;
        let has_bucket = found.first().is_some_and(Option::is_some);
        let mut above: Vec<(String, Usage)> = found.into_iter().flatten().collect();
        let mut link = None;
        let is_limited = |(_, usage): &(String, Usage)| has_own_quota(usage) || usage.bytes_left.is_some();
        if self.user().is_some() || above.iter().any(is_limited) {
            // Behind a link, the quotas above its target count instead of those above the link.
            let links =
                select_symlinks(fs, above.iter().skip(1).map(|(path, _)| path.clone()).collect()).await?;
            if let Some(last) = above.iter().rposition(|(path, _)| links.contains(path)) {
                above.drain(..last);
                link = above.first();
            }
        }
        let place = above.iter().rfind(|(_, usage)| has_own_quota(usage)).or(link);
        let place = place.map_or(&address.bucket, |(path, _)| path).clone();
        // The first directory stands for the quotas above it.
        let limited = above.into_iter().enumerate().filter_map(|(depth, (path, usage))| {
            usage.bytes_max.or(usage.bytes_left.filter(|_| depth == 0)).map(|_| path)
        });
        Ok(Staging { address: address.clone(), place, limited: limited.collect(), has_bucket })
    }

    /// Refuses an object of this length if it does not fit into its quotas. The masters check only when a file gets
    /// another chunk. `staged` is the entry with the bytes that are there already.
    pub(crate) async fn check_quotas(
        &self,
        staging: &Staging,
        staged: Option<EntryId>,
        length: u64,
    ) -> S3Result<()> {
        for directory in &staging.limited {
            let usage = match self.own_fs().own_usage(directory).await {
                Err(error) if failed_with!(error, NotFound) => continue,
                usage => usage.map_err(to_s3_error)?,
            };
            // `bytes_left` also covers the quotas above, but does not show by how much one is exceeded already.
            let over_own = usage.bytes_max.map_or(0, |limit| {
                (usage.bytes + usage.version_bytes).saturating_add(length).saturating_sub(limit)
            });
            let mut excess = usage.bytes_left.map_or(0, |left| length.saturating_sub(left)).max(over_own);
            if let Some(staged) = staged.filter(|_| excess > 0) {
                excess =
                    excess.saturating_sub(self.own_fs().own_usage(staged).await.map_err(to_s3_error)?.bytes);
            }
            if excess == 0 {
                continue;
            }
            let replaced = self.look_up_if_present(&staging.address.path()).await?;
            // An old version goes on counting.
            let is_freed =
                |file: &Attributes| usage.versioning != Versioning::On && file.version_id == VersionId::Null;
            if excess > replaced.filter(is_freed).and_then(|file| file.length).unwrap_or(0) {
                return Err(quota_exceeded(format!(
                    "the object does not fit into the quota of {directory} (unfinished uploads count toward it too): \
                     delete objects, abort uploads, or have the quota raised"
                )));
            }
        }
        Ok(())
    }

    /// Makes an entry in the directory for uploads, and returns its path. If the entry is left behind, it is removed
    /// later, like an abandoned upload. Refuses a user who may not store the object; the masters check that again when
    /// it gets its name.
    pub(crate) async fn create_staged(
        &self,
        staging: &Staging,
        name: &str,
        new: New,
    ) -> S3Result<(String, Attributes)> {
        let path = format!("{}/{name}", self.uploads_path(&staging.place));
        let needs_preparing = AtomicBool::new(self.user().is_some() || !staging.is_in_bucket());
        retry_on_conflict(ATTEMPTS, too_many_conflicts, || async {
            let mut prepared = Ok(());
            // Each further attempt prepares the directory.
            if needs_preparing.swap(true, Ordering::Relaxed) {
                let bucket = self.check_bucket(&staging.address.bucket).await?.id;
                let place = self.verified_place(staging, bucket).await?;
                prepared = self.prepare_place(staging, bucket, place).await;
            }
            let made = match prepared {
                Ok(()) => async { self.fs.make(self.at(&path).await?, new.clone()).await }.await,
                Err(error) => Err(error),
            };
            // Tries again if the directory is not made yet, or was just removed because it was empty.
            Ok(if_present(made).map_err(to_s3_error)?.map(|made| (path.clone(), made)))
        })
        .await
    }

    /// The id of the place. A user can change links after the place was chosen by its path. So this checks, by ids,
    /// that the user may write in a directory below it that has the same quotas.
    async fn verified_place(&self, staging: &Staging, bucket: EntryId) -> S3Result<EntryId> {
        let changed = || {
            s3_error!(
                ServiceUnavailable,
                "the parent directories of this key have changed during the upload: try again"
            )
        };
        let convert =
            |error: Error| if failed_with!(error, NotFound) { changed() } else { to_s3_error(error) };
        let place = match staging.is_in_bucket() {
            true => bucket,
            false => self.fs.attributes(&staging.place).await.map_err(convert)?.id,
        };
        let Some(user) = self.user() else { return Ok(place) };
        let mut directory = self.nearest_directory_above(&staging.address).await?;
        if !may(Some(user), &directory, Right::AddNames) {
            return Err(s3_error!(AccessDenied, "{} may not write in the directory of this key", user.name));
        }
        for _ in 0..PATH_DEPTH_MAX {
            if directory.id == place {
                return Ok(place);
            }
            let usage = self.own_fs().own_usage(directory.id).await.map_err(convert)?;
            let parent = directory.parent.filter(|_| !has_own_quota(&usage)).ok_or_else(changed)?;
            directory = self.own_fs().attributes(parent).await.map_err(convert)?;
        }
        Err(changed())
    }

    /// Makes the directory for uploads, and the pointer to it.
    async fn prepare_place(&self, staging: &Staging, bucket: EntryId, place: EntryId) -> Result<(), Error> {
        let fs = self.own_fs();
        let mut shared = find_or_make(fs, bucket, UPLOADS, Changes::new()).await?;
        if place != bucket {
            let name = format!("{}{}", self.pointer_prefix(), place.raw());
            let pointer = At::from((shared.id, name.as_str())).itself();
            // Touch an old pointer, so that it is not removed as unused.
            match fs.change(&pointer, Changes::new().modified_now()).await {
                Err(error) if failed_with!(error, NotFound) => match fs.make(&pointer, New::file()).await {
                    Err(error) if failed_with!(error, AlreadyExists) => {}
                    made => drop(made?),
                },
                touched => drop(touched?),
            }
            shared = find_or_make(fs, place, UPLOADS, Changes::new()).await?;
        }
        let Some(user) = self.user() else { return Ok(()) };
        // In a private directory the masters have closed it to others. Its entries are private by themselves.
        if !others_may(&shared, Right::Search) {
            fs.change(shared.id, Changes::new().mode(shared.mode | 0o011)).await?;
        }
        let private = Changes::new().mode(0o700).owner(user.uid).group(user.gid);
        let private = find_or_make(fs, shared.id, &format!("{USER_PREFIX}{}", user.uid), private).await?;
        if private.owner != Some(user.uid) {
            let what = format!(
                "{}, the directory for your unfinished uploads, belongs to another user: ask an administrator to remove it",
                self.uploads_path(&staging.place)
            );
            return Err(Cause::Denied { what }.into());
        }
        Ok(())
    }

    /// The places outside of the bucket's own directory in which this store may have uploads for the bucket.
    pub(crate) async fn other_places(&self, bucket: &str) -> S3Result<Vec<EntryId>> {
        match self.own_fs().list(format!("{bucket}/{UPLOADS}")).prefix(self.pointer_prefix()).await {
            Ok(pointers) => {
                Ok(pointers.iter().filter_map(|pointer| place_of_pointer(&pointer.name)).collect())
            }
            Err(error) if failed_with!(error, NotFound | NotADirectory) => Ok(Vec::new()),
            Err(error) => Err(to_s3_error(error)),
        }
    }

    /// This store's directory for uploads in a place; `None` if there is none, or the user can't reach it any more.
    pub(crate) async fn uploads_directory_in(&self, place: EntryId) -> S3Result<Option<EntryId>> {
        let private = self.user().map(|user| format!("{USER_PREFIX}{}", user.uid));
        let mut directory = place;
        for name in [Some(UPLOADS.to_owned()), private].into_iter().flatten() {
            match self.fs.attributes(At::from((directory, name.as_str())).itself()).await {
                Ok(found) if found.is_directory() => directory = found.id,
                Err(error) if !failed_with!(error, NotFound | NotADirectory | Denied) => {
                    return Err(to_s3_error(error));
                }
                Ok(_) | Err(_) => return Ok(None),
            }
        }
        Ok(Some(directory))
    }

    /// The group that a user's new file would get at this address. The gateway has to set it itself, because the
    /// file is created in the uploads directory, and a rename does not change its group.
    pub(crate) async fn group_of_new_file(&self, address: &ObjectAddress) -> S3Result<Option<u32>> {
        let Some(user) = self.user() else { return Ok(None) };
        let parent = self.nearest_directory_above(address).await?;
        Ok(Some(parent.group.filter(|_| parent.mode & SET_GID != 0).unwrap_or(user.gid)))
    }

    pub(crate) async fn nearest_directory_above(&self, address: &ObjectAddress) -> S3Result<Attributes> {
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
}

async fn find_or_make(fs: &Gfs, parent: EntryId, name: &str, changes: Changes) -> Result<Attributes, Error> {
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
    let found = Some(found?).filter(Attributes::is_directory);
    found.ok_or_else(|| {
        Cause::Denied { what: format!("{name} in this bucket is not a directory, but the gateway needs this name for unfinished uploads: remove it") }.into()
    })
}
