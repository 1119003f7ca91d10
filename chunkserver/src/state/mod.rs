//! What a running chunkserver keeps in memory: a `Chunkserver` for each group of masters, and its parts.
//!
//! May use: `codec`, `config`, `replica`, `store`.

pub(crate) mod change_journal;
pub(crate) mod chunk;
pub(crate) mod descriptions;
pub(crate) mod groups;
pub(crate) mod hanging_disks;
pub(crate) mod inventory;
pub(crate) mod leader_link;
pub(crate) mod loaded_chunks;
pub(crate) mod lock_marks;
pub(crate) mod member_timings;
pub(crate) mod partial_drafts;
pub(crate) mod pending_reports;
pub(crate) mod pieces;
pub(crate) mod policy_inbox;
pub(crate) mod repair_throttle;
pub(crate) mod server;
pub(crate) mod session_expiry;
pub(crate) mod siblings;
pub(crate) mod upkeep;
