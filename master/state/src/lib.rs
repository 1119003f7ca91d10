//! The replicated state: a pure function of the command log (GFS §2.6.1, §2.6.3). It uses no disk, network,
//! clock or randomness.
//!
//! `apply` is the only way to change the state. It gives a `Change` to the code of the command, which is in
//! `namespace`, `chunks`, `admin`, `locks` or `session`. Lookups are in [`lookup`], keys and values in [`schema`].
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod admin;
mod apply;
mod change;
pub mod chunks;
pub mod comparison;
pub mod events;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
#[doc(hidden)]
pub mod generated_files;
pub mod id_skip;
pub mod incarnation;
pub mod invariant;
pub mod locks;
pub mod lookup;
pub mod metadata;
pub mod namespace;
pub mod schema;
pub mod session;

#[cfg(test)]
mod tests;

// gfs-master also compiles `fuzz/generator`, which therefore calls this crate by its name.
#[cfg(any(test, fuzzing))]
extern crate self as gfs_state;

pub use admin::checks::{alarm, round};
pub use apply::{Outcome, apply};
pub use schema::address::Address;
pub use schema::attributes::{Attributes, Changes, Condition, Sums};
pub use schema::codec::{DecodeError, Framed};
pub use schema::command::{
    AttributeChange, Command, GrantStep, KindFilter, Proposal, SmallFile, TruncatedCopy, WriteReport,
};
pub use schema::format::{
    AcceptedReplica, Chunk, CopyOrigin, Counters, DataDirectory, DraftRange, Entry, EntryKind, Lease, Master,
    PendingGrant, Place, Point, Server, ServerDirectories, ServerPlans, Session, Settings, SnapshotBuild,
    TrashRecord, UncountedEntries, WatchedChunk,
};
pub use schema::forms::{CodedForm, Form};
pub use schema::reply::{Applied, Rejected, Reply};
pub use schema::table::{MemoryState, Overlay, Row, Table, View, Writes};
