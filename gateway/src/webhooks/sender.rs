//! Posts the events of one queue in their order, for as long as this gateway has the duty.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::TryStreamExt;
use gfs_client::fs::{Attributes, EntryId, Error, Gfs, WebhookQueues};
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::pb;
use gfs_proto::time::to_millis;
use tokio::time::Instant;

use crate::error::if_present;
use crate::http_post::{HttpTarget, KeptConnection};
use crate::mapping::object_paths::is_hidden_name;
use crate::mapping::stored_metadata::{CONTENT, DIRECTORY, HEADERS};
use crate::metrics::Metrics;
use crate::notification_rules::Notifications;
use crate::settings;
use crate::webhooks::message::{Message, event_below, messages_of};
use crate::webhooks::registry::{self, Webhook};
use crate::webhooks::skips::{self, Skip};

/// The duty lasts 20 seconds. A sender takes it again after this time, so that it outlasts each post.
const RENEWAL: Duration = Duration::from_secs(5);
const POST_TIMEOUT: Duration = Duration::from_secs(10);
/// The cursor at the masters moves after this time or this many events. The next sender repeats those in between.
const CURSOR_PERIOD: Duration = Duration::from_secs(1);
const CURSOR_EVENTS: u64 = 512;
/// The pause after a failed post doubles from the first to the second.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A sender without events lets its duty run out, so that idle buckets cost the masters' log nothing. It ends only after
/// that: no other sender would begin before.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// After a page with fewer events the queue is nearly empty, and there is time to make up for lost ones.
const SHORT_PAGE: usize = 32;

/// Why a sender ends before it is idle. A gateway starts another one if events are waiting.
#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error("another gateway sends these events")]
    Relieved,
    #[error(transparent)]
    Cluster(#[from] Error),
}

struct Route {
    rules: Notifications,
    webhook: Webhook,
    target: HttpTarget,
    connection: KeptConnection,
}

impl Route {
    /// Keeps the connection of the `former` route if the webhook is unchanged.
    async fn look_up(fs: &Gfs, queue: &pb::EventQueue, former: Option<Self>) -> Result<Self, String> {
        let (bucket, name) = (EntryId::from_raw(queue.directory), &queue.webhook);
        let (settings, webhook) = tokio::join!(settings::read(fs, bucket), registry::find(fs, name));
        let rules = settings.map_err(|error| error.to_string())?.notifications.unwrap_or_default();
        let webhook = webhook.map_err(|error| error.to_string())?;
        let webhook =
            webhook.ok_or_else(|| format!("there is no webhook {name}: `gfs webhook add` makes it"))?;
        // Guard webhook_of_other_path: a bucket must not take its webhook along to where that is not allowed.
        if !webhook.is_for(&queue.path) {
            let path = &webhook.for_path;
            return Err(format!(
                "this webhook is allowed only for buckets in {path}, and the bucket is not in {path} any more: move the bucket back, or change --for with `gfs webhook add --replace`"
            ));
        }
        if let Some(former) = former.filter(|former| former.webhook == webhook) {
            return Ok(Self { rules, ..former });
        }
        let target = webhook.target().map_err(|error| format!("{error}: {}", error.step))?;
        Ok(Self { rules, webhook, target, connection: KeptConnection::default() })
    }
}

struct Sender {
    queues: WebhookQueues,
    /// As the masters last described it.
    queue: pb::EventQueue,
    id: u64,
    metrics: Arc<Metrics>,
    sent: pb::EventPosition,
    made_up_for: u64,
    /// The last request that was carried out. Each drops one message.
    skipped: Option<Skip>,
    /// When the call began that last took the duty.
    noted_at: Instant,
    /// The error says why nothing can be sent.
    route: Result<Route, String>,
}

pub(super) async fn send_queue(queues: WebhookQueues, queue: pb::EventQueue, id: u64, metrics: Arc<Metrics>) {
    let (sent, noted_at) = (queue.first.unwrap_or_default(), Instant::now());
    let mut sender = Sender {
        queues,
        queue,
        id,
        metrics,
        sent,
        made_up_for: 0,
        skipped: None,
        noted_at,
        route: Err(String::new()),
    };
    if let Err(error) = Box::pin(sender.run()).await {
        tracing::debug!(webhook = sender.queue.webhook, %error, "stopped sending events");
    }
}

impl Sender {
    async fn run(&mut self) -> Result<(), Stop> {
        self.note(None).await?;
        self.sent = self.queue.first.unwrap_or_default();
        let mut busy_at = Instant::now();
        while busy_at.elapsed() < IDLE_MAX {
            let page = self.queues.read(&self.queue, self.sent).await?;
            if page.is_closed {
                break;
            }
            // After the page, so that a rule holds for every change since it was stored.
            if !page.events.is_empty() {
                self.note_if_due().await?;
                self.look_up_route().await;
            }
            for event in &page.events {
                self.send_event(event).await?;
                self.sent = event.position.unwrap_or_default();
                self.note_if_due().await?;
                busy_at = Instant::now();
            }
            self.sent = page.next.unwrap_or_default();
            if self.unnoted() > 0 {
                self.note_if_due().await?;
            }
            if !page.has_gap && page.events.len() < SHORT_PAGE {
                self.make_up_for_lost_events().await?;
            }
        }
        Ok(())
    }

    /// Keeps the duty, and moves the cursor. `error` replaces the one that operators see.
    async fn note(&mut self, error: Option<&str>) -> Result<(), Stop> {
        let request = pb::NoteDeliveryRequest {
            directory: self.queue.directory,
            webhook: self.queue.webhook.clone(),
            sender: self.id,
            sent: Some(self.sent),
            error: error.map(str::to_owned),
            made_up_for: self.made_up_for,
        };
        self.noted_at = Instant::now();
        self.queue = self.queues.note_delivery(&request).await?;
        if self.queue.sender == self.id { Ok(()) } else { Err(Stop::Relieved) }
    }

    /// How many events were sent since the cursor has moved.
    fn unnoted(&self) -> u64 {
        self.sent.number.saturating_sub(self.queue.first.unwrap_or_default().number)
    }

    async fn note_if_due(&mut self) -> Result<(), Stop> {
        let unnoted = self.unnoted();
        let period = if unnoted > 0 { CURSOR_PERIOD } else { RENEWAL };
        if unnoted >= CURSOR_EVENTS || self.noted_at.elapsed() >= period {
            self.note(None).await
        } else {
            Ok(())
        }
    }

    async fn look_up_route(&mut self) {
        let former = std::mem::replace(&mut self.route, Err(String::new())).ok();
        self.route = Route::look_up(&self.queues.0, &self.queue, former).await;
    }

    /// The masters have one event for a whole tree. Its objects are sent as they are now.
    async fn send_event(&mut self, event: &pb::Event) -> Result<(), Stop> {
        self.send_messages(event).await?;
        if event.has_entries {
            self.send_tree(event, |below, entry| Some(event_below(event, below, entry))).await?;
        }
        Ok(())
    }

    /// Follows no links. The entries of a removed directory are in the trash, where they keep their ids.
    async fn send_tree(
        &mut self,
        top: &pb::Event,
        event_of: impl Fn(&str, &Attributes) -> Option<pb::Event>,
    ) -> Result<(), Stop> {
        let fs = self.queues.0.clone();
        let list = |id: EntryId| fs.list(id).extended(CONTENT).extended(HEADERS).extended(DIRECTORY).stream();
        let mut open = vec![(String::new(), list(EntryId::from_raw(top.entry)))];
        while let Some((path, entries)) = open.last_mut() {
            let Some(entry) = if_present(entries.try_next().await)?.flatten() else {
                open.pop();
                continue;
            };
            self.note_if_due().await?;
            if is_hidden_name(&entry.name)
                || entry.is_volume_top()
                || !(entry.is_file() || entry.is_directory())
            {
                continue;
            }
            let below = format!("{path}/{}", entry.name);
            if let Some(event) = event_of(&below, &entry) {
                self.send_messages(&event).await?;
            }
            if entry.is_directory() {
                open.push((below, list(entry.id)));
            }
        }
        Ok(())
    }

    /// Sends every object that has changed since the first lost event.
    async fn make_up_for_lost_events(&mut self) -> Result<(), Stop> {
        let (Some(since_ms), lost) = (self.queue.lost_since_ms, self.queue.lost) else { return Ok(()) };
        tracing::error!(
            webhook = self.queue.webhook,
            bucket = ?self.queue.path,
            lost,
            "the masters have dropped events; sending the objects that changed since, but no removals"
        );
        self.look_up_route().await;
        let top = pb::Event {
            kind: pb::EventKind::Created.into(),
            entry: self.queue.directory,
            ..Default::default()
        };
        let if_changed = |below: &str, entry: &Attributes| {
            let changed = entry.changed.duration_since(UNIX_EPOCH).unwrap_or_default();
            let date_ms = to_millis(changed);
            let position = Some(pb::EventPosition { number: 0, change: entry.change });
            (date_ms >= since_ms).then(|| pb::Event { date_ms, position, ..event_below(&top, below, entry) })
        };
        self.send_tree(&top, if_changed).await?;
        self.made_up_for = lost;
        self.note(None).await
    }

    async fn send_messages(&mut self, event: &pb::Event) -> Result<(), Stop> {
        for message in messages_of(event) {
            self.send_until_taken(&message).await?;
        }
        Ok(())
    }

    async fn send_until_taken(&mut self, message: &Message) -> Result<(), Stop> {
        let mut backoff = ExponentialBackoff::new(PAUSE_MIN, PAUSE_MAX);
        loop {
            // Guard two_senders: after a slow answer of the masters, another gateway may have the duty.
            while self.noted_at.elapsed() >= RENEWAL {
                self.note(None).await?;
            }
            let Err(error) = self.post(message).await else { break };
            self.metrics.webhook_failures.increment(1);
            if self.queue.error.is_empty() {
                tracing::warn!(
                    webhook = self.queue.webhook,
                    error,
                    "can't send events; they wait at the masters"
                );
            }
            self.note(Some(&error)).await?;
            let until = Instant::now() + backoff.next_pause();
            while Instant::now() < until {
                tokio::time::sleep_until(until.min(self.noted_at + RENEWAL)).await;
                self.note_if_due().await?;
                let skip = skips::find(&self.queues.0, &self.queue).await?;
                if skip.is_some() && skip != self.skipped {
                    self.skipped = skip;
                    tracing::warn!(
                        webhook = self.queue.webhook,
                        bucket = ?self.queue.path,
                        key = ?message.key,
                        event = message.name,
                        "skipped an event on request"
                    );
                    return self.note(Some("")).await;
                }
            }

            self.look_up_route().await;
        }
        if self.queue.error.is_empty() {
            return Ok(());
        }
        tracing::info!(webhook = self.queue.webhook, "sending events again");
        self.note(Some("")).await
    }

    /// Succeeds at once if no rule asks for the message.
    async fn post(&mut self, message: &Message) -> Result<(), String> {
        let Route { rules, target, connection, .. } = self.route.as_mut().map_err(|error| error.clone())?;
        let Some(rule) = rules.rule_for(&self.queue.webhook, message.name, &message.key) else {
            return Ok(());
        };
        let bucket = self.queue.path.rsplit('/').next().unwrap_or_default();
        let json = message.to_json(bucket, &rule.id).to_string();
        let posted = target.post_json_on(connection, json.into(), POST_TIMEOUT).await;
        posted.map_err(|error| format!("{error}: {}", error.step))?;
        self.metrics.webhook_posts.increment(1);
        Ok(())
    }
}
