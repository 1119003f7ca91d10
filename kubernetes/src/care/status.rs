//! What the leader knows about the cluster: the fields of `gfs cluster status --json` that decisions need.

use serde::Deserialize;

use crate::error::Result;
use crate::gfs::Gfs;
use crate::release::{Release, Role};

/// A chunkserver that has been silent for this long is not just restarting, and the leader has counted what it lacks.
const LONG_SILENCE_MS: u64 = 30_000;
/// A follower of a busy leader is never exactly 0 entries behind. It applies this many within a second.
const LAG_MAX: u64 = 1000;

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Status {
    pub(super) masters: Vec<Master>,
    pub(super) chunkservers: Vec<Chunkserver>,
    /// `None` while the leader counts.
    pub(super) chunks_below_goal: Option<u64>,
    pub(super) min_replicas: u32,
    pub(super) version: u32,
    /// The newest cluster version that the leader's program knows.
    pub(super) version_known: u32,
    pub(super) version_held: bool,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Master {
    pub(super) id: u64,
    pub(super) address: String,
    /// `master` if it votes.
    pub(super) role: String,
    pub(super) leader: bool,
    /// `None` if it is silent.
    pub(super) lag: Option<u64>,
    /// The number of its pod; `None` for a server outside the release.
    #[serde(skip)]
    pub(super) ordinal: Option<u32>,
}

#[derive(Clone, Default, Debug, Deserialize)]
pub(super) struct Chunkserver {
    #[serde(rename = "server")]
    pub(super) id: u64,
    pub(super) address: String,
    #[serde(default)]
    pub(super) rack: String,
    pub(super) alive: bool,
    /// `None` if this leader has never heard from it.
    pub(super) last_heartbeat_ms: Option<u64>,
    pub(super) draining: bool,
    pub(super) chunks_left: Option<u64>,
    pub(super) drain_waits_for: Option<String>,
    pub(super) maintenance_ms: Option<u64>,
    #[serde(skip)]
    pub(super) ordinal: Option<u32>,
}

impl Status {
    pub(super) async fn read(gfs: &Gfs, release: &Release) -> Result<Self> {
        let mut status: Self = gfs.one(&["cluster", "status"]).await?;
        for master in &mut status.masters {
            master.ordinal = release.ordinal_of_address(Role::Master, &master.address);
        }
        for server in &mut status.chunkservers {
            server.ordinal = release.ordinal_of_address(Role::Chunkserver, &server.address);
        }
        Ok(status)
    }

    /// Whether each chunk has all the replicas that its file wants.
    pub(super) fn is_whole(&self) -> bool {
        self.chunks_below_goal == Some(0)
    }

    /// A pod that has lost its disk has two for a while.
    pub(super) fn masters_of(&self, ordinal: u32) -> impl Iterator<Item = &Master> {
        self.masters.iter().filter(move |master| master.ordinal == Some(ordinal))
    }

    /// The pod's present server, and those of disks that it has lost.
    pub(super) fn chunkservers_of(&self, ordinal: u32) -> impl Iterator<Item = &Chunkserver> {
        self.chunkservers.iter().filter(move |server| server.ordinal == Some(ordinal))
    }

    /// The pod's present server. Ids rise, so of silent ones it is the last.
    pub(super) fn chunkserver(&self, ordinal: u32) -> Option<&Chunkserver> {
        self.chunkservers_of(ordinal).max_by_key(|server| (server.alive, server.id))
    }

    pub(super) fn has_server(&self, role: Role, ordinal: u32) -> bool {
        match role {
            Role::Master => self.masters_of(ordinal).next().is_some(),
            Role::Chunkserver => self.chunkserver(ordinal).is_some(),
        }
    }

    /// Whether the leader hears from the pod's server.
    pub(super) fn hears(&self, role: Role, ordinal: u32) -> bool {
        match role {
            Role::Master => self.masters_of(ordinal).any(|master| master.lag.is_some()),
            Role::Chunkserver => self.chunkserver(ordinal).is_some_and(|server| server.alive),
        }
    }
}

impl Master {
    pub(super) fn votes(&self) -> bool {
        self.role == "master"
    }

    pub(super) fn is_caught_up(&self) -> bool {
        self.lag.is_some_and(|lag| lag <= LAG_MAX)
    }
}

impl Chunkserver {
    pub(super) fn is_long_silent(&self) -> bool {
        !self.alive && self.last_heartbeat_ms.is_none_or(|silent_ms| silent_ms >= LONG_SILENCE_MS)
    }

    pub(super) fn is_drained(&self) -> bool {
        self.draining && self.chunks_left == Some(0)
    }
}
