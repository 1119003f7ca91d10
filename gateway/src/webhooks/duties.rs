//! Finds the queues that no gateway sends, and starts a sender for each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::{Gfs, WebhookQueues};
use gfs_proto::random::{Random, SystemRandom};
use gfs_proto::tasks::Task;
use tokio_util::task::AbortOnDropHandle;

use crate::metrics::Metrics;
use crate::webhooks::sender::send_queue;

/// How often a gateway asks. The first event after a long silence waits this long at most.
const PERIOD: Duration = Duration::from_secs(1);
/// The pause after a failure, such as that of masters without events.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Maximum number of queues that one gateway sends at a time. Each has a connection.
const SENDERS_MAX: usize = 512;

/// Never ends. Dropping it ends the senders.
pub(crate) async fn send_events(fs: Gfs, metrics: Arc<Metrics>, task: Task) {
    let (queues, id) = (WebhookQueues(fs), SystemRandom.bits64() | 1);
    let mut senders: BTreeMap<(u64, String), AbortOnDropHandle<()>> = BTreeMap::new();
    while task.pause(PERIOD).await {
        let Some(unattended) = task.step(async { Ok(queues.unattended().await?) }).await else {
            task.pause(FAILURE_PAUSE).await;
            continue;
        };
        senders.retain(|_, sender| !sender.is_finished());
        for queue in unattended.into_iter().take(SENDERS_MAX - senders.len()) {
            senders.entry((queue.directory, queue.webhook.clone())).or_insert_with(|| {
                AbortOnDropHandle::new(tokio::spawn(send_queue(queues.clone(), queue, id, metrics.clone())))
            });
        }
    }
}
