//! Replaces the slow members of chunks that are being written, because each write waits for all members. The replica
//! moves as in a drain: the slow member stays confirmed until the new one has everything.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, ServerId};
use gfs_proto::time::Moment;
use gfs_state::lookup::read;

use super::priorities::{RepairPlanner, RepairRequest};
use super::repairer::{RepairJob, RepairPurpose};

/// Writes wait during a move, so a chunk gets only one attempt in this time.
const PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of attempts within [`PAUSE`], for all chunks together.
const ATTEMPTS_MAX: usize = 1024;

/// When the recent attempts to replace a slow member began.
#[derive(Debug, Default)]
pub(crate) struct Replacements(BTreeMap<ChunkHandle, Moment>);

impl RepairPlanner<'_> {
    pub(super) fn plan_replacements(&mut self, chunks: BTreeSet<ChunkHandle>, recent: &mut Replacements) {
        recent.0.retain(|_, began| self.now.since(*began) < PAUSE);
        for handle in chunks {
            if recent.0.len() >= ATTEMPTS_MAX || recent.0.contains_key(&handle) {
                continue;
            }
            let Some(job) = self.choose_replacement(handle) else { continue };
            tracing::debug!(%handle, slow = ?job.leaves, "replacing a slow member");
            metrics::counter!("gfs_slow_member_moves_total").increment(1);
            recent.0.insert(handle, self.now);
            self.add_job(handle, job);
        }
    }

    /// `None` unless a faster server can take the replica, and the chunk stays in as many racks.
    fn choose_replacement(&mut self, handle: ChunkHandle) -> Option<RepairJob> {
        let cluster = self.cluster;
        let chunk = read::chunk(self.view, handle).ok()?;
        let slow = chunk.members.iter().copied().find(|server| cluster.paces.is_avoided(*server))?;
        let current = cluster.usable_current_members(&chunk, &BTreeSet::new(), self.now);
        let is_leased = chunk.lease.as_ref().is_some_and(|lease| lease.expires_at > self.wall);
        let has_to_leave = |server: &ServerId| {
            *server != slow && (cluster.plans.is_draining(*server) || cluster.is_leaving(*server, handle))
        };
        let has_other_work = chunk.pending.is_some()
            || current.len() != chunk.members.len()
            || current.len() != chunk.goal as usize
            || chunk.members.iter().any(has_to_leave);
        // The only replica of a chunk can't move in one grant.
        if !is_leased || has_other_work || current.len() < 2 {
            return None;
        }
        let wanted = RepairRequest { leaves: BTreeSet::from([slow]), ..RepairPurpose::Move.into() };
        let job = self.choose_job(handle, wanted).ok()?;
        let joins = job.copy.to.first().copied().filter(|server| !cluster.paces.is_avoided(*server))?;
        let racks_before: BTreeSet<&str> = current.iter().map(|(_, rack)| rack.as_str()).collect();
        let mut racks: BTreeSet<&str> =
            current.iter().filter(|(server, _)| *server != slow).map(|(_, rack)| rack.as_str()).collect();
        racks.insert(cluster.server(joins)?.rack.as_str());
        (racks.len() >= racks_before.len()).then_some(job)
    }
}
