//! Access keys: their ids, secrets and rights.
//!
//! Each key is an empty file below [`DIRECTORY`], with its secret and rights in an extended attribute. So
//! keys are part of the masters' replicated state, and all gateways find them. The secret itself is stored,
//! not a hash, because it is needed to check signatures.
//!
//! Older gateways ignore policies. So the first `Deny` moves all keys to `HIDDEN_DIRECTORY`, and puts a file in the
//! place of [`DIRECTORY`]. Older programs then find no key, and can't make one.

pub(crate) mod root_record;
mod storing;

use std::fmt;
use std::time::SystemTime;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_client::fs::{At, Attributes, Cause, Changes, Error, Gfs, New, Result, User, UserKind};
use gfs_proto::access::expiry::{EXPIRING_KEY_RECORD, KEY_DIRECTORIES, to_system_time, to_unix_ms};
use gfs_proto::random::{Random, SystemRandom};
use serde::{Deserialize, Serialize};

pub(crate) use self::storing::create_with_any_secret;
pub use self::storing::{
    Outcome, StoredKey, change, create, create_for_user, create_with, create_with_id, remove, remove_of_user,
    renew, renew_with_user, store, validate, validate_id, validate_secret,
};
use crate::error::{failed_with, if_present, retry_on_conflict};
use crate::mapping::stored_metadata::decode_record;
use crate::policy::document;
use crate::policy::stored::PolicyRecord;

/// The reserved directory that contains the keys, until a bucket's policy has a `Deny`.
pub const DIRECTORY: &str = KEY_DIRECTORIES[0];
const HIDDEN_DIRECTORY: &str = KEY_DIRECTORIES[1];
/// In the order in which keys move, so that a search misses none.
const DIRECTORIES: [&str; 2] = [DIRECTORY, HIDDEN_DIRECTORY];
/// How often a change of the directories is tried while other programs change them too.
const ATTEMPTS: u32 = 16;
/// Maximum number of keys that are moved at a time.
const MOVES: usize = 16;
/// The extended attribute with a key's secret and rights. Through a mount, only an administrator can read
/// attributes whose names begin with `trusted.`.
const RECORD: &str = "trusted.gfs.key";
/// Used instead of [`RECORD`] for a key that belongs to a user, so that older gateways don't find the key. They
/// would ignore its user, and serve its requests with the gateway's own rights.
const USER_RECORD: &str = "trusted.gfs.key.user";
/// The attribute of a key that expires with its user. Older gateways don't read it, so they refuse the key instead of
/// accepting it for too long.
const WITH_USER_RECORD: &str = "trusted.gfs.key.with-user";
/// A key is in one of these attributes. The others are missing or empty.
const RECORDS: [&str; 4] = [WITH_USER_RECORD, EXPIRING_KEY_RECORD, USER_RECORD, RECORD];
/// Letters for ids and secrets. None needs quotes in a shell, and no two look alike.
const LETTERS: &[u8; 32] = b"ABCDEFGHJKLMNPQRSTUVWXYZ23456789";
const ID_PREFIX: &str = "GFS";
const ID_LETTERS: usize = 17;
const SECRET_LETTERS: usize = 40;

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
    /// The user whose rights the `Allow` of a policy lends; `None` for those of the gateway.
    pub(crate) fn lender_of(policy: &PolicyRecord) -> Option<Self> {
        policy.lender.clone().map(|name| Self { name, uid: policy.owner })
    }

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

/// A key with all of its rights.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct FullKey {
    pub key: Key,
    /// The paths at and below which the key may change the settings of buckets. Each is also a grant to write.
    pub managed: Vec<String>,
    /// The JSON of a policy that the key has in place of grants.
    pub policy: Option<String>,
    /// When the key expires, by the clock of each gateway; `None` for never.
    pub expires: Option<SystemTime>,
    /// Whether the key expires with the token of its user. Such a key has no date of its own.
    pub ends_with_user: bool,
    /// Whether older gateways can't find the key, because some bucket has had a `Deny`.
    pub(crate) is_hidden: bool,
}

impl FullKey {
    /// Whether the key's own date has passed.
    pub fn has_expired(&self) -> bool {
        self.expires.is_some_and(|date| date <= SystemTime::now())
    }

    /// Whether the key has expired with its user, whose token has this date.
    pub fn has_expired_with(&self, user_expires: Option<SystemTime>) -> bool {
        self.ends_with_user && user_expires.is_some_and(|date| date <= SystemTime::now())
    }

    /// What [`store`] needs to make this key again.
    pub fn to_new(&self) -> NewKey {
        let mut grants = self.key.grants.clone();
        for path in &self.managed {
            if let Some(implied) = grants.iter().rposition(|grant| grant.write && grant.path == *path) {
                grants.remove(implied);
            }
        }
        NewKey {
            grants,
            managed: self.managed.clone(),
            policy: self.policy.clone(),
            user: self.key.user.as_ref().map(|user| user.name.clone()),
            expires: self.expires,
            ends_with_user: self.ends_with_user,
        }
    }

    /// Whether the key has these rights, this date, and a user of this name.
    pub fn is_like(&self, new: &NewKey) -> bool {
        self.key.grants == new.all_grants()
            && self.managed == new.managed
            && self.policy.as_deref() == new.policy.as_deref().map(document::without_bom)
            && self.key.user.as_ref().map(|user| &user.name) == new.user.as_ref()
            && self.expires.map(to_unix_ms) == new.expires.map(to_unix_ms)
            && self.ends_with_user == new.ends_with_user
    }

    /// Whether the grants let the key change the settings of the bucket at this path.
    pub(crate) fn manages(&self, bucket: &str) -> bool {
        self.key.grants.iter().any(|grant| grant.write && grant.path == "/")
            || self.managed.iter().any(|path| is_at_or_above(path, bucket))
    }
}

/// The rights of a key that is to be made. The fields are those of [`FullKey`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NewKey {
    pub grants: Vec<Grant>,
    pub managed: Vec<String>,
    pub policy: Option<String>,
    /// The name of the user for whom the key acts.
    pub user: Option<String>,
    pub expires: Option<SystemTime>,
    pub ends_with_user: bool,
}

impl NewKey {
    /// The grants, with one to write each managed path.
    fn all_grants(&self) -> Vec<Grant> {
        let implied = self.managed.iter().map(|path| Grant { path: path.clone(), write: true });
        self.grants.iter().cloned().chain(implied).collect()
    }
}

/// Older gateways skip `managed` and `policy`. Both only add to the grants, so these gateways allow no more.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(Debug))]
pub(crate) struct KeyRecord {
    pub(crate) secret: String,
    pub(crate) grants: Vec<Grant>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<KeyUser>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) managed: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) policy: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expires_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) ends_with_user: bool,
}

impl KeyRecord {
    /// The attribute that gateways read only if they know all limits of this key.
    fn attribute(&self) -> &'static str {
        match (self.expires_ms, &self.user) {
            _ if self.ends_with_user => WITH_USER_RECORD,
            (Some(_), _) => EXPIRING_KEY_RECORD,
            (None, Some(_)) => USER_RECORD,
            (None, None) => RECORD,
        }
    }

    fn set_rights(&mut self, new: &NewKey) {
        self.grants = new.all_grants();
        self.managed.clone_from(&new.managed);
        self.policy = new.policy.as_deref().map(|text| document::without_bom(text).to_owned());
    }

    fn of_file(file: &Attributes) -> Option<Self> {
        RECORDS.into_iter().find_map(|name| {
            decode_record(file, name).filter(|record: &Self| name == RECORD || name == record.attribute())
        })
    }

    fn into_key(self, id: String, created: SystemTime, directory: &str) -> FullKey {
        let Self { secret, grants, user, managed, policy, expires_ms, ends_with_user } = self;
        let expires = expires_ms.map(to_system_time);
        let key = Key { id, secret, grants, user, created };
        FullKey { key, managed, policy, expires, ends_with_user, is_hidden: directory == HIDDEN_DIRECTORY }
    }
}

pub(crate) fn is_at_or_above(above: &str, path: &str) -> bool {
    let above = above.trim_end_matches('/');
    path.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

async fn make_private_directory(fs: &Gfs, path: &str) -> Result<()> {
    fs.make(path, New::directory().parents().changes(Changes::new().mode(0o700))).await.map(drop)
}

fn keys_keep_changing() -> Error {
    Cause::unavailable(format!("other programs keep changing {DIRECTORY}: try again")).into()
}

/// Whether some bucket has had a `Deny`, so that the keys have moved.
pub(crate) async fn are_hidden(fs: &Gfs) -> Result<bool> {
    Ok(if_present(fs.attributes(HIDDEN_DIRECTORY).await)?.is_some())
}

/// Makes all present and future keys unknown to the gateways of releases without policies.
pub(crate) async fn hide_from_older_gateways(fs: &Gfs) -> Result<()> {
    retry_on_conflict(ATTEMPTS, keys_keep_changing, || async {
        let step = match fs.attributes(At::from(DIRECTORY).itself()).await {
            Ok(found) if found.is_file() => return Ok(Some(())),
            Ok(_) => move_keys_and_remove_directory(fs).await,
            Err(error) if failed_with!(error, NotFound) => {
                make_private_directory(fs, HIDDEN_DIRECTORY).await?;
                fs.make(DIRECTORY, New::file().changes(Changes::new().mode(0o600))).await.map(drop)
            }
            Err(error) => return Err(error),
        };
        match step {
            Err(error) if failed_with!(error, NotFound | NotADirectory | NotEmpty | AlreadyExists) => {
                Ok(None)
            }
            // The next attempt takes the next step, or finds that none is left.
            step => step.map(|()| None),
        }
    })
    .await
}

async fn move_keys_and_remove_directory(fs: &Gfs) -> Result<()> {
    make_private_directory(fs, HIDDEN_DIRECTORY).await?;
    let move_one = |file: Attributes| async move {
        let [from, to] = DIRECTORIES.map(|directory| format!("{directory}/{}", file.name));
        if_present(fs.rename(from, to).replace().await).map(drop)
    };
    fs.list(DIRECTORY).stream().try_for_each_concurrent(MOVES, move_one).await?;
    fs.remove(DIRECTORY).only_directory().forever().await
}

/// The key with this id, unless it has expired.
pub async fn find(fs: &Gfs, id: &str) -> Result<Option<Key>> {
    Ok(find_full(fs, id).await?.map(|full| full.key))
}

/// Like [`find`], with all rights. A caller that keeps the key must ask [`FullKey::has_expired`] before each use.
pub async fn find_full(fs: &Gfs, id: &str) -> Result<Option<FullKey>> {
    Ok(find_even_if_expired(fs, id).await?.filter(|key| !key.has_expired()))
}

pub async fn find_even_if_expired(fs: &Gfs, id: &str) -> Result<Option<FullKey>> {
    let into_key = |KeyFile { attributes, directory, record }| {
        record.into_key(attributes.name, attributes.created, directory)
    };
    Ok(find_file(fs, id).await?.map(into_key))
}

/// A key as it is stored.
struct KeyFile {
    attributes: Attributes,
    directory: &'static str,
    record: KeyRecord,
}

async fn find_file(fs: &Gfs, id: &str) -> Result<Option<KeyFile>> {
    for directory in DIRECTORIES.into_iter().filter(|_| is_valid_key_id(id)) {
        let found = fs.attributes_with_extended(format!("{directory}/{id}"), &RECORDS).await;
        if let Some(file) = key_from_lookup(found, directory)? {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

/// A failed lookup doesn't mean that the key is gone: removing a user must not overlook it.
fn key_from_lookup(found: Result<Attributes>, directory: &'static str) -> Result<Option<KeyFile>> {
    let attributes = match found {
        Err(error) if failed_with!(error, NotFound | NotADirectory) => return Ok(None),
        found => found?,
    };
    Ok(KeyRecord::of_file(&attributes).map(|record| KeyFile { attributes, directory, record }))
}

/// All keys, also those that have expired.
pub fn list(fs: &Gfs) -> BoxStream<'static, Result<Key>> {
    list_full(fs).map_ok(|full| full.key).boxed()
}

pub fn list_full(fs: &Gfs) -> BoxStream<'static, Result<FullKey>> {
    let fs = fs.clone();
    let files = stream::iter(DIRECTORIES.map(|directory| fs.list(directory).stream())).flatten();
    let keys = files.filter_map(move |file| {
        let fs = fs.clone();
        async move {
            match file {
                // Look up each key separately, because a listing leaves out long attributes.
                Ok(file) => find_even_if_expired(&fs, &file.name).await.transpose(),
                Err(error) if failed_with!(error, NotFound | NotADirectory) => None,
                Err(error) => Some(Err(error)),
            }
        }
    });
    keys.boxed()
}

/// Whether this text is a valid key id, which can be used safely in a path.
pub fn is_valid_key_id(text: &str) -> bool {
    (3..=128).contains(&text.len())
        && text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
        && text.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_.@+".contains(&letter))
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
    use crate::mapping::stored_metadata::encode_record;

    fn key(grants: &[(&str, bool)]) -> Key {
        let grants = grants.iter().map(|(path, write)| Grant { path: (*path).to_owned(), write: *write });
        let (id, secret) = (String::new(), "hidden".to_owned());
        Key { id, secret, grants: grants.collect(), user: None, created: SystemTime::UNIX_EPOCH }
    }

    #[test]
    fn failed_lookup_of_a_key_is_an_error() {
        let missing = Cause::NotFound { what: "a key".to_owned() };
        assert!(key_from_lookup(Err(missing.into()), DIRECTORY).unwrap().is_none());
        assert!(key_from_lookup(Err(Cause::NotLeader { leader: None }.into()), DIRECTORY).is_err());
    }

    #[test]
    fn stored_keys_keep_their_format() {
        let record = |user| KeyRecord {
            secret: "s".into(),
            grants: key(&[("/", true)]).grants,
            user,
            ..KeyRecord::default()
        };
        assert_eq!(encode_record(&record(None)), r#"{"secret":"s","grants":[{"path":"/","write":true}]}"#);
        let of_user = r#"{"secret":"s","grants":[{"path":"/","write":true}],"user":{"name":"ann","uid":7}}"#;
        assert_eq!(encode_record(&record(Some(KeyUser { name: "ann".into(), uid: 7 }))), of_user);
        let later =
            KeyRecord { managed: vec!["/b".into()], policy: Some("{}".into()), ..KeyRecord::default() };
        assert_eq!(encode_record(&later), r#"{"secret":"","grants":[],"managed":["/b"],"policy":"{}"}"#);
        let expiring = KeyRecord { expires_ms: Some(9), ..KeyRecord::default() };
        assert_eq!(encode_record(&expiring), r#"{"secret":"","grants":[],"expires_ms":9}"#);
        assert_eq!(expiring.attribute(), "trusted.gfs.key.expiring");
        let following = KeyRecord { ends_with_user: true, ..KeyRecord::default() };
        assert_eq!(encode_record(&following), r#"{"secret":"","grants":[],"ends_with_user":true}"#);
        assert_eq!(following.attribute(), "trusted.gfs.key.with-user");
    }

    #[test]
    fn ids_are_checked_and_secrets_are_not_printed() {
        assert!([&random_id(), "minio-admin", "_a.b+c@d"].into_iter().all(is_valid_key_id));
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
