//! Commands that change chunks, or which chunks a file has.
//!
//! May use: `change`, `events`, `id_skip`, `incarnation`, `lookup`, `metadata`, `schema`.

pub mod add_chunk;
pub(crate) mod append_across;
pub mod copy_on_write;
pub mod forms;
pub mod lease;
pub(crate) mod replace_lost;
pub mod set_replication;
pub mod truncate;
pub mod write_tracking;
