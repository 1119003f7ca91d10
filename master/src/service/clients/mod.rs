//! Calls of clients. `master.rs` has the service `Master`, which also has some calls of operators.
//!
//! May use: `admin`, `audit`, `messages`.

mod batches;
pub(crate) mod caller;
mod change_all;
pub(crate) mod chunk_tokens;
pub(crate) mod delegations;
pub(crate) mod delete_and_replace;
pub(crate) mod drafts;
pub(crate) mod files;
mod inherit;
pub(crate) mod lookup;
pub(crate) mod master;
pub(crate) mod versions;
