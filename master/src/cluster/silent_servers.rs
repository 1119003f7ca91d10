//! Finds silent servers and weak chunks (those with too few live replicas), in steps of limited size.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_plan::margin::Spread;
use gfs_proto::coding::SHARDS_MAX;
use gfs_proto::id::ChunkHandle;
use gfs_proto::size::REPLICATION_MAX;
use gfs_proto::time::Moment;
use gfs_state::View;
use gfs_state::lookup::read;

use super::server::Server;
use super::{Cluster, OWN_PAUSE, RECENT_HALVING, SILENCE};

/// A rack with this many servers is given more time to come back than a server.
const LARGE_RACK: usize = 8;
/// Maximum number of weak chunks that one step examines again because a maintenance has begun or ended.
const RECHECK_BATCH: usize = 2000;
/// If more than one server in this many is late, this master or its network is the likelier cause.
const MASS_LATE_ONE_IN: usize = 4;
/// How often a crowded master reads all rows of its servers.
const PLANS_PERIOD: Duration = Duration::from_secs(2);
// Racks are counted only up to the highest replication.
const _: () = assert!(SHARDS_MAX as u32 <= REPLICATION_MAX);

#[derive(Debug, Default)]
pub(super) struct Racks {
    /// Number of racks with a live server that is not being drained, up to the highest replication.
    pub(super) usable: usize,
    /// How many shards of one chunk these racks can take.
    pub(super) capacity: Spread,
    /// When a large rack was last heard, of which all servers are silent.
    pub(super) silent_one_heard: Option<Moment>,
}

#[derive(Debug, Default)]
pub(super) struct Ticks {
    last_tick: Option<Moment>,
    last_halving: Moment,
}

impl Cluster {
    /// One bounded step: notes which servers are silent and examines some chunks.
    pub(crate) fn tick(&mut self, view: &dyn View, now: Moment) {
        self.discount_own_pause(now);
        self.recheck_if_liveness_changed(now);
        self.paces.update_slow_servers(now);
        if !self.is_crowded() || self.plans.loaded_at.is_none_or(|loaded| now.since(loaded) >= PLANS_PERIOD) {
            self.load_server_plans(view, now);
        }
        if !self.silences.is_mass_silence {
            self.update_racks(now);
        }
        // Skip this work while many reports of shards wait for the scan. Examining a coded chunk is slow then, and would delay
        // heartbeats until live servers count as silent.
        if !(self.has_seen_shards() && self.is_taking_many_reports(now)) {
            for handle in self.next_chunks_to_recheck() {
                self.refresh_chunk(handle, view, now);
            }
            self.scan_slowly(view, now);
        }
        self.counted.forget_ended_leases(read::clock(view).unwrap_or_default());
        if now.since(self.ticks.last_halving) >= RECENT_HALVING {
            self.ticks.last_halving = now;
            self.servers.values_mut().for_each(|server| server.recent /= 2);
        }
    }

    fn next_chunks_to_recheck(&mut self) -> Vec<ChunkHandle> {
        let Some(from) = self.scan.recheck_weak_from else {
            return self.silences.take_chunks_to_count_again(RECHECK_BATCH);
        };
        let mut handles = self.counted.weak().iter_from(from).map(|(handle, _)| handle);
        let next = handles.by_ref().take(RECHECK_BATCH).collect();
        self.scan.recheck_weak_from = handles.next();
        next
    }

    /// Keeps a pause of this process from counting as silence of the servers: their messages may still be unread.
    fn discount_own_pause(&mut self, now: Moment) {
        let pause = self.ticks.last_tick.map(|last_tick| now.since(last_tick)).unwrap_or_default();
        self.ticks.last_tick = Some(now);
        if pause > OWN_PAUSE {
            tracing::info!(
                ?pause,
                "master was paused: the pause does not count as silence of the chunkservers"
            );
            for server in self.servers.values_mut() {
                server.last_heard = server.last_heard.plus(pause).min(now);
            }
            self.processes.restart_admission_waits();
        }
    }

    /// Counts the racks that have a usable server. With another number, any chunk may be in fewer racks than it could be, so all
    /// chunks are examined again.
    fn update_racks(&mut self, now: Moment) {
        let (mut usable, mut silent) = (BTreeMap::<&str, usize>::new(), BTreeMap::<&str, Vec<Moment>>::new());
        for (id, server) in self.servers.iter() {
            if !server.is_alive(now) {
                silent.entry(&server.rack).or_default().push(server.last_heard);
            // A rack doesn't count if all its servers are being emptied, because no replica should move there.
            } else if usable.len() < REPLICATION_MAX as usize
                && usable.get(server.rack.as_str()).is_none_or(|servers| *servers < usize::from(SHARDS_MAX))
                && !self.plans.is_draining(*id)
                && !self.servers.has_only_bad_disks(*id)
            {
                *usable.entry(&server.rack).or_default() += 1;
            }
        }
        silent.retain(|_, servers| servers.len() >= LARGE_RACK);
        for server in self.servers.values().filter(|server| server.is_alive(now)) {
            silent.remove(server.rack.as_str());
        }
        self.racks.silent_one_heard = silent.into_values().flatten().max();
        let capacity = Spread::capacity(usable.values().copied().collect());
        let usable = usable.len();
        let before = std::mem::replace(&mut self.racks.capacity, capacity);
        let affects_shards = usable > 1
            && before.best_for_count(self.shard_indexes) != capacity.best_for_count(self.shard_indexes);
        if std::mem::replace(&mut self.racks.usable, usable) != usable || affects_shards {
            self.scan.add_all_rows();
        }
    }

    fn recheck_if_liveness_changed(&mut self, now: Moment) {
        let is_crowded = self.is_crowded();
        for (id, server) in self.servers.iter_mut() {
            let alive = server.is_alive(now);
            if alive != server.was_alive {
                server.was_alive = alive;
                let address = &server.address;
                match (alive, server.has_left) {
                    (true, _) => tracing::info!(server = %id, %address, "chunkserver answers again"),
                    (false, true) => tracing::info!(server = %id, %address, "chunkserver was stopped"),
                    (false, false) => tracing::info!(server = %id, %address, "chunkserver fell silent"),
                }
                if !is_crowded {
                    self.scan.add_server(*id);
                } else if !alive {
                    self.silences.note_silent(*id, now);
                }
            }
        }
        let is_late =
            |server: &&Server| (SILENCE * 3 / 4..SILENCE * 2).contains(&now.since(server.last_heard));
        let is_mass_late =
            self.servers.values().filter(is_late).count() * MASS_LATE_ONE_IN > self.servers.len();
        let is_alive = |id| self.servers.get(&id).is_some_and(|server| server.is_alive(now));
        for id in self.silences.take_servers_to_scan(is_mass_late, is_alive, now) {
            self.scan.add_server(id);
        }
    }
}
