//! Keeps chunks that share bytes on the same servers, so that a repair or a drain does not multiply their space
//! (docs/develop/decisions/0116).

use std::collections::BTreeSet;

use gfs_plan::placement::Candidate;
use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_state::Chunk;
use gfs_state::lookup::read;

use super::priorities::{RepairPlanner, RepairRequest};
use super::rebalance::may_move;
use super::repairer::{RepairJob, RepairPurpose};
use crate::cluster::{Cluster, Reunion};

/// The shared files of which a replica is being copied, each with its server. Relatives are copied one after the other, because
/// each needs the file of the one before.
#[derive(Clone, Debug, Default)]
pub(super) struct BusyFiles(BTreeSet<(ServerId, u64)>);

impl BusyFiles {
    pub(super) fn add(&mut self, cluster: &Cluster, handle: ChunkHandle, job: &RepairJob) {
        let source = (!job.copy.to.is_empty()).then_some(job.copy.from);
        self.0.extend(source.and_then(|source| Some((source, shared_file(cluster, source, handle)?))));
    }

    pub(super) fn has_relative_of(&self, cluster: &Cluster, handle: ChunkHandle) -> bool {
        self.0.iter().any(|(server, file)| shared_file(cluster, *server, handle) == Some(*file))
    }
}

fn shared_file(cluster: &Cluster, server: ServerId, handle: ChunkHandle) -> Option<u64> {
    cluster.server(server)?.footprints.shared_file_of(handle)
}

impl RepairPlanner<'_> {
    /// Plans those of these moves that can begin now.
    pub(super) fn plan_reunions(&mut self, reunions: &[Reunion], is_eligible: impl Fn(ChunkHandle) -> bool) {
        for &Reunion { handle, from, to } in reunions.iter().filter(|reunion| is_eligible(reunion.handle)) {
            if read::chunk(self.view, handle).is_ok_and(|chunk| may_move(self.cluster, &chunk, self.wall)) {
                let (leaves, joins) = (BTreeSet::from([from]), Some(to));
                self.plan_repair(handle, RepairRequest { leaves, joins, ..RepairPurpose::Balance.into() });
            }
        }
    }

    /// The servers that have a relative of a chunk, and room for the rest of it. Sharing never costs a rack, so `others` must not
    /// have a server in a rack with fewer replicas.
    pub(super) fn candidates_with_relatives(
        &self,
        chunk: &Chunk,
        relatives: &BTreeSet<ChunkHandle>,
        others: &[Candidate],
    ) -> Vec<Candidate> {
        let Self { cluster, view, now, .. } = *self;
        let members = relatives
            .iter()
            .filter_map(|relative| read::chunk(view, *relative).ok())
            .flat_map(|it| it.members);
        let holders: BTreeSet<ServerId> = members.filter(|server| !chunk.members.contains(server)).collect();
        let staying = chunk
            .members
            .iter()
            .filter(|it| cluster.servers.is_alive(**it, now) && !cluster.plans.is_draining(**it));
        let racks: Vec<&str> = staying.map(|member| cluster.servers.rack_of(*member)).collect();
        let in_rack = |candidate: &Candidate| racks.iter().filter(|rack| **rack == candidate.rack).count();
        let fewest = others.iter().filter(|it| !chunk.members.contains(&it.server)).map(in_rack).min();
        let with_room = holders.into_iter().filter_map(|server| {
            cluster.candidate(
                server,
                Candidate::chunk_bytes_for(cluster.servers.bytes_to_copy(chunk, server, relatives)),
                now,
            )
        });
        with_room.filter(|it| !it.failing && fewest.is_none_or(|fewest| in_rack(it) <= fewest)).collect()
    }
}
