//! Adds the soft state to what the files ask for: can a chunk be converted now, and on which servers?

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::coding::{ReplicatedChunk, Step, Wait};
use gfs_plan::coding_pace::{CodingPace, Load};
use gfs_plan::shard_placement::Unplaceable;
use gfs_proto::coding::{Code, Layout};
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;
use gfs_state::Chunk;

use super::wanted::{Mismatch, Wanted};
use crate::cluster::Cluster;

/// Turning back stops while servers still have this many times the room that a write needs, so that clients can go on.
const SPARE_FACTOR: u32 = 4;

/// Judges chunks at one moment. It remembers the answers that take a look at every server.
pub(super) struct Judge<'a> {
    cluster: &'a Cluster,
    now: Moment,
    chunk_bytes: u32,
    /// Why no chunk is converted at present.
    pause: Option<Wait>,
    placements: BTreeMap<PlacementKind, Result<(), Wait>>,
    servers_with_room: Option<usize>,
}

/// Chunks that are equal in this can all be placed, or none.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PlacementKind {
    code: Code,
    accepted_racks: Option<u32>,
    racks_of_replicas: usize,
    goal: u32,
}

impl<'a> Judge<'a> {
    pub(super) fn new(cluster: &'a Cluster, now: Moment, chunk_bytes: u32, pause: Option<Wait>) -> Self {
        Self { cluster, now, chunk_bytes, pause, placements: BTreeMap::new(), servers_with_room: None }
    }

    pub(super) fn next_step(&mut self, mismatch: &Mismatch, pace: &CodingPace) -> Result<Step, Wait> {
        let chunk = &mismatch.chunk;
        if pace.is_running(chunk.handle) {
            return Err(Wait::Running);
        }
        if let Some(pause) = &self.pause {
            return Err(pause.clone());
        }
        let step = match &mismatch.wanted {
            Wanted::Unchanged(wait) => return Err(wait.clone()),
            Wanted::Replicas => self.check_room(chunk.goal).map(|()| Step::TurnBack)?,
            Wanted::Shards { code, rule, known } => {
                let known = ReplicatedChunk {
                    // The length of the file counts holes, but reports lag behind a writer.
                    length: if known.is_leased { known.length } else { self.cluster.chunk_length(chunk) },
                    lacks_replica: !self.cluster.is_healthy(chunk, self.now),
                    ..*known
                };
                let step = known.next_step(*code, Duration::from_millis(rule.after_ms), self.chunk_bytes);
                // An operator should not have to wait for `after` to learn that the code doesn't fit.
                if matches!(step, Ok(_) | Err(Wait::Recent { .. })) {
                    self.check_placement(chunk, *code, rule.racks)?;
                }
                step?
            }
        };
        if let Some(error) = pace.recent_failure(chunk.handle, self.now) {
            return Err(Wait::Failed(error.to_owned()));
        }
        if chunk.pending.is_some() { Err(Wait::Changing) } else { Ok(step) }
    }

    /// The servers of a step; `None` while they are busy. For [`Step::Code`], target i gets shard i.
    pub(super) fn choose_servers(&self, mismatch: &Mismatch, step: Step, pace: &CodingPace) -> Option<Load> {
        let chunk = &mismatch.chunk;
        let is_busy = |server: ServerId| pace.is_busy(server, self.now);
        if chunk.members.iter().copied().any(is_busy) {
            return None;
        }
        let (sources, length) = (chunk.members.clone(), self.cluster.chunk_length(chunk));
        Some(match (step, &mismatch.wanted) {
            (Step::Code(code), Wanted::Shards { rule, .. }) => Load {
                sources,
                targets: self
                    .cluster
                    .place_shards(chunk, code, rule.racks, self.chunk_bytes, &is_busy, self.now)
                    .ok()?,
                bytes_per_target: Layout::new(code, length).shard_bytes().into(),
            },
            // The grant chooses the servers of the replicas, so the holders of the shards share the cost.
            (Step::TurnBack, _) => Load {
                bytes_per_target: u64::from(length) * u64::from(chunk.goal) / sources.len().max(1) as u64,
                targets: sources,
                sources: Vec::new(),
            },
            // A revocation copies nothing, but leaves out a member that fails to answer. Without a limit, one broken
            // connection would cost a replica of many chunks at once.
            (Step::Revoke | Step::Code(_), _) => Load { sources, ..Load::default() },
        })
    }

    fn check_room(&mut self, goal: u32) -> Result<(), Wait> {
        let Self { cluster, now, chunk_bytes, .. } = *self;
        let count = || {
            cluster
                .placement_candidates(chunk_bytes.saturating_mul(SPARE_FACTOR), &BTreeSet::new(), now)
                .len()
        };
        if *self.servers_with_room.get_or_insert_with(count) >= goal as usize {
            Ok(())
        } else {
            Err(Wait::NoRoom { goal })
        }
    }

    fn check_placement(
        &mut self,
        chunk: &Chunk,
        code: Code,
        accepted_racks: Option<u32>,
    ) -> Result<(), Wait> {
        let Self { cluster, now, chunk_bytes, .. } = *self;
        let racks: BTreeSet<_> =
            chunk.members.iter().filter_map(|id| cluster.server(*id)).map(|server| &server.rack).collect();
        let place = || match cluster.place_shards(chunk, code, accepted_racks, chunk_bytes, &|_| false, now) {
            Ok(_) | Err(Unplaceable::Busy) => Ok(()),
            Err(Unplaceable::TooFewServers { have }) => Err(Wait::TooFewServers { code, have }),
            Err(Unplaceable::FewerRacks { survived, wanted }) => {
                Err(Wait::FewerRacks { code, survived, wanted })
            }
        };
        let kind = PlacementKind { code, accepted_racks, racks_of_replicas: racks.len(), goal: chunk.goal };
        self.placements.entry(kind).or_insert_with(place).clone()
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, EntryId};

    use super::*;

    #[test]
    fn server_takes_part_in_two_revocations_at_a_time() {
        let (cluster, now, mut pace) = (Cluster::default(), Moment::default(), CodingPace::default());
        let judge = Judge::new(&cluster, now, 1 << 20, None);
        let (file, version) = (EntryId::from_raw(1), ChunkVersion::from_raw(1));
        let started = [(1, [1, 2]), (2, [1, 3]), (3, [1, 4]), (4, [2, 4])].map(|(handle, members)| {
            let chunk = Chunk {
                handle: ChunkHandle::from_raw(handle),
                file,
                goal: 2,
                references: 1,
                version,
                confirmed: version,
                members: members.map(ServerId::from_raw).to_vec(),
                pending: None,
                lease: None,
                history: Default::default(),
            };
            let mismatch = Mismatch { place: (file, ChunkIndex::default()), chunk, wanted: Wanted::Replicas };
            let Some(load) = judge.choose_servers(&mismatch, Step::Revoke, &pace) else { return false };
            pace.start(mismatch.chunk.handle, &load, 1, now);
            true
        });
        assert_eq!(started, [true, true, false, true]);
    }
}
