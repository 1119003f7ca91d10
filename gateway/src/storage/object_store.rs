//! Stores objects: first the content, then the name and all attributes in one step.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use gfs_client::fs::{
    Attributes, Cause, Changes, Draft, Error, Gfs, New, Replacing, User, Version, VersionId,
};
use s3s::dto::{ETag, ETagCondition};
use s3s::{S3Error, S3Result, s3_error};
use tokio::sync::OwnedSemaphorePermit;

use crate::error::{
    failed_with, if_present, no_such_key, precondition_failed, retry_on_conflict, to_s3_error,
};
use crate::mapping::object_paths::{BucketRoot, ObjectAddress};
use crate::mapping::stored_metadata::{
    CONTENT, ContentRecord, DirectoryKind, RequestId, StoredHeaders, TAGS, Tags, encode_record, etag_of,
};
use crate::mapping::versions::NewLock;
use crate::storage::confinement::Confinement;
use crate::storage::guarded_buckets::GuardedBuckets;
use crate::storage::private_buckets;
use crate::transfer::memory_pool::MemoryPool;

/// How many times a write is tried if other clients keep changing the object or removing its directory.
pub(crate) const ATTEMPTS: u32 = 64;
/// After this many new objects in a row, small ones are stored without a lookup of their key. If a key is taken after
/// all, that object is sent again.
const NEW_OBJECTS_BEFORE_GUESS: u32 = 16;
/// Mode bits that let a program run with the rights of its owner or group. New content never gets them.
const SET_ID: u32 = 0o6000;
pub(crate) const SET_GID: u32 = 0o2000;

/// Access to the cluster, with the rights of one user or of the gateway.
pub(crate) struct ObjectStore {
    pub(crate) root: BucketRoot,
    pub(crate) fs: Gfs,
    /// A connection with a long timeout, for conditional changes. If one timed out but took effect, the S3 client
    /// would repeat it, and its own earlier change would make the condition fail.
    pub(crate) long_timeout_fs: Gfs,
    pub(crate) memory: MemoryPool,
    /// The user for whom this store acts; `None` for access keys without a user.
    pub(crate) acting: Option<Arc<Acting>>,
    /// Set if the store serves one request that must stay in its bucket.
    pub(crate) confinement: Option<Arc<Confinement>>,
    pub(crate) guarded: Arc<GuardedBuckets>,
    pub(crate) new_objects_in_a_row: AtomicU32,
}

/// What an `ObjectStore` needs to act for a user. Dropping it ends the user's sessions.
pub(crate) struct Acting {
    pub(crate) user: User,
    /// The date of the user's own token.
    pub(crate) user_expires: Option<SystemTime>,
    /// The connection with the gateway's own rights. Only for the directory of unfinished uploads.
    pub(crate) own: Gfs,
    pub(crate) to_close: [Gfs; 2],
    pub(crate) _place: OwnedSemaphorePermit,
}

impl Drop for Acting {
    fn drop(&mut self) {
        let [fs, long_timeout_fs] = self.to_close.clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { tokio::join!(fs.close(), long_timeout_fs.close()) });
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum WriteCondition {
    Always,
    /// The object must not exist yet.
    New,
    /// The object must exist and have this ETag.
    Replacing(ETagCondition),
    /// The object must be missing, or have another ETag.
    Unless(ETag),
}

impl WriteCondition {
    pub(crate) fn parse(matching: Option<&str>, none: Option<&str>) -> S3Result<Self> {
        let parse = |header: Option<&str>| {
            let parsed = header.map(str::parse::<ETagCondition>).transpose();
            parsed.map_err(|_| {
                s3_error!(InvalidArgument, "If-Match and If-None-Match must be an ETag in quotes, or *")
            })
        };
        match (parse(matching)?, parse(none)?) {
            (None, None) => Ok(Self::Always),
            (None, Some(ETagCondition::Any)) => Ok(Self::New),
            (Some(wanted), None) => Ok(Self::Replacing(wanted)),
            (None, Some(ETagCondition::ETag(unwanted))) => Ok(Self::Unless(unwanted)),
            (Some(_), Some(_)) => {
                Err(s3_error!(NotImplemented, "a write can have If-Match or If-None-Match, but not both"))
            }
        }
    }

    /// Checks the condition against the object that is there, if any.
    pub(crate) fn check(&self, existing: Option<&Attributes>) -> S3Result<()> {
        match (self, existing) {
            (Self::Always, _) | (Self::New | Self::Unless(_), None) => Ok(()),
            (Self::Replacing(_), None) => Err(no_such_key()),
            (Self::Replacing(wanted), Some(existing)) if etag_matches(wanted, &etag_of(existing)) => Ok(()),
            (Self::Unless(unwanted), Some(existing)) if !unwanted.weak_cmp(&etag_of(existing)) => Ok(()),
            (Self::New | Self::Replacing(_) | Self::Unless(_), Some(_)) => Err(precondition_failed()),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct HeadersAndTags {
    pub(crate) headers: StoredHeaders,
    pub(crate) tags: Tags,
}

impl HeadersAndTags {
    pub(crate) fn add_to(&self, changes: Changes) -> Changes {
        let changes = self.headers.add_unless_empty(changes);
        if self.tags.is_empty() { changes } else { changes.extended(TAGS, encode_record(&self.tags)) }
    }
    /// Adds the changes that replace all headers and tags of an existing entry.
    pub(crate) fn replace_in(&self, changes: Changes) -> Changes {
        self.headers.add_to(changes).extended(TAGS, encode_record(&self.tags))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ObjectWrite<'a> {
    pub(crate) address: &'a ObjectAddress,
    pub(crate) condition: &'a WriteCondition,
    /// Tells whether an earlier attempt of the same request has written the object.
    pub(crate) request_id: &'a RequestId,
    pub(crate) lock: NewLock,
}

/// What the answer to an upload says about its object.
pub(crate) struct StoredObject {
    pub(crate) content: ContentRecord,
    pub(crate) version: VersionId,
}

impl StoredObject {
    /// An earlier attempt of the request may have stored `file`.
    pub(super) fn new(file: &Attributes, sent: ContentRecord) -> Self {
        Self { content: ContentRecord::stored_with(file).unwrap_or(sent), version: file.version_id }
    }
}

/// Where the content of an object is before the object gets its name.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ContentSource<'a> {
    Memory(&'a Bytes),
    Draft(&'a Draft),
    /// A hidden file with this path and length, which was written in order.
    Hidden(&'a str, u64),
    /// The same, but written in any order.
    Assembled(&'a str, u64),
}

impl ObjectStore {
    /// A store with the rights of these connections.
    pub(crate) fn new(root: BucketRoot, fs: Gfs, long_timeout_fs: Gfs, memory: MemoryPool) -> Self {
        let (guarded, new_objects_in_a_row) = (Arc::default(), 0.into());
        Self {
            root,
            fs,
            long_timeout_fs,
            memory,
            acting: None,
            confinement: None,
            guarded,
            new_objects_in_a_row,
        }
    }

    pub(crate) fn user(&self) -> Option<&User> {
        self.acting.as_ref().map(|acting| &acting.user)
    }

    /// Another store with the same connection and rights.
    pub(crate) fn share(&self) -> Self {
        Self {
            root: self.root.clone(),
            fs: self.fs.clone(),
            long_timeout_fs: self.long_timeout_fs.clone(),
            memory: self.memory.clone(),
            acting: self.acting.clone(),
            confinement: self.confinement.clone(),
            guarded: self.guarded.clone(),
            new_objects_in_a_row: 0.into(),
        }
    }

    /// Fails early, before content is sent or parts are copied. The masters check the condition again at the end.
    pub(crate) async fn check_condition_early(&self, write: ObjectWrite<'_>) -> S3Result<()> {
        let ObjectWrite { address, condition, request_id, .. } = write;
        if *condition == WriteCondition::Always {
            return Ok(());
        }
        let existing = self.look_up_if_present(&address.path()).await?;
        // If an earlier attempt of this request has stored the object, the condition was met then.
        let is_own = existing.as_ref().is_some_and(|file| request_id.has_written(file));
        if is_own { Ok(()) } else { condition.check(existing.as_ref()) }
    }

    async fn look_up(&self, path: &str) -> Result<Attributes, Error> {
        self.fs.attributes_with_extended(self.at(path).await?.itself(), &[CONTENT]).await
    }
    pub(crate) async fn look_up_if_present(&self, path: &str) -> S3Result<Option<Attributes>> {
        if_present(self.look_up(path).await).map_err(to_s3_error)
    }

    async fn look_up_and_count_if_new(&self, path: &str) -> S3Result<Option<Attributes>> {
        let existing = self.look_up_if_present(path).await?;
        match existing {
            Some(_) => self.new_objects_in_a_row.store(0, Ordering::Relaxed),
            None => drop(self.new_objects_in_a_row.fetch_add(1, Ordering::Relaxed)),
        }
        Ok(existing)
    }

    /// Makes the object visible under its key, and checks the condition in the same step. Creates missing directories.
    pub(crate) async fn publish_object(
        &self,
        write: ObjectWrite<'_>,
        source: ContentSource<'_>,
        changes: Changes,
    ) -> S3Result<Attributes> {
        let published = self.publish_unless_lost(write, source, changes).await?;
        published.ok_or_else(|| s3_error!(ServiceUnavailable, "the uploaded content has expired: try again"))
    }

    /// `None` if the source is a draft that can't be used any more.
    #[gfs_proto::boxed]
    pub(super) async fn publish_unless_lost(
        &self,
        write: ObjectWrite<'_>,
        source: ContentSource<'_>,
        changes: Changes,
    ) -> S3Result<Option<Attributes>> {
        let ObjectWrite { address, condition, request_id, .. } = write;
        let path = address.path();
        let group = match source {
            ContentSource::Memory(_) | ContentSource::Draft(_) => None,
            ContentSource::Hidden(..) | ContentSource::Assembled(..) => {
                self.group_of_new_file(address).await?
            }
        };
        let changes = group.into_iter().fold(write.lock.add_to(changes), Changes::group);
        let must_look = AtomicBool::new(false);
        retry_on_conflict(ATTEMPTS, too_many_conflicts, || async {
            let is_small = matches!(source, ContentSource::Memory(_)) && !self.is_confined();
            let is_guess = is_small
                && !must_look.load(Ordering::Relaxed)
                && *condition == WriteCondition::Always
                && self.new_objects_in_a_row.load(Ordering::Relaxed) >= NEW_OBJECTS_BEFORE_GUESS;
            let existing = if *condition == WriteCondition::New || is_guess {
                None
            } else {
                self.look_up_and_count_if_new(&path).await?
            };
            // The masters make new objects in groups, but replace one at a time.
            let is_new = is_small
                && !must_look.load(Ordering::Relaxed)
                && existing.is_none()
                && *condition == WriteCondition::Always;
            let mut unchanged = None;
            if let WriteCondition::Replacing(_) | WriteCondition::Unless(_) = condition {
                if let Some(own) = existing.as_ref().filter(|file| request_id.has_written(file)) {
                    return Ok(Some(Some(own.clone())));
                }
                condition.check(existing.as_ref())?;
                unchanged = existing.as_ref().map(Attributes::version);
            }
            let changes = match &existing {
                Some(existing) if existing.is_file() => with_owner_and_mode_of(changes.clone(), existing),
                _ => changes.clone(),
            };
            let published = match source {
                ContentSource::Memory(bytes) if is_new => {
                    self.fs.write(&path, bytes).changes(changes).only_new().await.map(Some)
                }
                ContentSource::Memory(_)
                | ContentSource::Draft(_)
                | ContentSource::Hidden(..)
                | ContentSource::Assembled(..) => {
                    self.try_publish_object(&path, source, changes, condition, unchanged).await
                }
            };
            match published {
                Ok(stored) => return Ok(Some(stored)),
                // An object that replaces another one may fit into the quota.
                Err(error)
                    if (is_new && failed_with!(error, AlreadyExists))
                        || (is_guess && failed_with!(error, OverQuota)) =>
                {
                    self.new_objects_in_a_row.store(0, Ordering::Relaxed);
                    must_look.store(true, Ordering::Relaxed);
                }
                // An earlier attempt of this request may have created the object.
                Err(error) if failed_with!(error, AlreadyExists) && *condition == WriteCondition::New => {
                    // If the object was deleted meanwhile, the key is free again.
                    let Some(existing) = self.look_up_if_present(&path).await? else { return Ok(None) };
                    return request_id
                        .has_written(&existing)
                        .then_some(Some(Some(existing)))
                        .ok_or_else(precondition_failed);
                }
                Err(error) if failed_with!(error, Changed) => {}
                Err(error)
                    if failed_with!(error, AlreadyExists)
                        && matches!(condition, WriteCondition::Unless(_)) => {}
                Err(error) if failed_with!(error, NotFound) => {
                    self.create_parent_directories(address).await?;
                    if let ContentSource::Hidden(hidden, _) | ContentSource::Assembled(hidden, _) = source
                        && self.fs.attributes(hidden).await.is_err_and(|error| failed_with!(error, NotFound))
                    {
                        // The hidden file is gone: an earlier attempt has renamed it, or the upload was aborted.
                        let own = self.look_up(&path).await.ok().filter(|file| request_id.has_written(file));
                        return own.map(|own| Some(Some(own))).ok_or_else(|| {
                            s3_error!(NoSuchUpload, "the upload was aborted during the request")
                        });
                    }
                }
                // The change may have happened. The next attempt checks this.
                Err(error) if failed_with!(error, SessionExpired) => {}
                Err(error) => return Err(to_s3_error(error)),
            }
            Ok(None)
        })
        .await
    }

    async fn try_publish_object(
        &self,
        path: &str,
        source: ContentSource<'_>,
        changes: Changes,
        condition: &WriteCondition,
        unchanged: Option<Version>,
    ) -> Result<Option<Attributes>, Error> {
        let fs = if *condition == WriteCondition::Always { &self.fs } else { &self.long_timeout_fs };
        let replacing = match unchanged {
            Some(version) => Replacing::Unchanged(version),
            None if *condition == WriteCondition::Always => Replacing::Anything,
            None => Replacing::Nothing,
        };
        let published = match source {
            ContentSource::Draft(draft) => {
                return fs.publish_draft(draft, self.at(path).await?, replacing, changes).await;
            }
            ContentSource::Memory(bytes) => {
                let write = fs.write(self.at(path).await?, bytes).fresh().changes(changes);
                match replacing {
                    Replacing::Unchanged(version) => write.if_unchanged(version).await,
                    Replacing::Anything => write.await,
                    Replacing::Nothing => write.only_new().await,
                }
            }
            ContentSource::Hidden(hidden, length) | ContentSource::Assembled(hidden, length) => {
                let rename = fs
                    .rename(self.at(hidden).await?, self.at(path).await?)
                    .changes(changes)
                    .final_length(length);
                let is_in_order = matches!(source, ContentSource::Hidden(..));
                let rename = if is_in_order { rename.written_in_order() } else { rename };
                match replacing {
                    Replacing::Unchanged(version) => rename.replace_if_unchanged(version).await,
                    Replacing::Anything => rename.replace().await,
                    Replacing::Nothing => rename.await,
                }
            }
        };
        published.map(Some)
    }

    /// Makes the missing directories above an object, and returns the deepest one, with the mode that it passes on.
    pub(crate) async fn create_parent_directories(&self, address: &ObjectAddress) -> S3Result<Attributes> {
        let mut parent = self.check_bucket(&address.bucket).await?;
        if self.user().is_some() || parent.mode & SET_GID != 0 {
            parent.mode =
                private_buckets::mode_to_pass_on(self.own_fs(), &parent).await.map_err(to_s3_error)?;
        }
        for directory in address.parent_paths() {
            let found = async {
                let at = self.at(&directory).await?;
                match self.fs.attributes(&at).await {
                    Err(error) if failed_with!(error, NotFound) => {}
                    found => return found,
                }
                let changes = DirectoryKind::Implied.add_to(self.changes_for_directory_in(&parent));
                match self.fs.make(&at, New::directory().changes(changes)).await {
                    Err(error) if failed_with!(error, AlreadyExists) => self.fs.attributes(&at).await,
                    made => made,
                }
            };
            let found = found.await;
            parent = match found {
                Ok(found) if found.is_directory() => found,
                Ok(_) => return Err(to_s3_error(Cause::NotADirectory { path: directory })),
                // A directory was just removed together with its last object. The caller tries again.
                Err(error) if failed_with!(error, NotFound) => break,
                Err(error) => return Err(to_s3_error(error)),
            };
        }
        Ok(parent)
    }

    /// The mode and group of a new directory. S3 has no umask, and a prefix is no place of its own for its clients.
    /// So it takes both from its parent, unless that would shut out the parent's owner or group.
    pub(crate) fn changes_for_directory_in(&self, parent: &Attributes) -> Changes {
        let group = parent.group.unwrap_or(0);
        let is_group_like_others = (parent.mode >> 3) & 0o7 == parent.mode & 0o7;
        let is_member = |user: &User| user.gid == group || user.groups.contains(&group);
        let inherited = Changes::new().mode(parent.mode | 0o700).group(group);
        match self.user() {
            None if parent.mode & SET_GID != 0 => parent.owner.into_iter().fold(inherited, Changes::owner),
            Some(user) if parent.mode & SET_GID != 0 || is_group_like_others || is_member(user) => inherited,
            Some(_) | None => Changes::new(),
        }
    }

    pub(crate) async fn check_bucket(&self, path: &str) -> S3Result<Attributes> {
        match self.fs.attributes(path).await {
            Ok(bucket) if bucket.is_directory() => Ok(bucket),
            Err(error) if !failed_with!(error, NotFound | NotADirectory) => Err(to_s3_error(error)),
            Ok(_) | Err(_) => Err(s3_error!(NoSuchBucket, "The specified bucket does not exist")),
        }
    }

    /// Removes a hidden file or directory. If this fails, the entry is removed later, like an abandoned upload.
    pub(crate) async fn remove_hidden_best_effort(&self, hidden: &str) {
        if let Err(error) = async { self.fs.remove(self.at(hidden).await?).recursive().forever().await }.await
            && !failed_with!(error, NotFound)
        {
            tracing::debug!(path = ?hidden, %error, "can't remove an unfinished upload: it is removed later");
        }
    }
}

/// Adds the owner and mode of a replaced file to the changes of the new one. If the gateway acts for a user, the
/// masters ignore an owner or group that this user may not set.
fn with_owner_and_mode_of(changes: Changes, replaced: &Attributes) -> Changes {
    let changes = changes.mode(mode_without_set_id(replaced));
    let changes = replaced.owner.map_or(changes.clone(), |owner| changes.owner(owner));
    replaced.group.map_or(changes.clone(), |group| changes.group(group))
}
pub(crate) fn mode_without_set_id(file: &Attributes) -> u32 {
    file.mode & !SET_ID
}

/// The answer if a change does not succeed in many attempts.
pub(crate) fn too_many_conflicts() -> S3Error {
    s3_error!(
        ConditionalRequestConflict,
        "other clients keep changing this object or deleting its directory: try again later"
    )
}

/// Whether an ETag meets the condition of a write. Weak ETags never do.
pub(crate) fn etag_matches(condition: &ETagCondition, etag: &ETag) -> bool {
    match condition {
        ETagCondition::Any => true,
        ETagCondition::ETag(wanted) => wanted.strong_cmp(etag),
    }
}
