//! The SDK: files, directories and logs of a cluster, with the names of [`std::fs`].
//!
//! ```no_run
//! use gfs_client::fs::{self, Gfs};
//!
//! #[tokio::main]
//! async fn main() -> fs::Result<()> {
//!     let fs = Gfs::connect("127.0.0.1:7000").await?;
//!     fs.write("/notes/today", "Files are broken into chunks.\n").parents().await?;
//!     println!("{}", fs.read_to_string("/notes/today").await?);
//!     fs.close().await;
//!     Ok(())
//! }
//! ```
//!
//! Options are chained, and the call is awaited. Without options a call loses nothing: [`Gfs::write`] keeps the mode,
//! the owner and the attributes of the file that it replaces, [`Gfs::rename`] refuses to replace a file, and
//! [`Gfs::remove`] moves to the trash.
//!
//! `Ok` means that the change was made, exactly once, and that every later read sees it. [`Error`] says what to do
//! about a failure, and whether the change may have been made nevertheless. A call whose future is dropped may have
//! made its change, too.
//!
//! Each call names the [kinds](ErrorKind) of its errors. All calls can also fail with `Unavailable` if the cluster does not
//! answer, `InvalidInput` for a bad path, `PermissionDenied` in a secured cluster, and `Unsupported` if the servers are
//! too old for them.
//!
//! <!-- May use: `values`, `state`, `namespace`, `chunk`, `file`, `record`, `transfer`, `admin`, `connect`, `tree`. -->

mod admin;
mod connect;
mod content;
mod error;
mod events;
mod file;
mod interface;
mod lock;
mod log;
mod namespace;
mod sharing;
mod transfer;
mod undelete;
mod version;
mod volume;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::TryFutureExt;
use futures::future::BoxFuture;
use gfs_transport::outcome;
use gfs_types::id::ClusterId;
use gfs_types::size::ChunkBytes;

use crate::state::core::Core;
use crate::state::handle::Client;
use crate::tree::route::Effect;

pub use admin::Admin;
pub use connect::{Connect, Masters};
pub use content::Content;
pub use error::{Error, ErrorKind, Result};
#[doc(hidden)]
pub use events::WebhookQueues;
pub use events::{Event, EventBookmark, EventKind, Events, Watch};
pub use file::locations::{ChunkLocation, ReplicaLocation};
pub use file::open_file::File;
pub use file::reader::{Reader, RecordReader};
pub use file::salvage::{Salvage, SalvagedPart};
pub use file::seekable_reader::SeekableReader;
pub use file::writer::Writer;
#[doc(hidden)]
pub use interface::{Door, DoorKind};
#[doc(hidden)]
pub use lock::{HostGrant, HostLocks, HostRecall, LockAnswer};
pub use lock::{Lock, TakeLock};
pub use log::{Bookmark, Log, OpenLog, Records};
pub use namespace::change_attributes::Change;
pub use namespace::copy::Copy;
pub use namespace::create::{Create, CreateDir, OpenOrCreate};
pub use namespace::extended_attributes::SetExtended;
pub use namespace::list::{Find, List, Trash};
pub use namespace::remove::Remove;
pub use namespace::rename::Rename;
pub use namespace::versions::{LookUpVersion, OldVersions, RemoveVersion, Retain};
pub use sharing::{NewShareLink, Share, ShareLink, SharedFile, UserAccess};
pub use transfer::delegated_directory::Claim;
pub use transfer::download::Download;
#[doc(hidden)]
pub use transfer::draft::{Draft, DraftWriter, Replacing};
pub use transfer::new_file::{BeginFile, NewFile};
pub use transfer::upload::{Upload, Write};
pub use undelete::{Restore, Undelete, UndeleteOutcome, Undeleted, UndeletedPath};
pub use version::Version;
pub use volume::Volume;

pub use crate::admin::access::{
    AccessChange, AccessMode, AccessStatus, Identity, ServerAccess, Stranger, User, UserKind,
};
pub use crate::admin::diagnosis::ServerProcess;
pub use crate::admin::overview::Span;
pub use crate::admin::traces::TrailNotes;
pub use crate::file::directory_usage::Usage;
pub use crate::file::unpadded_append::{AppendAttempt, Appending};
pub use crate::namespace::search::{Found, Search};
pub use crate::namespace::trash::Trashed;
pub use crate::namespace::versions::{FileVersion, VersionPage};
pub use crate::record::{Record, RecordId};
pub use crate::values::address::At;
pub use crate::values::attributes::{Attributes, Kind};
pub use crate::values::changes::{Changes, New};
pub use crate::values::client_options::Durability;
pub use crate::values::coding::Coding;
pub use crate::values::entry::StoredChunk;
pub use crate::values::read_counts::ReadCounts;
pub use crate::values::versions::{DefaultRetention, ObjectLock, Retention};
pub use gfs_transport::trace::{Place, TimeSpent, TrailNote};
pub use gfs_types::Error as Cause;
pub use gfs_types::access::{Invitation, LinkSecret, Token};
pub use gfs_types::coding::Code;
pub use gfs_types::id::EntryId;
pub use gfs_types::id::{TraceId, TraceId as TrailId};
pub use gfs_types::overview::{
    BackgroundTask, ChunkserverOverview, ClusterOverview, Color, DoorOverview, Finding, FindingChange, Light,
    MasterOverview, TrafficCurve, TrafficPoint,
};
pub use gfs_types::pb::{CheckStatus, ListedLock, LockList, StateComparison, VolumeOverview};
pub use gfs_types::pb::{CodingEstimate, CodingOverview, CodingWait, SpaceHolder, SpaceUsage};
pub use gfs_types::pb::{ExplainedChunk, ExplainedReplica, ExplainedServer, Explanation, ProcessReport};
pub use gfs_types::versions::{RetentionMode, VersionId, VersionRule, Versioning};
pub use gfs_types::volume::VolumeState;

/// A connection to a cluster. Clones share it, and can be used by several tasks at a time.
#[derive(Clone, Debug)]
pub struct Gfs {
    /// Only `client.core` is used. The whole `Client` is stored so that [`Gfs::client`] can return a reference.
    pub(crate) client: Client,
}

impl Gfs {
    fn new(core: Arc<Core>) -> Self {
        Self { client: Client { core } }
    }
    fn core(&self) -> &Arc<Core> {
        &self.client.core
    }
    /// The `Core` of the group that has this id. For an unknown volume that of the root group, which refuses the calls.
    fn core_of_id(&self, id: EntryId) -> Arc<Core> {
        let root = self.core();
        root.known_core_of(root.group_of_id(id.raw())).unwrap_or_else(|_| root.clone())
    }

    /// Makes a call that changes nothing, in the group that has this address.
    async fn read_in_group<T: Send, F>(
        &self,
        at: &At,
        call: impl Fn(Arc<Core>, At) -> F + Send + Sync,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, Cause>> + Send,
    {
        run_read(&at.to_string(), self.core().route(at, Effect::Reads, call)).await
    }
    /// Makes a call that changes something, in the group that has this address.
    async fn change_in_group<T: Send, F>(
        &self,
        at: &At,
        call: impl Fn(Arc<Core>, At) -> F + Send + Sync,
    ) -> Result<T>
    where
        F: Future<Output = Result<T, Cause>> + Send,
    {
        run_change(&at.to_string(), self.core().route(at, Effect::Changes, call)).await
    }

    /// Ends the connection's sessions at the masters. Call this before the program ends: otherwise the masters keep
    /// them for some minutes. The connection can still be used, and then opens a new session.
    pub async fn close(&self) {
        self.core().close().await;
    }
    /// The id of the cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.core().masters.cluster
    }
    /// The size of the cluster's chunks.
    pub fn chunk_bytes(&self) -> ChunkBytes {
        self.core().chunk_bytes
    }
    /// How many reads this connection has sent to chunkservers, and how many it has hedged.
    pub fn read_counts(&self) -> ReadCounts {
        self.core().replica_choice.latencies().read_counts()
    }
    /// This client's identity at the masters, and whether the cluster is secured. Older masters count as unsecured.
    ///
    /// # Errors
    /// [`PermissionDenied`](ErrorKind::PermissionDenied) if the token is no longer valid.
    pub async fn identity(&self) -> Result<Identity> {
        run_read("", self.core().masters.identity()).await
    }
    /// The calls for operators: servers, repairs, backups.
    pub fn admin(&self) -> Admin {
        Admin::new(self.core())
    }
}

/// Makes a call that changes something. If it fails, the error names `path`.
fn run_change<'a, T: 'a>(
    path: &'a str,
    call: impl Future<Output = Result<T, Cause>> + Send + 'a,
) -> impl Future<Output = Result<T>> + 'a {
    // Boxed at once. That keeps the callers' futures small, and the rest is compiled once for each `T`, not for each call.
    run_watched(path, Box::pin(call))
}

async fn run_watched<T>(path: &str, call: BoxFuture<'_, Result<T, Cause>>) -> Result<T> {
    let watch = outcome::Watch::default();
    watch.observe(call).await.map_err(|cause| Error::from_change(cause, &watch).with_path(path))
}

/// Makes a call that changes nothing. If it fails, the error names `path`.
fn run_read<'a, T: 'a>(
    path: &'a str,
    call: impl Future<Output = Result<T, Cause>> + Send + 'a,
) -> impl Future<Output = Result<T>> + 'a {
    run_watched(path, Box::pin(call)).map_err(Error::without_effect)
}

/// Implements `IntoFuture` for a call with options, through its method `run`.
macro_rules! impl_into_future {
    ($call:ident -> $output:ty) => {
        impl IntoFuture for $call {
            type Output = $crate::fs::Result<$output>;
            type IntoFuture = futures::future::BoxFuture<'static, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.run())
            }
        }
    };
}
use impl_into_future;

/// Adds the setters for attributes to a call that makes or replaces an entry. The call's struct needs a field
/// `changes`.
macro_rules! attribute_options {
    () => {
        /// Sets the permission bits, for example `0o640`.
        pub fn mode(self, mode: u32) -> Self {
            self.changes(Changes::new().mode(mode))
        }
        /// Sets the wanted number of replicas.
        pub fn replication(self, replicas: u32) -> Self {
            self.changes(Changes::new().replication(replicas))
        }
        /// Sets an extended attribute.
        pub fn extended(self, name: impl Into<String>, value: impl Into<$crate::fs::Content>) -> Self {
            self.changes(Changes::new().extended(name, value.into().0))
        }
        /// Sets several attributes. Later calls add to earlier ones.
        pub fn changes(mut self, changes: Changes) -> Self {
            self.changes = self.changes.and(changes);
            self
        }
    };
}
use attribute_options;
