//! The commands for events: changes below a directory, for a shell and for webhooks.
//!
//! May use: nothing beside it.

pub(crate) mod watch;
pub(crate) mod webhook;
