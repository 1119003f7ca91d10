//! Webhooks: the addresses that administrators allow, and the task that posts the events of buckets to them
//! (docs/develop/decisions/0057).
//!
//! May use: `error`, `http_post`, `mapping`, `metrics`, `notification_rules`, `settings`.

pub(crate) mod duties;
mod message;
mod registry;
mod sender;
pub(crate) mod skips;
pub(crate) mod subscriptions;

pub use registry::{Webhook, add, find, list};
pub use skips::skip_failing_event;
pub use subscriptions::remove;

pub use crate::notification_rules::arn_of;
