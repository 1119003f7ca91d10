//! What a master keeps on its disk: the log, the state and its checkpoints, behind the traits of openraft.
//!
//! May use: nothing beside it.

pub(crate) mod activity;
pub(crate) mod codec;
pub(crate) mod event_bells;
pub(crate) mod failure;
pub(crate) mod headroom;
pub(crate) mod log;
pub(crate) mod poison;
pub(crate) mod state_machine;
pub(crate) mod store;
pub(crate) mod table_check;
pub(crate) mod types;
