//! In a large cluster a chunk gets its servers from a few neighbours on one of some rings (docs/develop/decisions/0082). So
//! placing a replica costs the same at any size, and three servers that fail together rarely share a chunk.

use std::collections::BTreeSet;

use gfs_plan::placement::Candidate;
use gfs_plan::tie_break_hash;
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;
use gfs_state::Chunk;

use super::Cluster;

/// More rings give a lost server more sources for its repair, and make more sets of servers share chunks.
const RINGS: u64 = 8;

/// Each ring has all servers, sorted by another hash of their ids.
#[derive(Debug, Default)]
pub(super) struct Rings(Vec<Vec<(u64, ServerId)>>);

fn point(ring: usize, server: ServerId) -> (u64, ServerId) {
    (tie_break_hash(ring as u64 + 1, server.raw()), server)
}

impl Rings {
    pub(super) fn insert(&mut self, server: ServerId) {
        self.0.resize(usize::try_from(RINGS).unwrap_or_default(), Vec::new());
        for (number, ring) in self.0.iter_mut().enumerate() {
            let point = point(number, server);
            ring.insert(ring.partition_point(|other| *other < point), point);
        }
    }

    /// All servers, the nearest first: around the members on the ring where these are closest, or else around any point.
    fn around(&self, members: &[ServerId], salt: u64) -> impl Iterator<Item = ServerId> {
        let size = self.0.first().map_or(0, Vec::len);
        let index = |ring: usize, server: &ServerId| {
            self.0[ring].partition_point(|other| *other < point(ring, *server))
        };
        let random = |purpose, end: usize| {
            usize::try_from(tie_break_hash(salt, purpose) % end.max(1) as u64).unwrap_or_default()
        };
        let spread = |ring: &usize| {
            let distance = |other| index(*ring, other).abs_diff(index(*ring, &members[0]));
            members.iter().map(distance).map(|distance| distance.min(size - distance)).sum::<usize>()
        };
        let any = random(0, self.0.len());
        let ring = (0..self.0.len()).min_by_key(|ring| (spread(ring), *ring != any)).unwrap_or_default();
        let centre = members.first().map_or_else(|| random(1, size), |first| index(ring, first));
        (0..size).map(move |step| {
            let offset = if step % 2 == 1 { step.div_ceil(2) } else { size - step / 2 };
            self.0[ring][(centre + offset) % size].1
        })
    }
}

/// The chunk for which servers are wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewReplicas<'a> {
    pub(crate) members: &'a [ServerId],
    pub(crate) goal: u32,
    pub(crate) chunk_bytes: u32,
    pub(crate) salt: u64,
}

impl<'a> NewReplicas<'a> {
    pub(crate) fn of(chunk: &'a Chunk, chunk_bytes: u32) -> Self {
        Self { members: &chunk.members, goal: chunk.goal, chunk_bytes, salt: chunk.handle.raw() }
    }
}

impl Cluster {
    /// Some of the [`Self::placement_candidates`]: enough to choose from, and in enough racks.
    pub(crate) fn nearby_candidates(
        &self,
        wanted: NewReplicas<'_>,
        avoid: &BTreeSet<ServerId>,
        now: Moment,
    ) -> Vec<Candidate> {
        if self.servers.len() <= self.scale.neighbours_above {
            return self.placement_candidates(wanted.chunk_bytes, avoid, now);
        }
        let (goal, mut candidates, mut racks, mut good) =
            (wanted.goal as usize, Vec::new(), BTreeSet::new(), 0);
        for id in self.rings.around(wanted.members, wanted.salt).filter(|id| !avoid.contains(id)) {
            let Some(candidate) = self.candidate(id, wanted.chunk_bytes, now) else { continue };
            if !candidate.slow && !candidate.failing {
                good += 1;
                racks.extend(self.servers.get(&id).map(|server| server.rack.as_str()));
            }
            candidates.push(candidate);
            if good >= goal + self.scale.spare_neighbours && racks.len() >= goal.min(self.racks.usable) {
                break;
            }
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::Epoch;

    use super::*;
    use crate::cluster::{DiskSpace, Registration};
    use gfs_plan::placement::{Urgency, pick_servers};

    #[test]
    fn chunks_of_a_large_cluster_are_even_across_racks_and_in_few_sets() {
        let (mut cluster, now, epoch) = (
            Cluster {
                racks: super::super::silent_servers::Racks { usable: 16, ..Default::default() },
                ..Cluster::default()
            },
            Moment::default(),
            Epoch::from_raw(1),
        );
        for id in (1..=1000).map(ServerId::from_raw) {
            cluster.register(
                id,
                Registration { address: id.to_string(), rack: (id.raw() / 40).to_string(), epoch },
                now,
            );
            cluster.servers.record_heartbeat(
                id,
                epoch,
                DiskSpace { total_bytes: 1 << 40, free_bytes: 1 << 40, ..DiskSpace::default() },
                now,
            );
        }
        let near = |cluster: &Cluster, members: &[ServerId], salt| {
            cluster.nearby_candidates(
                NewReplicas { members, goal: 3, chunk_bytes: 1, salt },
                &BTreeSet::new(),
                now,
            )
        };
        let mut partners = BTreeSet::new();
        for salt in 0..20_000 {
            let candidates = near(&cluster, &[], salt);
            let members = pick_servers(&candidates, &[], 3, Urgency::Now, salt);
            assert!(
                candidates.len() < 16
                    && members.iter().map(|id| id.raw() / 40).collect::<BTreeSet<_>>().len() == 3
            );
            cluster.servers.count_placements(&members);
            if members.contains(&ServerId::from_raw(1)) {
                partners.extend(members.clone());
                let for_repair = near(&cluster, &members[..2], salt);
                assert!(for_repair.iter().any(|it| it.server == members[0]));
            }
        }
        assert!(cluster.servers.values().all(|server| (40..80).contains(&server.recent)));
        assert!((40..200).contains(&partners.len()), "{}", partners.len());
    }
}
