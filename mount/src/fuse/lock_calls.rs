//! Converts the kernel's calls on locks, and decides what ends them early.

use fuser::{Errno, INodeNo, LockType, ReplyEmpty, ReplyLock, Request};
use gfs_proto::locks::ranges::{LockMode, Span};
use gfs_proto::locks::{LockKind, LockRange, LockTarget};

use crate::errno::KernelResult;
use crate::fuse::dispatch::FuseHandler;
use crate::fuse::reply::reply_empty;
use crate::killed::{Order, wait_until_killed};
use crate::locks::Locks;
use crate::locks::calls::{FoundLock, LockCall, Locker};

/// A call on a lock, as the kernel has sent it.
#[derive(Clone, Copy)]
pub(super) struct KernelLock {
    pub(super) inode: INodeNo,
    pub(super) kind: LockKind,
    pub(super) locker: Locker,
    /// `None` if it has no byte.
    pub(super) span: Option<Span>,
    pub(super) how: LockType,
}

impl KernelLock {
    fn range(self) -> KernelResult<LockRange> {
        let mode = match self.how {
            LockType::Read => LockMode::Shared,
            LockType::Write => LockMode::Exclusive,
            LockType::Unlock => return Err(Errno::EINVAL),
        };
        Ok(LockRange { span: self.span.ok_or(Errno::EINVAL)?, mode })
    }
}

impl FuseHandler {
    /// The locks, and the target of a call. The call has an open file, so the cluster was reached.
    fn locks_for(&self, lock: KernelLock) -> KernelResult<(Locks, LockTarget)> {
        let tree = self.tree.get().ok_or(Errno::EIO)?;
        let target = LockTarget { file: tree.view.entry_id(lock.inode), kind: lock.kind };
        let _runtime = self.runtime.enter();
        Ok((Locks::for_file(tree, &self.locks, target.file)?, target))
    }

    fn lock_call(&self, lock: KernelLock, waiting_request: Option<u64>) -> KernelResult<(Locks, LockCall)> {
        let (locks, target) = self.locks_for(lock)?;
        Ok((locks, LockCall { target, range: lock.range()?, locker: lock.locker, waiting_request }))
    }

    pub(super) fn set_lock(&self, request: &Request, lock: KernelLock, waits: bool, reply: ReplyEmpty) {
        if lock.how == LockType::Unlock {
            let (Ok((locks, target)), Some(span)) = (self.locks_for(lock), lock.span) else {
                return reply.error(Errno::EINVAL);
            };
            return self.answer("unlock", request, move |tree, caller| async move {
                let unlock = locks.unlock(target, lock.locker, span);
                tree.calls_on(target.file).run(caller, Order::Free, reply, unlock, reply_empty).await;
            });
        }
        let (locks, call) = match self.lock_call(lock, waits.then_some(request.request_id().0)) {
            Ok(found) => found,
            Err(error) => return reply.error(error),
        };
        let Some(waiting) = call.waiting_request else {
            return self.answer("lock", request, move |_, caller| async move {
                reply_empty(reply, unless(wait_until_killed(caller), locks.lock(call)).await);
            });
        };
        // A wait is not timed: it says nothing about the cluster. It is listed before this call returns, for `interrupt`.
        match self.locks.begin_wait(waiting, call.locker.owner) {
            Ok(wait) => self.finish_or_spawn(async move {
                reply_empty(reply, unless(wait.until_interrupted(), locks.lock(call)).await);
            }),
            Err(error) => reply.error(error),
        }
    }

    pub(super) fn test_lock(&self, request: &Request, lock: KernelLock, reply: ReplyLock) {
        let (locks, call) = match self.lock_call(lock, None) {
            Ok(found) => found,
            Err(error) => return reply.error(error),
        };
        self.answer("getlk", request, move |_, caller| async move {
            match unless(wait_until_killed(caller), locks.test(call)).await {
                Ok(Some(FoundLock { range, pid })) => {
                    let how =
                        if range.mode == LockMode::Exclusive { LockType::Write } else { LockType::Read };
                    reply.locked(range.span.start(), range.span.last(), how, pid);
                }
                Ok(None) => reply.locked(0, 0, LockType::Unlock, 0),
                Err(error) => reply.error(error),
            }
        });
    }
}

/// Fails with `EINTR` if `signal` comes first.
async fn unless<T>(
    signal: impl Future<Output = ()>,
    call: impl Future<Output = KernelResult<T>>,
) -> KernelResult<T> {
    tokio::select! {
        biased;
        result = call => result,
        () = signal => Err(Errno::EINTR),
    }
}
