//! Tells the leader the spans of slow and failed operations, and the reports of a gateway or mount. Nothing waits for
//! that but [`Core::close`], and spans that can't be told are dropped.

use std::sync::{Arc, Weak};
use std::time::Duration;

use gfs_transport::leader::Master;
use gfs_transport::trace::{self, SpanStore};
use gfs_types::{Error, pb};
use tokio::time::{Instant, sleep, timeout};

use crate::state::core::Core;
use crate::state::master_group::unimplemented_to_not_upgraded;

/// A client waits this long after a report, however much goes wrong.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a gateway or mount reports without news: while it has recent errors or losses, so that a new leader hears
/// of them; and else.
const TROUBLED_PERIOD: Duration = Duration::from_secs(10);
const IDLE_PERIOD: Duration = Duration::from_secs(60);
/// How long a report may take. After a failure the masters may be silent, and a program should not wait long for its end.
const TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Ends with the client.
pub(crate) async fn keep_telling(core: Weak<Core>, span_store: Arc<SpanStore>) {
    let mut period = IDLE_PERIOD;
    loop {
        let began = Instant::now();
        timeout(period, span_store.until_news()).await.ok();
        // A command that is about to end tells its own span, and waits for the answer.
        sleep(PAUSE.saturating_sub(began.elapsed()).max(PAUSE / 10)).await;
        let Some(core) = core.upgrade() else { return };
        let door = core.reporter.report(&core.masters);
        let is_troubled = door
            .as_ref()
            .is_some_and(|door| door.recent_errors + door.lost_files > 0 || !door.drives.is_empty());
        period = if core.tell(door).await && !is_troubled { IDLE_PERIOD } else { TROUBLED_PERIOD };
    }
}

impl Core {
    /// Sends the untold spans and this report, if there is anything to send. False if that is worth another try.
    #[gfs_transport::boxed]
    pub(crate) async fn tell(&self, door: Option<pb::DoorReport>) -> bool {
        let notes = self.masters.span_store.take_untold(&self.reporter.name_in_notes());
        let request = pb::TellRequest { notes, door };
        if request == pb::TellRequest::default() {
            return true;
        }
        let is_last = request.door.as_ref().is_some_and(|door| door.ends);
        let has_failed = request.notes.iter().any(|note| note.is_fault);
        let time_limit = if is_last || has_failed { TIMEOUT_AFTER_FAILURE } else { TIMEOUT };
        let tell = |master: Master| {
            let request = request.clone();
            async move { Ok(unimplemented_to_not_upgraded(master.trails().tell(request).await)?) }
        };
        let told = trace::scope(None, self.masters.channel.call(time_limit.min(self.timeout()), tell)).await;
        let told =
            told.inspect_err(|error| tracing::debug!(%error, "can't tell the masters about slow operations"));
        !matches!(told, Err(Error::DeadlineExceeded { .. }))
    }
}
