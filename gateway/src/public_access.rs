//! Stores the policy of a bucket, and makes a bucket public or private without one being written.

use std::collections::BTreeMap;
use std::fmt;

use futures::TryStreamExt;
use gfs_client::fs::{AccessMode, Attributes, Error, Gfs, UserKind};
use s3s::{S3Error, s3_error};
use serde_json::{Value, json};

use crate::access_keys::{self, KeyUser};
use crate::error::failed_with;
use crate::policy::document::{self, RESOURCE_PREFIX, Refusal, Subject};
use crate::policy::statement::{Policy, Statement};
use crate::policy::stored::{BucketPolicy, PolicyRecord};
use crate::policy::written::{document_of, statements_of};
use crate::settings::{self, Settings, SettingsError};
use crate::storage::confinement::Audience;
use crate::storage::file_permissions::{Right, others_may};

/// What a bucket's policy allows to everybody.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PublicAccess {
    Off,
    /// To read all objects, but not to list them.
    Read,
    /// Something else.
    Custom,
}

impl fmt::Display for PublicAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Read => "read",
            Self::Custom => "custom",
        })
    }
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PolicyError {
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The policy is wrong, or would not work in this bucket.
    #[error("{0}")]
    Malformed(String),
    #[error("{0}")]
    Unsupported(String),
    #[error(
        "the bucket's public access block forbids making it public: `aws s3api delete-public-access-block` removes the block"
    )]
    Blocked,
}

impl From<Error> for PolicyError {
    fn from(error: Error) -> Self {
        Self::Settings(error.into())
    }
}

impl From<Refusal> for PolicyError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Malformed(text) => Self::Malformed(text),
            Refusal::Unsupported(text) => Self::Unsupported(text),
        }
    }
}

impl From<PolicyError> for S3Error {
    fn from(error: PolicyError) -> Self {
        match error {
            PolicyError::Settings(error) => error.into(),
            PolicyError::Malformed(text) => s3_error!(MalformedPolicy, "{text}"),
            PolicyError::Unsupported(text) => s3_error!(NotImplemented, "{text}"),
            PolicyError::Blocked => s3_error!(AccessDenied, "{error}"),
        }
    }
}

/// The bucket for which a policy is to be stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target<'a> {
    pub(crate) path: &'a str,
    pub(crate) directory: &'a Attributes,
}

impl<'a> Target<'a> {
    fn name(self) -> &'a str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

/// The ordinary users. Masters before 0.16.0 don't list them for gateways, which then know only those that have a key.
async fn known_users(fs: &Gfs) -> Result<Vec<KeyUser>, Error> {
    let listed = match fs.admin().list_users().await {
        Err(error) if failed_with!(error, Denied | NotLoggedIn) => {
            fs.user_access("/").await.map(|all| all.into_iter().map(|access| access.user).collect())
        }
        listed => listed,
    };
    match listed {
        Ok(users) => {
            let users = users.into_iter().filter(|user| user.kind == UserKind::User);
            Ok(users.map(|user| KeyUser { name: user.name, uid: user.uid }).collect())
        }
        Err(error) if failed_with!(error, Denied | NotLoggedIn | NotUpgraded) => {
            let mut keys: Vec<_> = access_keys::list(fs).try_collect().await?;
            keys.sort_by_key(|key| std::cmp::Reverse(key.created));
            Ok(keys.into_iter().filter_map(|key| key.user).collect())
        }
        Err(error) => Err(error),
    }
}

/// The user whose rights an `Allow` lends; `None` for those of the gateway.
async fn find_lender(fs: &Gfs, target: Target<'_>) -> Result<Option<String>, PolicyError> {
    let owner = target.directory.owner.unwrap_or(0);
    if owner == 0 || fs.identity().await?.mode == AccessMode::Open {
        return Ok(None);
    }
    let user = known_users(fs).await?.into_iter().find(|user| user.uid == owner);
    user.map(|user| Some(user.name)).ok_or_else(|| {
        PolicyError::Malformed(format!(
            "an Allow statement grants the permissions of the bucket's owner, but no user has the uid {owner}, which owns this bucket: \
             add that user with `gfs user add NAME --uid {owner}`, or change the owner with `gfs chown root {}`",
            target.path
        ))
    })
}

/// The uids of the principals that are users. The others must be keys.
async fn find_principals(fs: &Gfs, rules: &Policy) -> Result<BTreeMap<String, u32>, PolicyError> {
    let mut names: Vec<&String> = rules.principals().collect();
    names.sort();
    names.dedup();
    let is_open = names.is_empty() || fs.identity().await?.mode == AccessMode::Open;
    let users = if is_open { Vec::new() } else { known_users(fs).await? };
    let mut found = BTreeMap::new();
    for name in names {
        if let Some(user) = users.iter().find(|user| user.name == *name && !rules.names_as_key(name)) {
            found.insert(name.clone(), user.uid);
        } else if access_keys::find_even_if_expired(fs, name).await?.is_none() {
            return Err(PolicyError::Malformed(format!(
                "the principal {name:?} is neither a key nor a user: `gfs key list` shows the access keys, and `gfs user list` shows the users"
            )));
        }
    }
    Ok(found)
}

/// Refuses to publish a bucket that was hidden on purpose. Returns whether the policy must pass a closed directory.
fn check_can_be_published(target: Target<'_>, old: Option<&BucketPolicy>) -> Result<bool, PolicyError> {
    let Target { path, directory } = target;
    let was_closed = old.is_some_and(|old| old.record.publishes_closed_bucket());
    if others_may(directory, Right::Search) {
        return Ok(false);
    }
    // Guard hidden_bucket: a program that stores the policy again must not undo the `chmod` that has hidden the bucket.
    let was_hidden = !was_closed
        && old.is_some_and(|old| old.rules.statements.iter().any(Statement::is_allow_for_everybody));
    let has_group = Audience::EverybodyInClosedBucket.passes_bucket(directory, Right::Search);
    if has_group && !was_hidden {
        return Ok(true);
    }
    let chmod = if has_group { String::new() } else { format!(" `gfs chmod 750 {path}`") };
    let off = if was_hidden { format!(" `gfs set {path} public=off`") } else { String::new() };
    let and = if chmod.is_empty() || off.is_empty() { "" } else { " and" };
    Err(PolicyError::Malformed(format!(
        "the mode {:o} hides the bucket from other users, so it can't be made public. To open it to the public and to \
         all gfs users, run `gfs chmod 755 {path}`. To open it only to S3 clients, run{chmod}{and}{off}. Then try again",
        directory.mode
    )))
}

/// Checks a policy against the bucket, its owner, and the users and keys that there are.
pub(crate) async fn prepare(
    fs: &Gfs,
    target: Target<'_>,
    text: &str,
    rules: &Policy,
) -> Result<BucketPolicy, PolicyError> {
    let is_for_everybody = rules.statements.iter().any(Statement::is_allow_for_everybody);
    let is_closed = is_for_everybody
        && check_can_be_published(target, settings::read(fs, target.directory.id).await?.policy.as_ref())?;
    let mut record = PolicyRecord {
        text: document::without_bom(text).to_owned(),
        bucket: target.name().to_owned(),
        owner: target.directory.owner.unwrap_or(0),
        lender: if rules.has_allow() { find_lender(fs, target).await? } else { None },
        users: find_principals(fs, rules).await?,
    };
    record.set_publishes_closed_bucket(is_closed);
    Ok(record.try_into()?)
}

fn read_statement(bucket: &str) -> Value {
    json!({
        "Effect": "Allow",
        "Principal": {"AWS": ["*"]},
        "Action": ["s3:GetObject"],
        "Resource": [format!("{RESOURCE_PREFIX}{bucket}/*")],
    })
}

/// What the settings of the bucket with this directory allow to everybody.
pub fn of_settings(directory: &Attributes, settings: &Settings) -> PublicAccess {
    let is_on = |policy: &&BucketPolicy| {
        policy.record.owner == directory.owner.unwrap_or(0)
            && Audience::everybody(Some(&policy.record)).passes_bucket(directory, Right::Search)
    };
    let Some(policy) = settings.policy.as_ref().filter(is_on) else { return PublicAccess::Off };
    let mut allows = policy.rules.statements.iter().filter(|statement| {
        statement.is_allow_for_everybody() && !(statement.is_public() && settings.restricts_public_access())
    });
    let bucket = &policy.record.bucket;
    let read = document::parse(&document_of(&[read_statement(bucket)]), Subject::Bucket(bucket));
    match (allows.next(), allows.next()) {
        (None, _) => PublicAccess::Off,
        (Some(only), None) if read.is_ok_and(|read| read.statements.iter().any(|one| one.is_like(only))) => {
            PublicAccess::Read
        }
        (Some(_), _) => PublicAccess::Custom,
    }
}

/// What everybody may do in a bucket. `fs` must be the connection of an administrator or a gateway.
pub async fn of(fs: &Gfs, bucket_path: &str) -> Result<PublicAccess, PolicyError> {
    let directory = fs.attributes(bucket_path).await?;
    Ok(of_settings(&directory, &settings::read(fs, directory.id).await?))
}

/// Lets everybody read the objects of a bucket, or nobody. It replaces each `Allow` for `*`, and keeps all other statements.
pub async fn set(fs: &Gfs, bucket_path: &str, is_readable: bool) -> Result<(), PolicyError> {
    let directory = fs.attributes(bucket_path).await?;
    let target = Target { path: bucket_path, directory: &directory };
    if !directory.is_directory() || !crate::is_bucket_name(target.name()) {
        return Err(PolicyError::Malformed(format!(
            "{bucket_path} can't be a bucket, because it is not a directory with a valid bucket name: only buckets can be public"
        )));
    }
    let lender = match is_readable {
        true => Some(find_lender(fs, target).await?),
        false => None,
    };
    let edit = |settings: &mut Settings| {
        let block = settings.public_access_block.unwrap_or_default();
        if is_readable && (block.block_policy || block.restrict) {
            return Err(PolicyError::Blocked);
        }
        let old = settings.policy.take();
        let is_closed = is_readable && check_can_be_published(target, old.as_ref())?;
        let mut statements = old.as_ref().map(private_statements).unwrap_or_default();
        let mut record = old
            .map(|old| old.record)
            .unwrap_or_else(|| PolicyRecord { bucket: target.name().to_owned(), ..PolicyRecord::default() });
        record.set_publishes_closed_bucket(is_closed);
        if let Some(lender) = &lender {
            statements.push(read_statement(&record.bucket));
            (record.owner, record.lender) = (directory.owner.unwrap_or(0), lender.clone());
        }
        if !statements.is_empty() {
            settings.policy = Some(PolicyRecord { text: document_of(&statements), ..record }.try_into()?);
        }
        Ok(())
    };
    settings::change(fs, directory.id, edit).await.map(drop)
}

/// The statements of a policy as they were written, without each `Allow` for `*`.
fn private_statements(policy: &BucketPolicy) -> Vec<Value> {
    let written = statements_of(&policy.record.text);
    let kept =
        written.iter().zip(&policy.rules.statements).filter(|(_, parsed)| !parsed.is_allow_for_everybody());
    kept.map(|(written, _)| written.clone()).collect()
}
