//! The directory in which a cluster keeps what `gfs standby` has stored.
//!
//! ```text
//! lock                          held by a run or a promotion
//! promotion.json                the last promotion
//! incoming/HASH                 the copy of a directory that each run brings up to date
//! copies/NAME/files/PATH        a complete copy: snapshots of those
//! copies/NAME/manifest.json
//! copies/NAME/access.toml       users, keys and bucket settings
//! outgoing/CLUSTER/             on a primary: the snapshots that are being sent to this standby
//! staging                       a copy or a directory that has not got its name yet
//! ```

use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::{Attributes, Changes, ErrorKind, Gfs, Lock};
use gfs_proto::standby::{DIRECTORY, FRESHNESS_ATTRIBUTE, Freshness};
use serde::de::DeserializeOwned;

use super::records::{self, Manifest, Promotion};
use crate::cmd::transfer::resume::marker_name;
use crate::exit::{IfFound, failed_with, with_advice};
use crate::values::date::to_unix_ms;

/// Longer than the lock of a killed run lasts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(45);
pub(super) const CLOSED_MODE: u32 = 0o700;

pub(super) fn path_in_store(name: &str) -> String {
    format!("{DIRECTORY}/{name}")
}

pub(super) fn incoming_name(directory: &str) -> String {
    marker_name("", &[directory.as_bytes()])
}

/// Removes a tree, if it exists. It doesn't go to the trash.
pub(super) async fn remove_for_good(fs: &Gfs, path: &str) -> Result<()> {
    Ok(fs.remove(path).recursive().forever().await.if_found().map(drop)?)
}

pub(super) struct CompleteCopy {
    pub(super) name: String,
    pub(super) manifest: Manifest,
    /// When the copy was completed, by the standby's clocks.
    pub(super) completed_ms: u64,
}

impl CompleteCopy {
    pub(super) fn files_of(&self, directory: &str) -> String {
        path_in_store(&format!("copies/{}/files{directory}", self.name))
    }

    pub(super) fn access_file(&self) -> String {
        path_in_store(&format!("copies/{}/access.toml", self.name))
    }

    /// The moment that its oldest directory shows; `None` if one is missing.
    pub(super) fn taken_ms(&self) -> Option<u64> {
        self.manifest.taken_ms(self.completed_ms)
    }
}

pub(super) struct Store<'a>(pub(super) &'a Gfs);

impl Store<'_> {
    /// `None` if the cluster has never been a primary or a standby.
    pub(super) async fn find_directory(&self) -> Result<Option<Attributes>> {
        match self.0.attributes_with_extended(DIRECTORY, &[FRESHNESS_ATTRIBUTE]).await.if_found() {
            Err(error) if failed_with!(error, Denied) => {
                Err(with_advice(error, "`gfs standby` needs the token of an administrator"))
            }
            found => Ok(found?),
        }
    }

    pub(super) async fn create(&self) -> Result<()> {
        if self.find_directory().await?.is_none_or(|directory| directory.mode != CLOSED_MODE) {
            self.0.create_dir(DIRECTORY).parents().await?;
            self.0.change(DIRECTORY, Changes::new().mode(CLOSED_MODE).trash(Duration::ZERO)).await?;
        }
        Ok(())
    }

    pub(super) async fn lock(&self) -> Result<Lock> {
        match self.0.lock(path_in_store("lock")).wait(LOCK_TIMEOUT).await {
            Err(error) if error.kind() == ErrorKind::Locked => Err(with_advice(
                error,
                "another `gfs standby` is running on the standby: stop it, or try again when it has ended",
            )),
            taken => Ok(taken?),
        }
    }

    async fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let path = path_in_store(name);
        let bytes = self.0.read(&path).await.if_found()?;
        bytes.map(|bytes| records::decode(&bytes).with_context(|| format!("can't use {path}"))).transpose()
    }

    pub(super) async fn promotion(&self) -> Result<Option<Promotion>> {
        self.read("promotion.json").await
    }

    pub(super) async fn save_promotion(&self, promotion: &Promotion) -> Result<Attributes> {
        Ok(self.0.write(path_in_store("promotion.json"), records::encode(promotion)?).fresh().await?)
    }

    /// The names of the complete copies, the oldest first. Each begins with its number.
    pub(super) async fn copy_names(&self) -> Result<Vec<String>> {
        let listed = self.0.list(path_in_store("copies")).await.if_found()?.unwrap_or_default();
        Ok(listed.into_iter().map(|entry| entry.name).collect())
    }

    /// `None` if a run has just removed it.
    pub(super) async fn copy(&self, name: &str) -> Result<Option<CompleteCopy>> {
        let directory = self.0.attributes(path_in_store(&format!("copies/{name}"))).await.if_found()?;
        let found = directory.zip(self.read(&format!("copies/{name}/manifest.json")).await?);
        Ok(found.map(|(directory, manifest)| CompleteCopy {
            name: name.to_owned(),
            manifest,
            completed_ms: to_unix_ms(directory.created),
        }))
    }

    pub(super) async fn last_copy(&self) -> Result<Option<CompleteCopy>> {
        match self.copy_names().await?.last() {
            Some(name) => self.copy(name).await,
            None => Ok(None),
        }
    }

    pub(super) async fn freshness(&self) -> Result<Option<Freshness>> {
        Ok(self
            .find_directory()
            .await?
            .and_then(|directory| Freshness::parse(directory.extended.get(FRESHNESS_ATTRIBUTE)?)))
    }

    /// The leader shows this in its metrics.
    pub(super) async fn set_freshness(&self, freshness: Option<Freshness>) -> Result<()> {
        match freshness {
            Some(freshness) => {
                drop(self.0.set_extended(DIRECTORY, FRESHNESS_ATTRIBUTE, freshness.to_string()).await?)
            }
            None => drop(self.0.remove_extended(DIRECTORY, FRESHNESS_ATTRIBUTE).await.if_found()?),
        }
        Ok(())
    }
}

/// The number with which the name of a new copy begins.
pub(super) fn number_of_next_copy(names: &[String]) -> Result<u64> {
    let last = names.iter().filter_map(|name| name.split('-').next()?.parse::<u64>().ok()).max().unwrap_or(0);
    last.checked_add(1).with_context(|| {
        format!(
            "no copy can follow the one with the number {last}: remove it from {}",
            path_in_store("copies")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_copy_follows_the_highest_number() {
        let next = |name: &str| number_of_next_copy(&[name.to_owned()]).ok();
        assert_eq!(["00000007-x", "x", "18446744073709551615-x"].map(next), [Some(8), Some(1), None]);
    }
}
