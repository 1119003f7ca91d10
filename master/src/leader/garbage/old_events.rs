//! Removes the events that nobody will read, and reports those that a webhook has lost.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::Result;
use gfs_state::lookup::events;
use gfs_state::{Applied, Command};
use parking_lot::Mutex;

use crate::leader::shared::context::Context;

pub(crate) const OLD_EVENTS_PERIOD: Duration = Duration::from_secs(5);
/// Maximum number of commands in one tick.
const COMMANDS_MAX: usize = 32;

/// The number of lost events of each queue at the last tick, by its id.
#[derive(Default)]
pub(crate) struct OldEvents(Mutex<BTreeMap<u64, u64>>);

impl OldEvents {
    pub(crate) async fn trim(&self, context: &Context) -> Result<()> {
        if !self.report_losses_and_find_work(context)? {
            return Ok(());
        }
        for _ in 0..COMMANDS_MAX {
            if context.log.propose(Command::TrimEvents {}).await?? != (Applied::Stepped { more: true }) {
                break;
            }
        }
        Ok(())
    }

    fn report_losses_and_find_work(&self, context: &Context) -> Result<bool> {
        let (view, date) = (context.log.view(), context.clock.wall());
        let queues = events::queues(&*view)?;
        let lost = queues.iter().map(|queue| (queue.id, queue.delivery.lost)).collect();
        let before = std::mem::replace(&mut *self.0.lock(), lost);
        let mut has_work = false;
        for queue in &queues {
            // A new leader does not repeat a loss that is made up for.
            let unknown = if queue.delivery.lost_since.is_some() { 0 } else { queue.delivery.lost };
            let events =
                queue.delivery.lost.saturating_sub(before.get(&queue.id).copied().unwrap_or(unknown));
            if events > 0 {
                tracing::error!(
                    webhook = queue.webhook,
                    directory = %queue.directory,
                    events,
                    "dropped unsent events for lack of room: see `gfs webhook list`"
                );
            }
            has_work = has_work || events::needs_trimming(&*view, queue, date)?;
        }
        Ok(has_work)
    }
}
