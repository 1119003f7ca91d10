//! Which chunkservers can get a new replica, and why the others can't.

use std::collections::BTreeSet;
use std::time::Duration;

use gfs_plan::disks;
use gfs_plan::placement::Candidate;
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;

use super::Cluster;

/// Why a chunkserver gets no new replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    /// It has not registered since this master started.
    Unknown,
    /// It has registered, but sent no heartbeat yet.
    Starting,
    Stopped,
    Silent(Duration),
    /// It has failed an order since its last heartbeat.
    Suspect,
    Draining,
    DisksDraining,
    Unreachable,
    /// Its disks have failed or hang.
    NoDisk,
    Full {
        free_bytes: u64,
        needed_bytes: u64,
    },
}

impl Cluster {
    /// Live servers that may get a replica and have room for it, other than those in `avoid`.
    pub(crate) fn placement_candidates(
        &self,
        chunk_bytes: u32,
        avoid: &BTreeSet<ServerId>,
        now: Moment,
    ) -> Vec<Candidate> {
        let servers = self.servers.iter().filter(|(id, _)| !avoid.contains(id));
        servers.filter_map(|(id, _)| self.candidate(*id, chunk_bytes, now)).collect()
    }

    /// `None` if the server is not among the [`Self::placement_candidates`].
    pub(crate) fn candidate(&self, id: ServerId, chunk_bytes: u32, now: Moment) -> Option<Candidate> {
        self.try_candidate(id, chunk_bytes, now).ok()
    }

    /// Like [`Self::candidate`], with the reason why the server is none.
    pub(crate) fn try_candidate(
        &self,
        id: ServerId,
        chunk_bytes: u32,
        now: Moment,
    ) -> Result<Candidate, Obstacle> {
        let server = self.servers.get(&id).ok_or(Obstacle::Unknown)?;
        if !server.is_alive(now) {
            return Err(if server.has_left {
                Obstacle::Stopped
            } else {
                Obstacle::Silent(now.since(server.last_heard))
            });
        }
        if self.plans.is_draining(id) {
            return Err(Obstacle::Draining);
        }
        if server.has_only_drained_disks() {
            return Err(Obstacle::DisksDraining);
        }
        if server.reach.unreachable_reason().is_some() {
            return Err(Obstacle::Unreachable);
        }
        if disks::none_takes_data(&server.space.disks) {
            return Err(Obstacle::NoDisk);
        }
        if !server.is_usable(now) {
            return Err(Obstacle::Suspect);
        }
        let candidate = Candidate {
            server: id,
            rack: server.rack.clone(),
            free_bytes: server.space.free_bytes,
            total_bytes: server.space.total_bytes,
            recent: server.recent,
            busy: false,
            slow: self.paces.is_avoided(id),
            failing: server.has_only_bad_disks(),
        };
        if !candidate.has_room(chunk_bytes) {
            if !server.has_reported_space() {
                return Err(Obstacle::Starting);
            }
            let needed_bytes = Candidate::required_free_bytes(chunk_bytes);
            return Err(Obstacle::Full { free_bytes: candidate.free_bytes, needed_bytes });
        }
        Ok(candidate)
    }
}
