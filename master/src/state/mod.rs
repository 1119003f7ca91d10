//! The replicated state: a pure function of the command log (GFS §2.6.1, §2.6.3). It uses no disk, network,
//! clock or randomness.
//!
//! `apply` is the only way to change the state. It gives a `Change` to the code of the command, which is in
//! `namespace`, `chunks`, `admin`, `locks` or `session`. Lookups are in [`lookup`], keys and values in [`schema`].
//!
//! May use: nothing beside it.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod admin;
mod apply;
mod change;
pub(crate) mod chunks;
pub(crate) mod comparison;
pub(crate) mod events;
#[doc(hidden)]
pub mod generated_files;
pub(crate) mod id_skip;
pub(crate) mod incarnation;
pub mod invariant;
pub(crate) mod locks;
pub mod lookup;
pub(crate) mod metadata;
pub(crate) mod namespace;
pub mod schema;
pub(crate) mod session;

#[cfg(test)]
mod tests;

pub use admin::checks::{alarm, round};
pub(crate) use apply::{Outcome, apply};
pub use schema::address::Address;
pub use schema::attributes::{Attributes, Changes, Condition, Sums};
pub use schema::codec::{DecodeError, Framed};
pub use schema::command::{
    AttributeChange, Command, KindFilter, Proposal, SmallFile, TruncatedCopy, WriteReport,
};
pub use schema::format::{
    AcceptedReplica, Chunk, CopyOrigin, Counters, DataDirectory, DraftRange, Entry, EntryKind, Lease, Master,
    PendingGrant, Place, Point, Server, ServerDirectories, ServerPlans, Session, Settings, SnapshotBuild,
    TrashRecord, UncountedEntries, WatchedChunk,
};
pub use schema::forms::{CodedForm, Form};
pub use schema::reply::{Applied, Rejected, Reply};
#[cfg(any(test, fuzzing))]
pub(crate) use schema::table::MemoryState;
pub use schema::table::{Overlay, Row, Table, View, Writes};
