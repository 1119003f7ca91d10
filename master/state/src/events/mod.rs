//! Events: a command that changes something below a directory with queues adds a row to each of them, in the same write
//! (docs/develop/decisions/0057).
//!
//! May use: `change`, `lookup`, `schema`.

pub mod note;
pub mod queues;
