//! Tracks the chunkservers in maintenance and those being drained. For each drained server, there is a set of chunks
//! that the server still has to hand over. A scan over all chunks fills this set, and changes of the state update it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;
use gfs_state::lookup::read;
use gfs_state::{Chunk, Server, View};

use super::server_table::ServerTable;
use super::{Cluster, ReportedShard};

/// Maximum number of chunks of a drained server that are examined to learn what the drain waits for.
const LOOKED_AT_MAX: usize = 1000;
/// Maximum number of chunks that are examined to count those that no server can take.
const COUNTED_MAX: usize = 100_000;
/// Maximum number of chunks of one set that are examined for the progress of a drain.
const PROGRESS_CHUNKS_MAX: usize = 10_000;
/// How long repair waits for a silent server's shards, unless an operator has set a time. Making a shard reads k others.
const SHARDS_LOST_AFTER: Duration = Duration::from_secs(15 * 60);

/// The chunkservers that are being drained or are in maintenance.
#[derive(Debug, Default)]
pub(crate) struct PlannedServers {
    /// When the servers' rows were last read.
    pub(super) loaded_at: Option<Moment>,
    drains: BTreeMap<ServerId, Drain>,
    maintained: BTreeSet<ServerId>,
    /// The servers that are drained, or were removed or replaced. Repair does not wait for their shards.
    given_up: BTreeSet<ServerId>,
    pub(super) shards_lost_after: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// When this master learned of the drain.
    pub(crate) since: Moment,
    /// Chunks that have the server as a member. The set is incomplete until every chunk was examined.
    pub(crate) chunks: BTreeSet<ChunkHandle>,
    /// Unreadable coded chunks for which the server has nothing that other servers lack.
    handed_over: BTreeSet<ChunkHandle>,
    /// Whether every chunk was examined.
    is_counted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DrainProgress {
    /// Not all chunks have been examined yet.
    Counting,
    /// Number of chunks that still need the server. It is an estimate during a large outage, but 0 is always exact.
    Left(u64),
}

impl PlannedServers {
    pub(crate) fn drains(&self) -> &BTreeMap<ServerId, Drain> {
        &self.drains
    }

    pub(crate) fn maintained(&self) -> &BTreeSet<ServerId> {
        &self.maintained
    }

    /// Starts to count the chunks of all drained servers again, because any chunk may have changed.
    pub(super) fn restart_count(&mut self) {
        self.drains.values_mut().for_each(|drain| drain.is_counted = false);
    }

    pub(super) fn forget_chunks(&mut self) {
        for drain in self.drains.values_mut() {
            drain.chunks.clear();
            drain.handed_over.clear();
        }
        self.restart_count();
    }

    pub(super) fn mark_counted(&mut self) {
        self.drains.values_mut().for_each(|drain| drain.is_counted = true);
    }

    pub(crate) fn has_to_leave(&self, shard: &ReportedShard) -> bool {
        shard.report.leaving || self.is_draining(shard.server)
    }
}

impl ServerTable {
    /// The silent servers at whose address another one runs, as after the replacement of a disk.
    fn replaced_servers(&self, rows: &[Server], now: Moment) -> BTreeSet<ServerId> {
        let (live, mut silent): (Vec<_>, Vec<_>) =
            rows.iter().partition(|row| self.is_alive(row.server, now));
        if silent.is_empty() {
            return BTreeSet::new();
        }
        let taken: BTreeSet<&str> = live.iter().map(|row| row.address.as_str()).collect();
        silent.retain(|row| taken.contains(row.address.as_str()));
        silent.iter().map(|row| row.server).collect()
    }
}

impl PlannedServers {
    /// Notes which drained servers are members of this chunk or of its pending grant.
    pub(super) fn update_drain_membership(&mut self, handle: ChunkHandle, chunk: Option<&Chunk>) {
        for (server, drain) in &mut self.drains {
            let is_member = chunk.is_some_and(|chunk| {
                let pending = chunk.pending.iter().flat_map(|pending| &pending.members);
                chunk.members.iter().chain(pending).any(|member| member == server)
            });
            super::set_listed(&mut drain.chunks, handle, is_member);
            drain.handed_over.remove(&handle);
        }
    }

    pub(super) fn is_expected_back(&self, server: ServerId) -> bool {
        !self.given_up.contains(&server) || self.maintained.contains(&server)
    }

    pub(crate) fn is_draining(&self, server: ServerId) -> bool {
        self.drains.contains_key(&server)
    }
}

impl Cluster {
    pub(crate) fn load_server_plans(&mut self, view: &dyn View, now: Moment) {
        let Ok(rows) = read::servers(view) else { return };
        self.plans.loaded_at = Some(now);
        self.scan.servers_in_state = rows.iter().filter(|row| !row.is_forgotten()).count();
        let drained: BTreeSet<ServerId> =
            rows.iter().filter(|row| row.plans.drains).map(|row| row.server).collect();
        let maintained: BTreeSet<ServerId> =
            rows.iter().filter(|row| row.plans.maintenance_until.is_some()).map(|row| row.server).collect();
        if maintained != self.plans.maintained {
            // Replicas on servers in maintenance are not replaced, so check again which weak chunks need repair.
            self.plans.maintained = maintained;
            self.scan.recheck_weak_from = Some(ChunkHandle::default());
        }
        let mut given_up =
            if self.has_seen_shards() { self.servers.replaced_servers(&rows, now) } else { BTreeSet::new() };
        given_up
            .extend(rows.iter().filter(|row| row.plans.drains || row.is_forgotten()).map(|row| row.server));
        if given_up != self.plans.given_up && self.has_seen_shards() {
            self.scan.recheck_weak_from = Some(ChunkHandle::default());
        }
        self.plans.given_up = given_up;
        let chosen = read::chosen_lost_after_ms(view).ok().flatten();
        self.plans.shards_lost_after = chosen.map_or(SHARDS_LOST_AFTER, Duration::from_millis);
        let drains = &mut self.plans.drains;
        drains.retain(|server, _| drained.contains(server));
        let known = drains.len();
        for server in drained {
            drains.entry(server).or_insert(Drain { since: now, ..Drain::default() });
        }
        if drains.len() > known {
            self.plans.restart_count();
            self.scan.add_all_rows();
        }
    }

    /// The sweep deletes no shard of a chunk with gaps, so a drain must not wait for that. `live` has the shards that count.
    pub(super) fn note_handed_over_shards(&mut self, handle: ChunkHandle, live: &[ReportedShard]) {
        for (id, drain) in &mut self.plans.drains {
            if self.servers.get(id).is_some_and(|server| server.has_only_copies_of(handle, live)) {
                drain.handed_over.insert(handle);
            }
        }
    }

    /// Counts the current replicas of a chunk on silent servers in maintenance. Repair does not replace these replicas.
    pub(super) fn count_replicas_in_maintenance(&self, chunk: &Chunk, now: Moment) -> u32 {
        let is_there = |id: &&ServerId| {
            // If this master started after the server fell silent, it has no reports of the server. In that case,
            // assume that the replica is current.
            chunk.members.contains(id)
                && self.servers.get(id).is_none_or(|server| {
                    let replica = server.replicas.get(chunk.handle);
                    !server.is_alive(now) && replica.is_some_and(|replica| replica.is_current(chunk, **id))
                })
        };
        u32::try_from(self.plans.maintained.iter().filter(is_there).count()).unwrap_or(u32::MAX)
    }

    /// Progress of a server's drain; `None` if the server is not being drained.
    pub(crate) fn drain_progress(&self, server: ServerId, now: Moment) -> Option<DrainProgress> {
        let drain = self.plans.drains.get(&server)?;
        if !drain.is_counted {
            return Some(DrainProgress::Counting);
        }
        // Always walk the smaller of two sets: the count is exact as soon as either is small.
        let (weak, unreadable) = (&self.counted.weak(), &self.counted.unreadable());
        let members = if self.servers.is_alive(server, now) {
            drain.chunks.len()
        } else if weak.len() < drain.chunks.len() {
            estimate_matches(weak.handles(), weak.len(), |handle| drain.chunks.contains(&handle))
        } else {
            estimate_matches(drain.chunks.iter().copied(), drain.chunks.len(), |handle| weak.contains(handle))
        };
        // Also count chunks without a current replica: this server is no member, but may have their last copy, or a
        // shard that they need.
        let last_copies = self.servers.get(&server).map_or(0, |server| {
            let held = &server.replicas;
            let is_last_copy = |handle: ChunkHandle| {
                !drain.chunks.contains(&handle)
                    && unreadable.contains(handle)
                    && !drain.handed_over.contains(&handle)
                    && held.has_piece_of(handle)
            };
            match held.len() < unreadable.len() {
                true => estimate_matches(held.handles().map(ChunkHandle::chunk), held.len(), is_last_copy),
                false => estimate_matches(unreadable.handles(), unreadable.len(), is_last_copy),
            }
        });
        Some(DrainProgress::Left((members + last_copies) as u64))
    }

    /// What blocks a server's drain; `None` if one of the first chunks that it has to hand over can move now.
    pub(crate) fn drain_obstacle(&self, server: ServerId, chunk_bytes: u32, now: Moment) -> Option<String> {
        let drain = self.plans.drains.get(&server).filter(|drain| !drain.chunks.is_empty())?;
        if drain.chunks.iter().take(LOOKED_AT_MAX).all(|handle| self.is_shard_stuck(server, *handle)) {
            return Some("the missing shards of the unreadable files that `gfs fsck` names, or the permanent deletion of these files".to_owned());
        }
        let takers = self.servers_that_take_replicas(chunk_bytes, now);
        let can_move = |handle: &ChunkHandle| self.any_can_take_replica(*handle, u32::MAX, &takers);
        if drain.chunks.iter().take(LOOKED_AT_MAX).any(can_move) {
            return None;
        }
        let away = self.plans.maintained.iter().filter(|server| !self.servers.is_alive(**server, now));
        let away: Vec<String> = away.map(ToString::to_string).collect();
        Some(match away.is_empty() {
            true => "another chunkserver with room".to_owned(),
            false => format!("{}, in maintenance, or another chunkserver with room", away.join(" and ")),
        })
    }

    /// Live servers that can take replicas now. The list ends at twice the highest replication, which is enough
    /// to tell whether a chunk can get another replica.
    pub(crate) fn servers_that_take_replicas(&self, chunk_bytes: u32, now: Moment) -> Vec<ServerId> {
        let takers = self.servers.iter().filter_map(|(id, _)| self.candidate(*id, chunk_bytes, now));
        takers.map(|taker| taker.server).take(2 * gfs_proto::size::REPLICATION_MAX as usize).collect()
    }

    /// Counts the chunks that lack replicas and that no server can take.
    pub(crate) fn count_unplaceable_chunks(&self, chunk_bytes: u32, now: Moment) -> u64 {
        let takers = self.servers_that_take_replicas(chunk_bytes, now);
        if takers.len() > gfs_proto::size::REPLICATION_MAX as usize {
            return 0;
        }
        let weak = self.counted.weak().iter().take(COUNTED_MAX).filter(|(_, weak)| weak.needs_repair());
        weak.filter(|(handle, weak)| !self.any_can_take_replica(*handle, weak.live, &takers)).count() as u64
    }

    /// Whether a server is slow, or it or all its disks are being emptied. Such a server is read last, and gets new replicas only if
    /// no other server can take them.
    pub(crate) fn is_slow_or_draining(&self, server: ServerId) -> bool {
        self.paces.is_slow(server)
            || self.plans.is_draining(server)
            || self.servers.has_only_bad_disks(server)
    }

    /// The slow and drained servers, which clients read from last.
    pub(crate) fn slow_or_draining_servers(&self) -> impl Iterator<Item = ServerId> {
        self.paces.slow_servers().chain(self.plans.drains.keys().copied())
    }
}

/// Counts the matches among `total` handles. Beyond [`PROGRESS_CHUNKS_MAX`] it extrapolates, and never returns 0.
fn estimate_matches(
    handles: impl Iterator<Item = ChunkHandle>,
    total: usize,
    is_match: impl Fn(ChunkHandle) -> bool,
) -> usize {
    let found = handles.take(PROGRESS_CHUNKS_MAX).filter(|handle| is_match(*handle)).count();
    if total <= PROGRESS_CHUNKS_MAX {
        found
    } else {
        (found.saturating_mul(total) / PROGRESS_CHUNKS_MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_zero_only_if_all_chunks_were_examined() {
        let estimate = |total: usize, is_match: bool| {
            estimate_matches((0..).map(ChunkHandle::from_raw).take(total), total, |_| is_match)
        };
        assert_eq!(estimate(PROGRESS_CHUNKS_MAX, false), 0);
        assert_eq!(estimate(PROGRESS_CHUNKS_MAX + 1, false), 1);
        assert_eq!((estimate(5, true), estimate(300_000, true)), (5, 300_000));
    }
}
