//! `flock` and `fcntl` locks that hold on all hosts (docs/develop/protocol.md, Locks). The masters know what this mount may lock:
//! its *host locks*. The mount knows which program has what inside them.
//!
//! `calls` answers programs, `host` takes host locks and gives them back, and `loss` stops the mount's changes when they are lost.
//!
//! May use: `errno`, `killed`, `open_files`, `operations`.

pub(crate) mod calls;
mod file_locks;
mod host;
mod loss;
mod program_locks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gfs_client::fs::HostLocks;
use gfs_proto::locks::{LockRange, LockTarget};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::file_locks::FileLocks;
use self::program_locks::LockOwner;
use crate::operations::tree::Tree;

/// The locks of a mount. Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct LockTable {
    state: Mutex<TableState>,
    /// Notified when a program gives up a lock that the mount has lost.
    lost_lock_ended: Notify,
}

#[derive(Debug, Default)]
struct TableState {
    files: BTreeMap<LockTarget, FileLocks>,
    /// The calls that may wait, by the kernel's id of the request.
    waits: BTreeMap<u64, CancellationToken>,
    /// What programs wait for behind other programs of this mount, by owner and request.
    blocked: BTreeMap<(LockOwner, u64), (LockTarget, LockRange)>,
    /// The ids of the leader's last list of recalls.
    seen_recalls: BTreeSet<u64>,
    /// The targets in that list.
    recalled: BTreeSet<LockTarget>,
    next_ask: u64,
    /// The token of the last grant after which all caches were emptied.
    refreshed_token: u64,
    /// How often the mount has lost its locks.
    losses: u64,
    /// Until when the cluster is taken to be too old for locks.
    old_cluster_until: Option<Instant>,
}

/// The lock table with the tree that it belongs to.
#[derive(Clone, Debug)]
pub(crate) struct Locks {
    tree: Arc<Tree>,
    table: Arc<LockTable>,
}

impl Locks {
    pub(crate) fn new(tree: &Arc<Tree>, table: &Arc<LockTable>) -> Self {
        Self { tree: tree.clone(), table: table.clone() }
    }

    fn host(&self) -> &HostLocks {
        &self.tree.files.shared.locks
    }

    /// Answers recalls, gives unused locks back, and recovers from losses. Never returns.
    pub(crate) async fn run(self) {
        tokio::join!(
            self.follow_recalls(),
            self.return_idle_and_register_local(),
            self.recover_from_losses()
        );
    }
}
