//! Access keys: their ids, secrets and rights.
//!
//! Each key is an empty file below [`DIRECTORY`], with its secret and rights in an extended attribute. So
//! keys are part of the masters' replicated state, and all gateways find them. The secret itself is stored,
//! not a hash, because it is needed to check signatures.
//!
//! Older gateways ignore policies. So the first `Deny` moves all keys to `HIDDEN_DIRECTORY`, and puts a file in the
//! place of [`DIRECTORY`]. Older programs then find no key, and can't make one.

use std::fmt;
use std::time::SystemTime;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use gfs_client::fs::{At, Attributes, Cause, Changes, Error, Gfs, New, Result, User, UserKind};
use gfs_proto::access::expiry::{EXPIRING_KEY_RECORD, KEY_DIRECTORIES, to_system_time, to_unix_ms};
use gfs_proto::path::FilePath;
use gfs_proto::random::{Random, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::error::{failed_with, retry_on_conflict};
use crate::mapping::stored_metadata::{decode_record, encode_record};
use crate::policy::document::{self, Subject};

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
/// A key is in one of these attributes. The others are missing or empty.
const RECORDS: [&str; 3] = [EXPIRING_KEY_RECORD, USER_RECORD, RECORD];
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
    /// Whether older gateways can't find the key, because some bucket has had a `Deny`.
    pub(crate) is_hidden: bool,
}

impl FullKey {
    pub fn has_expired(&self) -> bool {
        self.expires.is_some_and(|date| date <= SystemTime::now())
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
}

/// Older gateways skip `managed` and `policy`. Both only add to the grants, so these gateways allow no more.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(PartialEq, Debug))]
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
}

impl KeyRecord {
    /// The attribute that gateways read only if they know all limits of this key.
    fn attribute(&self) -> &'static str {
        match (self.expires_ms, &self.user) {
            (Some(_), _) => EXPIRING_KEY_RECORD,
            (None, Some(_)) => USER_RECORD,
            (None, None) => RECORD,
        }
    }

    fn of_file(file: &Attributes) -> Option<Self> {
        RECORDS.into_iter().find_map(|name| {
            decode_record(file, name).filter(|record: &Self| name == RECORD || name == record.attribute())
        })
    }

    fn into_key(self, id: String, created: SystemTime, directory: &str) -> FullKey {
        let Self { secret, grants, user, managed, policy, expires_ms } = self;
        let expires = expires_ms.map(to_system_time);
        let key = Key { id, secret, grants, user, created };
        FullKey { key, managed, policy, expires, is_hidden: directory == HIDDEN_DIRECTORY }
    }
}

pub(crate) fn is_at_or_above(above: &str, path: &str) -> bool {
    let above = above.trim_end_matches('/');
    path.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Makes a key with these rights.
pub async fn create(fs: &Gfs, grants: Vec<Grant>) -> Result<Key> {
    Ok(create_with(fs, NewKey { grants, ..NewKey::default() }).await?.key)
}

/// Makes a key that acts for a user. Its rights are `grants`, limited by the user's own permissions.
pub async fn create_for_user(fs: &Gfs, grants: Vec<Grant>, name: &str) -> Result<Key> {
    Ok(create_with(fs, NewKey { grants, user: Some(name.to_owned()), ..NewKey::default() }).await?.key)
}

/// Makes a key with grants, or with a policy.
pub async fn create_with(fs: &Gfs, new: NewKey) -> Result<FullKey> {
    let NewKey { mut grants, managed, policy, user, expires } = new;
    grants.extend(managed.iter().map(|path| Grant { path: path.clone(), write: true }));
    match &policy {
        Some(_) if !grants.is_empty() => {
            return Err(Cause::bad_argument("a key has either a policy or rights for paths").into());
        }
        Some(text) => {
            document::parse_new(text, Subject::Key)
                .map_err(|refusal| Cause::bad_argument(refusal.to_string()))?;
        }
        None if grants.is_empty() || grants.len() > GRANTS_MAX => {
            return Err(Cause::bad_argument(format!("a key needs 1 to {GRANTS_MAX} rights")).into());
        }
        None => {}
    }
    for grant in &grants {
        FilePath::parse(&grant.path).map_err(|reason| Cause::bad_path(&grant.path, reason))?;
    }
    let user = match user {
        Some(name) => Some(find_ordinary_user(fs, &name).await?),
        None => None,
    };
    let policy = policy.map(|text| document::without_bom(&text).to_owned());
    let expires_ms = expires.map(|date| to_unix_ms(date).raw());
    let record = KeyRecord { secret: random_secret(), grants, user, managed, policy, expires_ms };
    store_key(fs, random_id(), record).await
}

/// Makes a key whose id and secret the caller has chosen.
pub(crate) async fn create_with_secret(fs: &Gfs, id: &str, secret: &str, grants: Vec<Grant>) -> Result<Key> {
    if !is_valid_key_id(id) {
        return Err(Cause::bad_argument(format!("{id:?} can't be the id of a key")).into());
    }
    let record = KeyRecord { secret: secret.to_owned(), grants, ..KeyRecord::default() };
    Ok(store_key(fs, id.to_owned(), record).await?.key)
}

async fn find_ordinary_user(fs: &Gfs, name: &str) -> Result<KeyUser> {
    let user = fs.admin().list_users().await?.into_iter().find(|user| user.name == name);
    let user = user.ok_or_else(|| Cause::NotFound { what: format!("user {name:?}") })?;
    if user.kind != UserKind::User {
        let kind = user.kind.name();
        return Err(Cause::bad_argument(format!(
            "{name} is of the kind {kind}: keys act only for ordinary users"
        ))
        .into());
    }
    if user.directory.is_some() {
        let what = format!(
            "{name} is confined to a directory, and can have no keys: make one with paths, and without this user"
        );
        return Err(Cause::bad_argument(what).into());
    }
    Ok(KeyUser { name: user.name, uid: user.uid })
}

async fn store_key(fs: &Gfs, id: String, record: KeyRecord) -> Result<FullKey> {
    let changes = Changes::new().mode(0o600).extended(record.attribute(), encode_record(&record));
    let (created, directory) = retry_on_conflict(ATTEMPTS, keys_keep_changing, || async {
        let directory = match make_private_directory(fs, DIRECTORY).await {
            Err(error) if failed_with!(error, AlreadyExists | NotADirectory) => {
                make_private_directory(fs, HIDDEN_DIRECTORY).await.map(|()| HIDDEN_DIRECTORY)?
            }
            made => made.map(|()| DIRECTORY)?,
        };
        match fs.make(format!("{directory}/{id}"), New::file().changes(changes.clone())).await {
            // The keys have just been hidden.
            Err(error) if failed_with!(error, NotFound | NotADirectory) => Ok(None),
            made => Ok(Some((made?.created, directory))),
        }
    })
    .await?;
    Ok(record.into_key(id, created, directory))
}

async fn make_private_directory(fs: &Gfs, path: &str) -> Result<()> {
    fs.make(path, New::directory().parents().changes(Changes::new().mode(0o700))).await.map(drop)
}

fn keys_keep_changing() -> Error {
    Cause::unavailable(format!("other programs keep changing {DIRECTORY}: try again")).into()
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
        match fs.rename(from, to).replace().await {
            Err(error) if failed_with!(error, NotFound) => Ok(()),
            moved => moved.map(drop),
        }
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

pub(crate) async fn find_even_if_expired(fs: &Gfs, id: &str) -> Result<Option<FullKey>> {
    for directory in DIRECTORIES.into_iter().filter(|_| is_valid_key_id(id)) {
        let found = fs.attributes_with_extended(format!("{directory}/{id}"), &RECORDS).await;
        if let Some(key) = key_from_lookup(found, directory)? {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// A failed lookup doesn't mean that the key is gone: removing a user must not overlook it.
fn key_from_lookup(found: Result<Attributes>, directory: &str) -> Result<Option<FullKey>> {
    let file = match found {
        Err(error) if failed_with!(error, NotFound | NotADirectory) => return Ok(None),
        found => found?,
    };
    let record = KeyRecord::of_file(&file);
    Ok(record.map(|record| record.into_key(file.name, file.created, directory)))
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

/// Sets when a key expires, also if it has expired; `None` for never. Its secret stays.
pub async fn renew(fs: &Gfs, id: &str, expires: Option<SystemTime>) -> Result<()> {
    for directory in DIRECTORIES.into_iter().filter(|_| is_valid_key_id(id)) {
        match renew_file(fs, format!("{directory}/{id}"), expires).await {
            Err(error) if failed_with!(error, NotFound | NotADirectory) => {}
            renewed => return renewed,
        }
    }
    Err(Cause::NotFound { what: format!("key {id:?}") }.into())
}

async fn renew_file(fs: &Gfs, path: String, expires: Option<SystemTime>) -> Result<()> {
    let file = fs.attributes_with_extended(path.clone(), &RECORDS).await?;
    let mut record = KeyRecord::of_file(&file).ok_or_else(|| Cause::NotFound { what: path.clone() })?;
    record.expires_ms = expires.map(|date| to_unix_ms(date).raw());
    // Empty the other attributes in the same step, so that no older gateway finds the key without its date.
    let mut changes = Changes::new().extended(record.attribute(), encode_record(&record));
    for other in RECORDS.into_iter().filter(|name| *name != record.attribute()) {
        changes = changes.extended(other, "");
    }
    fs.change(path, changes).if_id(file.id).await.map(drop)
}

/// Removes a key for good. Gateways still accept the key for some seconds.
pub async fn remove(fs: &Gfs, id: &str) -> Result<()> {
    if !is_valid_key_id(id) {
        return Err(Cause::NotFound { what: format!("key {id:?}") }.into());
    }
    let remove_in = |directory: &str| fs.remove(format!("{directory}/{id}")).only_file().forever();
    match remove_in(DIRECTORY).await {
        Err(error) if failed_with!(error, NotFound | NotADirectory) => remove_in(HIDDEN_DIRECTORY).await,
        removed => removed,
    }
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
