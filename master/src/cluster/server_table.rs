//! The chunkservers by id. Each look at a replica looks up its server, so that must cost the same at any size.

use std::time::Duration;

use gfs_proto::id::{ChunkHandle, Epoch, ServerId, Term};
use gfs_proto::time::Moment;
use gfs_state::Chunk;

use super::DELETION_BACKLOG_LONG;
use super::DELETION_BACKLOG_MAX;
use super::DELETION_TIMEOUT;
use super::DENIED_MAX;
use super::DeletionBacklog;
use super::HeartbeatHead;
use super::HeartbeatRefusal;
use super::Server;
use super::denied::Denials;
use super::reachability::Reachability;
use super::server::DiskSpace;

/// Sorted by id. Servers are never removed.
#[derive(Debug, Default)]
pub(crate) struct ServerTable {
    ids: Vec<ServerId>,
    servers: Vec<Server>,
    /// By the low bits of an id: where that server is, unless another one has the same bits.
    hints: Vec<usize>,
}

impl ServerTable {
    #[inline]
    fn hint_of(&self, id: ServerId) -> usize {
        usize::try_from(id.raw()).unwrap_or_default() & self.hints.len().saturating_sub(1)
    }

    #[inline]
    fn place_of(&self, id: &ServerId) -> Option<usize> {
        let hint = *self.hints.get(self.hint_of(*id))?;
        if self.ids[hint] == *id { Some(hint) } else { self.ids.binary_search(id).ok() }
    }

    /// Only for a server that is not in the table.
    pub(super) fn insert(&mut self, id: ServerId, server: Server) {
        let place = self.ids.partition_point(|other| *other < id);
        self.ids.insert(place, id);
        self.servers.insert(place, server);
        self.hints = vec![0; (4 * self.ids.len()).next_power_of_two()];
        for (place, id) in self.ids.iter().enumerate() {
            let hint = self.hint_of(*id);
            self.hints[hint] = place;
        }
    }

    #[inline]
    pub(crate) fn get(&self, id: &ServerId) -> Option<&Server> {
        self.place_of(id).map(|place| &self.servers[place])
    }
    #[inline]
    pub(super) fn get_mut(&mut self, id: &ServerId) -> Option<&mut Server> {
        self.place_of(id).map(|place| &mut self.servers[place])
    }

    pub(crate) fn len(&self) -> usize {
        self.ids.len()
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ServerId, &Server)> + Clone {
        self.ids.iter().zip(&self.servers)
    }
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&ServerId, &mut Server)> {
        self.ids.iter().zip(&mut self.servers)
    }
    pub(crate) fn values(&self) -> impl Iterator<Item = &Server> + Clone {
        self.servers.iter()
    }
    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut Server> {
        self.servers.iter_mut()
    }

    /// Whether a server has sent a message recently.
    pub(crate) fn is_alive(&self, server: ServerId, now: Moment) -> bool {
        self.get(&server).is_some_and(|server| server.is_alive(now))
    }

    /// Since this master's start, if the server has not registered.
    pub(crate) fn silent_for(&self, server: ServerId, now: Moment) -> Duration {
        now.since(self.get(&server).map(|server| server.last_heard).unwrap_or_default())
    }

    #[cfg(any(test, fuzzing))]
    pub(crate) fn count_alive_servers(&self, now: Moment) -> usize {
        self.values().filter(|server| server.is_usable(now)).count()
    }

    pub(crate) fn set_release(&mut self, id: ServerId, release: String) {
        if let Some(server) = self.get_mut(&id) {
            server.release = release;
        }
    }

    /// Records a heartbeat. Returns false if the server must register (again) first.
    pub(crate) fn record_heartbeat(
        &mut self,
        id: ServerId,
        epoch: Epoch,
        space: DiskSpace,
        now: Moment,
    ) -> bool {
        let Some(server) = self.get_mut(&id).filter(|server| server.epoch == epoch) else {
            return false;
        };
        server.last_heard = now;
        server.suspect = false;
        server.space = space;
        true
    }

    /// Takes the disks that a server has last described, for a heartbeat that leaves them out.
    pub(crate) fn take_disks(&mut self, id: ServerId, epoch: Epoch) -> Vec<gfs_proto::pb::DiskReport> {
        let server = self.get_mut(&id).filter(|server| server.epoch == epoch);
        server.map(|server| std::mem::take(&mut server.space.disks)).unwrap_or_default()
    }

    /// Notes that a server is stopping and serves no reads any more. Returns false if `epoch` is no longer
    /// the server's current epoch.
    pub(crate) fn mark_left(&mut self, id: ServerId, epoch: Epoch) -> bool {
        let server = self.get_mut(&id).filter(|server| server.epoch == epoch);
        server.map(|server| server.has_left = true).is_some()
    }

    /// Answers a heartbeat as the leader of a term: returns the reported chunks that the server may not
    /// serve. Call it only after a quorum has confirmed the leadership in a round that began after the
    /// heartbeat arrived. Also records the moment of the answer, because fences count from this moment.
    pub(crate) fn record_answer_and_list_denied(
        &mut self,
        id: ServerId,
        HeartbeatHead { epoch, reported, takes_ranges }: HeartbeatHead,
        term: Term,
        now: Moment,
    ) -> Result<Denials, HeartbeatRefusal> {
        let server = self.get_mut(&id).ok_or(HeartbeatRefusal::ReportsMissing)?;
        // Guard no_epoch: a heartbeat of another epoch gets no answer.
        if server.epoch != epoch || reported > server.last_report_sequence() {
            return Err(HeartbeatRefusal::ReportsMissing);
        }
        // Guard answered_unexamined: a stale replica that was only stored is not denied yet.
        if server.is_unexamined {
            return Err(HeartbeatRefusal::NotExamined);
        }
        let denials = server.denials(takes_ranges, DENIED_MAX).ok_or(HeartbeatRefusal::DeniesTooMany)?;
        server.answered = Some((term, now));
        Ok(denials)
    }

    /// The backlog of the live servers. Ignores servers whose deletions have been failing for `DELETION_TIMEOUT`.
    pub(crate) fn deletion_backlog(&self, now: Moment) -> DeletionBacklog {
        let refuses_deletions = |server: &Server| {
            server.deletions_failing_since.is_some_and(|since| now.since(since) >= DELETION_TIMEOUT)
        };
        let servers = self.values().filter(|server| server.is_alive(now) && !refuses_deletions(server));
        match servers.map(|server| server.denied.len().saturating_sub(server.kept)).max().unwrap_or_default()
        {
            waiting if waiting > DELETION_BACKLOG_MAX => DeletionBacklog::Full,
            waiting if waiting > DELETION_BACKLOG_LONG => DeletionBacklog::Long,
            _ => DeletionBacklog::Short,
        }
    }

    /// The others keep nothing that they may not serve.
    pub(crate) fn servers_with_denied_replicas(&mut self) -> Vec<ServerId> {
        self.values_mut().filter(|server| server.denied.is_empty()).for_each(|server| server.kept = 0);
        self.iter().filter(|(_, server)| !server.denied.is_empty()).map(|(id, _)| *id).collect()
    }

    /// Records how many replicas a server may not serve, but has to keep. They are no part of its backlog.
    pub(crate) fn record_kept_count(&mut self, id: ServerId, kept: usize) {
        if let Some(server) = self.get_mut(&id) {
            server.kept = kept;
        }
    }

    /// Records whether a server has answered an order to delete a replica.
    pub(crate) fn record_deletion_outcome(&mut self, id: ServerId, succeeded: bool, now: Moment) {
        if let Some(server) = self.get_mut(&id) {
            server.deletions_failing_since =
                if succeeded { None } else { server.deletions_failing_since.or(Some(now)) };
        }
    }

    /// Whether all confirmed members have reported, none is current, and some have a data directory that was restored
    /// from an older copy. Then the longest restored replica is the best one left. All members must have reported,
    /// because a silent one might have more mutations.
    pub(crate) fn has_only_restored_replicas(&self, chunk: &Chunk, now: Moment) -> bool {
        let mut copies = 0;
        for id in &chunk.members {
            let Some(server) = self.get(id).filter(|server| server.is_alive(now)) else {
                return false;
            };
            let replica = server.replicas.get(chunk.handle);
            if !server.has_full_report() || replica.is_some_and(|replica| replica.is_current(chunk, *id)) {
                return false;
            }
            copies +=
                u32::from(replica.is_some_and(|replica| replica.is_current_but_from_older_copy(chunk, *id)));
        }
        copies > 0
    }

    /// Whether a server may hold a replica of the chunk: it has reported one, or has not sent its full report yet.
    pub(crate) fn may_have_replica(&self, id: ServerId, handle: ChunkHandle) -> bool {
        let server = self.get(&id);
        server.is_some_and(|server| server.replicas.contains(handle) || !server.has_full_report())
    }

    /// Counts a newly placed replica on each of these servers, so that the next ones go elsewhere (GFS §4.2).
    pub(crate) fn count_placements(&mut self, members: &[ServerId]) {
        for id in members {
            if let Some(server) = self.get_mut(id) {
                server.recent += 1;
            }
        }
    }

    /// Marks a server that did not answer an order. It gets no new replicas until its next heartbeat.
    pub(crate) fn mark_suspect(&mut self, id: ServerId) {
        if let Some(server) = self.get_mut(&id) {
            server.suspect = true;
            if server.reach == Reachability::Proven {
                server.reach = Reachability::Unproven;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_whose_ids_end_alike_are_told_apart() {
        let (mut table, ids) = (ServerTable::default(), [(1 << 40) + 3, 3, 1, (1 << 20) + 3]);
        for raw in ids {
            assert!(table.get(&ServerId::from_raw(raw)).is_none());
            table.insert(ServerId::from_raw(raw), Server::default());
            table.get_mut(&ServerId::from_raw(raw)).unwrap().recent = raw;
        }
        assert_eq!(ids.map(|raw| table.get(&ServerId::from_raw(raw)).unwrap().recent), ids);
        assert!(table.iter().map(|(id, _)| id).is_sorted());
    }
}
