//! Finds out whether missing replicas will be made: whether enough chunkservers are alive and have room.

use std::collections::BTreeSet;

use gfs_client::{ClusterDetails, ServerStatus};
use gfs_proto::pb::server_details::Intake;
use gfs_proto::size::ROOM_CHUNKS;

/// The chunkservers to which the leader would give new data, and those that only lack the room.
#[derive(Default)]
pub(super) struct ServersByRoom {
    free: BTreeSet<u64>,
    full: BTreeSet<u64>,
}

/// The resource whose lack keeps a chunk from getting all its replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Shortage {
    Space,
    Servers,
}

impl Shortage {
    /// What follows the sentence that a chunk has too few replicas or shards.
    pub(super) fn as_clause(shortage: Option<Self>) -> &'static str {
        match shortage {
            None => "",
            Some(Self::Space) => "; the other chunkservers have no room",
            Some(Self::Servers) => "; too few chunkservers are alive",
        }
    }

    /// The name in JSON.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Space => "space",
            Self::Servers => "servers",
        }
    }
}

impl ServersByRoom {
    pub(super) fn from_cluster(details: &ClusterDetails) -> Self {
        let needed = details.status.chunk_bytes.saturating_mul(ROOM_CHUNKS);
        let of_older_leader = |server: &ServerStatus| match server.free_bytes >= needed {
            _ if !server.alive || server.total_bytes == 0 || details.drain_of(server.id).is_some() => {
                Intake::Closed
            }
            true => Intake::Open,
            false => Intake::Full,
        };
        let mut space = Self::default();
        for server in &details.status.servers {
            let judged = details.intakes.iter().find(|(id, _)| id.raw() == server.id);
            match judged.map_or_else(|| of_older_leader(server), |(_, intake)| *intake) {
                Intake::Open => space.free.insert(server.id),
                Intake::Full => space.full.insert(server.id),
                Intake::Closed | Intake::Unspecified => false,
            };
        }
        space
    }

    /// Why a chunk with good replicas on `holders` can't reach `goal`; `None` if it can.
    pub(super) fn shortage_for(&self, holders: &BTreeSet<u64>, goal: u32) -> Option<Shortage> {
        let missing = (goal as usize).saturating_sub(holders.len());
        let free = self.free.difference(holders).count();
        let full = self.full.difference(holders).count();
        if missing <= free {
            None
        } else if missing <= free + full {
            Some(Shortage::Space)
        } else {
            Some(Shortage::Servers)
        }
    }
}

#[cfg(test)]
mod tests {
    use gfs_client::{ClusterStatusReply, Drain};
    use gfs_proto::id::ServerId;

    use super::*;

    #[test]
    fn missing_replicas_need_live_servers_with_room() {
        let server = |id, alive, free_bytes| ServerStatus {
            id,
            alive,
            free_bytes,
            total_bytes: 1000,
            ..Default::default()
        };
        let servers = vec![
            server(1, true, 200),
            server(2, true, 199),
            server(3, true, 200),
            server(4, false, 900),
            server(5, true, 900),
        ];
        let status = ClusterStatusReply { chunk_bytes: 100, servers, ..Default::default() };
        let mut details = ClusterDetails::from(status);
        details.drains = vec![(ServerId::from_raw(5), Drain::default())];
        let space = ServersByRoom::from_cluster(&details);
        let lack = |holders: &[u64], goal| space.shortage_for(&holders.iter().copied().collect(), goal);
        assert_eq!((lack(&[1], 2), lack(&[1, 3], 2)), (None, None));
        assert_eq!(lack(&[1, 3], 3), Some(Shortage::Space));
        assert_eq!(lack(&[1], 3), Some(Shortage::Space), "one replica can be made, the other can't");
        assert_eq!((lack(&[1, 2, 3], 4), lack(&[2], 3)), (Some(Shortage::Servers), None));
    }
}
