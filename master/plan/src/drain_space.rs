//! Checks whether the replicas of drained chunkservers fit on the other servers.

use std::collections::BTreeMap;

use gfs_proto::id::ServerId;

use super::placement::Candidate;

/// The free space of the servers that aren't being drained.
#[derive(Clone, Debug, Default)]
pub struct FreeSpace {
    free: BTreeMap<ServerId, u64>,
    /// Total length of the replicas that fit on no server.
    unplaced_bytes: u64,
}

impl FreeSpace {
    /// Computes how many bytes each server can take before it is too full to get new replicas.
    pub fn new(candidates: &[Candidate], chunk_bytes: u32) -> Self {
        let free = |candidate: &Candidate| {
            candidate.free_bytes.saturating_sub(Candidate::required_free_bytes(chunk_bytes))
        };
        let free = candidates.iter().map(|candidate| (candidate.server, free(candidate))).collect();
        Self { free, unplaced_bytes: 0 }
    }

    /// Puts a replica on the emptiest server that has no replica of the same chunk.
    pub fn place_replica(&mut self, members: &[ServerId], bytes: u64) {
        let others = self.free.iter_mut().filter(|(server, _)| !members.contains(server));
        match others.max_by_key(|(_, free)| **free) {
            Some((_, free)) if *free >= bytes => *free -= bytes,
            Some(_) | None => self.unplaced_bytes = self.unplaced_bytes.saturating_add(bytes),
        }
    }

    pub fn unplaced_bytes(&self) -> u64 {
        self.unplaced_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(raw: u64) -> ServerId {
        ServerId::from_raw(raw)
    }

    #[test]
    fn server_takes_only_one_replica_of_a_chunk() {
        let candidate = |raw, free_bytes| Candidate {
            server: server(raw),
            rack: String::new(),
            free_bytes,
            total_bytes: 1000,
            recent: 0,
            busy: false,
            slow: false,
            failing: false,
        };
        let room = Candidate::required_free_bytes(1);
        let free_space =
            FreeSpace::new(&[candidate(1, 100 + room), candidate(2, 30 + room), candidate(3, 1)], 1);
        let unplaced = |members: &[u64], count| {
            let (mut free_space, members) =
                (free_space.clone(), members.iter().copied().map(server).collect::<Vec<_>>());
            (0..count).for_each(|_| free_space.place_replica(&members, 10));
            free_space.unplaced_bytes()
        };
        assert_eq!([13, 14, 20].map(|count| unplaced(&[9], count)), [0, 10, 70]);
        assert_eq!([3, 4].map(|count| unplaced(&[9, 1], count)), [0, 10]);
        assert_eq!(unplaced(&[1, 2, 3], 1), 10);
    }
}
