//! Operations on files that need chunkservers or the end of leases, and so take more than one command.
//!
//! May use: `grants`, `leases`, `shared`.

pub(crate) mod append_across;
pub(crate) mod draft_handles;
pub(crate) mod lengths;
pub(crate) mod snapshot;
pub(crate) mod truncate;
pub(crate) mod unlink;
