//! The service `Checks`: what the masters' comparisons have found, the end of an alarm, and the dates of backups.

use std::collections::BTreeSet;
use std::time::Duration;

use gfs_proto::id::{ChunkHandle, MasterId};
use gfs_proto::size::DELETIONS_MAX;
use gfs_proto::time::UnixMs;
use gfs_proto::{Error, Result, pb};
use gfs_state::Command;
use gfs_state::admin::checks;
use gfs_state::lookup::read;
use gfs_state::schema::command::CHECKS_LEVEL;
use tonic::{Request, Response};

use super::AdminService;
use crate::service::Answer;
use crate::service::audit::note_change;
use crate::service::context::Context;

/// Longest time between two backups that can be expected.
const BACKUP_PERIOD_MAX: Duration = Duration::from_secs(3650 * 24 * 3600);

#[gfs_proto::boxed]
impl pb::checks_server::Checks for AdminService {
    async fn status(&self, _: Request<pb::CheckStatusRequest>) -> Answer<pb::CheckStatus> {
        self.context.require_leadership()?;
        self.context.read_state(None, |_| Ok(())).await?;
        Ok(Response::new(check_status(&self.context)?))
    }

    async fn compare_all(&self, request: Request<pb::CompareAllRequest>) -> Answer<pb::StateComparison> {
        self.context.require_leader_at_version(CHECKS_LEVEL).await?;
        // Each step of a round adds to the log, so a new ticket is higher than that of any round that has begun.
        let new = self.context.node.read_index().await?.raw().saturating_add(1);
        let ticket =
            Some(request.into_inner().ticket).filter(|ticket| *ticket > 0).map_or(new, |old| old.min(new));
        Ok(Response::new(self.context.leader.duties().rounds.ask_for_round(ticket)))
    }

    async fn set_deletions(&self, request: Request<pb::SetDeletionsRequest>) -> Answer<pb::RevReply> {
        self.context.require_leader_at_version(CHECKS_LEVEL).await?;
        if !request.into_inner().allowed {
            note_change("stop deletions");
            let rev = self.context.commit(Command::StopDeletions { faults: Vec::new() }).await?.rev;
            tracing::warn!("an operator stopped all deletions");
            return Ok(Response::new(pb::RevReply { rev }));
        }
        self.context.read_state(None, |_| Ok(())).await?;
        if let Some(odd) = check_status(&self.context)?.odd_masters.first() {
            let name = MasterId::from_raw(*odd).name();
            return Err(Error::bad_argument(format!(
                "the metadata of {name} differs from that of the other masters, and {name} could become their leader: first replace {name}, beginning \
                 with `gfs master remove {name}`"
            ))
            .into());
        }
        let rev = self.context.commit(Command::ResumeDeletions {}).await?.rev;
        tracing::info!("an operator let deletions go on");
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn set_backup_period(&self, request: Request<pb::SetBackupPeriodRequest>) -> Answer<pb::RevReply> {
        let period_ms = request.into_inner().period_ms;
        if Duration::from_millis(period_ms) > BACKUP_PERIOD_MAX {
            return Err(Error::bad_argument(
                "the time between backups can be ten years at most; 0s means that no backups are expected",
            )
            .into());
        }
        self.context.require_leadership()?;
        let rev = self.context.commit(Command::SetBackupPeriod { period_ms }).await?.rev;
        tracing::info!(period_ms, "an operator set how often a backup is expected");
        Ok(Response::new(pb::RevReply { rev }))
    }

    async fn note_backup(&self, _: Request<pb::NoteBackupRequest>) -> Answer<pb::RevReply> {
        self.context.require_leadership()?;
        Ok(Response::new(pb::RevReply { rev: self.context.commit(Command::NoteBackup {}).await?.rev }))
    }

    async fn examine(&self, request: Request<pb::ExamineRequest>) -> Answer<pb::ExamineReply> {
        let mut question = request.into_inner();
        self.context.check_cluster(&question.cluster)?;
        let _permit = self.context.acquire_call_permit()?;
        let chunks = std::mem::take(&mut question.chunks);
        let reply = self.context.node.answer_examination(question).await?;
        let is_complete = |handle: &u64| self.context.soft.has_complete_form(ChunkHandle::from_raw(*handle));
        let complete_chunks = chunks.into_iter().take(DELETIONS_MAX).filter(is_complete).collect();
        Ok(Response::new(pb::ExamineReply { complete_chunks, ..reply }))
    }
}

/// The alarm and the dates of comparisons and backups, from four rows of this master's state. Only the leader knows
/// `compared_equal_ms`.
pub(super) fn check_status(context: &Context) -> Result<pb::CheckStatus> {
    let view = context.view();
    let mut status = pb::CheckStatus::default();
    status.is_on = read::cluster_level(&view)? >= CHECKS_LEVEL;
    if let Some(alarm) = checks::alarm(&view)? {
        let members: BTreeSet<MasterId> = context.node.membership().iter().map(|member| member.id).collect();
        status.deletions_stopped_ms = Some(alarm.since.raw());
        status.odd_masters = alarm.odd_masters(&members).iter().map(|master| master.raw()).collect();
        status.faults = alarm.faults.into_iter().map(|fault| fault.text).collect();
    }
    status.compared_equal_ms = context.leader.duties().rounds.equal_at().map(UnixMs::raw);
    status.round_ended_ms = checks::round(&view)?.last_ended_at.map(UnixMs::raw);
    let backups = checks::backups(&view)?;
    status.last_backup_ms = backups.last_at.map(UnixMs::raw);
    status.backup_due_ms = backups.due_at().map(UnixMs::raw);
    view.check().map(|()| status)
}
