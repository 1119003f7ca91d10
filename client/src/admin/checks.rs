//! Calls for operators: the masters' checks of themselves, and the dates of backups.

use std::time::Duration;

use gfs_types::{Result, pb};

use crate::state::master_group::MasterGroup;
use crate::state::rpc::rpc;

/// How often the leader is asked how far a comparison is.
const POLL_PERIOD: Duration = Duration::from_millis(200);
/// A backup is complete without its date, so the call that stores the date gives up soon.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);

impl MasterGroup {
    #[gfs_transport::boxed]
    pub(crate) async fn check_status(&self) -> Result<pb::CheckStatus> {
        self.ask_upgraded_leader(rpc!(checks.status(pb::CheckStatusRequest {}))).await
    }

    /// `add_rows` gets the number of rows that were compared since its last call.
    #[gfs_transport::boxed]
    pub(crate) async fn compare_states(
        &self,
        add_rows: &(dyn Fn(u64) + Sync),
    ) -> Result<pb::StateComparison> {
        let mut rows = 0;
        let mut request = pb::CompareAllRequest { ticket: 0 };
        loop {
            let comparison = self.ask_upgraded_leader(rpc!(checks.compare_all(request))).await?;
            // After a failover the comparison restarts, so its count of rows can fall.
            add_rows(comparison.rows.saturating_sub(rows));
            rows = rows.max(comparison.rows);
            if comparison.is_done {
                return Ok(comparison);
            }
            request.ticket = comparison.ticket;
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }

    #[gfs_transport::boxed]
    pub(crate) async fn set_deletions(&self, allowed: bool) -> Result<()> {
        let request = pb::SetDeletionsRequest { allowed };
        self.change_setting(rpc!(checks.set_deletions(request))).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn set_backup_period(&self, period: Duration) -> Result<()> {
        let request =
            pb::SetBackupPeriodRequest { period_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX) };
        self.change_setting(rpc!(checks.set_backup_period(request))).await
    }

    #[gfs_transport::boxed]
    pub(crate) async fn note_backup(&self) -> Result<()> {
        let ask = rpc!(checks.note_backup(pb::NoteBackupRequest {}));
        self.ask_upgraded_leader_within(self.timeout().min(NOTE_TIMEOUT), ask).await.map(drop)
    }
}
