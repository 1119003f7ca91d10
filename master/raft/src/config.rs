//! The settings of a node.

use std::path::PathBuf;
use std::time::Duration;

use gfs_proto::access::InvitationSource;
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;

use crate::fault;
use crate::scale::ScaleThresholds;

/// A session expires when its client has been silent for this long. Only simulations and fail-point tests use
/// another value.
pub const SESSION_DEFAULT: Duration = Duration::from_secs(600);
pub const CONNECTIONS_MAX: usize = 16 * 1024;

/// How a node with an empty data directory starts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StartMode {
    /// Creates a new cluster with this node as its first member.
    Bootstrap(BootstrapConfig),
    /// Joins the cluster of these masters, which give the node an id. A node that has joined before uses these
    /// addresses to find the other masters when no leader contacts it.
    Join {
        /// Addresses of some masters.
        masters: Vec<String>,
        /// Whether the node joins as a shadow, which never votes.
        shadow: bool,
    },
    /// Creates a volume with this node as its first member.
    Volume(VolumeStart),
    /// Asks the root group for the masters of a volume, and joins them.
    JoinVolume { volume: VolumeStart, shadow: bool },
}

impl StartMode {
    /// The masters that give a new node its certificate; `None` if it creates the cluster.
    pub fn masters_to_enroll_at(&self) -> Option<&[String]> {
        match self {
            Self::Bootstrap(_) => None,
            Self::Join { masters, .. } => Some(masters),
            Self::Volume(volume) | Self::JoinVolume { volume, .. } => Some(&volume.root_masters),
        }
    }
}

/// Settings of a cluster that are fixed when it is created.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BootstrapConfig {
    /// Size of every chunk.
    pub chunk_bytes: ChunkBytes,
    /// Default number of replicas.
    pub replication: u32,
    /// How long deleted files can be restored.
    pub trash: Duration,
    /// A session expires when its client has been silent for this long.
    pub session: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfig {
    /// Data directory: identity, log and state.
    pub dir: PathBuf,
    /// `host:port` under which the other masters reach this one.
    pub address: String,
    pub timers: Timers,
    /// Size of the block cache of the state's database.
    pub block_cache_bytes: usize,
    /// Number of log entries between two checkpoints.
    pub checkpoint_every: u64,
    /// Number of entries that stay in the log although a checkpoint covers them. A follower that lags by
    /// fewer entries doesn't need the checkpoint.
    pub log_keep: u64,
    /// A new or returning master that lacks more entries gets a checkpoint in spite of `log_keep`, if that is
    /// cheaper (decision 0091).
    pub replay_entries_max: u64,
    /// Maximum size of the log. It takes precedence over `log_keep`.
    pub log_bytes_max: u64,
    /// Space to keep free on the disk of `dir`, but at most a tenth of the disk. If less is free, commands
    /// that make the state grow are refused (decision 0025). `None` turns the check off.
    pub headroom_bytes: Option<u64>,
    /// Maximum number of connections; further ones are closed at once.
    pub connections_max: usize,
    pub scale: ScaleThresholds,
    /// Software release and commit, shown in the cluster's status.
    pub release: String,
    pub access: AccessConfig,
    /// Settings of the audit log. `None` in simulations, because the audit log needs a thread and real files.
    pub audit: Option<AuditConfig>,
}

/// Intervals of heartbeats and elections. Unless most voters agree earlier that it is gone (`failover.rs`), a dead
/// leader is replaced after `election_max` plus a random time from `election_min` to `election_max`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timers {
    /// Time between two heartbeats of a leader.
    pub heartbeat: Duration,
    /// Shortest silence of a leader before an election.
    pub election_min: Duration,
    /// Longest silence of a leader before an election. A leader also stops accepting proposals if no quorum
    /// has answered for this long.
    pub election_max: Duration,
}

pub(crate) const HEARTBEAT_DEFAULT: Duration = Duration::from_millis(100);

impl Default for Timers {
    fn default() -> Self {
        Self {
            heartbeat: HEARTBEAT_DEFAULT,
            election_min: Duration::from_millis(400),
            election_max: Duration::from_millis(700),
        }
    }
}

impl NodeConfig {
    pub fn new(dir: impl Into<PathBuf>, address: impl Into<String>) -> Self {
        Self {
            dir: dir.into(),
            address: address.into(),
            timers: Timers::default(),
            block_cache_bytes: 128 << 20,
            // A follower that has installed a checkpoint needs all later entries from the leader's log, even
            // if the transfer took minutes. If these entries were purged meanwhile, the follower would need
            // another checkpoint, and might never catch up.
            checkpoint_every: fault::tunable_value("checkpoint_every", 500_000),
            log_keep: fault::tunable_value("log_keep", 2_000_000),
            // Applying these takes about ten seconds.
            replay_entries_max: fault::tunable_value("replay_entries_max", 50_000),
            // Slightly more than the size of `log_keep` entries, assuming that most file names in them are short.
            log_bytes_max: 1 << 30,
            // Enough for the log until its next purge, and for database files that are rewritten before the
            // old ones are removed.
            headroom_bytes: Some(512 << 20),
            connections_max: CONNECTIONS_MAX,
            scale: ScaleThresholds::default(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            access: AccessConfig::default(),
            audit: None,
        }
    }
}

/// The volume that a master with an empty data directory creates or joins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VolumeStart {
    pub path: FilePath,
    /// Addresses of some masters of the root group.
    pub root_masters: Vec<String>,
}

/// The access control options with which a master is started.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AccessConfig {
    /// Whether the cluster starts secured. Used only when this master creates a new cluster.
    pub closed: bool,
    /// Where to get the invitation for joining a cluster that has keys.
    pub invitation: InvitationSource,
    /// The file in which to keep a fresh invitation for chunkservers. The one for masters goes to `<file>.master`.
    pub invite_file: Option<PathBuf>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditConfig {
    pub directory: PathBuf,
    /// Whether lookups are logged, too.
    pub reads: bool,
    /// The space that the master keeps free on this disk for its own stores.
    pub headroom_bytes: u64,
}
