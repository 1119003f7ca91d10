//! Calls of operators about the whole cluster: its state, misplaced chunks, and the removal of a lost chunkserver.

use std::time::Duration;

use gfs_plan::placement::Candidate;
use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId, MasterId, ServerId};
use gfs_proto::pb::server_details::Intake;
use gfs_proto::{Error, Result, pb};
use gfs_raft::{Member, ReadView, within_term};
use gfs_state::lookup::read;
use gfs_state::schema::command::LEVEL;
use gfs_state::{Chunk, Command, Rejected};

use super::AdminService;
use super::servers::PAGE_TIME;
use crate::cluster::Obstacle;
use crate::leader::busy_error;
use crate::service::chunk_tokens::read_chunk_page;
use crate::service::to_millis;

/// A new leader counts all chunks, in steps. One status call does at most this many steps.
const COUNT_STEPS_MAX: u32 = 256;
/// If a master has not answered the leader for this long, its lag is unknown.
const MASTER_SILENCE: Duration = Duration::from_secs(3);
/// Maximum number of deleted entries that one status call counts.
const TRASH_COUNTED_MAX: usize = read::PAGE_ROWS_MAX;
/// Maximum number of chunks whose racks are checked by one call.
const MISPLACED_PAGE_MAX: u32 = 1024;
/// Number of unreadable chunks that are checked at a time for a last replica on a server that is to be removed.
const SEARCH_PAGE: usize = 10_000;

impl AdminService {
    pub(crate) async fn status_reply(&self) -> Result<pb::ClusterStatusReply> {
        self.context.require_leadership()?;
        let (counters, rev) = self.context.read_state(None, |view| read::counters(view)).await?;
        let leadership = self.context.node.leadership().borrow().clone();
        let settings = read::settings(&self.context.view())?;
        // Promise P9: count replicas from the servers' reports, never from the configuration.
        let mut counted = self.context.soft.with(|cluster, _, _| cluster.is_counted());
        // In a large cluster the count takes too long to wait for, and its steps need pauses.
        let steps =
            if self.context.soft.with(|cluster, _, _| cluster.is_crowded()) { 0 } else { COUNT_STEPS_MAX };
        let began = self.context.moment();
        for _ in 0..steps {
            counted = self.context.soft.with(|cluster, view, now| cluster.advance_first_scan(view, now));
            if counted || self.context.moment().since(began) >= PAGE_TIME {
                break;
            }
            tokio::task::yield_now().await;
        }
        let counted = counted && self.context.soft.has_all_reports()?;
        let soft = &self.context.soft;
        let (below, without) =
            soft.with(|cluster, _, _| (cluster.counted.weak().len(), cluster.counted.unreadable().len()));
        Ok(pb::ClusterStatusReply {
            cluster: self.context.node.cluster().to_string(),
            term: leadership.term.raw(),
            leader: leadership.leader.map(|(_, address)| address).unwrap_or_default(),
            masters: self.master_statuses(),
            servers: self.context.server_statuses()?,
            chunks: counters.chunks,
            chunks_below_goal: below as u64,
            chunks_without_replica: without as u64,
            files: counters.files,
            directories: counters.directories,
            rev,
            chunk_bytes: settings.chunk_bytes.raw().into(),
            counted,
        })
    }

    /// The state of the cluster with disks, silent masters, misplaced chunks and trash.
    pub(crate) async fn details_reply(&self) -> Result<pb::ClusterDetailsReply> {
        let status = self.status_reply().await?;
        let status_counted = status.counted;
        let now = self.context.wall();
        let (trash_entries, trash_more) =
            read::count_restorable(&self.context.view(), now, TRASH_COUNTED_MAX)?;
        let masters = self.master_details(&status.masters);
        let ever_admitted = read::masters(&self.context.view())?.into_iter().map(|row| row.master.raw());
        let former_masters =
            ever_admitted.filter(|id| masters.iter().all(|master| master.id != *id)).collect();
        let version_held = masters.iter().any(|master| master.holds);
        let (version, min_replicas, repair_bytes_per_second) = {
            let view = self.context.view();
            (read::cluster_level(&view)?, read::min_replicas(&view)?, read::repair_rate(&view)?)
        };
        let sums = read::directory_sums(&self.context.view(), EntryId::ROOT)?;
        let progress = self.context.leader.duties().rebalance_progress();
        let date_ahead = read::clock(&self.context.view())?.since(now);
        let chunk_bytes = read::settings(&self.context.view())?.chunk_bytes.raw();
        let (servers, misplaced, unplaceable, servers_full) = self.context.soft.with(|cluster, view, now| {
            cluster.load_server_plans(view, now);
            let cluster = &*cluster;
            let details = |status: &pb::ServerStatus| {
                let id = ServerId::from_raw(status.id);
                let plans = self.plan_status(cluster, view, id, status_counted, now);
                let known = cluster.server(id);
                let disks = known.map(|known| known.space.disks.clone());
                let release = known.map(|known| known.release.clone()).unwrap_or_default();
                let pace = cluster.paces.pace_if_slow(id).map(|pace| pace.average_times());
                let (own, others) = pace.unwrap_or_default();
                let unreachable = known.and_then(|known| known.reach.unreachable_reason());
                pb::ServerDetails {
                    id: status.id,
                    disks: disks.unwrap_or_default(),
                    release,
                    // 0 means that the server is not slow.
                    slow_ms: to_millis(own).max(u64::from(pace.is_some())),
                    others_ms: to_millis(others),
                    drains: plans.drains,
                    chunks_left: plans.chunks_left,
                    maintenance_ms: plans.maintenance_ms,
                    drain_waits_for: plans.waits_for,
                    unreachable: unreachable.unwrap_or_default().to_owned(),
                    intake: intake_of(cluster.try_candidate(id, chunk_bytes, now)).into(),
                }
            };
            let servers = status.servers.iter().map(details).collect();
            let misplaced = cluster.misplaced.chunks().len() as u64;
            let unplaceable = cluster.count_unplaceable_chunks(chunk_bytes, now);
            (servers, misplaced, unplaceable, cluster.servers.count_full_servers(chunk_bytes, now))
        });
        Ok(pb::ClusterDetailsReply {
            status: Some(status),
            masters,
            servers,
            chunks_misplaced: misplaced,
            trash_entries,
            trash_more,
            version,
            version_known: LEVEL,
            version_held,
            min_replicas,
            uneven_bytes: progress.map(|progress| progress.left_bytes),
            uneven_ms: progress.and_then(|progress| progress.left_time).map(to_millis),
            repair_bytes_per_second,
            trash_bytes: self.context.leader.duties().trash_bytes(),
            date_ahead_ms: to_millis(date_ahead),
            chunks_without_place: unplaceable,
            servers_full,
            former_masters,
            old_versions: sums.versions,
            old_version_bytes: sums.version_bytes,
            locked_directories: sums.locked,
        })
    }

    /// What each master has reported about its release.
    fn master_details(&self, masters: &[pb::MasterStatus]) -> Vec<pb::MasterDetails> {
        let details = masters.iter().map(|master| {
            let reported =
                self.context.node.version_report_of(MasterId::from_raw(master.id)).unwrap_or_default();
            pb::MasterDetails {
                id: master.id,
                silent_ms: self.time_since_last_answer(master.id).map(to_millis),
                release: reported.release,
                version_known: reported.level,
                holds: reported.holds,
                disk_hangs: self.context.node.disk_hangs_for(MasterId::from_raw(master.id)).is_some(),
            }
        });
        details.collect()
    }

    /// Time since a master last answered this leader; `None` if it never has.
    fn time_since_last_answer(&self, master: u64) -> Option<Duration> {
        if master == self.context.node.id().raw() {
            return Some(Duration::ZERO);
        }
        let silences = self.context.node.times_since_answer();
        silences.into_iter().find(|(id, _)| id.raw() == master).map(|(_, silence)| silence)
    }

    fn master_statuses(&self) -> Vec<pb::MasterStatus> {
        let lags = self.context.node.replication_lags();
        let own = self.context.node.id();
        let leads = self.context.require_leadership().is_ok();
        // The lag of a silent master is unknown, because its last known log position is outdated.
        let is_heard =
            |id: u64| self.time_since_last_answer(id).is_some_and(|silence| silence < MASTER_SILENCE);
        let lag = |id| match lags.iter().find(|(member, _)| *member == id) {
            Some((_, lag)) => is_heard(id.raw()).then_some(*lag),
            None => (leads && id == own).then_some(0),
        };
        let status = |member: Member| pb::MasterStatus {
            id: member.id.raw(),
            lag: lag(member.id),
            free_bytes: self.context.node.free_bytes(member.id),
            address: member.address,
            voter: self.context.node.is_voter(member.id),
        };
        self.context.node.membership().into_iter().map(status).collect()
    }

    /// The chunks of a file that are in fewer racks than they could be.
    pub(crate) async fn list_misplaced_chunks(
        &self,
        request: pb::MisplacedChunksRequest,
    ) -> Result<pb::MisplacedChunksReply> {
        self.context.require_leadership()?;
        let file = EntryId::from_raw(request.file);
        let first = ChunkIndex::from_raw(request.first);
        let count = request.count.clamp(1, MISPLACED_PAGE_MAX) as usize;
        let found = |view: &ReadView| read_chunk_page(view, file, first, count);
        let ((chunk_count, chunks), rev) = self.context.read_state(None, found).await?;
        let is_misplaced = |(_, chunk): &&(ChunkIndex, Chunk)| {
            self.context.soft.with(|cluster, _, _| cluster.misplaced.chunks().contains_key(&chunk.handle))
        };
        let misplaced = |(index, chunk): &(ChunkIndex, Chunk)| pb::MisplacedChunk {
            index: index.raw(),
            handle: chunk.handle.raw(),
            replicas: chunk.members.iter().map(|server| self.context.soft.describe_server(*server)).collect(),
        };
        Ok(pb::MisplacedChunksReply {
            chunks: chunks.iter().filter(is_misplaced).map(misplaced).collect(),
            checked: u32::try_from(chunks.len()).unwrap_or(u32::MAX),
            chunk_count,
            rev,
        })
    }

    /// Removes a lost chunkserver from the cluster. The state keeps the server without an address: chunks may
    /// still name it, and it gets its old id if it returns.
    pub(crate) async fn forget_lost_server(&self, request: pb::ForgetServerRequest) -> Result<pb::RevReply> {
        let reign = self.context.require_leadership()?;
        let id = ServerId::from_raw(request.server);
        let row = self.require_server(id).await?;
        let check_is_away =
            || match self.context.soft.with(|cluster, _, now| cluster.servers.is_alive(id, now)) {
                true => Err(Error::bad_argument(format!("{id} is alive: stop it first"))),
                false => Ok(()),
            };
        check_is_away()?;
        if !request.give_up {
            self.check_has_no_last_replica(id).await?;
            // That search takes long.
            check_is_away()?;
        }
        // A volume only checks its own chunks. The change comes with the next update.
        if !self.context.group()?.is_root() {
            return Ok(pb::RevReply { rev: self.context.node.applied_index().raw() });
        }
        let command = Command::RegisterServer { uuid: row.uuid, address: String::new(), rack: row.rack };
        let rev = within_term(reign.term, self.context.commit(command)).await?.rev;
        tracing::warn!(server = %id, address = row.address, "removed a lost chunkserver");
        Ok(pb::RevReply { rev })
    }

    /// Refuses to remove a server that may have the last replica of a chunk.
    async fn check_has_no_last_replica(&self, id: ServerId) -> Result<()> {
        if !self.context.soft.has_all_reports()? {
            return Err(busy_error("the leader", "chunkservers are still reporting their chunks"));
        }
        let unreadable_from = |from: ChunkHandle| -> Vec<ChunkHandle> {
            self.context.soft.with(|cluster, _, _| {
                let unreadable = cluster.counted.unreadable().iter_from(from);
                unreadable.take(SEARCH_PAGE).map(|(handle, ())| handle).collect()
            })
        };
        let may_have = |handle: ChunkHandle| match read::chunk(&self.context.view(), handle) {
            Ok(chunk) => chunk.members.contains(&id),
            Err(error) => !matches!(error, Rejected::NoSuchChunk { .. }),
        };
        let last = count_in_first_matching_page(unreadable_from, may_have).await;
        if last == 0 {
            return Ok(());
        }
        Err(Error::bad_argument(format!(
            "{id} may have the last replica or a needed shard of {last} or more chunks (`gfs fsck` lists them): bring the server back, or accept the loss of these chunks with --give-up"
        )))
    }
}

fn intake_of(judged: Result<Candidate, Obstacle>) -> Intake {
    match judged {
        Ok(candidate) if candidate.failing => Intake::Closed,
        // These last only until the server's next heartbeat.
        Ok(_) | Err(Obstacle::Suspect | Obstacle::Starting) => Intake::Open,
        Err(Obstacle::Full { .. }) => Intake::Full,
        Err(_) => Intake::Closed,
    }
}

/// Returns 0 only if no chunk of any page matches.
async fn count_in_first_matching_page(
    page_from: impl Fn(ChunkHandle) -> Vec<ChunkHandle>,
    is_match: impl Fn(ChunkHandle) -> bool,
) -> usize {
    let mut from = ChunkHandle::default();
    loop {
        let page = page_from(from);
        let count = page.iter().filter(|handle| is_match(**handle)).count();
        let next = page.last().and_then(|last| last.raw().checked_add(1));
        let Some(next) = next.filter(|_| count == 0) else { return count };
        from = ChunkHandle::from_raw(next);
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn last_replica_is_found_beyond_the_first_page() {
        let page_from = |from: ChunkHandle| -> Vec<ChunkHandle> {
            (from.raw()..25).take(10).map(ChunkHandle::from_raw).collect()
        };
        for (held, expected) in [(9_u64, 1), (10, 1), (24, 1), (25, 0)] {
            assert_eq!(
                count_in_first_matching_page(page_from, |handle| handle.raw() == held).await,
                expected
            );
        }
    }
}
