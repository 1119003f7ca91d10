//! What a client keeps in memory between calls. `Core` lists the parts, and each part keeps its state private.
//!
//! May use: `values`.

pub(crate) mod call_batching;
pub(crate) mod core;
pub(crate) mod delegations;
pub(crate) mod file_state;
pub(crate) mod handle;
pub(crate) mod held_files;
pub(crate) mod late_writers;
pub(crate) mod latencies;
pub(crate) mod local_host;
pub(crate) mod location_cache;
pub(crate) mod lock_watch;
pub(crate) mod master_group;
pub(crate) mod recent_answer;
pub(crate) mod replica_choice;
pub(crate) mod reporter;
#[macro_use]
mod rpc;
pub(crate) mod session;
pub(crate) mod small_files;
pub(crate) mod spare_drafts;
pub(crate) mod volume_list;
mod volumes;
pub(crate) mod write_budget;
