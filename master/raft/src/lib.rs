//! Consensus between masters: the code around openraft (GFS §5.1.3). [`gfs_state`] defines the replicated commands.
//!
//! ```text
//! propose ─► openraft ─► log ─► quorum ─► state_machine ─► state::apply ─► store ─► reply
//!               │         RocksDB, one writer              RocksDB without WAL: the log replaces it
//!               └── network / service ◄──gRPC──► the other masters
//! ```
//! Only this crate uses openraft, and all bytes on disk and on the wire are in our own encoding: an upgrade
//! of openraft can't change a format (docs/develop/decisions/0001).
//!
//! Log lines have a `LOG_TARGET` below `gfs_master`: operators name that in `RUST_LOG` and in `gfs log`.

mod admin;
mod catch_up;
mod config;
mod disk_watch;
mod failover;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod hand_over;
mod id_skip;
pub mod identity;
mod membership;
mod moved_masters;
pub mod new_keys;
mod new_volume;
mod node;
mod reads;
pub mod reports;
mod scale;
mod service;
mod start;
mod storage;
mod tasks;
mod term_scope;
mod test_hooks;
#[cfg(test)]
pub(crate) mod tests;
mod transport;

#[cfg(not(test))]
use gfs_proto::fault;
use gfs_proto::id::{ChunkHandle, LogIndex, MasterId, Term};

pub use admin::backup::{backup_read_error, volume_of_backup};
#[doc(hidden)]
pub use admin::generate::generate_files;
pub use admin::new_group::{
    FoundedGroup, RestoredAccess, StoppedMaster, inspect_directory, recover_from_directory,
    restore_with_access,
};
pub use config::{
    AccessConfig, AuditConfig, BootstrapConfig, CONNECTIONS_MAX, NodeConfig, SESSION_DEFAULT, StartMode,
    Timers, VolumeStart,
};
pub use new_volume::RestoredVolume;
pub use new_volume::announce_address;
pub use node::Node;
pub use scale::ScaleThresholds;
pub use service::RaftService;
pub use storage::failure::{NodeFailure, StoreFailure};
pub use storage::store::{ReadView, SpoiledPlace};
pub use term_scope::within_term;
#[cfg(test)]
use tests::fault;

/// The current leader, as far as this node knows.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Leadership {
    /// Id and address of the leader, if known.
    pub leader: Option<(MasterId, String)>,
    /// The newest term seen.
    pub term: Term,
    /// Whether this node believes that it leads. To answer reads, confirm that with [`Node::read_index`].
    pub leading: bool,
}

/// Chunks that log entries changed, in log order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangedChunks {
    /// One entry changed these chunks, which had these confirmed members before.
    Chunks(LogIndex, Vec<ChunkHandle>, Vec<(ChunkHandle, gfs_proto::id::ServerId)>),
    /// A checkpoint replaced the state: any chunk may have changed.
    Everything(LogIndex),
}

/// A master or shadow of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub id: MasterId,
    /// `host:port`.
    pub address: String,
    pub voter: bool,
    /// Whether the master is a shadow, which never votes.
    pub shadow: bool,
}

/// A read index that a quorum has confirmed ([`Node::leader_read_index`]).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReadIndex {
    pub term: Term,
    pub leader: MasterId,
    /// All commands that were acknowledged before the read index was requested are at or below this index.
    pub index: LogIndex,
}
