//! Tells what the space of the chunkservers is used for, and who keeps deleted files open.

use gfs_proto::id::ClientId;
use gfs_proto::{Result, pb};
use gfs_state::lookup::holders::open_holders;
use gfs_state::{Entry, View};

use super::servers::PAGE_TIME;
use crate::service::{Service, to_millis};

/// Maximum number of holders that are named for one file.
const HOLDERS_MAX: usize = 3;

impl Service {
    /// Counts anew if that takes only a moment. Otherwise the count goes on in the background.
    pub(crate) async fn space_usage(&self) -> Result<pb::SpaceUsage> {
        self.leader.require_leadership()?;
        self.read_state(None, |_| Ok(())).await?;
        let (duties, clock) = (self.leader.duties(), &self.environment.clock);
        if self.soft.has_all_reports()? {
            duties.space.request();
        }
        let began = clock.moment();
        while duties.advance_space_survey()? && clock.moment().since(began) < PAGE_TIME {
            tokio::task::yield_now().await;
        }
        let Some((ended, totals)) = duties.space.last_totals() else { return Ok(pb::SpaceUsage::default()) };
        let mut usage = pb::SpaceUsage::default();
        usage.age_ms = Some(to_millis(clock.moment().since(ended)));
        (usage.file_bytes, usage.version_bytes) = (totals.file_bytes, totals.version_bytes);
        (usage.trash_bytes, usage.waiting_bytes) = (totals.trash_bytes, totals.waiting_bytes);
        for (session, bytes) in totals.holders {
            let mut holder = pb::SpaceHolder::default();
            (holder.name, holder.bytes) = (self.name_of_session(session), bytes);
            usage.holders.push(holder);
        }
        Ok(usage)
    }

    pub(crate) fn holder_names(&self, view: &dyn View, file: &Entry) -> Vec<String> {
        let sessions = open_holders(view, file, HOLDERS_MAX).unwrap_or_default();
        sessions.into_iter().map(|session| self.name_of_session(session)).collect()
    }

    fn name_of_session(&self, session: ClientId) -> String {
        let mut reports = self.reporting_interfaces().into_iter().map(|interface| interface.report);
        let found = reports.find(|report| report.session == session.raw());
        found.map_or_else(
            || format!("the session {session}"),
            |report| format!("{} {}", report.kind, report.name),
        )
    }
}
