//! Settings of a master, checked once at its start.

use std::path::PathBuf;
use std::time::Duration;

use gfs_proto::size::{ChunkBytes, REPLICATION_DEFAULT, REPLICATION_MAX};
use gfs_proto::{Error, Result};
use gfs_raft::{AccessConfig, VolumeStart};

/// How long a deleted file can be restored by default (GFS §4.4).
pub const TRASH_DEFAULT: Duration = Duration::from_secs(3 * 24 * 3600);
/// Longest time that a deleted file may be kept.
const TRASH_MAX: Duration = Duration::from_secs(3650 * 24 * 3600);

/// How a master with an empty data directory starts. Ignored if the master has started before.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Start {
    /// Creates a new cluster with this master as its first member.
    Bootstrap,
    /// Joins the cluster of these masters.
    Join(Vec<String>),
}

/// Settings of one master or shadow.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MasterConfig {
    /// Data directory: identity, log and state.
    pub data: PathBuf,
    /// The `host:port` at which clients and servers reach this master; `None` means the listener's own address.
    pub advertise: Option<String>,
    /// How to start with an empty data directory.
    pub start: Start,
    /// If set, `start` creates or joins this volume instead of a cluster.
    pub volume: Option<VolumeStart>,
    /// Masters that may belong to the same cluster. Before this master creates a cluster, it asks them whether its
    /// address already belongs to an existing one.
    pub known_masters: Vec<String>,
    /// Whether to join as a shadow, which never votes.
    pub shadow: bool,
    /// Chunk size of a new cluster (bootstrap only).
    pub chunk_bytes: ChunkBytes,
    /// Default number of replicas of each chunk in a new cluster (bootstrap only).
    pub replication: u32,
    /// How long deleted files of a new cluster can be restored (bootstrap only).
    pub trash: Duration,
    /// Software release and commit, shown in the cluster's status.
    pub release: String,
    pub access: AccessConfig,
    /// Whether the audit log also records lookups.
    pub audit_reads: bool,
    /// Size of the call log, which the program begins (`gfs_proto::call_log::start`); `None` for no log.
    pub call_log_bytes: Option<u64>,
}

impl MasterConfig {
    pub fn new(data: impl Into<PathBuf>, start: Start) -> Self {
        Self {
            data: data.into(),
            advertise: None,
            start,
            volume: None,
            known_masters: Vec::new(),
            shadow: false,
            chunk_bytes: ChunkBytes::DEFAULT,
            replication: REPLICATION_DEFAULT,
            trash: TRASH_DEFAULT,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            access: AccessConfig::default(),
            audit_reads: false,
            call_log_bytes: None,
        }
    }

    pub fn check(&self) -> Result<()> {
        if !(1..=REPLICATION_MAX).contains(&self.replication) {
            return Err(Error::bad_argument(format!("replication must be from 1 to {REPLICATION_MAX}")));
        }
        if self.trash > TRASH_MAX {
            return Err(Error::bad_argument("deleted files can stay in the trash for at most ten years"));
        }
        if self.volume.is_some() && self.access.invite_file.is_some() {
            return Err(Error::bad_argument(
                "--invite-file works only on the masters of the root group (the cluster's main masters), and this master serves a volume: leave out --invite-file",
            ));
        }
        match &self.start {
            Start::Bootstrap if self.shadow => Err(Error::bad_argument(
                "a shadow master (a read-only copy) can't create a cluster: use --join",
            )),
            Start::Join(masters) if masters.is_empty() => {
                Err(Error::bad_argument("--join needs the address of a master"))
            }
            Start::Bootstrap | Start::Join(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_refused() {
        assert_eq!(MasterConfig::new("/d", Start::Bootstrap).check(), Ok(()));
        let shadow = MasterConfig { shadow: true, ..MasterConfig::new("/d", Start::Bootstrap) };
        assert!(shadow.check().is_err());
        assert!(MasterConfig::new("/d", Start::Join(Vec::new())).check().is_err());
        let none = MasterConfig { replication: 0, ..MasterConfig::new("/d", Start::Bootstrap) };
        assert!(none.check().is_err());
    }
}
