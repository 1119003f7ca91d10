//! Grants: each gives a chunk a new version, its members and a primary (docs/develop/protocol.md, Grant). Leases,
//! repair and truncation all work through them.
//!
//! May use: `shared`.

pub(crate) mod bulk;
pub(crate) mod driver;
pub(crate) mod earlier_readers;
pub(crate) mod fence;
pub(crate) mod forms;
pub(crate) mod freeze;
mod left_out;
mod lone_member;
pub(crate) mod older_replicas;
pub(crate) mod options;
pub(crate) mod piece_survey;
pub(crate) mod restored_forms;
pub(crate) mod start;
mod step_batches;
