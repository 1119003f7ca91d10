//! Finds silent servers and weak chunks (those with too few live replicas), in steps of limited size.

use std::collections::BTreeSet;

use gfs_proto::id::ChunkHandle;
use gfs_proto::time::Moment;

use super::handle_map::{Packable, PackedMap, PackedSet};
use super::{Cluster, OWN_PAUSE, RECENT_HALVING};
use crate::state::View;
use crate::state::lookup::read;

/// Maximum number of chunks that one step examines again because a server came up or fell silent.
const RECHECK_BATCH: usize = 2000;
/// Maximum number of chunks examined in one step of the first scan over all chunks.
const FAST_SCAN_BATCH: usize = 4096;
/// Maximum number of chunks examined in one step of later scans. These only correct what other updates have missed.
const SCAN_BATCH: usize = 256;

impl Cluster {
    /// One bounded step: notes which servers are silent and examines some chunks.
    pub(crate) fn tick(&mut self, view: &dyn View, now: Moment) {
        self.discount_own_pause(now);
        self.recheck_if_liveness_changed(now);
        self.update_slow_servers(now);
        self.load_server_plans(view, now);
        self.update_racks(now);
        for handle in self.next_chunks_to_recheck() {
            self.refresh_chunk(handle, view, now);
        }
        self.scan_next_chunks(view, now);
        if now.since(self.last_halving) >= RECENT_HALVING {
            self.last_halving = now;
            self.servers.values_mut().for_each(|server| server.recent /= 2);
        }
    }

    fn next_chunks_to_recheck(&mut self) -> Vec<ChunkHandle> {
        let mut next = Vec::new();
        for server in self.servers.values_mut() {
            take_next_handles(&server.replicas, &mut server.recheck_from, &mut next);
        }
        take_next_handles(&self.counted.weak, &mut self.recheck_weak_from, &mut next);
        next
    }

    /// Restarts the scan of all chunks after the state was replaced. Recomputes at once which replicas each server
    /// must not serve, because heartbeat answers list them.
    pub(crate) fn refresh_all_chunks(&mut self, view: &dyn View, now: Moment) {
        let held = self.servers.values().flat_map(|server| server.replicas.handles());
        let mut all = PackedSet::default();
        for handle in held.chain(self.weak_chunks().handles()).chain(self.misplaced.keys().copied()) {
            all.insert(handle, ());
        }
        for handle in all.handles() {
            self.refresh_chunk(handle, view, now);
        }
        self.scan_position = ChunkHandle::default();
        self.has_scanned_all = false;
        self.plans.restart_count();
    }

    /// Keeps a pause of this process from counting as silence of the servers: their messages may still be unread.
    fn discount_own_pause(&mut self, now: Moment) {
        let pause = self.last_tick.map(|last_tick| now.since(last_tick)).unwrap_or_default();
        self.last_tick = Some(now);
        if pause > OWN_PAUSE {
            tracing::info!(
                ?pause,
                "master was paused: the pause does not count as silence of the chunkservers"
            );
            for server in self.servers.values_mut() {
                server.last_heard = server.last_heard.plus(pause);
            }
            self.restart_admission_waits();
        }
    }

    /// Notes the racks that have a usable server. If this set has changed, any chunk may now be in fewer racks than it
    /// could be, so all chunks are examined again.
    fn update_racks(&mut self, now: Moment) {
        // A rack doesn't count if all its servers are slow or being drained, because no replica should move there.
        let alive = self.servers.iter().filter(|(_, server)| server.is_alive(now));
        let usable = alive.filter(|(id, _)| !self.is_slow_or_draining(**id));
        let racks: BTreeSet<String> = usable.map(|(_, server)| server.rack.clone()).collect();
        if racks != self.racks {
            self.racks = racks;
            self.scans_fast = true;
            self.scan_position = ChunkHandle::default();
        }
    }

    fn recheck_if_liveness_changed(&mut self, now: Moment) {
        for (id, server) in &mut self.servers {
            let alive = server.is_alive(now);
            if alive != server.was_alive {
                server.was_alive = alive;
                let address = &server.address;
                match (alive, server.has_left) {
                    (true, _) => tracing::info!(server = %id, %address, "chunkserver answers again"),
                    (false, true) => tracing::info!(server = %id, %address, "chunkserver was stopped"),
                    (false, false) => tracing::info!(server = %id, %address, "chunkserver fell silent"),
                }
                server.recheck_from = Some(ChunkHandle::default());
            }
        }
    }

    /// Takes a step of the first scan over all chunks, if that scan is not complete. Returns whether every
    /// chunk was examined at least once.
    pub(crate) fn advance_first_scan(&mut self, view: &dyn View, now: Moment) -> bool {
        if !self.has_scanned_all {
            self.scan_next_chunks(view, now);
        }
        let is_rechecking = self.servers.values().any(|server| server.recheck_from.is_some());
        self.has_scanned_all && !is_rechecking && self.recheck_weak_from.is_none()
    }

    fn scan_next_chunks(&mut self, view: &dyn View, now: Moment) {
        let batch = if self.has_scanned_all && !self.scans_fast { SCAN_BATCH } else { FAST_SCAN_BATCH };
        let Ok(page) = read::chunks(view, self.scan_position, batch) else { return };
        for chunk in &page.items {
            self.update_chunk(chunk.handle, Some(chunk), now);
            self.rerank_if_undeleted(chunk.handle, view);
        }
        match page.items.last() {
            Some(last) if page.more => self.scan_position = ChunkHandle::from_raw(last.handle.raw() + 1),
            Some(_) | None => {
                self.scan_position = ChunkHandle::default();
                self.has_scanned_all = true;
                self.scans_fast = false;
                self.plans.mark_counted();
                self.lowest_goal.end_scan();
            }
        }
    }
}

/// Fills `batch` with the handles of `chunks` from the position `from` on, and moves that position. It becomes `None`
/// after the last handle.
fn take_next_handles<V: Packable>(
    chunks: &PackedMap<V>,
    from: &mut Option<ChunkHandle>,
    batch: &mut Vec<ChunkHandle>,
) {
    let Some(first) = *from else { return };
    let mut handles = chunks.iter_from(first).map(|(handle, _)| handle);
    batch.extend(handles.by_ref().take(RECHECK_BATCH - batch.len()));
    *from = handles.next();
}
