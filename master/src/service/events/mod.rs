//! The service `Events` (docs/develop/decisions/0057). The masters keep nothing for a single watcher: it brings its position
//! with each call.
//!
//! May use: `audit`, `context`, `messages`.

pub(super) mod queues;
mod watchers;

use std::sync::Arc;

use gfs_proto::id::EntryId;
use gfs_proto::{Result, fault, pb};
use gfs_state::Command;
use gfs_state::events::queues::EVENT_BYTES_MAX;
use gfs_state::schema::command::EVENTS_LEVEL;
use gfs_state::schema::events::{Event, EventKind, EventPosition};
use tonic::{Request, Response};

use crate::service::Answer;
use crate::service::context::Context;
use crate::service::messages::attributes;

/// The service `Events`.
pub(crate) struct EventService {
    context: Arc<Context>,
    watchers: watchers::Watchers,
}

#[gfs_proto::boxed]
impl pb::events_server::Events for EventService {
    async fn watch(&self, request: Request<pb::WatchDirectoryRequest>) -> Answer<pb::WatchDirectoryReply> {
        let at = attributes::parse_address(request.into_inner().at.as_ref())?;
        self.context.require_leader_at_version(EVENTS_LEVEL).await?;
        Ok(Response::new(self.watch_directory(&at).await?))
    }

    async fn read(&self, request: Request<pb::ReadEventsRequest>) -> Answer<pb::ReadEventsReply> {
        self.context.require_leader_at_version(EVENTS_LEVEL).await?;
        Ok(Response::new(self.read_events(&request.into_inner()).await?))
    }

    async fn set_queue(&self, request: Request<pb::SetEventQueueRequest>) -> Answer<pb::SetEventQueueReply> {
        self.open_or_close_queue(request.into_inner()).await?;
        Ok(Response::new(pb::SetEventQueueReply {}))
    }

    async fn list_queues(
        &self,
        request: Request<pb::ListEventQueuesRequest>,
    ) -> Answer<pb::ListEventQueuesReply> {
        let queues = self.list_event_queues(request.into_inner().only_unattended).await?;
        Ok(Response::new(pb::ListEventQueuesReply { queues }))
    }

    async fn note_delivery(&self, request: Request<pb::NoteDeliveryRequest>) -> Answer<pb::EventQueue> {
        Ok(Response::new(self.note_delivery_and_describe(request.into_inner()).await?))
    }
}

impl EventService {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self { context, watchers: Default::default() }
    }

    pub(super) fn watcher_count(&self) -> usize {
        self.watchers.count()
    }

    /// The commands of queues have no session, because a repeat changes nothing. So the handlers check the rights.
    async fn propose_for_queue(&self, command: Command) -> Result<()> {
        let _permit = self.context.acquire_call_permit()?;
        let (index, applied) = self.context.propose_unchecked(command).await?;
        crate::service::audit::note_index(index);
        Ok(applied.map(drop)?)
    }
}

fn open_queue_command(directory: EntryId, webhook: String, opened_by: u64) -> Command {
    let bytes_max = fault::tunable_value("event_bytes_max", EVENT_BYTES_MAX);
    Command::OpenQueue { directory, webhook, opened_by, bytes_max }
}

fn parse_position(position: Option<pb::EventPosition>) -> EventPosition {
    let pb::EventPosition { number, change } = position.unwrap_or_default();
    EventPosition { number, change }
}

fn describe_position(EventPosition { number, change }: EventPosition) -> pb::EventPosition {
    pb::EventPosition { number, change }
}

fn describe_event((position, event): (EventPosition, Event)) -> pb::Event {
    let kind = match event.kind {
        EventKind::Created {} => pb::EventKind::Created,
        EventKind::Written {} => pb::EventKind::Written,
        EventKind::Changed {} => pb::EventKind::Changed,
        EventKind::Removed {} => pb::EventKind::Removed,
        EventKind::Moved {} => pb::EventKind::Moved,
        EventKind::Marked {} => pb::EventKind::Marked,
        EventKind::VersionRemoved {} => pb::EventKind::VersionRemoved,
    };
    let records = event.more.records.into_iter();
    pb::Event {
        kind: kind.into(),
        position: Some(describe_position(position)),
        date_ms: event.date.raw(),
        path: event.name.path,
        moved_from: event.more.moved_from.map(|from| from.path).unwrap_or_default(),
        entry: event.entry.raw(),
        entry_kind: attributes::kind_to_message(&event.entry_kind).into(),
        length: event.length,
        modified_ns: event.modified_ns,
        has_entries: event.more.has_entries,
        version: event.more.version,
        records: records.map(|(name, value)| pb::Extended { name, value: value.into() }).collect(),
        changed_record: event.more.changed_record.unwrap_or_default(),
    }
}
