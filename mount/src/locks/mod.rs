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

use futures::FutureExt;
use gfs_client::fs::{EntryId, HostLocks};
use gfs_proto::locks::{LockRange, LockTarget};
use gfs_proto::volume::Group;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::file_locks::FileLocks;
use self::program_locks::LockOwner;
use crate::errno::KernelResult;
use crate::operations::tree::Tree;

/// The locks of a mount. Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct LockTable {
    state: Mutex<TableState>,
    /// Locked before `state`.
    sessions: Mutex<BTreeMap<Group, Arc<GroupSession>>>,
    stopped: CancellationToken,
}

#[derive(Debug, Default)]
struct TableState {
    files: BTreeMap<LockTarget, FileLocks>,
    /// The calls that may wait, by the kernel's id of the request.
    waits: BTreeMap<u64, CancellationToken>,
    /// What programs wait for behind other programs of this mount, by owner and request.
    blocked: BTreeMap<(LockOwner, u64), (LockTarget, LockRange)>,
    sessions: BTreeMap<Group, SessionState>,
    next_ask: u64,
    /// Until when the cluster is taken to be too old for locks.
    old_cluster_until: Option<Instant>,
}

/// What a mount knows of its session in one group. Tokens and the ids of recalls are each group's own.
#[derive(Debug, Default)]
struct SessionState {
    /// The ids of the leader's last list of recalls.
    seen_recalls: BTreeSet<u64>,
    /// The targets in that list.
    recalled: BTreeSet<LockTarget>,
    /// The token of the last grant after which all caches were emptied.
    refreshed_token: u64,
    /// How often the mount has lost its locks.
    losses: u64,
}

#[derive(Debug)]
struct GroupSession {
    group: Group,
    host: HostLocks,
    /// Notified when a program gives up a lock that the mount has lost.
    lost_lock_ended: Notify,
}

impl LockTable {
    /// When the result is dropped, the mount stops answering recalls and giving unused locks back.
    pub(crate) fn stop_on_drop(&self) -> DropGuard {
        self.stopped.clone().drop_guard()
    }
}

impl TableState {
    fn session(&mut self, group: Group) -> &mut SessionState {
        self.sessions.entry(group).or_default()
    }
}

/// The lock table with the tree that it belongs to, for the files of one group of masters.
#[derive(Clone, Debug)]
pub(crate) struct Locks {
    tree: Arc<Tree>,
    table: Arc<LockTable>,
    session: Arc<GroupSession>,
}

impl Locks {
    /// With the first lock in a group, starts to answer its recalls.
    pub(crate) fn for_file(tree: &Arc<Tree>, table: &Arc<LockTable>, file: EntryId) -> KernelResult<Self> {
        let (group, mut sessions) = (tree.groups().of(file), table.sessions.lock());
        if let Some(session) = sessions.get(&group) {
            return Ok(Self::new(tree, table, session));
        }
        let host = tree.files.shared.locks_for(file).map_err(|error| host::lock_errno(&error))?;
        let session = Arc::new(GroupSession { group, host, lost_lock_ended: Notify::new() });
        sessions.insert(group, session.clone());
        let locks = Self::new(tree, table, &session);
        let mut running = Box::pin(table.stopped.clone().run_until_cancelled_owned(locks.clone().run()));
        // It must listen before the first lock is asked for.
        if running.as_mut().now_or_never().is_none() {
            tokio::spawn(running);
        }
        Ok(locks)
    }

    /// `None` if no program has locked a file in the group of this one.
    pub(crate) fn if_used(tree: &Arc<Tree>, table: &Arc<LockTable>, file: EntryId) -> Option<Self> {
        table.sessions.lock().get(&tree.groups().of(file)).map(|session| Self::new(tree, table, session))
    }

    /// Gives the locks of all groups back when the mount ends.
    pub(crate) async fn end_all(tree: &Arc<Tree>, table: &Arc<LockTable>, is_all_saved: bool) {
        let all: Vec<Self> =
            table.sessions.lock().values().map(|session| Self::new(tree, table, session)).collect();
        futures::future::join_all(all.iter().map(|locks| locks.end(is_all_saved))).await;
    }

    fn new(tree: &Arc<Tree>, table: &Arc<LockTable>, session: &Arc<GroupSession>) -> Self {
        Self { tree: tree.clone(), table: table.clone(), session: session.clone() }
    }

    fn host(&self) -> &HostLocks {
        &self.session.host
    }
    fn group(&self) -> Group {
        self.session.group
    }
    fn is_in_group(&self, target: LockTarget) -> bool {
        self.tree.groups().of(target.file) == self.group()
    }
    fn losses(&self) -> u64 {
        self.table.state.lock().session(self.group()).losses
    }

    /// Answers recalls, gives unused locks back, and recovers from losses. Never returns.
    async fn run(self) {
        tokio::join!(
            self.follow_recalls(),
            self.return_idle_and_register_local(),
            self.recover_from_losses()
        );
    }
}
