//! The queues of webhooks: opens and closes them, moves their cursors, and tells operators how they fare.

use std::collections::BTreeMap;

use gfs_plan::health_checks::WebhookFacts;
use gfs_proto::id::EntryId;
use gfs_proto::limits::is_webhook_name;
use gfs_proto::time::UnixMs;
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::{events, path_walk, read};
use gfs_state::schema::events::EventQueue;
use gfs_state::{Address, Command, Rejected, View};

use super::{EventService, describe_position, open_queue_command, parse_position};
use crate::service::context::Context;
use crate::service::messages::refusal::Refusal;
use crate::service::{audit, to_millis};

/// Longer errors and paths are cut, so that the list of all queues fits into one message.
const TEXT_BYTES_MAX: usize = 400;

fn parse_webhook(name: String) -> Result<String> {
    if is_webhook_name(&name) { Ok(name) } else { Err(Error::bad_argument("invalid webhook name")) }
}

fn is_for_webhook(queue: &EventQueue) -> bool {
    !queue.is_closed() && !queue.is_for_watchers()
}

fn shorten(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}

fn describe_queue(view: &dyn View, queue: EventQueue, date: UnixMs) -> Result<pb::EventQueue, Rejected> {
    Ok(pb::EventQueue {
        directory: queue.directory.raw(),
        path: shorten(path_walk::real_path(view, &Address::of_id(queue.directory)).unwrap_or_default()),
        first: Some(describe_position(queue.first)),
        waiting: queue.count(),
        behind_ms: events::first_event(view, &queue)?.map_or(0, |event| to_millis(date.since(event.date))),
        sender: events::sender_at(&queue, date).unwrap_or(0),
        lost: queue.delivery.lost,
        lost_since_ms: queue.delivery.lost_since.map(UnixMs::raw),
        has_volume_below: read::entry(view, queue.directory).is_ok_and(|entry| entry.more.volumes_below > 0),
        error: queue.delivery.error.unwrap_or_default(),
        webhook: queue.webhook,
    })
}

impl EventService {
    pub(super) async fn open_or_close_queue(&self, request: pb::SetEventQueueRequest) -> Result<()> {
        let (directory, webhook) = (EntryId::from_raw(request.directory), parse_webhook(request.webhook)?);
        self.context.require_leadership()?;
        let command = if request.is_open {
            open_queue_command(directory, webhook, 0)
        } else {
            Command::CloseQueue { directory, webhook }
        };
        audit::note_change(&command);
        self.propose_for_queue(command).await
    }

    pub(super) async fn list_event_queues(
        &self,
        only_unattended: bool,
    ) -> Result<Vec<pb::EventQueue>, Refusal> {
        self.context.require_leadership()?;
        let date = self.context.node.date().await;
        let is_unattended = |queue: &EventQueue| {
            (queue.count() > 0 || queue.delivery.lost_since.is_some())
                && events::sender_at(queue, date).is_none()
        };
        let list = |view: &gfs_raft::ReadView| {
            let queues = events::queues(view)?.into_iter().filter(is_for_webhook);
            let wanted = queues.filter(|queue| !only_unattended || is_unattended(queue));
            wanted.map(|queue| describe_queue(view, queue, date)).collect()
        };
        // Gateways ask each second, and again if the answer was old.
        let listed = if only_unattended {
            self.context.read_present_state(list)
        } else {
            self.context.read_state(None, list).await
        };
        Ok(listed?.0)
    }

    pub(super) async fn note_delivery_and_describe(
        &self,
        request: pb::NoteDeliveryRequest,
    ) -> Result<pb::EventQueue, Refusal> {
        let (directory, webhook) = (EntryId::from_raw(request.directory), parse_webhook(request.webhook)?);
        let pb::NoteDeliveryRequest { sender, made_up_for, .. } = request;
        let (sent, error) = (parse_position(request.sent), request.error.map(shorten));
        let command =
            Command::NoteDelivery { directory, webhook: webhook.clone(), sender, sent, error, made_up_for };
        self.propose_for_queue(command).await?;
        let date = self.context.node.date().await;
        let describe = |view: &gfs_raft::ReadView| {
            let queue = events::queue(view, directory, &webhook)?;
            describe_queue(view, queue.ok_or(Rejected::NoSuchEntry { entry: directory })?, date)
        };
        Ok(self.context.read_present_state(describe)?.0)
    }
}

/// How each webhook fares in this group, by its name.
pub(crate) fn measure_webhooks(context: &Context) -> Result<BTreeMap<String, WebhookFacts>> {
    let (view, date) = (context.view(), context.wall());
    let mut webhooks: BTreeMap<String, WebhookFacts> = BTreeMap::new();
    for queue in events::queues(&view)?.into_iter().filter(is_for_webhook) {
        let oldest = events::first_event(&view, &queue)?;
        let facts = webhooks.entry(queue.webhook.clone()).or_default();
        facts.waiting += queue.count();
        facts.behind = facts.behind.max(oldest.map(|event| date.since(event.date)).unwrap_or_default());
        facts.is_failing |= queue.delivery.error.is_some();
        facts.lost += queue.delivery.lost;
        facts.has_open_loss |= queue.delivery.lost_since.is_some();
        let since_loss = queue.delivery.lost_at.map(|at| date.since(at));
        facts.since_loss = facts.since_loss.into_iter().chain(since_loss).min();
    }
    Ok(webhooks)
}
