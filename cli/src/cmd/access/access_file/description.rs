//! Who may use a cluster, as plain values. In each entry, `None` means that the description does not say.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, SystemTime};

use gfs_client::fs::{Coding, DefaultRetention, UserKind, Versioning};
use gfs_gateway::bucket_configuration::{Block, CorsRule};
use gfs_gateway::keys::{Grant, NewKey};
use gfs_gateway::lifecycle::Rule;

/// `Some(None)` says that the setting is off; `None` says nothing.
pub(crate) type Stated<T> = Option<Option<T>>;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Description {
    pub(crate) private_buckets: Option<bool>,
    pub(crate) share_links: Option<bool>,
    pub(crate) users: BTreeMap<String, UserEntry>,
    pub(crate) keys: BTreeMap<String, KeyEntry>,
    pub(crate) buckets: BTreeMap<String, BucketEntry>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct UserEntry {
    pub(crate) kind: Option<UserKind>,
    pub(crate) uid: Option<u32>,
    pub(crate) gid: Option<u32>,
    pub(crate) groups: Option<BTreeSet<u32>>,
    pub(crate) root: Option<bool>,
    pub(crate) directory: Stated<String>,
    pub(crate) expires: Stated<SystemTime>,
    pub(crate) disabled: Option<bool>,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(pub(crate) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Paths of the cluster, or else a policy.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Rights {
    pub(crate) read: BTreeSet<String>,
    pub(crate) write: BTreeSet<String>,
    pub(crate) manage: BTreeSet<String>,
    pub(crate) policy: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyEnd {
    At(SystemTime),
    WithUser,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct KeyEntry {
    pub(crate) secret: Option<Secret>,
    pub(crate) rights: Rights,
    pub(crate) user: Stated<String>,
    pub(crate) expires: Stated<KeyEnd>,
}

impl KeyEntry {
    pub(super) fn to_new_key(&self) -> NewKey {
        let Rights { read, write, manage, policy } = self.rights.clone();
        let grant = |write| move |path| Grant { path, write };
        let mut new = NewKey::default();
        new.grants = read.into_iter().map(grant(false)).chain(write.into_iter().map(grant(true))).collect();
        (new.managed, new.policy) = (manage.into_iter().collect(), policy);
        new.user = self.user.clone().flatten();
        match self.expires.flatten() {
            Some(KeyEnd::At(date)) => new.expires = Some(date),
            Some(KeyEnd::WithUser) => new.ends_with_user = true,
            None => {}
        }
        new
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Owner {
    Uid(u32),
    User(String),
}

/// An empty text, list or table says that the setting is off.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct BucketEntry {
    pub(crate) owner: Option<Owner>,
    pub(crate) group: Option<u32>,
    pub(crate) mode: Option<u32>,
    pub(crate) is_private: Option<bool>,
    pub(crate) policy: Option<String>,
    pub(crate) block: Option<Block>,
    pub(crate) cors: Option<Vec<CorsRule>>,
    pub(crate) lifecycle: Option<Vec<Rule>>,
    pub(crate) lifecycle_user: Stated<String>,
    pub(crate) tags: Option<BTreeMap<String, String>>,
    pub(crate) is_encrypted: Option<bool>,
    pub(crate) versioning: Option<Versioning>,
    pub(crate) lock: Option<bool>,
    pub(crate) retention: Stated<DefaultRetention>,
    pub(crate) longest_retention: Option<Duration>,
    pub(crate) max_bytes: Stated<u64>,
    pub(crate) max_entries: Stated<u64>,
    pub(crate) replication: Stated<u32>,
    pub(crate) trash: Stated<Duration>,
    pub(crate) coding: Stated<Coding>,
}

/// The text of a policy, the same wherever it was saved. In JSON a CR can only be white space.
pub(super) fn tidy_policy(text: &str) -> String {
    text.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}').replace('\r', "")
}

/// A part of a description.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Subject {
    Cluster,
    User(String),
    Key(String),
    Bucket(String),
}

impl Subject {
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::User(_) => "user",
            Self::Key(_) => "key",
            Self::Bucket(_) => "bucket",
        }
    }

    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Cluster => None,
            Self::User(name) | Self::Key(name) | Self::Bucket(name) => Some(name),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        self.name().map_or(Ok(()), |name| write!(f, " {name}"))
    }
}
