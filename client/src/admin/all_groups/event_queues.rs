//! The queues of webhooks in all groups.

use std::sync::Arc;

use gfs_transport::trace;
use gfs_types::{Result, pb};

use super::{SHORT_TIMEOUT, Scope};
use crate::state::core::Core;

impl Scope {
    pub(crate) async fn event_queues(&self) -> Result<Vec<pb::EventQueue>> {
        let list = |core| list_queues(core, pb::ListEventQueuesRequest { only_unattended: false });
        self.ask_all(list, |all, _, more| all.extend(more)).await
    }

    /// A silent volume must not keep the events of the other groups from being sent.
    pub(crate) async fn unattended_event_queues(&self) -> Result<Vec<pb::EventQueue>> {
        let list = |core| list_queues(core, pb::ListEventQueuesRequest { only_unattended: true });
        let mut all = self.ask_first(list).await?;
        let of_volumes = self.ask_others(Some(SHORT_TIMEOUT), list).await;
        all.extend(of_volumes.into_iter().filter_map(|volume| volume.answer.ok()).flatten());
        Ok(all)
    }
}

async fn list_queues(core: Arc<Core>, request: pb::ListEventQueuesRequest) -> Result<Vec<pb::EventQueue>> {
    Ok(trace::scope(None, core.masters.ask_upgraded_leader(rpc!(events.list_queues(request)))).await?.queues)
}
