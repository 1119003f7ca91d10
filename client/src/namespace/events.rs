//! The calls of the service `Events`, in one group of masters.

use gfs_transport::leader::Master;
use gfs_transport::trace;
use gfs_types::{Result, pb};

use crate::state::master_group::MasterGroup;
use crate::values::address::At;

impl MasterGroup {
    #[gfs_transport::boxed]
    pub(crate) async fn watch_directory(&self, at: &At) -> Result<pb::WatchDirectoryReply> {
        let request = &pb::WatchDirectoryRequest { at: Some(at.to_request_address(true)?) };
        self.ask_upgraded_leader(|master: Master| async move { master.events().watch(request.clone()).await })
            .await
    }

    /// A wait is no slow operation, so it has no trace.
    #[gfs_transport::boxed]
    pub(crate) async fn read_events(&self, request: &pb::ReadEventsRequest) -> Result<pb::ReadEventsReply> {
        let ask = |master: Master| async move { master.events().read(request.clone()).await };
        let page = trace::scope(None, self.ask_upgraded_leader(ask)).await?;
        // A lookup after an event must not find an older state.
        self.observe_rev(page.rev);
        Ok(page)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn set_event_queue(&self, request: &pb::SetEventQueueRequest) -> Result<()> {
        let ask = |master: Master| async move { master.events().set_queue(request.clone()).await };
        self.ask_upgraded_leader(ask).await.map(drop)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn list_event_queues(
        &self,
        request: pb::ListEventQueuesRequest,
    ) -> Result<Vec<pb::EventQueue>> {
        let ask = |master: Master| async move { master.events().list_queues(request).await };
        Ok(trace::scope(None, self.ask_upgraded_leader(ask)).await?.queues)
    }

    #[gfs_transport::boxed]
    pub(crate) async fn note_delivery(&self, request: &pb::NoteDeliveryRequest) -> Result<pb::EventQueue> {
        self.ask_upgraded_leader(|master: Master| async move {
            master.events().note_delivery(request.clone()).await
        })
        .await
    }
}
