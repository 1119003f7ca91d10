//! Older replicas that are still current (docs/develop/protocol.md, Older replicas): their servers were left out of a
//! grant, and no client has got a lease since. Such replicas can be in the base of the next grant. So can those on a
//! disk that has moved from a member to another server.

use std::collections::BTreeSet;
use std::sync::Arc;

use gfs_plan::grant_members::WantedMembers;
use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId, Uuid};
use gfs_proto::time::Moment;
use gfs_proto::{Result, pb};
use gfs_raft::reports::cluster_version::BEFORE_FILES;
use gfs_state::chunks::lease::POINTS_MAX;
use gfs_state::lookup::read;
use gfs_state::{Chunk, Point, View};
use parking_lot::Mutex;

use super::lone_member::may_have_later_writes;
use super::options::GrantOptions;
use crate::cluster::{Cluster, Reign};
use crate::leader::shared::chunkserver_calls::has_content;
use crate::leader::shared::cluster_version::check_cluster_version;
use crate::leader::shared::context::Context;

/// Maximum number of chunks in each table of `OlderReplicas`.
const ORIGINS_MAX: usize = 10_000;
/// Maximum number of points that one grant adds. The state drops the oldest ones first, so there must be room for later grants.
const SOURCES_MAX: usize = POINTS_MAX / 2;

/// Finds older replicas that have all data. Tracks the points (version and mutation count) that prove this.
pub(crate) struct OlderReplicas {
    context: Arc<Context>,
    /// By chunk: the version of the last grant, and the points (version and mutation count) at which
    /// older replicas have the same content. If that version is never confirmed, the next grant reuses the points.
    origins: Mutex<BoundedCache<ChunkHandle, (ChunkVersion, Vec<Point>), ORIGINS_MAX>>,
    /// For chunks whose grant has not reached its members yet: the confirmed version, if that had no writer. The state can't tell, because
    /// a prepared grant removes the lease.
    unwritten: Mutex<BoundedCache<ChunkHandle, ChunkVersion, ORIGINS_MAX>>,
}

impl OlderReplicas {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, origins: Mutex::default(), unwritten: Mutex::default() }
    }

    /// Records the source of a grant before its members adopt, if the whole base is at one point. They may adopt although the
    /// reconciliation fails or its answer is lost, and then no longer know where their content came from.
    pub(crate) fn record_base(&self, handle: ChunkHandle, version: ChunkVersion, base: &[Point]) {
        if let [first, others @ ..] = base
            && first.version < version
            && others.iter().all(|other| other == first)
        {
            self.record_source(handle, version, *first);
        }
    }

    /// Records and returns the points (version and mutation count) from which a grant's members took their content. An
    /// older replica that has reached one of them has all of it. Empty if the primary is too old to report points.
    pub(crate) fn record_sources(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        reply: &pb::ReconcileReply,
    ) -> Vec<Point> {
        self.unwritten.lock().remove(&handle);
        let source =
            Point { version: ChunkVersion::from_raw(reply.source_version), serial: reply.source_serial };
        self.record_source(handle, version, source)
    }

    pub(super) fn record_source(
        &self,
        handle: ChunkHandle,
        version: ChunkVersion,
        source: Point,
    ) -> Vec<Point> {
        if source.version == ChunkVersion::NONE {
            return Vec::new();
        }
        let mut origins = self.origins.lock();
        let mut sources = match origins.remove(&handle) {
            Some((_, sources)) if sources.contains(&source) => sources,
            Some((known, sources)) if source == (Point { version: known, serial: 0 }) => sources,
            Some(_) | None => Vec::new(),
        };
        if !sources.contains(&source) {
            // Left-out replicas are at the first points.
            sources.truncate(SOURCES_MAX - 1);
            sources.push(source);
        }
        origins.insert(handle, (version, sources.clone()));
        sources
    }

    /// Returns whether the chunk's confirmed grant is known to have allowed no writes, and remembers that for later attempts.
    fn note_whether_unwritten(&self, chunk: &Chunk) -> bool {
        let mut unwritten = self.unwritten.lock();
        if chunk.pending.is_none() && chunk.lease.is_none() {
            unwritten.insert(chunk.handle, chunk.confirmed);
        }
        unwritten.peek(&chunk.handle) == Some(&chunk.confirmed)
    }

    /// Finds the servers that are not confirmed members but report a replica with all data; returns each with its
    /// rack. Empty if the grant needs no new members and a confirmed member is current.
    pub(crate) async fn find_usable(
        &self,
        reign: &Reign,
        chunk: &Chunk,
        options: &GrantOptions,
        avoid: &BTreeSet<ServerId>,
    ) -> Result<Vec<(ServerId, String)>> {
        if check_cluster_version(&*self.context.log, BEFORE_FILES).is_err() {
            return Ok(Vec::new());
        }
        let is_unwritten = self.note_whether_unwritten(chunk);
        let points = read::older_points(&*self.context.log.view(), chunk.handle)?;
        let is_lost = self.context.soft.with(|cluster, _, _| cluster.has_version_newer_than_state(chunk));
        let heirs = self.context.soft.with(|cluster, view, now| heirs_of_members(cluster, view, chunk, now));
        let has_none = points.is_empty() && chunk.version == chunk.confirmed && !is_lost && heirs.is_empty();
        if has_none || chunk.confirmed == ChunkVersion::NONE {
            return Ok(Vec::new());
        }
        let mut candidates = self.context.soft.with(|cluster, _, now| {
            let is_enough = options.wanted_members == WantedMembers::Survivors
                && !cluster.usable_current_members(chunk, avoid, now).is_empty();
            if is_enough { Vec::new() } else { cluster.non_members_with_whole_replica(chunk, avoid, now) }
        });
        let servers: Vec<ServerId> = candidates.iter().map(|(server, _)| *server).collect();
        let replies = self.context.servers.inspect_replicas(reign, chunk.handle, &servers).await;
        // Guard copy_left_behind: a replica that moves to another disk stays on the old one if that disk fails. Only the new one gets
        // later mutations.
        let confirmed = replies.iter().flatten().filter(|it| it.adopted == chunk.confirmed.raw());
        let most_mutations = confirmed.map(|it| it.serial).max();
        let is_latest = |heir: ServerId, replica: &pb::InspectReplicaReply| {
            Some(replica.serial) == most_mutations
                && (self
                    .context
                    .soft
                    .with(|cluster, view, now| sees_all_disks_beside(cluster, view, chunk, heir, now))
                    || may_have_later_writes(&*self.context.log.view(), chunk, replica.length) == Ok(false))
        };
        let mut replies = replies.into_iter();
        candidates.retain(|(server, _)| {
            replies.next().and_then(Result::ok).is_some_and(|replica| {
                tracing::debug!(handle = %chunk.handle, %server, replica.adopted, replica.serial, ?points, "older replica inspected");
                // Only members have adopted the confirmed version, and each mutation since has needed all of them.
                let was_a_members = has_content(&replica) && replica.adopted == chunk.confirmed.raw();
                // Guard disk_lost_while_joining: the member may have adopted that version again on another disk, which then got the
                // mutations.
                let is_in_base = chunk.pending.as_ref().is_some_and(|pending| pending.base.contains(server));
                let was_in_use = replica.serial > 0 || !points.is_empty() || is_unwritten || is_in_base;
                was_a_members && was_in_use && heirs.contains(server) && is_latest(*server, &replica)
                    || has_all_acknowledged_data(chunk, &points, &replica)
            })
        });
        Ok(candidates)
    }
}

/// The servers that are no members, but have a data directory of a member, and report a whole replica that is not stale.
pub(crate) fn heirs_of_members(
    cluster: &Cluster,
    view: &dyn View,
    chunk: &Chunk,
    now: Moment,
) -> Vec<ServerId> {
    let is_heir = |server: &ServerId| {
        let replica = cluster.server(*server).and_then(|known| known.replicas.get(chunk.handle));
        replica.is_some_and(|replica| replica.version >= chunk.confirmed) && {
            let own = directories_of(view, *server);
            chunk.members.iter().any(|member| !directories_of(view, *member).is_disjoint(&own))
        }
    };
    let holders = cluster.non_members_with_whole_replica(chunk, &BTreeSet::new(), now);
    holders.into_iter().map(|(server, _)| server).filter(is_heir).collect()
}

/// Whether all disks of the members from which `heir` has got one are in servers that have reported. An operator may have given them up instead.
fn sees_all_disks_beside(
    cluster: &Cluster,
    view: &dyn View,
    chunk: &Chunk,
    heir: ServerId,
    now: Moment,
) -> bool {
    let own = directories_of(view, heir);
    let of_members = chunk.members.iter().map(|member| directories_of(view, *member));
    let mut unseen: BTreeSet<Uuid> = of_members.filter(|disks| !disks.is_disjoint(&own)).flatten().collect();
    for row in read::servers(view).unwrap_or_default() {
        let has_reported =
            cluster.server(row.server).is_some_and(|it| it.is_alive(now) && it.has_full_report());
        if has_reported || row.is_forgotten() {
            unseen = &unseen - &directories_of(view, row.server);
        }
    }
    unseen.is_empty()
}

/// The data directories that a server has or has had.
fn directories_of(view: &dyn View, server: ServerId) -> BTreeSet<Uuid> {
    let known = read::server_directories(view, server).ok().flatten();
    known.into_iter().flat_map(|known| known.directories).map(|directory| directory.uuid).collect()
}

/// Whether a replica has everything that was ever acknowledged or read.
pub(crate) fn has_all_acknowledged_data(
    chunk: &Chunk,
    points: &[Point],
    replica: &pb::InspectReplicaReply,
) -> bool {
    // A replica that adopted a version after the last confirmed one has everything: its content came from a current
    // replica, and no client could write since.
    let is_newer = replica.adopted > chunk.confirmed.raw();
    has_content(replica) && (is_newer || has_reached_any_point(points, replica.adopted, replica.serial))
}

/// Whether a replica with this adopted version and mutation count has the content of one of the points.
// Guard older_by_version: also compare the mutation count. With the right version, a replica may still lack the
// last mutations.
pub(super) fn has_reached_any_point(points: &[Point], adopted: u64, serial: u64) -> bool {
    points.iter().any(|point| point.version.raw() == adopted && point.serial <= serial)
}
