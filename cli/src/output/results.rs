//! The short `--json` results. A variant is printed as an object of its fields, without its name.
//!
//! Longer results stand beside their commands, and those that the Kubernetes controller reads are in [`gfs_output`].

use gfs_client::fs::Usage;
use serde::Serialize;

/// Commands for files, their locks and their events.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum FileResult<'a> {
    Path { path: &'a str },
}

/// Commands for users, keys, share links and the security of the cluster.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum AccessResult<'a> {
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
    UserRenewed { user: &'a str, expires_ms: Option<u64> },
    UserDisabled { user: &'a str, disabled: bool },
    UserRemoved { user: &'a str, removed: bool },
}

/// Commands for servers, volumes and backups.
#[derive(Serialize)]
#[serde(untagged)]
pub(crate) enum ClusterResult<'a> {
    Revoked { revoked: u64 },
    Maintenance { server: u64, maintenance_ms: Option<u64> },
    DrainCancelled { server: u64, draining: bool },
    Forgotten { forgotten: u64 },
    Created { cluster: String },
    Leader { leader: &'a str },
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
