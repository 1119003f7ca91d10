//! Reads, changes and removes the files that hold the settings of buckets.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt;
use gfs_client::fs::{At, Attributes, Changes, EntryId, Error, Gfs, New, Version};

use crate::error::{failed_with, if_present, retry_on_conflict};
use crate::settings::fields::{Settings, SettingsError};

/// The reserved directory with a file for each bucket that has settings.
pub(crate) const DIRECTORY: &str = "/.gfs/buckets";
/// How many times a change is tried while other programs change the same bucket's settings.
const ATTEMPTS: u32 = 64;

fn file_of(bucket: EntryId) -> String {
    format!("{DIRECTORY}/{}", bucket.raw())
}

/// The settings of the bucket whose directory has this id.
pub async fn read(fs: &Gfs, bucket: EntryId) -> Result<Settings, SettingsError> {
    let file = file_of(bucket);
    Settings::decode(&file, &if_present(fs.extended(&file).await)?.unwrap_or_default())
}

/// The names of the extended attributes that hold a bucket's settings, also those of a newer release.
pub async fn stored_names(fs: &Gfs, bucket: EntryId) -> Result<Vec<String>, Error> {
    let file = file_of(bucket);
    let mut stored = if_present(fs.extended(&file).await)?.unwrap_or_default();
    // A removed setting stays as an empty attribute.
    stored.retain(|_, value| !value.is_empty());
    Ok(stored.into_keys().collect())
}

/// Changes the settings of a bucket, and returns the new ones. `edit` runs again if another program was faster.
/// Gateways notice the change within five seconds.
pub async fn change<E: From<SettingsError>>(
    fs: &Gfs,
    bucket: EntryId,
    edit: impl FnMut(&mut Settings) -> Result<(), E>,
) -> Result<Settings, E> {
    // The future of an attempt can only borrow what is shared.
    let edit = parking_lot::Mutex::new(edit);
    let give_up = || E::from(SettingsError::Contended);
    retry_on_conflict(ATTEMPTS, give_up, || async {
        let stored = StoredFile::read(fs, bucket).await.map_err(SettingsError::from)?;
        let mut settings = Settings::decode(&stored.path, &stored.extended)?;
        (*edit.lock())(&mut settings)?;
        Ok(stored.replace(fs, &settings).await?.then_some(settings))
    })
    .await
}

struct StoredFile {
    path: String,
    /// `None` if the bucket has no settings.
    attributes: Option<Attributes>,
    extended: BTreeMap<String, Bytes>,
}

impl StoredFile {
    async fn read(fs: &Gfs, bucket: EntryId) -> Result<Self, Error> {
        let path = file_of(bucket);
        // The version first: if the file changes between the two calls, the condition of the write fails.
        let attributes = if_present(fs.attributes(&path).await)?;
        let extended = match &attributes {
            Some(_) => if_present(fs.extended(&path).await)?.unwrap_or_default(),
            None => BTreeMap::new(),
        };
        Ok(Self { path, attributes, extended })
    }

    /// Returns false if the file has changed since it was read.
    async fn replace(&self, fs: &Gfs, settings: &Settings) -> Result<bool, SettingsError> {
        let differences = settings.differences(&self.extended)?;
        if differences.is_empty() {
            return Ok(true);
        }
        let changes = differences
            .into_iter()
            .fold(Changes::new(), |changes, (name, value)| changes.extended(name, value));
        let written = match &self.attributes {
            None => make_private_file(fs, &self.path, changes).await.map(drop),
            Some(seen) if settings.is_empty() => fs.remove(&self.path).forever().if_unchanged(seen).await,
            Some(seen) => fs.change(&self.path, changes).if_unchanged(seen).await.map(drop),
        };
        match written {
            Err(error) if failed_with!(error, Changed | AlreadyExists | NotFound) => Ok(false),
            written => Ok(written.map(|()| true)?),
        }
    }
}

/// Makes an empty file in a reserved directory, and the directory if it is missing.
pub(crate) async fn make_private_file(fs: &Gfs, path: &str, changes: Changes) -> Result<Attributes, Error> {
    let directory = path.rsplit_once('/').map_or("/", |(directory, _)| directory);
    fs.make(directory, New::directory().parents().changes(Changes::new().mode(0o700))).await?;
    fs.make(path, New::file().changes(changes.mode(0o600))).await
}

/// The ids of all directories that have settings, also of those in the trash.
pub async fn bucket_ids(fs: &Gfs) -> Result<Vec<EntryId>, Error> {
    Ok(versions_in(fs, DIRECTORY).await?.into_keys().collect())
}

/// The versions of the files in a reserved directory, by the ids after which they are named.
pub(crate) async fn versions_in(fs: &Gfs, directory: &str) -> Result<BTreeMap<EntryId, Version>, Error> {
    let with_id = |file: Attributes| async move {
        Ok(file.name.parse().ok().map(|id| (EntryId::from_raw(id), file.version())))
    };
    let versions = fs.list(directory).stream().try_filter_map(with_id).try_collect().await;
    Ok(if_present(versions)?.unwrap_or_default())
}

pub(super) async fn has_any_bucket_settings(fs: &Gfs) -> Result<bool, Error> {
    Ok(if_present(fs.list(DIRECTORY).page_size(1).stream().try_next().await)?.flatten().is_some())
}

/// Removes the settings of directories that have left the trash. Until then `gfs undelete` must find them.
pub(crate) async fn remove_orphans(fs: &Gfs) -> Result<(), Error> {
    let mut outcome = Ok(());
    for bucket in bucket_ids(fs).await? {
        // A volume that does not answer is no reason to remove settings, nor to skip the other buckets.
        outcome = outcome.and(match if_present(fs.attributes(At::from(bucket)).await) {
            Ok(None) => if_present(fs.remove(file_of(bucket)).forever().await).map(drop),
            found => found.map(drop),
        });
    }
    outcome
}
