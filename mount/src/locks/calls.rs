//! Answers the calls of programs: lock, test, unlock, and the closing of files.

use std::sync::Arc;
use std::time::Duration;

use fuser::Errno;
use gfs_client::fs::{EntryId, LockAnswer};
use gfs_proto::locks::ranges::{LockMode, Span};
use gfs_proto::locks::{LockKind, LockRange, LockTarget};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::file_locks::{Ask, FileLocks, Reach};
use super::host::{AskOutcome, PendingAsk, is_beyond_masters, lock_errno};
use super::program_locks::Conflict;
pub(crate) use super::program_locks::{LockOwner, Locker};
use super::{LockTable, Locks, TableState};
use crate::errno::KernelResult;
use crate::killed::is_abandoned;
use crate::open_files::handles::ReportingCall;
use crate::open_files::inode::SaveScope;

/// Maximum number of calls that wait for locks.
const WAITS_MAX: usize = 10_000;
/// Like Linux, the mount finds deadlocks of up to this many programs.
const DEADLOCK_DEPTH_MAX: usize = 10;
/// How long a call that does not wait for other programs waits for the mount, which may be saving files to give the lock back.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a call waits for the mount to recover from the loss of its locks. That is quick if no program had one.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a call waits for holders that may be closing their files. One that closes descriptors all the time must not keep it.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);
/// SQLite's WAL mode maps a file with this ending into all its processes. No lock makes that safe between hosts.
const SHARED_MEMORY_SUFFIX: &str = "-shm";

/// A program's request for a lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LockCall {
    pub(crate) target: LockTarget,
    pub(crate) range: LockRange,
    pub(crate) locker: Locker,
    /// The kernel's id of the request, if the program waits while the lock is in use.
    pub(crate) waiting_request: Option<u64>,
}

/// The answer to `F_GETLK`. The process id is 0 for a lock of another host.
pub(crate) struct FoundLock {
    pub(crate) range: LockRange,
    pub(crate) pid: u32,
}

/// What a call does next.
enum Step {
    Done,
    /// Waits for a change of the file's locks, at most until that time.
    Wait(watch::Receiver<()>, Option<Instant>),
    Ask(PendingAsk),
}

/// Lets a signal end a call, until this value is dropped.
pub(crate) struct InterruptibleWait {
    table: Arc<LockTable>,
    request: u64,
    owner: LockOwner,
    interrupted: CancellationToken,
}

impl InterruptibleWait {
    pub(crate) async fn until_interrupted(&self) {
        self.interrupted.cancelled().await;
    }
}

impl Drop for InterruptibleWait {
    fn drop(&mut self) {
        let mut state = self.table.state.lock();
        state.waits.remove(&self.request);
        state.blocked.remove(&(self.owner, self.request));
    }
}

impl LockTable {
    pub(crate) fn begin_wait(
        self: &Arc<Self>,
        request: u64,
        owner: LockOwner,
    ) -> KernelResult<InterruptibleWait> {
        let mut state = self.state.lock();
        if state.waits.len() >= WAITS_MAX {
            return Err(Errno::ENOLCK);
        }
        let interrupted = state.waits.entry(request).or_default().clone();
        Ok(InterruptibleWait { table: self.clone(), request, owner, interrupted })
    }

    /// Ends the call with this id if it waits for a lock. Other calls go on: Go programs get signals all the time.
    pub(crate) fn interrupt(&self, request: u64) {
        if let Some(interrupted) = self.state.lock().waits.get(&request) {
            interrupted.cancel();
        }
    }
}

impl Locks {
    /// # Cancel safety
    /// Cancel safe: the program does not get the lock. If the masters have granted it, it goes back like an unused one.
    pub(crate) async fn lock(&self, call: LockCall) -> KernelResult<()> {
        let began = Instant::now();
        let is_for_one_host = self.is_sqlite_shared_memory(call.target);
        loop {
            self.check_may_lock(call.locker).await?;
            let step = self.next_step(call, is_for_one_host, began)?;
            match step {
                Step::Done => return Ok(()),
                Step::Wait(mut changed, None) => drop(changed.changed().await),
                Step::Wait(mut changed, Some(until)) => drop(timeout_at(until, changed.changed()).await),
                Step::Ask(ask) => {
                    let waited = call.waiting_request.map(|_| began.elapsed());
                    match self.ask(ask, waited, Some(call)).await {
                        Ok(AskOutcome::Locked) => return Ok(()),
                        Ok(AskOutcome::InUse) if waited.is_none() => return Err(Errno::EAGAIN),
                        Ok(AskOutcome::InUse | AskOutcome::Again) => {}
                        // A program that waits for a lock also waits for the cluster.
                        Err(error) if waited.is_some() && error.is_timeout() => {}
                        Err(_) if self.host().is_lost() => {}
                        Err(error) => return Err(lock_errno(&error)),
                    }
                }
            }
        }
    }

    fn next_step(&self, call: LockCall, is_for_one_host: bool, began: Instant) -> KernelResult<Step> {
        let LockCall { target, range, locker, waiting_request } = call;
        let (mut state, now) = (self.table.state.lock(), Instant::now());
        let is_old_cluster = state.old_cluster_until.is_some_and(|until| now < until);
        if let Some(request) = waiting_request {
            state.blocked.remove(&(locker.owner, request));
        }
        let file = state.files.entry(target).or_default();
        if file.programs.is_empty() {
            file.is_for_one_host = is_for_one_host;
        }
        if is_old_cluster && file.reach == Reach::Cluster {
            file.reach = Reach::HostUntilUpgrade;
        }
        let (conflict, needed) = (file.programs.conflict(locker.owner, range), file.needed_for(range));
        // Guard no_lapse_check: without a recent answer of the leader, another host may have the lock.
        let is_covered = file.reach != Reach::Cluster || (file.host.covers(needed) && self.host().is_valid());
        if conflict.is_none() && is_covered {
            file.programs.lock(locker, range)?;
            self.settle(target, file);
            return Ok(Step::Done);
        }
        // As on Linux, `flock` gives up its shared lock if it can't have the exclusive one at once.
        if target.kind == LockKind::Flock
            && range.mode == LockMode::Exclusive
            && (conflict.is_some() || !file.host.covers(needed))
        {
            self.unlock_file(target, file, locker.owner, Span::WHOLE)?;
        }
        let changed = file.changed.subscribe();
        match (conflict, waiting_request) {
            (Some(_), None) => {
                let closing = file.programs.closing_until(Some(locker.owner), range, now);
                let until = closing.filter(|_| began.elapsed() < CLOSING_TIMEOUT).ok_or(Errno::EAGAIN)?;
                Ok(Step::Wait(changed, Some(until)))
            }
            (Some(conflict), Some(request)) => {
                if target.kind == LockKind::Fcntl {
                    check_no_deadlock(&state, locker.owner, conflict)?;
                    state.blocked.insert((locker.owner, request), (target, range));
                }
                Ok(Step::Wait(changed, None))
            }
            // Guard locked_while_returned: the masters could apply the two requests in the wrong order.
            (None, None) if file.is_returning && now >= began + MOUNT_TIMEOUT => Err(Errno::EIO),
            (None, None) if file.is_returning => Ok(Step::Wait(changed, Some(began + MOUNT_TIMEOUT))),
            (None, Some(_))
                if file.is_returning || file.asks.values().any(|ask| ask.waits && ask.range == needed) =>
            {
                Ok(Step::Wait(changed, None))
            }
            (None, _) => {
                let ask = Ask { range: needed, waits: waiting_request.is_some() };
                Ok(Step::Ask(self.begin_ask(&mut state, target, ask)))
            }
        }
    }

    /// The first lock that would keep the call from its own.
    pub(crate) async fn test(&self, call: LockCall) -> KernelResult<Option<FoundLock>> {
        let LockCall { target, range, locker, .. } = call;
        self.check_may_lock(locker).await?;
        let closing = |state: &TableState| {
            let file = state.files.get(&target)?;
            Some((
                file.programs.closing_until(Some(locker.owner), range, Instant::now())?,
                file.changed.subscribe(),
            ))
        };
        let began = Instant::now();
        while began.elapsed() < CLOSING_TIMEOUT {
            let Some((until, mut changed)) = closing(&self.table.state.lock()) else { break };
            timeout_at(until, changed.changed()).await.ok();
        }
        let needed =
            if self.is_sqlite_shared_memory(target) { LockRange::whole(LockMode::Exclusive) } else { range };
        {
            let state = self.table.state.lock();
            let file = state.files.get(&target);
            if let Some(Conflict { range, pid, .. }) =
                file.and_then(|file| file.programs.conflict(locker.owner, range))
            {
                return Ok(Some(FoundLock { range, pid }));
            }
            let is_covered = file.is_some_and(|file| file.host.covers(needed)) && self.host().is_valid();
            if is_covered || state.old_cluster_until.is_some_and(|until| Instant::now() < until) {
                return Ok(None);
            }
        }
        match self.host().test(target, needed).await {
            Ok(LockAnswer::InTheWay(range)) => Ok(Some(FoundLock { range, pid: 0 })),
            Ok(LockAnswer::Free | LockAnswer::Granted(_)) => Ok(None),
            Err(error) if is_beyond_masters(&error) => Ok(None),
            Err(error) => Err(lock_errno(&error)),
        }
    }

    /// Saves the file, so that the program hears of a failure. It unlocks in any case.
    pub(crate) async fn unlock(&self, target: LockTarget, locker: Locker, span: Span) -> KernelResult<()> {
        let handle = self.tree.files.handle(locker.handle)?;
        let saved = match self.tree.closes_fast || !handle.file.is_unsaved() {
            true => handle.report_lost_writes(ReportingCall::Unlock),
            false => handle.save(ReportingCall::Unlock, SaveScope::Data).await,
        };
        // The locks of a killed program end with its files, and another one may have its owner number by now.
        if is_abandoned() {
            return saved;
        }
        let mut state = self.table.state.lock();
        let unlocked =
            state.files.get_mut(&target).map(|file| self.unlock_file(target, file, locker.owner, span));
        unlocked.unwrap_or(Ok(())).and(saved)
    }

    fn unlock_file(
        &self,
        target: LockTarget,
        file: &mut FileLocks,
        owner: LockOwner,
        span: Span,
    ) -> KernelResult<()> {
        if file.programs.unlock(owner, span)? {
            self.settle_after_unlock(target, file);
        }
        Ok(())
    }

    fn settle_after_unlock(&self, target: LockTarget, file: &mut FileLocks) {
        if file.programs.is_empty() {
            file.reach = Reach::Cluster;
        }
        self.settle(target, file);
        self.session.lost_lock_ended.notify_one();
    }

    /// A process closes a descriptor. It loses its `fcntl` locks on the file, whichever descriptor it took them through.
    ///
    /// This must not wait for the file to be saved. A killed process ends meanwhile, and another one can get its owner number.
    pub(crate) fn begin_close(&self, id: EntryId, owner: LockOwner) {
        let target = LockTarget { file: id, kind: LockKind::Fcntl };
        if let Some(file) = self.table.state.lock().files.get_mut(&target) {
            // Unlocking everything splits no range, so it can't fail.
            self.unlock_file(target, file, owner, Span::WHOLE).ok();
        }
    }

    /// The `close` of a descriptor returns. If it was the last one, the kernel soon releases the handle.
    pub(crate) fn end_close(&self, id: EntryId, handle: u64) {
        for (_, file) in self.table.state.lock().files.range_mut(targets_of(id)) {
            file.programs.note_close(handle, Instant::now());
        }
    }

    /// The last descriptor of a handle is closed.
    pub(crate) fn release_handle(&self, id: EntryId, handle: u64) {
        let mut state = self.table.state.lock();
        for (target, file) in state.files.range_mut(targets_of(id)) {
            if file.programs.release(handle) {
                self.settle_after_unlock(*target, file);
            }
        }
    }

    async fn check_may_lock(&self, locker: Locker) -> KernelResult<()> {
        let until = Instant::now() + RECOVERY_TIMEOUT;
        loop {
            self.tree.files.handle(locker.handle)?.check_lock_not_lost()?;
            if !self.host().is_lost() {
                return Ok(());
            }
            if Instant::now() >= until {
                return Err(Errno::EIO);
            }
            tokio::time::sleep(RECOVERY_TIMEOUT / 50).await;
        }
    }

    fn is_sqlite_shared_memory(&self, target: LockTarget) -> bool {
        target.kind == LockKind::Fcntl
            && self.tree.name_of(target.file).is_some_and(|(_, name)| name.ends_with(SHARED_MEMORY_SUFFIX))
    }
}

fn targets_of(file: EntryId) -> std::ops::RangeInclusive<LockTarget> {
    LockTarget { file, kind: LockKind::Flock }..=LockTarget { file, kind: LockKind::Fcntl }
}

/// Fails if the program that is in the way waits, perhaps through others, for `owner`.
fn check_no_deadlock(state: &TableState, owner: LockOwner, first: Conflict) -> KernelResult<()> {
    let blocker_of = |waiter: &LockOwner| {
        let (_, (target, range)) = state.blocked.range((*waiter, 0)..=(*waiter, u64::MAX)).next()?;
        Some(state.files.get(target)?.programs.conflict(*waiter, *range)?.owner)
    };
    let mut chain = std::iter::successors(Some(first.owner), blocker_of).take(DEADLOCK_DEPTH_MAX + 1);
    if chain.any(|blocker| blocker == owner) { Err(Errno::EDEADLK) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: LockTarget = LockTarget { file: EntryId::ROOT, kind: LockKind::Fcntl };

    fn byte(number: u64) -> LockRange {
        LockRange { span: Span::new(number, number + 1).unwrap(), mode: LockMode::Exclusive }
    }

    /// Owner `n` has byte `n`, and owner 0 asks for byte 1. Each pair is an owner, and the byte that it waits for.
    fn check_with_waits(waits: &[(u64, u64)]) -> KernelResult<()> {
        let mut state = TableState::default();
        let programs = &mut state.files.entry(TARGET).or_default().programs;
        for number in 0..4 {
            programs.lock(Locker { owner: LockOwner(number), pid: 1, handle: number }, byte(number)).unwrap();
        }
        let first = programs.conflict(LockOwner(0), byte(1)).unwrap();
        state
            .blocked
            .extend(waits.iter().map(|(owner, wanted)| ((LockOwner(*owner), 7), (TARGET, byte(*wanted)))));
        check_no_deadlock(&state, LockOwner(0), first)
    }

    #[test]
    fn only_a_circle_through_the_caller_is_a_deadlock() {
        assert_eq!(check_with_waits(&[(1, 0)]), Err(Errno::EDEADLK));
        assert_eq!(check_with_waits(&[(1, 2), (2, 3), (3, 0)]), Err(Errno::EDEADLK));
        assert_eq!(check_with_waits(&[(1, 2), (3, 0)]), Ok(()));
        assert_eq!(check_with_waits(&[(1, 2), (2, 1)]), Ok(()));
    }

    #[test]
    fn interrupt_ends_only_the_wait_that_it_names() {
        let table = Arc::new(LockTable::default());
        table.interrupt(1);
        let waits = [1, 2].map(|request| table.begin_wait(request, LockOwner(1)).unwrap());
        table.interrupt(2);
        assert_eq!(waits.each_ref().map(|wait| wait.interrupted.is_cancelled()), [false, true]);
    }

    #[test]
    fn ended_wait_makes_room_for_the_next_one() {
        let table = Arc::new(LockTable::default());
        let begin = |request| table.begin_wait(request, LockOwner(1));
        let mut waits: Vec<_> = (1..).take(WAITS_MAX).map(|request| begin(request).unwrap()).collect();
        assert_eq!(begin(0).err(), Some(Errno::ENOLCK));
        waits.pop();
        assert!(begin(0).is_ok());
    }
}
