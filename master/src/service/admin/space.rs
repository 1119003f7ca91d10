//! Tells what the space of the chunkservers is used for, and who keeps deleted files open.

use gfs_proto::{Result, pb};

use super::overview::OverviewService;
use super::servers::PAGE_TIME;
use crate::service::to_millis;

impl OverviewService {
    /// Counts anew if that takes only a moment. Otherwise the count goes on in the background.
    pub(super) async fn space_usage(&self) -> Result<pb::SpaceUsage> {
        self.context.require_leadership()?;
        self.context.read_state(None, |_| Ok(())).await?;
        let (duties, clock) = (self.context.leader.duties(), &self.context.environment.clock);
        if self.context.soft.has_all_reports()? {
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
            (holder.name, holder.bytes) = (self.traces.name_of_session(session), bytes);
            usage.holders.push(holder);
        }
        Ok(usage)
    }
}
