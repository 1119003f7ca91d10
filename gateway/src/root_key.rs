//! The root key: the one access key whose id and secret an operator chooses, as in the variables of `gfs single`.
//!
//! It is an ordinary key that may write `/`. The reserved directory names it, so that the next root key revokes it.

use gfs_client::fs::{Changes, Gfs, New, Result};

use crate::access_keys::{self, Grant, Key};
use crate::error::failed_with;
use crate::mapping::stored_metadata::{decode_record, encode_record};

/// Not the directory of the keys, which the first `Deny` of a policy replaces.
const DIRECTORY: &str = "/.gfs";
/// The extended attribute of [`DIRECTORY`] with the id of the root key.
const RECORD: &str = "trusted.gfs.root-key";

/// The root key; `None` if there never was one, or it was removed.
pub async fn find(fs: &Gfs) -> Result<Option<Key>> {
    match recorded_id(fs).await? {
        Some(id) => access_keys::find(fs, &id).await,
        None => Ok(None),
    }
}

/// Makes this the root key, and removes the former one. Another key with this id is replaced.
///
/// Repeat the call after an interruption. The record names each root key from before it is stored until after it is
/// removed, so none is forgotten.
pub async fn replace(fs: &Gfs, id: &str, secret: &str) -> Result<()> {
    for outdated in recorded_id(fs).await?.as_deref().into_iter().chain([id]) {
        match access_keys::remove(fs, outdated).await {
            Err(error) if failed_with!(error, NotFound) => {}
            removed => removed?,
        }
    }
    fs.make(DIRECTORY, New::directory().parents()).await?;
    fs.change(DIRECTORY, Changes::new().extended(RECORD, encode_record(&id))).await?;
    let everything = Grant { path: "/".to_owned(), write: true };
    access_keys::create_with_secret(fs, id, secret, vec![everything]).await.map(drop)
}

async fn recorded_id(fs: &Gfs) -> Result<Option<String>> {
    match fs.attributes_with_extended(DIRECTORY, &[RECORD]).await {
        Ok(directory) => Ok(decode_record(&directory, RECORD)),
        Err(error) if failed_with!(error, NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}
