//! The steps of a plan, and how each is carried out.

use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::{AccessChange, Attributes, Changes, Gfs, New, ObjectLock, User, Versioning};
use gfs_gateway::bucket_configuration::{self, Setting};
use gfs_gateway::keys::{self, NewKey};
use gfs_gateway::private_buckets;

use super::description::{Secret, Subject};
use crate::exit::IfFound;
use crate::files::remote_path::join_path;

/// A little longer than gateways remember keys, users and the settings of buckets.
pub(crate) const GATEWAYS_FORGET_AFTER: Duration = Duration::from_millis(5500);
/// A new bucket gets its `Deny` under a name with this prefix, which S3 does not serve.
const UNFINISHED_PREFIX: &str = ".unfinished-bucket.";
const CLOSED_MODE: u32 = 0o700;
const OTHERS: u32 = 0o007;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ownership {
    pub(super) owner: u32,
    pub(super) group: u32,
    pub(super) mode: u32,
}

impl Ownership {
    fn to_changes(self) -> Changes {
        Changes::new().owner(self.owner).group(self.group).mode(self.mode)
    }
}

/// What decides who may use a bucket, and its other settings of S3. It holds only what changes.
#[derive(Clone, Debug, Default)]
pub(super) struct BucketAccess {
    pub(super) ownership: Option<Ownership>,
    pub(super) settings: Vec<Setting>,
}

/// How a bucket keeps its objects. It holds only what changes.
#[derive(Clone, Debug, Default)]
pub(super) struct Storage {
    pub(super) versioning: Option<Versioning>,
    pub(super) lock: Option<ObjectLock>,
    pub(super) is_private: Option<bool>,
    pub(super) changes: Changes,
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    MakeRoot,
    SetPrivate(bool),
    SetShareLinks(bool),
    RemoveKey(String),
    RemoveUser(String),
    /// Makes a bucket with those of its settings that take rights away. It is closed if it is to get a mode later.
    MakeBucket(String, BucketAccess),
    /// Sets the ownership, and those parts of the settings that take rights away.
    NarrowBucket(String, BucketAccess),
    SetStorage(String, Box<Storage>),
    AddUser(User),
    ChangeUser(User),
    StoreKey {
        id: String,
        secret: Option<Secret>,
        new: NewKey,
    },
    FinishBucket(String, BucketAccess),
    AwaitGateways,
}

impl Step {
    pub(super) fn subject(&self) -> Subject {
        match self {
            Self::MakeRoot | Self::SetPrivate(_) | Self::SetShareLinks(_) | Self::AwaitGateways => {
                Subject::Cluster
            }
            Self::RemoveKey(id) | Self::StoreKey { id, .. } => Subject::Key(id.clone()),
            Self::RemoveUser(name)
            | Self::AddUser(User { name, .. })
            | Self::ChangeUser(User { name, .. }) => Subject::User(name.clone()),
            Self::MakeBucket(name, _)
            | Self::NarrowBucket(name, _)
            | Self::SetStorage(name, _)
            | Self::FinishBucket(name, _) => Subject::Bucket(name.clone()),
        }
    }

    /// `root` is the directory of the buckets.
    pub(super) async fn carry_out(&self, fs: &Gfs, root: &str) -> Result<()> {
        match self {
            Self::MakeRoot => drop(fs.create_dir(root).parents().await?),
            Self::SetPrivate(is_on) => drop(fs.set_private(root, *is_on).await?),
            Self::SetShareLinks(is_on) => fs.admin().change_access(AccessChange::ShareLinks(*is_on)).await?,
            Self::RemoveKey(id) => drop(keys::remove(fs, id).await.if_found()?),
            Self::RemoveUser(name) => drop(fs.admin().remove_user(name).await.if_found()?),
            Self::MakeBucket(name, access) => Box::pin(make_bucket(fs, root, name, access)).await?,
            Self::NarrowBucket(name, access) => {
                let directory = Box::pin(set_ownership(fs, &join_path(root, name), access)).await?;
                Box::pin(bucket_configuration::narrow(fs, name, &directory, &access.settings)).await?;
            }
            Self::SetStorage(name, storage) => {
                Box::pin(set_storage(fs, &join_path(root, name), storage)).await?
            }
            Self::AddUser(user) => {
                Box::pin(make_directory_of(fs, user)).await?;
                // Nobody gets this token: see decision 0112.
                fs.admin().add_user(user).await?;
            }
            Self::ChangeUser(user) => {
                Box::pin(make_directory_of(fs, user)).await?;
                fs.admin().update_user(user).await?;
            }
            Self::StoreKey { id, secret, new } => {
                let secret = secret.as_ref().map(|secret| secret.0.as_str());
                Box::pin(keys::store(fs, id, secret, new.clone())).await?;
            }
            Self::FinishBucket(name, access) => {
                let path = join_path(root, name);
                Box::pin(set_ownership(fs, &path, access)).await?;
                Box::pin(bucket_configuration::store(fs, &path, &access.settings)).await?;
            }
            Self::AwaitGateways => tokio::time::sleep(GATEWAYS_FORGET_AFTER).await,
        }
        Ok(())
    }
}

async fn set_ownership(fs: &Gfs, path: &str, access: &BucketAccess) -> Result<Attributes> {
    if let Some(ownership) = access.ownership {
        fs.change(path, ownership.to_changes()).await?;
    }
    Ok(fs.attributes(path).await?)
}

async fn make_bucket(fs: &Gfs, root: &str, name: &str, access: &BucketAccess) -> Result<()> {
    let path = join_path(root, name);
    let changes = access.ownership.map_or_else(Changes::new, |_| Changes::new().mode(CLOSED_MODE));
    let new = New::directory().changes(changes);
    if access.settings.iter().any(Setting::has_deny) {
        let unfinished = join_path(root, &format!("{UNFINISHED_PREFIX}{name}"));
        let removed = fs.remove(&unfinished).only_directory().forever().await.if_found();
        removed.with_context(|| {
            format!("can't remove {unfinished}, which an interrupted run has left behind")
        })?;
        let directory = fs.make(&unfinished, new).await?;
        bucket_configuration::narrow(fs, name, &directory, &access.settings).await?;
        fs.rename(&unfinished, &path).await?;
    } else {
        fs.make(&path, new).await?;
    }
    if access.ownership.is_some_and(|ownership| ownership.mode & OTHERS == 0) {
        private_buckets::mark(fs, &path).await?;
    }
    Ok(())
}

async fn set_storage(fs: &Gfs, path: &str, storage: &Storage) -> Result<()> {
    // The lock first: the first object would make it impossible. It also turns versions on.
    if let Some(lock) = storage.lock {
        fs.set_object_lock(path, lock).await?;
    } else if let Some(versioning) = storage.versioning {
        fs.set_versioning(path, versioning).await?;
    }
    if let Some(is_private) = storage.is_private {
        fs.set_private(path, is_private).await?;
    }
    if !storage.changes.is_empty() {
        fs.change(path, storage.changes.clone()).await?;
    }
    Ok(())
}

/// A user can only be confined to a directory that exists.
async fn make_directory_of(fs: &Gfs, user: &User) -> Result<()> {
    let Some(path) = &user.directory else { return Ok(()) };
    if fs.exists(path).await? {
        return Ok(());
    }
    if let Some((above, _)) = path.rsplit_once('/').filter(|(above, _)| !above.is_empty()) {
        fs.create_dir(above).parents().await?;
    }
    let ownership = Ownership { owner: user.uid, group: user.gid, mode: CLOSED_MODE };
    fs.make(path, New::directory().changes(ownership.to_changes())).await?;
    Ok(())
}
