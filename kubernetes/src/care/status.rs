//! What the leader knows about the cluster: the fields of `gfs cluster status --json` that decisions need.

use std::ops::{Deref, DerefMut};

use gfs_output::ClusterStatus;

use crate::error::Result;
use crate::gfs::{Gfs, GfsError};
use crate::release::{Release, Role};

/// A chunkserver that has been silent for this long is not just restarting, and the leader has counted what it lacks.
const LONG_SILENCE_MS: u64 = 30_000;
/// A follower of a busy leader is never exactly 0 entries behind. It applies this many within a second.
const LAG_MAX: u64 = 1000;

/// A [`ClusterStatus`] of a leader that is new enough to report its version.
#[derive(Clone, Debug)]
pub(super) struct Status {
    pub(super) masters: Vec<Master>,
    pub(super) chunkservers: Vec<Chunkserver>,
    pub(super) chunks_below_goal: Option<u64>,
    pub(super) min_replicas: u32,
    pub(super) version: u32,
    pub(super) version_known: u32,
    pub(super) version_held: bool,
}

#[derive(Clone, Debug)]
pub(super) struct InPod<T> {
    pub(super) server: T,
    /// The number of its pod; `None` for a server outside the release.
    pub(super) ordinal: Option<u32>,
}

pub(super) type Master = InPod<gfs_output::Master>;
pub(super) type Chunkserver = InPod<gfs_output::Chunkserver>;

impl<T> Deref for InPod<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.server
    }
}

impl<T> DerefMut for InPod<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.server
    }
}

impl Status {
    pub(super) async fn read(gfs: &Gfs, release: &Release) -> Result<Self> {
        let status = Self::new(gfs.one(&["cluster", "status"]).await?, release);
        Ok(status.ok_or_else(|| GfsError::NotUnderstood { command: "gfs cluster status".to_owned() })?)
    }

    fn new(status: ClusterStatus, release: &Release) -> Option<Self> {
        let masters = status.masters.into_iter().map(|server| InPod {
            ordinal: release.ordinal_of_address(Role::Master, &server.address),
            server,
        });
        let chunkservers = status.chunkservers.into_iter().map(|server| InPod {
            ordinal: release.ordinal_of_address(Role::Chunkserver, &server.address),
            server,
        });
        Some(Self {
            masters: masters.collect(),
            chunkservers: chunkservers.collect(),
            chunks_below_goal: status.chunks_below_goal,
            min_replicas: status.min_replicas?,
            version: status.version?,
            version_known: status.version_known?,
            version_held: status.version_held?,
        })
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
