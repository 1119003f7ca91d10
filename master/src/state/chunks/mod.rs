//! Commands that change chunks, or which chunks a file has.

pub(crate) mod add_chunk;
pub mod copy_on_write;
pub mod lease;
pub(crate) mod replace_lost;
pub mod set_replication;
pub mod truncate;
pub mod write_tracking;
