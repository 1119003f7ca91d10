//! Adds the soft state to what the files ask for: can a chunk be converted now, and on which servers?

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_plan::coding::{ReplicaSpace, ReplicatedChunk, Step, Wait, are_replicas_safer, check_worth_coding};
use gfs_plan::coding_pace::{CodingPace, Load};
use gfs_plan::shard_placement::Unplaceable;
use gfs_proto::coding::{Code, Layout};
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;
use gfs_state::Chunk;

use gfs_plan::placement::Candidate;

use super::wanted::{Mismatch, Wanted};
use crate::cluster::Cluster;

/// Turning back stops while servers still have this many times the room that a write needs, so that clients can go on.
const SPARE_FACTOR: u32 = 4;

/// The key of the backoff that all changes of code share; no chunk has this handle. A failed change can leave a chunk as
/// replicas, so going on with further chunks could fill the cluster.
pub(super) const ALL_CODE_CHANGES: ChunkHandle = ChunkHandle::from_raw(0);

/// Judges chunks at one moment. It remembers the answers that take a look at every server.
pub(super) struct Judge<'a> {
    cluster: &'a Cluster,
    now: Moment,
    chunk_bytes: u32,
    /// Why no chunk is converted at present.
    pause: Option<Wait>,
    placements: BTreeMap<PlacementKind, Result<(), Wait>>,
    /// By the room that is asked for.
    servers_with_room: BTreeMap<u32, usize>,
}

/// Chunks that are equal in this can all be placed, or none.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PlacementKind {
    code: Code,
    accepted_racks: Option<u32>,
    racks_of_replicas: usize,
    goal: u32,
    /// Rounded up to a power of two.
    length: u32,
}

impl<'a> Judge<'a> {
    pub(super) fn new(cluster: &'a Cluster, now: Moment, chunk_bytes: u32, pause: Option<Wait>) -> Self {
        Self {
            cluster,
            now,
            chunk_bytes,
            pause,
            placements: BTreeMap::new(),
            servers_with_room: BTreeMap::new(),
        }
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
            Wanted::Replicas => self.step_to_replicas(chunk)?,
            Wanted::OtherShards { code, rule } => self.step_to_other_code(chunk, *code, rule.racks, pace)?,
            Wanted::Shards { code, rule, known } => {
                let known = ReplicatedChunk {
                    // The length of the file counts holes, but reports lag behind a writer.
                    length: if known.is_leased {
                        known.length
                    } else {
                        self.cluster.servers.chunk_length(chunk)
                    },
                    space: self.cluster.servers.replica_space(chunk),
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

    fn step_to_replicas(&mut self, chunk: &Chunk) -> Result<Step, Wait> {
        self.check_room(chunk.goal, self.chunk_bytes.saturating_mul(SPARE_FACTOR)).map(|()| Step::TurnBack)
    }

    /// Only the chunks that are being converted need room for their replicas.
    fn step_to_other_code(
        &mut self,
        chunk: &Chunk,
        code: Code,
        racks: Option<u32>,
        pace: &CodingPace,
    ) -> Result<Step, Wait> {
        let length = self.cluster.servers.chunk_length(chunk);
        let space = self.cluster.servers.data_bytes_of_shards(chunk).map(ReplicaSpace::unshared);
        let is_unsafe = chunk.coded().is_some_and(|coded| are_replicas_safer(coded.code, chunk.goal));
        let can_be_coded = check_worth_coding(Layout::new(code, length), space, chunk.goal, self.chunk_bytes)
            .and_then(|()| self.check_placement(chunk, code, racks));
        match can_be_coded {
            Err(_) if is_unsafe => return self.step_to_replicas(chunk),
            checked => checked?,
        }
        if let Some(error) = pace.recent_failure(ALL_CODE_CHANGES, self.now) {
            return Err(Wait::Failed(error.to_owned()));
        }
        self.check_room(
            chunk.goal,
            Candidate::chunk_bytes_for(length.next_power_of_two()).min(self.chunk_bytes),
        )?;
        if self.cluster.is_healthy(chunk, self.now) { Ok(Step::Recode(code)) } else { Err(Wait::NeedsRepair) }
    }

    /// The servers of a step; `None` while they are busy. For a step with a code, target i gets shard i.
    pub(super) fn choose_servers(
        &self,
        mismatch: &Mismatch,
        step: Step,
        is_busy: &dyn Fn(ServerId) -> bool,
        repair_rate: u64,
    ) -> Option<Load> {
        let chunk = &mismatch.chunk;
        let bytes_per_second = self.cluster.servers.coding_rate(chunk, repair_rate, self.chunk_bytes);
        if chunk.members.iter().copied().any(is_busy) {
            return None;
        }
        let (sources, length) = (chunk.members.clone(), self.cluster.servers.chunk_length(chunk));
        Some(match (step, &mismatch.wanted) {
            (
                Step::Code(code) | Step::Recode(code),
                Wanted::Shards { rule, .. } | Wanted::OtherShards { rule, .. },
            ) => Load {
                sources,
                bytes_per_second,
                targets: self
                    .cluster
                    .place_shards(chunk, code, rule.racks, self.chunk_bytes, is_busy, self.now)
                    .ok()?,
                bytes_per_target: Layout::new(code, length).shard_bytes().into(),
            },
            // The grant chooses the servers of the replicas, so the holders of the shards share the cost.
            (Step::TurnBack, _) => Load {
                bytes_per_target: u64::from(length) * u64::from(chunk.goal) / sources.len().max(1) as u64,
                bytes_per_second,
                targets: sources,
                sources: Vec::new(),
            },
            // A revocation copies nothing, but leaves out a member that fails to answer. Without a limit, one broken
            // connection would cost a replica of many chunks at once.
            (Step::Revoke | Step::Code(_) | Step::Recode(_), _) => Load { sources, ..Load::default() },
        })
    }

    /// Checks that `goal` servers have room for chunks of this size.
    fn check_room(&mut self, goal: u32, chunk_bytes: u32) -> Result<(), Wait> {
        let count = || self.cluster.placement_candidates(chunk_bytes, &BTreeSet::new(), self.now).len();
        if *self.servers_with_room.entry(chunk_bytes).or_insert_with(count) >= goal as usize {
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
        let kind = PlacementKind {
            code,
            accepted_racks,
            racks_of_replicas: racks.len(),
            goal: chunk.goal,
            length: cluster.servers.chunk_length(chunk).next_power_of_two(),
        };
        self.placements.entry(kind).or_insert_with(place).clone()
    }
}

#[cfg(test)]
mod tests {
    use gfs_plan::copy_limits::CopyTraffic;
    use gfs_proto::id::{ChunkIndex, ChunkVersion, EntryId};

    use super::*;

    #[test]
    fn server_takes_part_in_two_revocations_at_a_time() {
        let (cluster, now, mut pace) = (Cluster::default(), Moment::default(), CodingPace::default());
        let (judge, mut traffic) = (Judge::new(&cluster, now, 1 << 20, None), CopyTraffic::default());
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
            let is_busy = |server| pace.is_busy(&traffic, server, now);
            let Some(load) = judge.choose_servers(&mismatch, Step::Revoke, &is_busy, 1) else { return false };
            pace.start(&mut traffic, mismatch.chunk.handle, load, now);
            true
        });
        assert_eq!(started, [true, true, false, true]);
    }
}
