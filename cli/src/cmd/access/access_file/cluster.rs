//! Reads the users, keys and buckets of a cluster, and describes them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{AccessMode, At, Attributes, Gfs, User, UserKind, Versioning};
use gfs_gateway::bucket_configuration::{self, Configuration, Principals};
use gfs_gateway::keys::{self, FullKey};
use gfs_gateway::{is_bucket_name, root_key};

use super::description::{
    BucketEntry, Description, KeyEnd, KeyEntry, Owner, Rights, Secret, UserEntry, tidy_policy,
};
use crate::exit::{IfFound, failed_with};
use crate::files::for_each_path::REQUESTS_AT_A_TIME;
use crate::files::remote_path::join_path;
use crate::values::units::is_digits;

/// The first cluster version with private buckets, disabled users, changes of users, and the switch for share links.
const TEAM_VERSION: u32 = 22;
/// The users that `gfs single` and the chart's controller make for themselves.
const INTERNAL_USERS: [&str; 6] = [
    "single",
    "single-gateway",
    "kubernetes-admin",
    "kubernetes-backup",
    "kubernetes-gateway",
    "kubernetes-monitor",
];
/// The user of a Kubernetes volume is confined to a directory below this one.
const KUBERNETES_VOLUMES: &str = "/kubernetes/volumes/";

pub(super) fn is_internal(name: &str, directory: Option<&str>) -> bool {
    INTERNAL_USERS.contains(&name)
        || (name.starts_with("pvc-") && directory.is_some_and(|path| path.starts_with(KUBERNETES_VOLUMES)))
}

/// Whether the cluster's version allows all that a description can say.
pub(crate) async fn has_team_version(fs: &Gfs) -> Result<bool> {
    Ok(fs.admin().partial_cluster_details().await?.version.is_some_and(|version| version >= TEAM_VERSION))
}

#[derive(Clone, Debug, Default)]
pub(super) struct PresentKey {
    pub(super) entry: KeyEntry,
    /// The uid that the key's user had when the key was stored. The key stops working if that uid changes.
    pub(super) uid: Option<u32>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct PresentBucket {
    /// It says only what differs from a new directory. The owner is a uid.
    pub(super) entry: BucketEntry,
    /// Its whole policy, if a `chmod` has hidden the bucket from the public.
    pub(super) hidden_policy: Option<String>,
    /// Whether its stored policy has an `Allow`, even one that is off, and that `entry` therefore lacks.
    pub(super) has_stored_allow: bool,
    /// The uids that the users in its policy and in its lifecycle had when these were stored.
    pub(super) policy_users: BTreeMap<String, u32>,
    pub(super) lifecycle_uid: Option<u32>,
    pub(super) is_empty: bool,
    pub(super) has_old_versions: bool,
    /// Whether a directory above or below it has versioning. Versioned directories can't be nested, so the bucket can't get it.
    pub(super) has_foreign_versions: bool,
}

/// What a cluster has at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    /// The directory of the buckets.
    pub(super) root: String,
    pub(super) has_root: bool,
    /// Whether the directory of the buckets passes versions on to them.
    pub(super) root_has_versions: bool,
    pub(super) is_unsecured: bool,
    pub(super) has_team_version: bool,
    pub(super) caller: Option<String>,
    pub(super) root_key: Option<String>,
    pub(super) private_buckets: bool,
    pub(super) share_links: bool,
    pub(super) users: BTreeMap<String, User>,
    pub(super) keys: BTreeMap<String, PresentKey>,
    pub(super) buckets: BTreeMap<String, PresentBucket>,
    /// The paths that the wanted description needs as directories, but that are something else.
    pub(super) obstacles: BTreeSet<String>,
}

impl Cluster {
    /// With `wanted`, it reads only the buckets that a plan for that description needs.
    pub(crate) async fn read(fs: &Gfs, root: &str, wanted: Option<&Description>) -> Result<Self> {
        let identity = fs.identity().await?;
        let mut cluster = Self {
            root: root.to_owned(),
            is_unsecured: identity.mode == AccessMode::Open,
            caller: identity.user.map(|user| user.name),
            share_links: true,
            ..Self::default()
        };
        if !cluster.is_unsecured {
            let users = fs.admin().list_users().await?;
            cluster.users = users.into_iter().map(|user| (user.name.clone(), user)).collect();
        }
        cluster.has_team_version = has_team_version(fs).await?;
        if cluster.has_team_version && !cluster.is_unsecured {
            cluster.share_links = fs.admin().access_status().await?.share_links;
        }
        cluster.root_key = root_key::find(fs).await?.map(|key| key.id);
        cluster.keys = keys::list_full(fs).map_ok(present_key).try_collect().await?;
        let directories = wanted.into_iter().flat_map(|wanted| wanted.users.values());
        for path in directories.filter_map(|user| user.directory.as_ref()?.as_ref()) {
            if is_obstructed(fs, path).await? {
                cluster.obstacles.insert(path.clone());
            }
        }
        // Only a plan can do without the directory: it makes it.
        let usage = fs.own_usage(root).await;
        if let Some(usage) = if wanted.is_some() { usage.if_found()? } else { Some(usage?) } {
            (cluster.has_root, cluster.root_has_versions) = (true, usage.versioning != Versioning::Off);
            cluster.private_buckets = cluster.has_team_version && fs.is_private(root).await?;
            Box::pin(cluster.read_buckets(fs, wanted)).await?;
        }
        Ok(cluster)
    }

    async fn read_buckets(&mut self, fs: &Gfs, wanted: Option<&Description>) -> Result<()> {
        let names: Vec<String> = match wanted {
            Some(wanted) => wanted.buckets.keys().cloned().collect(),
            None => fs.list(&self.root).stream().map_ok(|entry| entry.name).try_collect().await?,
        };
        let users = self.users.values().filter(|user| user.kind == UserKind::User);
        let keys = self.keys.iter().filter(|(_, key)| self.is_usable(key));
        let present = &Principals {
            users: users.map(|user| (user.name.clone(), user.uid)).collect(),
            keys: keys.map(|(id, _)| id.clone()).collect(),
        };
        let root = &self.root;
        let read = |name: String| async move {
            let path = join_path(root, &name);
            let bucket = match fs.attributes(At::from(&path).itself()).await.if_found()? {
                None => return Ok(None),
                Some(found) if !found.is_directory() => None,
                Some(found) => Some(
                    read_bucket(fs, &name, &found, present)
                        .await
                        .with_context(|| format!("can't read {path}"))?,
                ),
            };
            anyhow::Ok(Some((name, bucket)))
        };
        let names = stream::iter(names.into_iter().filter(|name| is_bucket_name(name)));
        let found: Vec<_> = names.map(read).buffered(REQUESTS_AT_A_TIME).try_collect().await?;
        for (name, bucket) in found.into_iter().flatten() {
            match bucket {
                Some(bucket) => drop(self.buckets.insert(name, bucket)),
                None => drop(self.obstacles.insert(join_path(&self.root, &name))),
            }
        }
        Ok(())
    }

    /// Whether the key has no user, or still has the one for whom it was made.
    pub(super) fn is_usable(&self, key: &PresentKey) -> bool {
        let Some(Some(name)) = &key.entry.user else { return true };
        self.users.get(name).is_some_and(|user| can_have_keys(user) && Some(user.uid) == key.uid)
    }

    /// Leaves out what belongs to this cluster alone, and keys that have lost their user: a copy would revive them.
    pub(crate) fn describe(&self) -> Description {
        let users = self.users.values().filter(|user| !is_internal(&user.name, user.directory.as_deref()));
        let keys =
            self.keys.iter().filter(|(id, key)| Some(*id) != self.root_key.as_ref() && self.is_usable(key));
        let buckets = self.buckets.iter().map(|(name, bucket)| {
            let owner = bucket.entry.owner.clone().map(|owner| self.with_name(owner));
            (name.clone(), BucketEntry { owner, ..bucket.entry.clone() })
        });
        Description {
            private_buckets: Some(self.private_buckets),
            share_links: (!self.is_unsecured).then_some(self.share_links),
            users: users.map(|user| (user.name.clone(), describe_user(user))).collect(),
            keys: keys.map(|(id, key)| (id.clone(), key.entry.clone())).collect(),
            buckets: buckets.collect(),
        }
    }

    fn with_name(&self, owner: Owner) -> Owner {
        let is_owner = |user: &&User| {
            user.kind == UserKind::User
                && user.uid != 0
                && owner == Owner::Uid(user.uid)
                && !is_digits(&user.name)
        };
        self.users.values().find(is_owner).map_or(owner.clone(), |user| Owner::User(user.name.clone()))
    }
}

pub(super) fn can_have_keys(user: &User) -> bool {
    user.kind == UserKind::User && user.directory.is_none()
}

async fn is_obstructed(fs: &Gfs, path: &str) -> Result<bool> {
    match fs.attributes(path).await {
        Err(error) if failed_with!(error, NotADirectory) => Ok(true),
        found => Ok(found.if_found()?.is_some_and(|found| !found.is_directory())),
    }
}

/// `None` for the value that a new entry has anyway.
fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    Some(value).filter(|value| *value != T::default())
}

pub(super) fn describe_user(user: &User) -> UserEntry {
    UserEntry {
        kind: Some(user.kind),
        uid: Some(user.uid),
        gid: Some(user.gid),
        groups: unless_default(user.groups.iter().copied().collect()),
        root: unless_default(user.root),
        directory: unless_default(user.directory.clone()),
        expires: unless_default(user.expires),
        disabled: unless_default(user.is_disabled),
    }
}

fn present_key(full: FullKey) -> (String, PresentKey) {
    let new = full.to_new();
    let paths = |write| new.grants.iter().filter(|it| it.write == write).map(|it| it.path.clone()).collect();
    let rights = Rights {
        read: paths(false),
        write: paths(true),
        manage: new.managed.iter().cloned().collect(),
        policy: new.policy.as_deref().map(tidy_policy),
    };
    let end = new.expires.map(KeyEnd::At).or(new.ends_with_user.then_some(KeyEnd::WithUser));
    let secret = Some(Secret(full.key.secret));
    let entry = KeyEntry { secret, rights, user: unless_default(new.user), expires: unless_default(end) };
    (full.key.id, PresentKey { entry, uid: full.key.user.map(|user| user.uid) })
}

async fn read_bucket(
    fs: &Gfs,
    name: &str,
    directory: &Attributes,
    present: &Principals,
) -> Result<PresentBucket> {
    let usage = fs.own_usage(directory).await?;
    let Configuration {
        policy,
        has_stored_allow,
        hidden_policy,
        policy_users,
        block,
        cors,
        lifecycle,
        lifecycle_user,
        tags,
        is_encrypted,
        ..
    } = bucket_configuration::read(fs, name, directory, present).await?;
    let entry = BucketEntry {
        owner: Some(Owner::Uid(directory.owner.unwrap_or(0))),
        group: Some(directory.group.unwrap_or(0)),
        mode: Some(directory.mode),
        is_private: unless_default(fs.is_private(directory).await?),
        policy: unless_default(tidy_policy(&policy)),
        block: unless_default(block),
        cors: unless_default(cors),
        lifecycle: unless_default(lifecycle),
        lifecycle_user: lifecycle_user.as_ref().map(|user| Some(user.name.clone())),
        tags: unless_default(tags),
        is_encrypted: unless_default(is_encrypted),
        versioning: unless_default(directory.versioning),
        lock: unless_default(directory.object_lock.is_some()),
        retention: unless_default(directory.object_lock.and_then(|lock| lock.default)),
        longest_retention: directory.object_lock.and_then(|lock| lock.longest),
        max_bytes: unless_default(usage.bytes_max),
        max_entries: unless_default(usage.entries_max),
        replication: unless_default(directory.replication),
        trash: unless_default(directory.trash),
        coding: unless_default(directory.coding),
    };
    let first = fs.list(directory).page_size(1).stream().try_next().await?;
    Ok(PresentBucket {
        entry,
        hidden_policy: hidden_policy.as_deref().map(tidy_policy),
        has_stored_allow,
        policy_users,
        lifecycle_uid: lifecycle_user.map(|user| user.uid),
        is_empty: first.is_none() && usage.versions == 0,
        has_old_versions: usage.versions > 0,
        has_foreign_versions: directory.versioning == Versioning::Off
            && (usage.versioning != Versioning::Off || usage.versioned_directories > 0),
    })
}
