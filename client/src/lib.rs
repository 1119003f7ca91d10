//! The SDK of gfs. Programs start with [`fs::Gfs`]:
//!
//! ```no_run
//! # async fn demo() -> gfs_client::fs::Result<()> {
//! let fs = gfs_client::fs::Gfs::connect("127.0.0.1:7000").await?;
//! fs.write("/notes/today", "Files are broken into chunks.").parents().await?;
//! println!("{}", fs.read_to_string("/notes/today").await?);
//!
//! let log = fs.log("/logs/events").parents().await?;
//! log.append("an event").await?;
//! let first = log.read().next().await?;
//! # Ok(())
//! # }
//! ```
//!
//! The module [`fs`] has all calls, and says what their answers promise. [`Client`] and [`File`] have the calls of older
//! releases, which go on working.

// People program against this crate, so all of it is documented.
#![warn(missing_docs, clippy::missing_errors_doc)]

// Layers: a module imports only from its own layer and from earlier ones in this list, and never in a cycle.

// Values: no I/O.
mod at;
mod attributes;
mod changes;
mod entry;
mod options;

// The state of a connection.
mod cache;
mod claimed;
mod core;
mod groups;
mod opened;
mod session;
mod spare;
pub mod tokens;

// Requests that all masters understand.
mod lease;
mod older;
mod passes;

// Names, attributes, and the calls for operators: requests to the masters only.
mod access;
mod check;
mod cluster;
mod files;
mod masters;
mod orphans;
mod search;
mod servers;
mod together;
mod trash;

// One chunk: requests to chunkservers.
mod fetch;
mod mutate;

// One open file.
mod append;
mod draft;
mod file;
mod hold;
mod length;
mod read;
pub mod record;
mod replica;
mod truncate;
mod write;

// Calls that take several steps.
mod claim;
mod connect;
mod extended;
mod login;
mod plan;
mod transfer;
mod unpadded;

// The calls of older releases.
mod legacy;

// The SDK.
pub mod fs;

#[cfg(any(test, fuzzing))]
pub mod fuzz;

#[cfg(test)]
mod fake;
#[cfg(test)]
mod tests;

pub use at::At;
pub use attributes::{Attributes, Kind};
pub use changes::{Changes, Condition, MoveOptions, New, RemoveOptions};
pub use cluster::{ClusterDetails, Disk, MisplacedChunk, Slowness, Uneven};
pub use entry::{Chunk, Entry, EntryKind, Server};
pub use extended::{Replace, Usage};
pub use files::Names;
pub use legacy::{Claim, Client, File, Held};
pub use masters::Backup;
pub use options::{Durability, Options};
pub use orphans::Orphan;
pub use plan::{PutOptions, UploadOptions};
pub use read::Reader;
pub use replica::{Comparison, ReplicaBytes, ReplicaSums};
pub use search::{Found, Search};
pub use servers::{AffectedFile, Drain, ListedServer, StopCheck};
pub use transfer::{TransferError, is_unfinished};
pub use trash::Trashed;
pub use unpadded::Appending;
pub use write::Writer;

pub use gfs_proto::id::EntryId;
pub use gfs_proto::pb::{
    CheckChunksReply, CheckedChunk, CheckedReplica, ChunkHealth, ClusterStatusReply, InspectReplicaReply,
    LeaderReply, MasterMember, MasterStatus, ReplicaState, ServerStatus, SurveyCursor, SurveyReply,
    SurveyedChunk,
};
pub use gfs_proto::{Error, Result};

/// Compiles the examples of the manual.
#[cfg(doctest)]
#[doc = include_str!("../../docs/use/sdk.md")]
struct Manual;

/// Compiles the examples of older manuals: programs that were written with them must go on working.
#[cfg(doctest)]
#[doc = include_str!("../../tests/releases/sdk-0.2.0.md")]
struct OlderManual;

/// Compiles the examples of the first release.
#[cfg(doctest)]
#[doc = include_str!("../../tests/releases/sdk-5ff9131.md")]
struct FirstManual;
