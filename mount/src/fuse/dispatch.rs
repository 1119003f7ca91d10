//! Runs the answer to a call of the kernel. A call that has to wait gets its own task, so that it delays no other.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use fuser::{FileHandle, FileType, INodeNo, ReplyEntry, Request};
use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::fs::EntryId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::SetOnce;

use crate::caches::kernel_names::Caller;
use crate::errno::KernelResult;
use crate::fuse::reply::{forget_unsent, reply_entry};
use crate::killed::{Order, Reply, wait_until_killed};
use crate::locks::LockTable;
use crate::open_files::handles::Access;
use crate::operations::create::NewEntry;
use crate::operations::readdir::OpenDirectory;
use crate::operations::tree::Tree;

/// Passes the kernel's calls on to the mounted tree.
pub(crate) struct FuseHandler {
    /// Set when the cluster was reached.
    pub(super) tree: Arc<SetOnce<Arc<Tree>>>,
    /// How long a call waits for the first connection to the cluster.
    timeout: Duration,
    pub(super) runtime: Handle,
    pub(super) locks: Arc<LockTable>,
    /// Whether the kernel keeps the locks to itself.
    pub(super) has_local_locks: bool,
    /// Open directories. Locked briefly, never across `.await`.
    pub(super) listings: Arc<Mutex<BTreeMap<u64, Arc<OpenDirectory>>>>,
    pub(super) next_listing: AtomicU64,
    /// The `Access` for read-only opens: `CachedRead` if this kernel can't `mmap` files opened for direct I/O.
    pub(super) read_access: Access,
}

impl FuseHandler {
    pub(crate) fn new(
        tree: Arc<SetOnce<Arc<Tree>>>,
        locks: Arc<LockTable>,
        has_local_locks: bool,
        timeout: Duration,
        runtime: Handle,
    ) -> Self {
        Self {
            tree,
            timeout,
            runtime,
            locks,
            has_local_locks,
            listings: Arc::default(),
            next_listing: AtomicU64::new(1),
            read_access: Access::CachedRead,
        }
    }

    /// Answers a call: at once if nothing has to be waited for, else in the background.
    pub(super) fn answer<F>(
        &self,
        call: &'static str,
        request: &Request,
        answer: impl FnOnce(Arc<Tree>, Caller) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let _runtime = self.runtime.enter();
        // Boxed, so that the code that times and spawns an answer is compiled once, not for each kind of call.
        let caller = Caller(request.pid());
        let answer = move |tree| answer(tree, caller).boxed();
        let Some(tree) = self.tree.get() else {
            return self.answer_when_connected(call, caller, Box::new(answer));
        };
        self.finish_or_spawn(tree.door().begin_request(call).scope(answer(tree.clone())));
    }
    pub(super) fn finish_or_spawn(&self, answer: impl Future<Output = ()> + Send + 'static) {
        let _runtime = self.runtime.enter();
        let mut answer = answer.boxed();
        // Passing a call to another thread takes longer than most answers from memory.
        if answer.as_mut().now_or_never().is_none() {
            self.runtime.spawn(answer);
        }
    }
    /// Waits in the background until the cluster is reached, then answers the call.
    fn answer_when_connected(
        &self,
        call: &'static str,
        caller: Caller,
        answer: Box<dyn FnOnce(Arc<Tree>) -> BoxFuture<'static, ()> + Send>,
    ) {
        let tree = self.tree.clone();
        let timeout = self.timeout;
        self.runtime.spawn(async move {
            // A call that is dropped without an answer fails with EIO.
            let connected = tokio::select! {
                connected = tokio::time::timeout(timeout, tree.wait()) => connected,
                () = wait_until_killed(caller) => return,
            };
            if let Ok(tree) = connected {
                tree.door().begin_request(call).scope(answer(tree.clone())).await;
            }
        });
    }
    pub(super) fn make(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: Option<&OsStr>,
        wanted: NewEntry,
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        let target = target.map(OsStr::to_owned);
        let call = match (wanted.kind == FileType::Directory, &target) {
            (true, _) => "mkdir",
            (false, Some(_)) => "symlink",
            (false, None) => "mknod",
        };
        self.answer(call, request, move |tree, caller| async move {
            let parent = tree.view.entry_id(parent);
            let make = Box::pin(tree.make((parent, &name), &wanted, target.as_deref()));
            let send = |reply, made| reply_entry(&tree, reply, made);
            forget_unsent(&tree, run_name_change(&tree, caller, &[parent], reply, make, send).await);
        });
    }
    pub(super) fn open_listing(&self, handle: FileHandle) -> Option<Arc<OpenDirectory>> {
        self.listings.lock().get(&handle.0).cloned()
    }
}

/// Runs a call that changes names in `directories`, among the killable calls on the first of them.
pub(super) async fn run_name_change<R: Reply, T>(
    tree: &Tree,
    caller: Caller,
    directories: &[EntryId],
    reply: R,
    change: impl Future<Output = KernelResult<T>>,
    send: impl FnOnce(R, KernelResult<T>),
) -> Option<KernelResult<T>> {
    let change = tree.change_names(caller, directories, change);
    tree.calls_on(directories[0]).run(caller, Order::BeforeLaterCalls, reply, change, send).await
}
