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

// The layers, from the bottom up; the public calls are in `fs`. The heading of each says which others it may use.
#[macro_use]
mod values;

#[macro_use]
mod state;

mod chunk;
mod namespace;

mod file;

mod admin;
mod connect;
pub mod record;
mod transfer;

mod tree;

pub mod fs;

mod legacy;

#[cfg(any(test, fuzzing))]
pub mod fuzz;

#[cfg(test)]
mod fake;
#[cfg(test)]
mod tests;

pub use admin::chunk_checks::ChunkPieces;
pub use admin::chunkservers::{AffectedFile, Drain, ListedServer, StopCheck};
pub use admin::cluster_status::{ClusterDetails, MisplacedChunk, Slowness, Uneven, VolumeDetails};
pub use admin::compare_replicas::{Comparison, ReplicaBytes, ReplicaSums};
pub use admin::masters_and_backup::Backup;
pub use admin::orphans::Orphan;
pub use connect::tokens;
pub use file::directory_usage::Usage;
pub use file::read::Reader;
pub use file::unpadded_append::Appending;
pub use file::write::Writer;
pub use fs::{ChunkLocation, ReplicaLocation, SeekableReader};
pub use gfs_types::disk::{Disk, DiskHealth, DiskState, ScrubStatus, ServerDisks};
pub use legacy::{Claim, File, Held};
pub use namespace::extended_attributes::Replace;
pub use namespace::files_service::Names;
pub use namespace::search::{Found, Search};
pub use namespace::trash::Trashed;
pub use state::handle::Client;
pub use transfer::replace_plan::{PutOptions, UploadOptions};
pub use transfer::whole_files::TransferError;
pub use values::address::At;
pub use values::attributes::{Attributes, Kind};
pub use values::changes::{Changes, Condition, MoveOptions, New, RemoveOptions};
pub use values::client_options::{Durability, Options};
pub use values::entry::{Chunk, Entry, EntryKind, Server};
pub use values::unfinished_names::is_unfinished;

pub use gfs_types::id::EntryId;
pub use gfs_types::pb::{
    CheckChunksReply, CheckedChunk, CheckedReplica, ChunkHealth, ClusterStatusReply, InspectReplicaReply,
    LeaderReply, MasterMember, MasterStatus, ReplicaState, ServerStatus, SurveyCursor, SurveyReply,
    SurveyedChunk,
};
pub use gfs_types::{Error, Result};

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
