//! The root key: the one access key whose id and secret an operator chooses, as in the variables of `gfs single`.
//!
//! It is an ordinary key that may write `/`. The reserved directory names it, so that the next root key revokes it.

use gfs_client::fs::{At, Cause, Error, Gfs, Result};
use gfs_proto::path::FilePath;
use ring::digest::{SHA256, digest};

use crate::access_keys::root_record::{record_id, recorded_id};
use crate::access_keys::{self, Grant, Key, NewKey};
use crate::error::{failed_with, if_present};
use crate::mapping::object_paths::{UPLOADS, is_bucket_name};
use crate::storage::guarded_buckets::has_deny;

/// The root key; `None` if there never was one, or it was removed.
pub async fn find(fs: &Gfs) -> Result<Option<Key>> {
    match recorded_id(fs).await? {
        Some(id) => access_keys::find(fs, &id).await,
        None => Ok(None),
    }
}

/// Whether this is the root key. Compares hashes, so that the time tells nothing about the secret.
pub async fn verify(fs: &Gfs, id: &str, secret: &str) -> Result<bool> {
    let hash = |text: &str| digest(&SHA256, text.as_bytes());
    Ok(find(fs).await?.is_some_and(|key| hash(&key.secret).as_ref() == hash(secret).as_ref() && key.id == id))
}

/// Fails unless S3 is sure to let the root key do everything at this path. `root` is the directory of the buckets.
pub async fn check_reach(fs: &Gfs, root: &str, path: &str) -> Result<()> {
    let refusal = |why: &str| {
        Error::from(Cause::Denied { what: format!("{why}: use an S3 client, or log in with a token") })
    };
    let outside = || refusal("the root key can access only buckets");
    FilePath::parse(path).map_err(|reason| Cause::bad_path(path, reason))?;
    let mut reached = root.trim_end_matches('/').to_owned();
    let below =
        path.strip_prefix(reached.as_str()).and_then(|rest| rest.strip_prefix('/')).ok_or_else(outside)?;
    for (depth, name) in below.split('/').enumerate() {
        let is_bucket = depth == 0;
        if (is_bucket && !is_bucket_name(name)) || name == UPLOADS {
            return Err(outside());
        }
        reached = format!("{reached}/{name}");
        let entry = match fs.attributes(At::from(reached.as_str()).itself()).await {
            Err(error) if failed_with!(error, NotFound) => break,
            found => found?,
        };
        if entry.is_symlink() {
            return Err(refusal("the root key can't follow symbolic links here"));
        }
        if is_bucket && !entry.is_directory() {
            return Err(outside());
        }
        if is_bucket && has_deny(fs, entry.id).await? {
            return Err(refusal(
                "the policy of this bucket has a Deny statement, which may apply to the root key",
            ));
        }
    }
    Ok(())
}

/// Makes this the root key, and removes the former one with its share links. Another key with this id is replaced.
///
/// Repeat the call after an interruption. The record names each root key from before it is stored until after it is
/// removed, so none is forgotten.
pub async fn replace(fs: &Gfs, id: &str, secret: &str) -> Result<()> {
    for outdated in recorded_id(fs).await?.as_deref().into_iter().chain([id]) {
        if_present(access_keys::remove(fs, outdated).await)?;
    }
    record_id(fs, id).await?;
    let everything = Grant { path: "/".to_owned(), write: true };
    let new = NewKey { grants: vec![everything], ..NewKey::default() };
    access_keys::create_with_any_secret(fs, id, secret, new).await.map(drop)
}
