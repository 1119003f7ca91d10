//! Carries the retentions and legal holds of locked files. A snapshot has none, so a copy keeps them in an extended attribute until
//! it is promoted.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use futures::stream::{FuturesUnordered, TryStreamExt};
use gfs_client::fs::{Attributes, ErrorKind, Gfs, Retention, RetentionMode, VersionRule};

use crate::copy::tree::{Directory, Listing};
use crate::exit::IfFound;
use crate::files::for_each_path::REQUESTS_AT_A_TIME;
use crate::values::date::to_unix_ms;

/// Its value is `compliance`, `governance` or `none`, the end in milliseconds, and `on` or `off` for the legal hold.
const PROTECTION: &str = "trusted.gfs.standby.protection";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Protection {
    retention: Option<Retention>,
    has_legal_hold: bool,
}

impl Protection {
    fn of(file: &Attributes) -> Self {
        Self { retention: file.retention, has_legal_hold: file.legal_hold == Some(true) }
    }

    pub(super) fn encode(self) -> String {
        let mode = match self.retention.map(|retention| retention.mode) {
            Some(RetentionMode::Compliance) => "compliance",
            Some(RetentionMode::Governance) => "governance",
            None => "none",
        };
        let until = self.retention.map_or(0, |retention| to_unix_ms(retention.until));
        format!("{mode} {until} {}", if self.has_legal_hold { "on" } else { "off" })
    }

    pub(super) fn decode(stored: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(stored).ok()?.split(' ');
        let (mode, until) =
            (words.next()?, UNIX_EPOCH.checked_add(Duration::from_millis(words.next()?.parse().ok()?))?);
        let retention = (mode != "none")
            .then(|| Retention::new(RetentionMode::compliance_if(mode == "compliance"), until));
        Some(Self { retention, has_legal_hold: words.next()? == "on" })
    }
}

async fn stored_in(fs: &Gfs, file: &Attributes) -> Result<Protection> {
    let stored = if file.has_all_extended {
        file.extended.get(PROTECTION).cloned()
    } else {
        fs.extended_value(file, PROTECTION).await?
    };
    stored
        .map_or(Some(Protection::default()), |stored| Protection::decode(&stored))
        .context("the retention that was saved with the copy of this file is damaged")
}

/// A file of a copy, and the file that has its path in the locked directory.
struct FilePair {
    path: String,
    copy: Attributes,
    locked: Option<Attributes>,
}

/// Visits each file below the directory `copy` of the standby. `locked` is the path of the locked directory.
async fn for_each_file<F: Future<Output = Result<()>>>(
    (standby, copy): (&Gfs, &str),
    (fs, locked): (&Gfs, &str),
    visit: impl Fn(FilePair) -> F,
) -> Result<()> {
    // The lock may be newer than the snapshot.
    let Some(top) = standby.attributes(copy).await.if_found()?.filter(Attributes::is_directory) else {
        return Ok(());
    };
    let mut waiting =
        vec![(locked.to_owned(), top.id, fs.attributes(locked).await.if_found()?.map(|found| found.id))];
    while let Some((directory, copy, locked)) = waiting.pop() {
        let mut copies = Listing::of(&Directory::in_cluster(standby, copy));
        let mut originals =
            locked.map_or_else(Listing::empty, |id| Listing::of(&Directory::in_cluster(fs, id)));
        let mut running = FuturesUnordered::new();
        loop {
            let [copy, locked] =
                copies.next_with(&mut originals).await?.map(|listed| listed.map(|it| it.entry).transpose());
            let (copy, locked) = match (copy?, locked?) {
                (Some(copy), locked) => (*copy.attributes, locked.map(|it| *it.attributes)),
                (None, Some(_)) => continue,
                (None, None) => break,
            };
            let path = format!("{directory}/{}", copy.name);
            if copy.is_directory() {
                waiting.push((path, copy.id, locked.filter(Attributes::is_directory).map(|it| it.id)));
            } else if copy.is_file() {
                if running.len() >= REQUESTS_AT_A_TIME {
                    running.try_next().await?;
                }
                let visited =
                    visit(FilePair { path: path.clone(), copy, locked: locked.filter(Attributes::is_file) });
                running.push(async move { visited.await.context(path) });
            }
        }
        while running.try_next().await?.is_some() {}
    }
    Ok(())
}

/// Notes in each file of an incoming copy how its original is protected now. That may have become an old version since the snapshot.
pub(super) async fn record((standby, incoming): (&Gfs, &str), (primary, locked): (&Gfs, &str)) -> Result<()> {
    let note = async |FilePair { path, copy, locked }| {
        let is_original = |file: &Attributes| (file.length, file.modified) == (copy.length, copy.modified);
        let original = match locked.filter(is_original) {
            Some(current) => Some(current),
            None => {
                let versions = primary.versions(&path).await.if_found()?.unwrap_or_default();
                versions.into_iter().filter_map(|version| version.file).find(is_original)
            }
        };
        let protection = original.as_ref().map(Protection::of).unwrap_or_default();
        if stored_in(standby, &copy).await? != protection {
            standby.set_extended(&copy, PROTECTION, protection.encode()).await?;
        }
        Ok(())
    };
    for_each_file((standby, incoming), (primary, locked), note).await
}

/// Gives each file of a locked directory the protection that its copy has noted. A compliance retention that is longer stays.
pub(super) async fn apply(fs: &Gfs, copy: &str, locked: &str) -> Result<()> {
    let protect = async |FilePair { path, copy, locked }| {
        let (wanted, present) =
            (stored_in(fs, &copy).await?, Protection::of(&locked.context("the file to lock is missing")?));
        if wanted.has_legal_hold != present.has_legal_hold {
            fs.retain(&path).legal_hold(wanted.has_legal_hold).await?;
        }
        if wanted.retention != present.retention {
            match fs.retain(&path).retention(wanted.retention).bypass_governance().await {
                Err(error)
                    if error.kind() == ErrorKind::Protected
                        || error.version_rule() == Some(VersionRule::InThePast) => {}
                retained => drop(retained?),
            }
        }
        Ok(())
    };
    for_each_file((fs, copy), (fs, locked), protect).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_of_protections_is_stable() {
        for text in ["compliance 17 on", "governance 300 off", "none 0 on"] {
            assert_eq!(Protection::decode(text.as_bytes()).unwrap().encode(), text);
        }
        assert_eq!(Protection::decode(b"compliance 17"), None);
    }
}
