//! Tells a full cluster, which refuses writes at once, from one that lacks servers, for which clients wait.

use std::time::Duration;

use gfs_plan::disks;
use gfs_plan::placement::Candidate;
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;

use super::server_table::ServerTable;
use super::{Cluster, Server};

/// A server that has been silent for less than this may be restarting. Clients wait as long by default.
const RESTART_TIME: Duration = Duration::from_secs(30);
/// Maximum number of a server's replicas that are added up to learn how much space their deletion frees.
const GARBAGE_COUNTED_MAX: usize = 1000;

impl Server {
    /// Whether a heartbeat has told its space. A registration does not.
    pub(super) fn has_reported_space(&self) -> bool {
        self.space.total_bytes > 0 || !self.space.disks.is_empty()
    }

    fn is_full(&self, chunk_bytes: u32, now: Moment) -> bool {
        self.is_alive(now)
            && self.has_reported_space()
            && !disks::none_is_in_service(&self.space.disks)
            && self.space.free_bytes < Candidate::required_free_bytes(chunk_bytes)
    }

    /// The size of the replicas that are about to be deleted.
    fn garbage_bytes(&self) -> u64 {
        if self.denied.len() <= self.kept || self.deletions_failing_since.is_some() {
            return 0;
        }
        self.denied_bytes(GARBAGE_COUNTED_MAX)
    }

    /// Whether a server that takes no replicas now may soon do so, without the help of an operator.
    fn may_have_room_soon(&self, chunk_bytes: u32, now: Moment) -> bool {
        if !self.is_alive(now) {
            return now.since(self.last_heard) < RESTART_TIME;
        }
        let free_bytes = self.space.free_bytes.saturating_add(self.garbage_bytes());
        let has_room = free_bytes >= Candidate::required_free_bytes(chunk_bytes);
        !self.has_reported_space()
            || self.space.disks.iter().any(disks::hangs)
            || (has_room
                && !disks::none_takes_data(&self.space.disks)
                && self.reach.unreachable_reason().is_none())
    }
}

impl ServerTable {
    pub(crate) fn count_full_servers(&self, chunk_bytes: u32, now: Moment) -> u64 {
        self.values().filter(|server| server.is_full(chunk_bytes, now)).count() as u64
    }

    /// One of a chunk's members, if each of them runs and lacks the room to fill the chunk. A member that has refused
    /// a write is left out of the next grant, so the chunk then seems to have no replica.
    pub(crate) fn full_member_to_blame(
        &self,
        members: &[ServerId],
        chunk_bytes: u32,
        now: Moment,
    ) -> Option<ServerId> {
        let is_stuck = |server: &Server| {
            server.is_full(chunk_bytes, now)
                && server.space.free_bytes < u64::from(chunk_bytes)
                && !server.may_have_room_soon(chunk_bytes, now)
        };
        members.first().copied().filter(|_| members.iter().all(|id| self.get(id).is_some_and(is_stuck)))
    }
}

impl Cluster {
    /// A full server, if a write gets only `usable` of its `wanted` replicas because of such servers, and waiting
    /// won't help. `unheard` servers may still register at this master.
    pub(crate) fn full_server_to_blame(
        &self,
        Shortage { wanted, usable, unheard }: Shortage,
        chunk_bytes: u32,
        now: Moment,
    ) -> Option<ServerId> {
        let (mut takers, mut coming, mut full) = (0, unheard, Vec::new());
        for (id, server) in self.servers.iter().filter(|(id, _)| !self.plans.is_draining(**id)) {
            if self.candidate(*id, chunk_bytes, now).is_some() {
                takers += 1;
            } else if server.may_have_room_soon(chunk_bytes, now) {
                coming += 1;
            } else if server.is_full(chunk_bytes, now) {
                full.push(*id);
            }
        }
        let is_hopeless = usable.max(takers) + coming < wanted;
        full.first().copied().filter(|_| is_hopeless && takers + coming + full.len() >= wanted)
    }
}

/// The numbers of servers for a write that has too few.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shortage {
    pub(crate) wanted: usize,
    pub(crate) usable: usize,
    pub(crate) unheard: usize,
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::{ChunkHandle, Epoch};
    use gfs_proto::pb::{DiskHealth, DiskReport};

    use super::*;
    use crate::cluster::{DiskSpace, Obstacle, Registration, ReportedReplica};

    const CHUNK_BYTES: u32 = 100;
    const EPOCH: Epoch = Epoch::from_raw(1);
    const FIRST: ServerId = ServerId::from_raw(1);

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    fn space(free_bytes: u64, disk: DiskReport) -> Option<DiskSpace> {
        Some(DiskSpace { total_bytes: 1000, free_bytes, used_bytes: 0, disks: vec![disk] })
    }

    fn with_free(bytes: u64) -> Option<DiskSpace> {
        space(bytes, DiskReport::default())
    }

    /// Servers that were last heard in second 100. `None` has only registered.
    fn cluster(servers: impl IntoIterator<Item = Option<DiskSpace>>) -> Cluster {
        let mut cluster = Cluster::default();
        for (id, space) in (1..).map(ServerId::from_raw).zip(servers) {
            let registration = Registration { address: id.to_string(), rack: String::new(), epoch: EPOCH };
            cluster.register(id, registration, at(100));
            assert!(space.is_none_or(|space| cluster.servers.record_heartbeat(id, EPOCH, space, at(100))));
        }
        cluster
    }

    fn refuses(cluster: &Cluster, wanted: usize, unheard: usize) -> bool {
        let shortage = Shortage { wanted, usable: 0, unheard };
        cluster.full_server_to_blame(shortage, CHUNK_BYTES, at(100)).is_some()
    }

    #[test]
    fn only_a_disk_in_service_is_full() {
        let ill = |health| DiskReport { health: Some(health), ..DiskReport::default() };
        let disks = [
            DiskReport { failure: "read-only".to_owned(), ..DiskReport::default() },
            ill(DiskHealth { failing: true, ..DiskHealth::default() }),
            ill(DiskHealth { draining: true, ..DiskHealth::default() }),
        ];
        let unfit = cluster(disks.map(|disk| space(0, disk)).into_iter().chain([None]));
        assert_eq!(
            (unfit.servers.count_full_servers(CHUNK_BYTES, at(100)), refuses(&unfit, 2, 0)),
            (0, false)
        );
        let full = cluster([with_free(199), with_free(0), with_free(200)]);
        assert_eq!((full.servers.count_full_servers(CHUNK_BYTES, at(100)), refuses(&full, 2, 0)), (2, true));
    }

    #[test]
    fn starting_or_drained_server_is_not_explained_as_full() {
        let obstacle = |space| cluster([space]).try_candidate(FIRST, CHUNK_BYTES, at(100)).unwrap_err();
        let health = Some(DiskHealth { draining: true, ..DiskHealth::default() });
        assert_eq!(obstacle(None), Obstacle::Starting);
        assert_eq!(
            obstacle(space(0, DiskReport { health, ..DiskReport::default() })),
            Obstacle::DisksDraining
        );
        assert_eq!(obstacle(with_free(0)), Obstacle::Full { free_bytes: 0, needed_bytes: 200 });
    }

    #[test]
    fn write_waits_for_a_server_that_may_come() {
        assert!(!refuses(&cluster([with_free(0), None]), 1, 0), "it has just registered");
        assert!(!refuses(&cluster([with_free(0)]), 1, 1), "the master has just started");
        assert!(!refuses(&cluster([with_free(0)]), 2, 0), "space alone would not help");
        for (last_heard, is_refused) in [(90, false), (60, true)] {
            let mut cluster = cluster([with_free(500), with_free(0)]);
            cluster.servers.get_mut(&FIRST).unwrap().last_heard = at(last_heard);
            assert_eq!(refuses(&cluster, 1, 0), is_refused);
        }
    }

    #[test]
    fn write_waits_for_deletions_that_make_room() {
        for (length, is_refused) in [(50, true), (100, false)] {
            let mut cluster = cluster([with_free(100)]);
            let (server, handle) = (cluster.servers.get_mut(&FIRST).unwrap(), ChunkHandle::from_raw(7));
            server.record_replica(handle, ReportedReplica { length, ..ReportedReplica::default() });
            server.denied.insert(handle);
            assert_eq!(refuses(&cluster, 1, 0), is_refused);
        }
    }
}
