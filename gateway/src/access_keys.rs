//! Access keys: their ids, secrets and rights.
//!
//! Each key is an empty file below [`DIRECTORY`], with its secret and rights in an extended attribute. So
//! keys are part of the masters' replicated state, and all gateways find them. The secret itself is stored,
//! not a hash, because it is needed to check signatures.

use std::fmt;
use std::time::SystemTime;

use futures::stream::{BoxStream, StreamExt};
use gfs_client::fs::{Cause, Changes, Gfs, New, Result, User, UserKind};
use gfs_proto::path::FilePath;
use gfs_proto::random::{Random, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::error::failed_with;
use crate::mapping::stored_metadata::{decode_record, encode_record};

/// The reserved directory that contains the keys.
pub const DIRECTORY: &str = "/.gfs/keys";
/// The extended attribute with a key's secret and rights. Through a mount, only an administrator can read
/// attributes whose names begin with `trusted.`.
const RECORD: &str = "trusted.gfs.key";
/// Used instead of [`RECORD`] for a key that belongs to a user, so that older gateways don't find the key. They
/// would ignore its user, and serve its requests with the gateway's own rights.
const USER_RECORD: &str = "trusted.gfs.key.user";
/// Letters for ids and secrets. None needs quotes in a shell, and no two look alike.
const LETTERS: &[u8; 32] = b"ABCDEFGHJKLMNPQRSTUVWXYZ23456789";
const ID_PREFIX: &str = "GFS";
const ID_LETTERS: usize = 17;
const SECRET_LETTERS: usize = 40;
const GRANTS_MAX: usize = 100;

/// What a key may do with a path and everything below it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    /// The path, starting at the root of the cluster, not at a bucket.
    pub path: String,
    /// Whether the key may write at this path, or only read.
    pub write: bool,
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", if self.write { "write" } else { "read" }, self.path)
    }
}

/// The user for whom a key acts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct KeyUser {
    pub name: String,
    /// The user's id. It is compared too, so that a later user with the same name does not inherit the key.
    pub uid: u32,
}

impl KeyUser {
    pub(crate) fn is(&self, user: &User) -> bool {
        user.name == self.name && user.uid == self.uid && user.kind == UserKind::User
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    pub id: String,
    /// The secret with which requests are signed.
    pub secret: String,
    pub grants: Vec<Grant>,
    /// If set, a request needs this user's permissions as well as the key's grants.
    pub user: Option<KeyUser>,
    pub created: SystemTime,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("id", &self.id).field("grants", &self.grants).finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq, Debug))]
pub(crate) struct KeyRecord {
    pub(crate) secret: String,
    pub(crate) grants: Vec<Grant>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<KeyUser>,
}

impl Key {
    pub(crate) fn may_read(&self, path: &str) -> bool {
        self.grants.iter().any(|grant| is_at_or_above(&grant.path, path))
    }
    pub(crate) fn may_write(&self, path: &str) -> bool {
        self.grants.iter().any(|grant| grant.write && is_at_or_above(&grant.path, path))
    }
    /// Whether the key has any right at this path, below it or above it.
    pub(crate) fn has_rights_above_or_below(&self, path: &str) -> bool {
        self.grants.iter().any(|grant| is_at_or_above(&grant.path, path) || is_at_or_above(path, &grant.path))
    }
    /// The names in `directory` that lie on the way to a deeper path for which the key has rights.
    pub(crate) fn granted_names_in(&self, directory: &str) -> Vec<String> {
        let below = |grant: &Grant| {
            let rest = grant.path.strip_prefix(directory.trim_end_matches('/'))?.strip_prefix('/')?;
            rest.split('/').next().map(str::to_owned)
        };
        let mut names: Vec<String> = self.grants.iter().filter_map(below).collect();
        names.sort();
        names.dedup();
        names
    }
}

fn is_at_or_above(above: &str, path: &str) -> bool {
    let above = above.trim_end_matches('/');
    path.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Makes a key with these rights.
pub async fn create(fs: &Gfs, grants: Vec<Grant>) -> Result<Key> {
    store_new_key(fs, grants, None).await
}

/// Makes a key that acts for a user. Its rights are `grants`, limited by the user's own permissions.
pub async fn create_for_user(fs: &Gfs, grants: Vec<Grant>, name: &str) -> Result<Key> {
    let user = fs.admin().list_users().await?.into_iter().find(|user| user.name == name);
    let user = user.ok_or_else(|| Cause::NotFound { what: format!("user {name:?}") })?;
    if user.kind != UserKind::User {
        let kind = user.kind.name();
        return Err(Cause::bad_argument(format!(
            "{name} is of the kind {kind}: keys act only for ordinary users"
        ))
        .into());
    }
    store_new_key(fs, grants, Some(KeyUser { name: user.name, uid: user.uid })).await
}

/// Makes a key whose id and secret the caller has chosen.
pub(crate) async fn create_with_secret(fs: &Gfs, id: &str, secret: &str, grants: Vec<Grant>) -> Result<Key> {
    if !is_valid_key_id(id) {
        return Err(Cause::bad_argument(format!("{id:?} can't be the id of a key")).into());
    }
    store_key(fs, id.to_owned(), KeyRecord { secret: secret.to_owned(), grants, user: None }).await
}

async fn store_new_key(fs: &Gfs, grants: Vec<Grant>, user: Option<KeyUser>) -> Result<Key> {
    if grants.is_empty() || grants.len() > GRANTS_MAX {
        return Err(Cause::bad_argument(format!("a key needs 1 to {GRANTS_MAX} rights")).into());
    }
    for grant in &grants {
        FilePath::parse(&grant.path).map_err(|reason| Cause::bad_path(&grant.path, reason))?;
    }
    store_key(fs, random_id(), KeyRecord { secret: random_secret(), grants, user }).await
}

async fn store_key(fs: &Gfs, id: String, record: KeyRecord) -> Result<Key> {
    let attribute = if record.user.is_some() { USER_RECORD } else { RECORD };
    let private = Changes::new().mode(0o700);
    fs.make(DIRECTORY, New::directory().parents().changes(private)).await?;
    let changes = Changes::new().mode(0o600).extended(attribute, encode_record(&record));
    let made = fs.make(key_path(&id), New::file().changes(changes)).await?;
    Ok(Key { id, secret: record.secret, grants: record.grants, user: record.user, created: made.created })
}

pub async fn find(fs: &Gfs, id: &str) -> Result<Option<Key>> {
    if !is_valid_key_id(id) {
        return Ok(None);
    }
    key_from_lookup(fs.attributes_with_extended(key_path(id), &[RECORD, USER_RECORD]).await)
}

/// A failed lookup doesn't mean that the key is gone: removing a user must not overlook it.
fn key_from_lookup(found: Result<gfs_client::fs::Attributes>) -> Result<Option<Key>> {
    match found {
        Ok(file) => Ok(key_from_attributes(&file)),
        Err(error) if failed_with!(error, NotFound | NotADirectory) => Ok(None),
        Err(error) => Err(error),
    }
}

pub fn list(fs: &Gfs) -> BoxStream<'static, Result<Key>> {
    let fs = fs.clone();
    let keys = fs.list(DIRECTORY).stream().filter_map(move |file| {
        let fs = fs.clone();
        async move {
            match file {
                // Look up each key separately, because a listing leaves out long attributes.
                Ok(file) => find(&fs, &file.name).await.transpose(),
                Err(error) if failed_with!(error, NotFound) => None,
                Err(error) => Some(Err(error)),
            }
        }
    });
    keys.boxed()
}

/// Removes a key for good. Gateways still accept the key for some seconds.
pub async fn remove(fs: &Gfs, id: &str) -> Result<()> {
    if !is_valid_key_id(id) {
        return Err(Cause::NotFound { what: format!("key {id:?}") }.into());
    }
    fs.remove(key_path(id)).only_file().forever().await
}

/// Removes all keys of a user, and returns their number.
pub async fn remove_of_user(fs: &Gfs, name: &str) -> Result<usize> {
    let mut keys = list(fs);
    let mut count = 0;
    while let Some(key) = keys.next().await.transpose()? {
        if key.user.is_some_and(|user| user.name == name) {
            remove(fs, &key.id).await?;
            count += 1;
        }
    }
    Ok(count)
}

fn key_from_attributes(file: &gfs_client::fs::Attributes) -> Option<Key> {
    let of_user = decode_record(file, USER_RECORD).filter(|record: &KeyRecord| record.user.is_some());
    let KeyRecord { secret, grants, user } = of_user.or_else(|| decode_record(file, RECORD))?;
    Some(Key { id: file.name.clone(), secret, grants, user, created: file.created })
}

fn key_path(id: &str) -> String {
    format!("{DIRECTORY}/{id}")
}

/// Whether this text is a valid key id, which can be used safely in a path.
pub fn is_valid_key_id(text: &str) -> bool {
    (3..=128).contains(&text.len())
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_.@".contains(&letter))
}

pub fn random_id() -> String {
    format!("{ID_PREFIX}{}", random_letters(ID_LETTERS))
}

pub fn random_secret() -> String {
    random_letters(SECRET_LETTERS)
}

fn random_letters(count: usize) -> String {
    (0..count).map(|_| char::from(LETTERS[(SystemRandom.bits64() % 32) as usize])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(grants: &[(&str, bool)]) -> Key {
        let grants = grants.iter().map(|(path, write)| Grant { path: (*path).to_owned(), write: *write });
        let (id, secret) = (String::new(), "hidden".to_owned());
        Key { id, secret, grants: grants.collect(), user: None, created: SystemTime::UNIX_EPOCH }
    }

    #[test]
    fn failed_lookup_of_a_key_is_an_error() {
        let missing = Cause::NotFound { what: "a key".to_owned() };
        assert!(key_from_lookup(Err(missing.into())).unwrap().is_none());
        assert!(key_from_lookup(Err(Cause::NotLeader { leader: None }.into())).is_err());
    }

    #[test]
    fn rights_cover_a_path_and_everything_below() {
        let some = key(&[("/a/b", false), ("/c", true)]);
        assert!(some.may_read("/a/b") && some.may_read("/a/b/x") && some.may_read("/c/x"));
        assert!(
            !some.may_read("/a")
                && !some.may_read("/a/bc")
                && !some.may_write("/a/b")
                && some.may_write("/c/x")
        );
        assert!(
            some.has_rights_above_or_below("/a")
                && some.has_rights_above_or_below("/a/b/x")
                && !some.has_rights_above_or_below("/d")
        );
        let all = key(&[("/", true)]);
        assert!(all.may_write("/") && all.may_write("/x/y") && all.has_rights_above_or_below("/x"));
    }

    #[test]
    fn stored_keys_keep_their_format() {
        let record = |user| KeyRecord { secret: "s".into(), grants: key(&[("/", true)]).grants, user };
        assert_eq!(encode_record(&record(None)), r#"{"secret":"s","grants":[{"path":"/","write":true}]}"#);
        let of_user = r#"{"secret":"s","grants":[{"path":"/","write":true}],"user":{"name":"ann","uid":7}}"#;
        assert_eq!(encode_record(&record(Some(KeyUser { name: "ann".into(), uid: 7 }))), of_user);
    }

    #[test]
    fn ids_are_checked_and_secrets_are_not_printed() {
        assert!([&random_id(), "minio-admin", "a_b.c@d"].into_iter().all(is_valid_key_id));
        assert!(["", "a/b", "..", "...", "-ab", "ab\n"].iter().all(|bad| !is_valid_key_id(bad)));
        assert!(!format!("{:?}", key(&[("/", true)])).contains("hidden"));
    }

    #[test]
    fn secrets_are_long_and_differ() {
        let [first, second] = [(); 2].map(|()| random_letters(SECRET_LETTERS));
        assert!(first.len() == SECRET_LETTERS && first != second);
    }

    #[test]
    fn later_user_of_the_same_name_inherits_no_key() {
        let ann = KeyUser { name: "ann".into(), uid: 7 };
        let is_ann = |name: &str, uid, kind| ann.is(&User::new(name, kind, uid, 7));
        assert!(is_ann("ann", 7, UserKind::User));
        assert!(!is_ann("ann", 8, UserKind::User) && !is_ann("bo", 7, UserKind::User));
        assert!(!is_ann("ann", 7, UserKind::Admin));
    }
}
