//! The short `--json` results. A variant is printed as an object of its fields, without its name.
//!
//! Longer results stand beside their commands, and those that the Kubernetes controller reads are in [`gfs_output`].

use std::collections::BTreeMap;
use std::path::Path;

use gfs_client::fs::Usage;
use gfs_output::Retention;
use serde::Serialize;

/// Commands for files, their locks and their events.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum FileResult<'a> {
    Tags { path: &'a str, content_type: &'a str, tags: &'a BTreeMap<String, String> },
    Path { path: &'a str },
    EventSkipped { webhook: &'a str, bucket: &'a str, skip_requested: bool },
    WebhookRemoved { webhook: &'a str, removed: bool },
    SessionEnded { session: u64 },
    Created { path: &'a str, id: u64 },
    Moved { source: &'a str, target: &'a str },
    Removed { path: &'a str, removed: bool },
    Copied { source: &'a str, target: &'a str, id: u64 },
    Undeleted { path: &'a str, target: &'a str, id: Option<u64> },
    Synced { action: &'a str, path: &'a str },
    Appended { path: &'a str, offset: u64, bytes: usize },
    RecordAppended { path: &'a str, offset: u64, id: String, bytes: usize },
    Directory { path: &'a str, kind: &'static str },
    Retained { path: &'a str, version: String, retention: Option<Retention>, legal_hold: bool },
}

/// Commands for users, keys, share links and the security of the cluster.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum AccessResult<'a> {
    Exported { toml: &'a str },
    LoggedOut { file: String, removed: usize },
    KeyRenewed { key: &'a str, expires_ms: Option<u64>, ends_with_user: bool },
    KeyRemoved { key: &'a str, removed: bool },
    Rotation { renewing: bool },
    Secured { access: &'static str, open_metrics: bool },
    Unsecured { access: &'static str },
    PlainData { plain_data: bool },
    ShareLinks { share_links: bool },
    Renewed { renewed: &'static str },
    Ended { ended: &'static str },
    Prepared { access: &'static str, servers: &'a [u64], user: &'a str, file: &'a str },
    LinkRevoked { id: &'a str, revoked: bool },
    UserRenewed { user: &'a str, expires_ms: Option<u64> },
    UserDisabled { user: &'a str, disabled: bool },
    UserRemoved { user: &'a str, removed: bool },
}

/// Commands for servers, volumes and backups.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum ClusterResult<'a> {
    Restored { cluster: String, master: u64, date_ms: u64 },
    BackupKey { file: &'a Path, public_key: &'a str, created: bool },
    VolumeRestored { cluster: String, master: u64, date_ms: u64, volume: &'a str },
    Revoked { revoked: u64 },
    Maintenance { server: u64, maintenance_ms: Option<u64> },
    DrainCancelled { server: u64, draining: bool },
    Forgotten { forgotten: u64 },
    DiskUndrained { server: u64, directory: &'a str, draining: bool },
    ReplicaAccepted { handle: u64, server: u64, version: u64, lost: Option<&'a str> },
    VolumeUnchecked { volume: &'a str, error: &'a str },
    Orphan { handle: u64, servers: &'a [String] },
    OrphansReleased { released: bool },
    Created { cluster: String },
    Leader { leader: &'a str },
    MinReplicas { min_replicas: u32 },
    RepairRate { repair_bytes_per_second: u64 },
    Deletions { deletions: bool },
    BackupPeriod { backup_every_ms: Option<u64> },
    VersionHold { version: u32, version_held: bool },
    LostAfter { lost_after_ms: Option<u64> },
    Bundle { file: String, servers: u64, silent: &'a [String], error: Option<&'a str> },
    DiskDetached { directory: &'a str },
    VolumeRemoved { path: &'a str, number: u32, removed: bool, lost: bool },
    VolumeAttached { path: &'a str, number: Option<u32>, attached: bool },
    WebUi { page: String },
}

#[derive(Serialize)]
pub(crate) struct OldVersions {
    old_versions: u64,
    old_version_bytes: u64,
}

impl OldVersions {
    pub(crate) fn of(usage: &Usage) -> Option<Self> {
        (usage.versions > 0)
            .then_some(Self { old_versions: usage.versions, old_version_bytes: usage.version_bytes })
    }
}
