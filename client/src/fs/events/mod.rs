//! The changes below a directory, as they are committed.
//!
//! May use: `error`.

mod bookmark;
mod event;
mod reader;
mod webhook_queues;

pub use bookmark::EventBookmark;
pub use event::{Event, EventKind};
pub use reader::{Events, Watch};
pub use webhook_queues::WebhookQueues;
