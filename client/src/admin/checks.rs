//! Calls for operators: the masters' checks of themselves, and the dates of backups.

use std::time::Duration;

use gfs_types::time::to_millis;
use gfs_types::{Result, pb};

use crate::state::master_group::MasterGroup;

/// How often the leader is asked how far a comparison is.
const POLL_PERIOD: Duration = Duration::from_millis(200);
/// A backup is complete without its date, so the call that stores the date gives up soon.
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);

impl MasterGroup {
    requests! { ask_upgraded_leader:
        check_status() -> pb::CheckStatus = checks.status(pb::CheckStatusRequest {});
    }
    requests! { change_setting:
        set_deletions(allowed: bool) -> () = checks.set_deletions(pb::SetDeletionsRequest { allowed });
        set_backup_period(period: Duration) -> () =
            checks.set_backup_period(pb::SetBackupPeriodRequest { period_ms: to_millis(period) });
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
    pub(crate) async fn note_backup(&self) -> Result<()> {
        let ask = rpc!(checks.note_backup(pb::NoteBackupRequest {}));
        self.ask_upgraded_leader_within(self.timeout().min(NOTE_TIMEOUT), ask).await.map(drop)
    }
}
