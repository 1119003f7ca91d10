//! Keeps the links of other buckets from leading around a bucket's `Deny`.
//!
//! This costs nothing until some bucket has had a `Deny`. From then on, the gateway asks in which bucket a directory is,
//! once in five seconds for each directory that requests use.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use gfs_client::fs::{Attributes, EntryId, Gfs, Result};
use gfs_proto::cache::BoundedCache;
use gfs_proto::path::PATH_DEPTH_MAX;
use parking_lot::Mutex;
use s3s::{S3Result, s3_error};

use crate::error::{failed_with, to_s3_error};
use crate::mapping::object_paths::ObjectAddress;
use crate::settings::{self, SettingsError};
use crate::storage::object_store::ObjectStore;

/// As long as the settings of a bucket are cached.
const KNOWN_FOR: Duration = Duration::from_secs(5);
/// Maximum number of directories that are remembered, by path and by id.
const KNOWN_MAX: usize = 20_000;

/// What was learned in one period of [`KNOWN_FOR`].
struct Known {
    since: Instant,
    /// The directory of the buckets.
    root: EntryId,
    with_settings: BTreeSet<EntryId>,
    /// For a directory, the bucket with a `Deny` that it is in, if any. Locked briefly, as is `paths`.
    guards: Mutex<BoundedCache<EntryId, Option<EntryId>, KNOWN_MAX>>,
    /// For a path, the deepest directory of it that exists.
    paths: Mutex<BoundedCache<String, EntryId, KNOWN_MAX>>,
}

#[derive(Default)]
pub(crate) struct GuardedBuckets {
    is_active: AtomicBool,
    known: Mutex<Option<Arc<Known>>>,
}

impl GuardedBuckets {
    /// Call it when some bucket is known to have had a `Deny`.
    pub(crate) fn activate(&self) {
        self.is_active.store(true, Ordering::Relaxed);
    }
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }
    /// Call it after a policy has changed.
    pub(crate) fn forget(&self) {
        *self.known.lock() = None;
    }
}

impl Known {
    async fn guard_of(&self, fs: &Gfs, directory: EntryId) -> Result<Option<EntryId>> {
        let (mut passed, mut next, mut guard) = (Vec::new(), Some(directory), None);
        while let Some(id) =
            next.filter(|id| *id != self.root && guard.is_none() && passed.len() <= PATH_DEPTH_MAX)
        {
            if let Some(known) = self.guards.lock().get(&id) {
                guard = *known;
                break;
            }
            passed.push(id);
            if self.with_settings.contains(&id) && has_deny(fs, id).await? {
                guard = Some(id);
            }
            next = match fs.attributes(id).await {
                Err(error) if failed_with!(error, NotFound) => None,
                found => found?.parent,
            };
        }
        self.guards.lock().extend(passed.into_iter().map(|id| (id, guard)));
        Ok(guard)
    }

    /// `paths` are those of a directory and of the directories above it, the highest first.
    async fn deepest_of(&self, fs: &Gfs, paths: &[String]) -> Result<Option<EntryId>> {
        for path in paths.iter().rev() {
            let known = self.paths.lock().get(path).copied();
            let id = match known {
                Some(id) => id,
                None => match fs.attributes(path).await {
                    Ok(found) if found.is_directory() => found.id,
                    Err(error) if !failed_with!(error, NotFound | NotADirectory | BadPath | BadArgument) => {
                        return Err(error);
                    }
                    Ok(_) | Err(_) => continue,
                },
            };
            if known.is_none() {
                self.paths.lock().insert(path.clone(), id);
            }
            return Ok(Some(id));
        }
        Ok(None)
    }
}

/// Settings that can't be read might have one.
pub(crate) async fn has_deny(fs: &Gfs, bucket: EntryId) -> Result<bool> {
    match settings::read(fs, bucket).await {
        Ok(settings) => Ok(settings.policy.is_some_and(|policy| policy.rules.has_deny())),
        Err(SettingsError::Cluster(error)) => Err(error),
        Err(_) => Ok(true),
    }
}

impl ObjectStore {
    /// `None` if this store need not ask: no bucket has had a `Deny`, or it follows no links anyway.
    async fn known_guards(&self) -> Result<Option<Arc<Known>>> {
        if self.is_confined() || !self.guarded.is_active() {
            return Ok(None);
        }
        let known = self.guarded.known.lock().clone();
        if let Some(known) = known.filter(|known| known.since.elapsed() < KNOWN_FOR) {
            return Ok(Some(known));
        }
        let (fs, since) = (self.own_fs(), Instant::now());
        let (root, ids) =
            Box::pin(async { tokio::try_join!(fs.attributes(self.root.path()), settings::bucket_ids(fs)) })
                .await?;
        let with_settings = ids.into_iter().collect();
        let known =
            Known { since, root: root.id, with_settings, guards: Mutex::default(), paths: Mutex::default() };
        Ok(Some(self.guarded.known.lock().insert(Arc::new(known)).clone()))
    }

    async fn is_under_foreign_deny(
        &self,
        known: &Known,
        bucket: &str,
        directory: Option<EntryId>,
    ) -> Result<bool> {
        let Some(directory) = directory else { return Ok(false) };
        match known.guard_of(self.own_fs(), directory).await? {
            // The bucket's own `Deny` has just come or gone.
            Some(guard) => Ok(self.own_fs().attributes(bucket).await?.id != guard),
            None => Ok(false),
        }
    }

    /// Whether a link of this bucket has led to the entry, which is in another bucket that has a `Deny`.
    pub(crate) async fn is_behind_deny(&self, bucket: &str, entry: &Attributes) -> Result<bool> {
        let Some(known) = self.known_guards().await? else { return Ok(false) };
        let directory = if entry.is_directory() { Some(entry.id) } else { entry.parent };
        self.is_under_foreign_deny(&known, bucket, directory).await
    }

    pub(crate) async fn check_is_behind_no_deny(&self, bucket: &str, entry: &Attributes) -> S3Result<()> {
        refuse_if(Box::pin(self.is_behind_deny(bucket, entry)).await)
    }

    /// Refuses a key whose directories lead into another bucket that has a `Deny`.
    pub(crate) async fn check_leads_into_no_deny(&self, address: &ObjectAddress) -> S3Result<()> {
        let Some(known) = self.known_guards().await.map_err(to_s3_error)? else { return Ok(()) };
        let mut paths = [vec![address.bucket.clone()], address.parent_paths()].concat();
        paths.extend(address.is_directory().then(|| address.path()));
        paths.truncate(PATH_DEPTH_MAX);
        let directory = known.deepest_of(self.own_fs(), &paths).await.map_err(to_s3_error)?;
        refuse_if(self.is_under_foreign_deny(&known, &address.bucket, directory).await)
    }
}

fn refuse_if(is_behind_deny: Result<bool>) -> S3Result<()> {
    // Guard link_around_deny
    match is_behind_deny.map_err(to_s3_error)? {
        true => Err(s3_error!(
            AccessDenied,
            "a symbolic link leads into a bucket whose policy has a Deny statement: access the object through that bucket instead"
        )),
        false => Ok(()),
    }
}
