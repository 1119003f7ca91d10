//! The JSON files that describe a complete copy and a promotion (docs/develop/formats.md). Times are milliseconds since 1970, by the
//! clocks of the cluster that they are about.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_client::fs::{Attributes, DefaultRetention, ObjectLock, RetentionMode, Versioning};
use gfs_proto::time::to_millis;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Rises if an older release would misunderstand a record. New fields alone don't need that.
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    format: u32,
    #[serde(flatten)]
    record: T,
}

pub(super) fn encode(record: &impl Serialize) -> Result<Vec<u8>> {
    Ok(serde_json::to_vec(&Versioned { format: FORMAT, record })?)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let Versioned { format, record } =
        serde_json::from_slice::<Versioned<serde_json::Value>>(bytes).context("it is damaged")?;
    ensure!(format == FORMAT, "it was written by a newer release: use that release");
    serde_json::from_value(record).context("it is damaged")
}

/// Describes one complete copy.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Manifest {
    /// The id of the cluster that was copied, and its [generation](Promotion::generation).
    pub(super) primary: String,
    pub(super) generation: u64,
    /// The directory of the buckets.
    pub(super) root: String,
    pub(super) directories: Vec<CopiedDirectory>,
    /// The chosen directories that no run could copy yet.
    pub(super) missing: Vec<String>,
    /// Those of the primary, and its former ones that the standby may still have.
    pub(super) principals: Principals,
}

impl Manifest {
    pub(super) fn directory(&self, path: &str) -> Option<&CopiedDirectory> {
        self.directories.iter().find(|directory| directory.path == path)
    }

    /// The generation of a cluster that promotes this copy.
    pub(super) fn next_generation(&self) -> Result<u64> {
        self.generation
            .checked_add(1)
            .context("the manifest of this copy is damaged: choose an older one with --copy")
    }

    /// The moment that the oldest directory shows; `None` if one is missing.
    pub(super) fn taken_ms(&self, or_if_empty: u64) -> Option<u64> {
        let oldest = self.directories.iter().map(|directory| directory.taken_ms).min();
        self.missing.is_empty().then_some(oldest.unwrap_or(or_if_empty))
    }
}

/// The names of users, and the ids of S3 keys.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Principals {
    pub(super) users: BTreeSet<String>,
    pub(super) keys: BTreeSet<String>,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct CopiedDirectory {
    pub(super) path: String,
    /// When its snapshot was made.
    pub(super) taken_ms: u64,
    /// If the standby was the primary before: the moment up to which it has sent this directory.
    pub(super) sent_until_ms: Option<u64>,
    /// The directories above it without the root, the outermost first.
    pub(super) parents: Vec<Ownership>,
    pub(super) versioned: Vec<VersionedDirectory>,
    /// What the copy lacks, by the names that `gfs sync` reports.
    pub(super) losses: BTreeMap<String, Loss>,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct Loss {
    pub(super) count: u64,
    pub(super) example: String,
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Ownership {
    pub(super) owner: Option<u32>,
    pub(super) group: Option<u32>,
    pub(super) mode: u32,
}

impl Ownership {
    pub(super) fn of(directory: &Attributes) -> Self {
        Self { owner: directory.owner, group: directory.group, mode: directory.mode }
    }
}

/// A directory with versions. A snapshot keeps neither that setting nor a lock.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub(super) struct VersionedDirectory {
    /// The path below the copied directory: empty, or beginning with a slash.
    pub(super) below: String,
    pub(super) is_suspended: bool,
    pub(super) lock: Option<Lock>,
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Lock {
    default_ms: Option<u64>,
    is_compliance: bool,
    is_in_years: bool,
    longest_ms: Option<u64>,
}

impl VersionedDirectory {
    pub(super) fn of(below: String, directory: &Attributes) -> Self {
        let lock = directory.object_lock.map(|ObjectLock { default, longest, .. }| Lock {
            default_ms: default.map(|default| to_millis(default.period)),
            is_compliance: default.is_some_and(|default| default.mode == RetentionMode::Compliance),
            is_in_years: default.is_some_and(|default| default.is_in_years),
            longest_ms: longest.map(to_millis),
        });
        Self { below, is_suspended: directory.versioning == Versioning::Suspended, lock }
    }
}

impl Lock {
    pub(super) fn to_object_lock(self) -> ObjectLock {
        let default = self.default_ms.map(|ms| {
            let mut default = DefaultRetention::new(
                RetentionMode::compliance_if(self.is_compliance),
                Duration::from_millis(ms),
            );
            default.is_in_years = self.is_in_years;
            default
        });
        self.longest_ms
            .map(Duration::from_millis)
            .into_iter()
            .fold(ObjectLock::new().with_default(default), ObjectLock::with_longest)
    }
}

/// Describes the last promotion of a cluster.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Promotion {
    /// One more than that of the former primary. A cluster that was never promoted has 0. No cluster is copied to one with a higher number.
    pub(super) generation: u64,
    /// The name of the promoted copy.
    pub(super) copy: String,
    pub(super) former_primary: String,
    /// For each directory: the moment of the former primary that it showed.
    pub(super) taken_ms: BTreeMap<String, u64>,
    pub(super) principals: Principals,
    pub(super) begun_ms: u64,
    /// The directories that this promotion has begun to change, and those that it must not change again.
    pub(super) begun: BTreeSet<String>,
    pub(super) placed: BTreeSet<String>,
    pub(super) finished_ms: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = r#"{"format":1,"primary":"c1","generation":2,"root":"/","directories":[{"path":"/a/b","taken_ms":5,"sent_until_ms":3,"parents":[{"owner":7,"group":null,"mode":448}],"versioned":[{"below":"/v","is_suspended":false,"lock":{"default_ms":9,"is_compliance":true,"is_in_years":false,"longest_ms":10}}],"losses":{"quota":{"count":1,"example":"/a/b"}}}],"missing":["/c"],"principals":{"users":["ann"],"keys":["app"]}}"#;
    const PROMOTION: &str = r#"{"format":1,"generation":3,"copy":"n","former_primary":"c1","taken_ms":{"/a":5},"principals":{"users":[],"keys":["app"]},"begun_ms":6,"begun":["/a"],"placed":["/a"],"finished_ms":7}"#;

    #[test]
    fn encoding_of_records_is_stable() {
        assert_eq!(encode(&decode::<Manifest>(MANIFEST.as_bytes()).unwrap()).unwrap(), MANIFEST.as_bytes());
        assert_eq!(
            encode(&decode::<Promotion>(PROMOTION.as_bytes()).unwrap()).unwrap(),
            PROMOTION.as_bytes()
        );
    }

    #[test]
    fn copy_of_the_highest_generation_is_not_promoted() {
        let next = |generation| Manifest { generation, ..Manifest::default() }.next_generation().ok();
        assert_eq!([2, u64::MAX].map(next), [Some(3), None]);
    }

    #[test]
    fn newer_or_cut_records_are_refused() {
        let newer = decode::<Manifest>(br#"{"format":2}"#).unwrap_err();
        assert!(newer.to_string().contains("newer release"), "{newer}");
        assert!((0..MANIFEST.len()).all(|end| decode::<Manifest>(&MANIFEST.as_bytes()[..end]).is_err()));
    }
}
