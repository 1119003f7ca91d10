//! Health checks about webhooks.

use std::time::Duration;

use gfs_proto::overview::{Color, Finding, Light};
use gfs_proto::text::show_rough_duration;

use super::{Facts, Found, verb};

/// A webhook is far behind if an event waits this long.
const BEHIND: Duration = Duration::from_secs(300);
/// The same while its posts fail. The restart of a receiver takes less.
const FAILING_BEHIND: Duration = Duration::from_secs(30);
/// A loss is shown for this long after the sender has made up for it, because removals stay lost.
const LOSS_SHOWN: Duration = Duration::from_secs(24 * 3600);

/// The sums of a webhook's queues.
#[derive(Debug, Default, Clone)]
pub struct WebhookFacts {
    pub waiting: u64,
    /// The age of the oldest waiting event.
    pub behind: Duration,
    pub is_failing: bool,
    pub lost: u64,
    pub since_loss: Option<Duration>,
    /// Whether no sender has made up for the last loss.
    pub has_open_loss: bool,
}

pub(super) fn judge(facts: &Facts, found: &mut Found) {
    for (name, webhook) in &facts.webhooks {
        let WebhookFacts { waiting, lost, .. } = *webhook;
        let (color, text, advice) = if webhook.has_open_loss {
            let text = format!("The masters had no room for {lost} of the events for the webhook {name}.");
            (Color::Red, text, "Start its receiver, and a gateway. This shows why nothing is sent:")
        } else if webhook.behind >= if webhook.is_failing { FAILING_BEHIND } else { BEHIND } {
            let text = format!(
                "{waiting} {} for the webhook {name}, the oldest for {}.",
                verb(waiting, "event waits", "events wait"),
                show_rough_duration(webhook.behind)
            );
            (Color::Yellow, text, "Check that its receiver and a gateway run. This shows the last error:")
        } else if webhook.since_loss.is_some_and(|since| since < LOSS_SHOWN) {
            let text = format!(
                "The webhook {name} has lost {lost} of its events. It was told of the changed objects afterwards, but not of the deleted ones."
            );
            (Color::Yellow, text, "Let its receiver compare its records with these buckets:")
        } else {
            continue;
        };
        let mut finding = Finding::new(Light::Webhook, color, text).advise(advice, "gfs webhook list");
        finding.subject = format!("webhook {name}");
        found.add(finding);
    }
}
