//! Repair of coded chunks. Shards that exist are taken back, and damaged ones are replaced where they are. A missing shard
//! is made on a server without one, and a shard that has to move is copied.

use std::time::Duration;

use gfs_plan::copy_limits::{Direction, PlannedCopy};
use gfs_plan::placement::{Candidate, Urgency, pick_servers};
use gfs_plan::repair_pace::repair_weight;
use gfs_plan::shard_placement::in_emptiest_racks;
use gfs_proto::coding::{Layout, ShardIndex};
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;
use gfs_state::{Chunk, CodedForm};

use super::priorities::{PlanOutcome, RepairPlanner, RepairRequest};
use super::repairer::{RepairJob, RepairPurpose};
use crate::cluster::{ReportedShard, Server, ShardCensus, stored_handle};
use crate::leader::grants::forms::ShardChange;

/// A shard is taken back after this time. Right after a grant, a late report can make a named shard look stale.
const TAKE_BACK_GRACE: Duration = Duration::from_secs(1);

/// Plans the next repair of one coded chunk.
pub(super) struct ShardPlanner<'a> {
    planner: &'a RepairPlanner<'a>,
    chunk: &'a Chunk,
    form: &'a CodedForm,
    census: ShardCensus,
}

impl<'a> ShardPlanner<'a> {
    /// `None` for a chunk with replicas.
    pub(super) fn new(planner: &'a RepairPlanner<'a>, chunk: &'a Chunk) -> Option<Self> {
        let form = chunk.coded()?;
        Some(Self { planner, chunk, form, census: planner.cluster.shard_census(chunk, form, planner.now) })
    }

    /// A repair that gives a shard to another server.
    pub(super) fn choose_job(&self, wanted: &RepairRequest) -> Result<RepairJob, PlanOutcome> {
        let cluster = self.planner.cluster;
        let live = || self.census.live.iter();
        let in_rack =
            |rack: &str| live().filter(|shard| cluster.servers.rack_of(shard.server) == rack).count();
        let mut in_fullest_rack = None;
        let index = if wanted.purpose.stage().is_some() {
            let shares_server =
                |shard: &&ReportedShard| live().filter(|it| it.server == shard.server).count() > 1;
            self.missing_index().or(live().find(shares_server).map(|shard| shard.index))
        } else if let Some(shard) = live()
            .filter(|it| wanted.leaves.contains(&it.server) || cluster.plans.has_to_leave(it))
            .min_by_key(|it| it.report.damaged)
        {
            Some(shard.index)
        } else {
            let crowded =
                live().map(|shard| (in_rack(cluster.servers.rack_of(shard.server)), shard.index)).max();
            in_fullest_rack = crowded.map(|(most, _)| most);
            crowded.map(|(_, index)| index)
        };
        let index = index.ok_or(PlanOutcome::Impossible)?;
        // Most chunks of a step wait for a sender, and the search for a receiver costs far more than this check.
        let senders = self.free_senders(index)?;
        let mut candidates = self.free_servers(wanted.joins);
        candidates.retain(|it| in_fullest_rack.is_none_or(|most| in_rack(&it.rack) + 1 < most));
        let server = self.pick_server(index, &candidates)?;
        let job = self.job_to_make(wanted.purpose, index, &senders, server)?;
        Ok(RepairJob { leaves: wanted.leaves.clone(), ..job })
    }

    /// A repair with the servers that have shards already. After a failure it alternates with other ways, so that one bad
    /// server or shard does not keep the chunk weak.
    pub(super) fn choose_job_in_place(&self, since: Moment, failures: u32) -> Result<RepairJob, PlanOutcome> {
        let RepairPlanner { cluster, now, .. } = *self.planner;
        let is_readable = cluster.servers.copies_in_shards(self.chunk, &self.census.live_places()) > 0;
        let tries_another_way = failures % 2 == 1 && is_readable;
        if self.census.can_take_back(self.form) && !tries_another_way {
            if now.since(since) < TAKE_BACK_GRACE {
                return Err(PlanOutcome::Later);
            }
            let change = ShardChange { take_back: self.census.spare.clone(), ..ShardChange::default() };
            return self.job(RepairPurpose::Blocks, change, PlannedCopy::default());
        }
        // Guard one_block_ends_shard: the chunk needs the good blocks of shards that were left out. All are replaced at once,
        // because the grant needs k whole or named shards.
        if let Some(&(index, holder)) = self.census.damaged_spare.first().filter(|_| !is_readable) {
            let (make, take_back) = (self.census.damaged_spare.clone(), self.census.spare.clone());
            let shards = Some(ShardChange { make, take_back });
            let job = self.job_to_make(RepairPurpose::Blocks, index, &self.free_senders(index)?, holder)?;
            return Ok(RepairJob { shards, ..job });
        }
        let is_due = |shard: &&ReportedShard| {
            cluster.servers.is_block_repair_due(
                shard.server,
                stored_handle(self.chunk.handle, Some(shard.index)),
                since,
                now,
            )
        };
        let due = self.census.live.iter().filter(is_due).map(ReportedShard::place);
        let places: Vec<_> = due.chain(self.census.spare.iter().copied()).collect();
        let turn = (failures as usize / 2).checked_rem(places.len()).ok_or(PlanOutcome::Later)?;
        let (index, holder) = places[turn];
        let senders = self.free_senders(index)?;
        let leaves =
            self.census.live.iter().any(|shard| shard.index == index && cluster.plans.has_to_leave(shard));
        let other = (tries_another_way || leaves).then(|| {
            let mut others = self.free_servers(None);
            others.retain(|other| other.server != holder);
            self.pick_server(index, &others).ok()
        });
        self.job_to_make(RepairPurpose::Blocks, index, &senders, other.flatten().unwrap_or(holder))
    }

    /// The missing shard that is least likely to come back. Those on servers in maintenance are not replaced.
    fn missing_index(&self) -> Option<ShardIndex> {
        let maintained = &self.planner.cluster.plans.maintained();
        let away = |index: &ShardIndex| {
            self.census.away.iter().find(|(it, _)| it == index).map(|(_, server)| *server)
        };
        let missing =
            self.form.code.indexes().filter(|index| self.census.live.iter().all(|it| it.index != *index));
        missing
            .filter(|index| away(index).is_none_or(|server| !maintained.contains(&server)))
            .min_by_key(|index| away(index).is_some())
    }

    /// The servers that can take a shard and have none that counts, or just `only` if it is one of them.
    fn free_servers(&self, only: Option<ServerId>) -> Vec<Candidate> {
        let RepairPlanner { cluster, chunk_bytes, now, .. } = *self.planner;
        let mut candidates = match only {
            Some(only) => Vec::from_iter(
                cluster.candidate(only, chunk_bytes, now).filter(|it| cluster.servers.takes_shards(it)),
            ),
            None => {
                let with_room =
                    |chunk_bytes| cluster.shard_candidates(self.chunk, self.form.code, chunk_bytes, now);
                let has_none =
                    |it: &Candidate| self.census.live.iter().all(|shard| shard.server != it.server);
                // As for replicas, room for this shard is enough if no server has more.
                let shard_bytes = Layout::new(self.form.code, self.form.length).shard_bytes();
                Some(with_room(chunk_bytes))
                    .filter(|found| found.iter().any(has_none))
                    .unwrap_or_else(|| with_room(Candidate::chunk_bytes_for(shard_bytes).min(chunk_bytes)))
            }
        };
        candidates.retain(|&Candidate { server, .. }| {
            cluster.server(server).is_some_and(Server::has_full_report)
                && self.census.live.iter().all(|shard| shard.server != server)
                && !cluster.servers.has_hanging_shard(server, self.chunk.handle)
        });
        candidates.iter_mut().for_each(|it| it.busy = !self.planner.can_start_copy(it.server, Direction::In));
        candidates
    }

    fn pick_server(&self, index: ShardIndex, candidates: &[Candidate]) -> Result<ServerId, PlanOutcome> {
        let others =
            self.census.live.iter().map(ReportedShard::place).chain(self.census.away.iter().copied());
        let racks: Vec<&str> = others
            .filter(|(other, _)| *other != index)
            .map(|(_, server)| self.planner.cluster.servers.rack_of(server))
            .collect();
        let best = in_emptiest_racks(candidates, &racks);
        let picked = pick_servers(&best, &[], 1, Urgency::Now, self.chunk.handle.raw()).pop();
        picked.ok_or(if best.is_empty() { PlanOutcome::Impossible } else { PlanOutcome::Later })
    }

    /// A whole shard of the same index is copied. Otherwise k servers send theirs.
    fn free_senders(&self, index: ShardIndex) -> Result<Vec<ServerId>, PlanOutcome> {
        let live = || self.census.live.iter();
        let senders: Vec<ServerId> = match live().find(|shard| shard.index == index && !shard.report.damaged)
        {
            Some(original) => vec![original.server],
            None => {
                let others = self.census.sources().into_iter().filter(|(other, _)| *other != index);
                others.map(|(_, sender)| sender).take(self.form.code.data().into()).collect()
            }
        };
        let can_send = |sender: &ServerId| self.planner.can_start_copy(*sender, Direction::Out);
        if senders.iter().all(can_send) { Ok(senders) } else { Err(PlanOutcome::Later) }
    }

    fn job_to_make(
        &self,
        purpose: RepairPurpose,
        index: ShardIndex,
        senders: &[ServerId],
        server: ServerId,
    ) -> Result<RepairJob, PlanOutcome> {
        let (from, also_from) = senders.split_first().ok_or(PlanOutcome::Impossible)?;
        if !self.planner.can_start_copy(server, Direction::In) {
            return Err(PlanOutcome::Later);
        }
        let bytes = Layout::new(self.form.code, self.form.length).shard_bytes().into();
        let copy = PlannedCopy { from: *from, also_from: also_from.to_vec(), to: vec![server], bytes };
        self.job(purpose, ShardChange { make: vec![(index, server)], ..ShardChange::default() }, copy)
    }

    fn job(
        &self,
        purpose: RepairPurpose,
        change: ShardChange,
        copy: PlannedCopy,
    ) -> Result<RepairJob, PlanOutcome> {
        // Restored masters first have to learn which content is the newest.
        if self.planner.cluster.is_restored(self.chunk.handle) {
            return Err(PlanOutcome::Impossible);
        }
        let job = RepairJob::new(purpose, copy, self.planner.now);
        Ok(RepairJob { shards: Some(change), weight: repair_weight(self.form.code), ..job })
    }
}
