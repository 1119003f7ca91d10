//! Lets gateways send the events of webhooks. Not a part of the SDK.

use gfs_types::id::EntryId;
use gfs_types::pb;

use crate::admin::all_groups::Scope;
use crate::fs::{Gfs, Result, run_read};
use crate::state::core::Core;
use crate::values::address::At;

use std::sync::Arc;

/// The queues of webhooks in all groups of masters. Each call can be repeated.
#[derive(Clone, Debug)]
pub struct WebhookQueues(pub Gfs);

#[expect(clippy::missing_errors_doc, reason = "not a part of the SDK")]
impl WebhookQueues {
    /// Begins to keep the events below a directory for a webhook.
    pub async fn open(&self, directory: EntryId, webhook: &str) -> Result<()> {
        let (directory, webhook) = (directory.raw(), webhook.into());
        self.set(pb::SetEventQueueRequest { directory, webhook, is_open: true }).await
    }
    /// Drops them.
    pub async fn close(&self, directory: EntryId, webhook: &str) -> Result<()> {
        let (directory, webhook) = (directory.raw(), webhook.into());
        self.set(pb::SetEventQueueRequest { directory, webhook, is_open: false }).await
    }
    async fn set(&self, request: pb::SetEventQueueRequest) -> Result<()> {
        let (at, request) = (At::from(EntryId::from_raw(request.directory)), &request);
        let set = |core: Arc<Core>, _| async move {
            core.masters.ask_upgraded_leader(rpc!(events.set_queue(request))).await.map(drop)
        };
        self.0.change_in_group(&at, set).await
    }

    /// All queues. Fails if a volume does not answer.
    pub async fn all(&self) -> Result<Vec<pb::EventQueue>> {
        run_read("", Scope::all(self.0.core()).event_queues()).await
    }
    /// The queues that have something to send and no sender, in the groups that answer.
    pub async fn unattended(&self) -> Result<Vec<pb::EventQueue>> {
        run_read("", Scope::all(self.0.core()).unattended_event_queues()).await
    }

    /// The events after a position. Waits up to a second for the first one.
    pub async fn read(
        &self,
        queue: &pb::EventQueue,
        after: pb::EventPosition,
    ) -> Result<pb::ReadEventsReply> {
        let (directory, webhook) = (queue.directory, queue.webhook.clone());
        self.0
            .read_events(&pb::ReadEventsRequest { directory, webhook, after: Some(after), waits: true })
            .await
    }

    /// Takes or keeps the duty to send, and returns the queue afterwards.
    pub async fn note_delivery(&self, request: &pb::NoteDeliveryRequest) -> Result<pb::EventQueue> {
        let at = At::from(EntryId::from_raw(request.directory));
        let note = |core: Arc<Core>, _| async move {
            core.masters.ask_upgraded_leader(rpc!(events.note_delivery(request))).await
        };
        self.0.change_in_group(&at, note).await
    }
}
