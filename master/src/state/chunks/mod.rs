//! Commands that change chunks, or which chunks a file has.
//!
//! May use: `change`, `events`, `id_skip`, `lookup`, `metadata`, `schema`.

pub(crate) mod add_chunk;
pub(crate) mod copy_on_write;
pub(crate) mod forms;
pub(crate) mod lease;
pub(crate) mod replace_lost;
pub(crate) mod set_replication;
pub(crate) mod truncate;
pub(crate) mod write_tracking;
