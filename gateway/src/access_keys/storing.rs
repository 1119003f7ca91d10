//! Makes, changes and removes keys. Each change is one step at the masters, so a key is never missing or half changed.

use std::time::SystemTime;

use futures::StreamExt;
use gfs_client::fs::{AccessMode, Cause, Changes, ErrorKind, Gfs, New, Result, UserKind};
use gfs_proto::access::expiry::to_unix_ms;
use gfs_proto::path::FilePath;

use super::{
    ATTEMPTS, DIRECTORY, FullKey, Grant, HIDDEN_DIRECTORY, Key, KeyFile, KeyRecord, KeyUser, NewKey, RECORDS,
    find_file, is_valid_key_id, keys_keep_changing, list, make_private_directory, random_id, random_secret,
};
use crate::error::{failed_with, retry_on_conflict};
use crate::mapping::stored_metadata::encode_record;
use crate::policy::document::{self, Subject};

const GRANTS_MAX: usize = 100;
/// As in MinIO.
const SECRET_BYTES_MIN: usize = 8;
const SECRET_BYTES_MAX: usize = 256;

/// What [`store`] has done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Created,
    Changed,
    Unchanged,
}

#[derive(Clone, Debug)]
pub struct StoredKey {
    pub full: FullKey,
    pub outcome: Outcome,
}

pub fn validate_id(id: &str) -> Result<()> {
    if is_valid_key_id(id) {
        return Ok(());
    }
    // The text is not shown, because it may be a secret in the wrong place.
    Err(Cause::bad_argument(
        "a key id must have 3 to 128 characters, which are letters, digits and `_ - . @ +`; it must not start with any of `- . @ +`",
    )
    .into())
}

pub fn validate_secret(secret: &str) -> Result<()> {
    let rule = if !(SECRET_BYTES_MIN..=SECRET_BYTES_MAX).contains(&secret.len()) {
        format!("the secret of a key must have {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} bytes")
    } else if secret.contains(char::is_control) || secret.trim() != secret {
        "the secret of a key must be one line, without control characters, and without a space at either end"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(Cause::bad_argument(rule).into())
}

/// Checks the rights of a key, without asking the cluster: it does not look for the user.
pub fn validate(new: &NewKey) -> Result<()> {
    let refuse = |rule: String| Err(Cause::bad_argument(rule).into());
    let grants = new.all_grants();
    match &new.policy {
        Some(_) if !grants.is_empty() => {
            return refuse("a key can have a policy or rights for paths, but not both".to_owned());
        }
        Some(text) => {
            document::parse_new(text, Subject::Key)
                .map_err(|refusal| Cause::bad_argument(refusal.to_string()))?;
        }
        None if grants.is_empty() || grants.len() > GRANTS_MAX => {
            return refuse(format!(
                "a key needs 1 to {GRANTS_MAX} rights; a right allows the key to read, write or manage one path"
            ));
        }
        None => {}
    }
    for grant in &grants {
        FilePath::parse(&grant.path).map_err(|reason| Cause::bad_path(&grant.path, reason))?;
    }
    if new.ends_with_user && new.user.is_none() {
        return Err(needs_user().into());
    }
    if new.ends_with_user && new.expires.is_some() {
        return refuse("a key can't both have an expiry date and expire together with its user".to_owned());
    }
    Ok(())
}

fn needs_user() -> Cause {
    Cause::bad_argument(
        "only the key of a user can have the expiry `with-user`, and this key belongs to no user: give it a user, or an expiry date instead",
    )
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
    create_file(fs, &random_id(), record_of(fs, new, random_secret()).await?).await
}

/// Makes a key whose id and secret the caller has chosen. Fails with `AlreadyExists` if the id is taken.
pub async fn create_with_id(fs: &Gfs, id: &str, secret: &str, new: NewKey) -> Result<FullKey> {
    validate_secret(secret)?;
    create_with_any_secret(fs, id, secret, new).await
}

/// Like [`create_with_id`], for the root key, whose secret `gfs single` checks by its own rules.
pub(crate) async fn create_with_any_secret(fs: &Gfs, id: &str, secret: &str, new: NewKey) -> Result<FullKey> {
    validate_id(id)?;
    let record = record_of(fs, new, secret.to_owned()).await?;
    if find_file(fs, id).await?.is_some() {
        return Err(Cause::AlreadyExists { path: format!("key {id:?}") }.into());
    }
    create_in_place_of_former(fs, id, record).await
}

/// Makes the key with this id, or replaces all rights, the user and the date of the existing one. Without `secret`, an
/// existing key keeps its secret, and a new one gets a random one. Gateways follow within five seconds.
pub async fn store(fs: &Gfs, id: &str, secret: Option<&str>, new: NewKey) -> Result<StoredKey> {
    validate_id(id)?;
    secret.map(validate_secret).transpose()?;
    let wanted = record_of(fs, new, secret.map_or_else(random_secret, str::to_owned)).await?;
    retry_on_conflict(ATTEMPTS, keys_keep_changing, || async {
        let Some(file) = find_file(fs, id).await? else {
            return match create_in_place_of_former(fs, id, wanted.clone()).await {
                Err(error) if failed_with!(error, AlreadyExists) => Ok(None),
                made => Ok(Some(StoredKey { full: made?, outcome: Outcome::Created })),
            };
        };
        let secret = secret.unwrap_or(&file.record.secret).to_owned();
        replace_record(fs, &file, KeyRecord { secret, ..wanted.clone() }).await
    })
    .await
}

/// Gives an existing key another secret, the grants or the policy of `rights`, or both. Its user and date stay.
pub async fn change(fs: &Gfs, id: &str, secret: Option<&str>, rights: Option<NewKey>) -> Result<StoredKey> {
    secret.map(validate_secret).transpose()?;
    rights.as_ref().map(validate).transpose()?;
    edit_record(fs, id, |mut record| {
        if let Some(secret) = secret {
            secret.clone_into(&mut record.secret);
        }
        if let Some(rights) = &rights {
            record.set_rights(rights);
        }
        Ok(record)
    })
    .await
}

/// Sets when a key expires, also if it has expired; `None` for never. Its secret stays.
pub async fn renew(fs: &Gfs, id: &str, expires: Option<SystemTime>) -> Result<()> {
    let expires_ms = expires.map(|date| to_unix_ms(date).raw());
    edit_record(fs, id, |record| Ok(KeyRecord { expires_ms, ends_with_user: false, ..record }))
        .await
        .map(drop)
}

/// Lets the key of a user expire with that user's token, in place of its own date.
pub async fn renew_with_user(fs: &Gfs, id: &str) -> Result<()> {
    let edit = |record: KeyRecord| match record.user {
        Some(_) => Ok(KeyRecord { expires_ms: None, ends_with_user: true, ..record }),
        None => Err(needs_user().into()),
    };
    edit_record(fs, id, edit).await.map(drop)
}

/// Removes a key for good, with its share links. Gateways still accept the key for some seconds.
pub async fn remove(fs: &Gfs, id: &str) -> Result<()> {
    if !is_valid_key_id(id) {
        return Err(no_such_key(id).into());
    }
    let remove_in = |directory: &str| fs.remove(format!("{directory}/{id}")).only_file().forever();
    let removed = match remove_in(DIRECTORY).await {
        Err(error) if failed_with!(error, NotFound | NotADirectory) => remove_in(HIDDEN_DIRECTORY).await,
        removed => removed,
    };
    match removed {
        Ok(()) => revoke_links_of(fs, id).await,
        // An earlier call may have been interrupted between the two steps.
        Err(error) if failed_with!(error, NotFound) => revoke_links_of(fs, id).await.and(Err(error)),
        Err(error) => Err(error),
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

fn no_such_key(id: &str) -> Cause {
    Cause::NotFound { what: format!("key {id:?}") }
}

async fn record_of(fs: &Gfs, new: NewKey, secret: String) -> Result<KeyRecord> {
    validate(&new)?;
    let user = match &new.user {
        Some(name) => Some(find_ordinary_user(fs, name).await?),
        None => None,
    };
    let expires_ms = new.expires.map(|date| to_unix_ms(date).raw());
    let mut record =
        KeyRecord { secret, user, expires_ms, ends_with_user: new.ends_with_user, ..KeyRecord::default() };
    record.set_rights(&new);
    Ok(record)
}

async fn find_ordinary_user(fs: &Gfs, name: &str) -> Result<KeyUser> {
    let user = fs.admin().list_users().await?.into_iter().find(|user| user.name == name);
    let user = user.ok_or_else(|| Cause::NotFound { what: format!("user {name:?}") })?;
    if user.kind != UserKind::User {
        let kind = user.kind.name();
        return Err(Cause::bad_argument(format!(
            "{name} is a user of the kind `{kind}`: only ordinary users can have keys"
        ))
        .into());
    }
    if user.directory.is_some() {
        let what = format!(
            "{name} is confined to a directory, and can have no keys: create a key without a user, and limit it to the paths that it needs"
        );
        return Err(Cause::bad_argument(what).into());
    }
    Ok(KeyUser { name: user.name, uid: user.uid })
}

/// First revokes the share links of any earlier key with this id: they would work again as soon as the id exists.
async fn create_in_place_of_former(fs: &Gfs, id: &str, record: KeyRecord) -> Result<FullKey> {
    revoke_links_of(fs, id).await?;
    create_file(fs, id, record).await
}

async fn create_file(fs: &Gfs, id: &str, record: KeyRecord) -> Result<FullKey> {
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
    Ok(record.into_key(id.to_owned(), created, directory))
}

/// `edit` runs again if another program was faster.
async fn edit_record(fs: &Gfs, id: &str, edit: impl Fn(KeyRecord) -> Result<KeyRecord>) -> Result<StoredKey> {
    retry_on_conflict(ATTEMPTS, keys_keep_changing, || async {
        let file = find_file(fs, id).await?.ok_or_else(|| no_such_key(id))?;
        let record = edit(file.record.clone())?;
        replace_record(fs, &file, record).await
    })
    .await
}

/// `None` if the file has changed or moved since it was read.
async fn replace_record(fs: &Gfs, file: &KeyFile, record: KeyRecord) -> Result<Option<StoredKey>> {
    let KeyFile { attributes, directory, record: old } = file;
    let id = attributes.name.as_str();
    let outcome = if record == *old { Outcome::Unchanged } else { Outcome::Changed };
    if outcome == Outcome::Changed {
        check_root_key_keeps_rights(fs, id, old, &record).await?;
        let has_new_secret = record.secret != old.secret;
        // Before the change, because a repeated call would find no new secret. After it, for links that were made meanwhile.
        if has_new_secret {
            revoke_links_of(fs, id).await?;
        }
        // Guard moved_record: empty the other attributes in the same step, so that no older gateway finds the key without
        // its limits.
        let others = RECORDS.into_iter().filter(|name| *name != record.attribute());
        let changes = others.fold(Changes::new(), |changes, other| changes.extended(other, ""));
        let changes = changes.extended(record.attribute(), encode_record(&record));
        match fs.change(format!("{directory}/{id}"), changes).if_unchanged(attributes).await {
            Err(error) if failed_with!(error, Changed | NotFound | NotADirectory) => return Ok(None),
            changed => drop(changed?),
        }
        if has_new_secret {
            revoke_links_of(fs, id).await?;
        }
    }
    Ok(Some(StoredKey { full: record.into_key(id.to_owned(), attributes.created, directory), outcome }))
}

/// The web UI gives the root key all buckets, whatever its record says, and `gfs single` would restore its secret.
async fn check_root_key_keeps_rights(fs: &Gfs, id: &str, old: &KeyRecord, new: &KeyRecord) -> Result<()> {
    let is_only_date = *new == KeyRecord { expires_ms: new.expires_ms, ..old.clone() };
    if is_only_date || super::root_record::recorded_id(fs).await?.as_deref() != Some(id) {
        return Ok(());
    }
    Err(Cause::bad_argument(format!(
        "{id} is the root key, which can't be changed in this way: use another id for a key with other rights; to change the root key's secret, start `gfs single` with another GFS_S3_SECRET"
    ))
    .into())
}

async fn revoke_links_of(fs: &Gfs, id: &str) -> Result<()> {
    let links = match fs.share_links("/").await {
        Ok(links) => links,
        // Neither an older cluster nor an unsecured one has links.
        Err(error) if error.kind() == ErrorKind::Unsupported => return Ok(()),
        Err(error) => return if fs.identity().await?.mode == AccessMode::Open { Ok(()) } else { Err(error) },
    };
    for link in links.iter().filter(|link| link.key.as_deref() == Some(id)) {
        match fs.revoke_share_link(&link.id).await {
            Err(error) if failed_with!(error, NotFound) => {}
            revoked => drop(revoked?),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_of_minio_fit_and_errors_hide_them() {
        for secret in ["12345678", "wJalrXUtnFEMI/K7MDENG+bPxRfiCY=", "two words é", &"x".repeat(256)] {
            validate_secret(secret).unwrap();
        }
        for secret in ["1234567", " 12345678", "12345678\r", "1234\n5678", &"x".repeat(257)] {
            assert!(!validate_secret(secret).unwrap_err().to_string().contains(secret));
        }
    }

    #[test]
    fn only_a_key_with_a_user_and_no_date_ends_with_its_user() {
        for (user, expires, is_valid) in [
            (Some("ann"), None, true),
            (None, None, false),
            (Some("ann"), Some(SystemTime::UNIX_EPOCH), false),
        ] {
            let (managed, user) = (vec!["/b".to_owned()], user.map(str::to_owned));
            let new = NewKey { managed, user, expires, ends_with_user: true, ..NewKey::default() };
            assert_eq!(validate(&new).is_ok(), is_valid, "{new:?}");
        }
    }
}
