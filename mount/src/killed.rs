//! Lets a program end that was killed while it waits for the mount (decision 0053).
//!
//! The kernel keeps such a program until its call is answered. So a slow call checks whether its caller was killed. If
//! so, it answers `EINTR` and goes on in the background: stopping half way could lose the writes of other programs.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use fuser::{
    Errno, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry,
    ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr,
};
use futures::future::{Either, select};
use rustix::process::Signal;
use tokio::sync::watch;

use crate::caches::kernel_names::Caller;
use crate::callers::read_proc_file;

/// How often a waiting call checks its caller. Most calls end before the first check.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The bit of `SIGKILL` in a set of signals.
const KILL: u64 = 1 << (Signal::KILL.as_raw() - 1);

tokio::task_local! {
    /// Set while the call of a killed program goes on.
    static ABANDONED: ();
}

/// A reply that can carry an error.
pub(crate) trait Reply {
    fn fail(self, error: Errno);
}

macro_rules! impl_reply {
    ($($reply:ty),*) => {$(
        impl Reply for $reply {
            fn fail(self, error: Errno) {
                self.error(error);
            }
        }
    )*};
}
impl_reply!(ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry);
impl_reply!(ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr);

/// Whether later calls must wait for a call whose program was killed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Order {
    /// The call changes nothing, or the lock on its file's content keeps later calls behind it.
    Free,
    /// The call changes names or attributes. If it landed late, it could undo a later call.
    BeforeLaterCalls,
}

/// Runs the calls of one mount to one group of masters, so that their programs can be killed.
#[derive(Debug, Default)]
pub(crate) struct KillableCalls {
    /// The number of running changes whose programs were killed.
    abandoned_changes: watch::Sender<usize>,
}

impl KillableCalls {
    pub(crate) async fn wait_for_abandoned_changes(&self) {
        self.abandoned_changes.subscribe().wait_for(|count| *count == 0).await.ok();
    }

    /// Runs `work` and passes its result to `send`. If the caller is killed first, answers `EINTR`, finishes the work
    /// if it has begun, and returns the result that the kernel did not get.
    pub(crate) async fn run<R: Reply, T>(
        &self,
        caller: Caller,
        order: Order,
        reply: R,
        work: impl Future<Output = T>,
        send: impl FnOnce(R, T),
    ) -> Option<T> {
        let mut killed = pin!(wait_until_killed(caller));
        if *self.abandoned_changes.borrow() > 0 {
            let ended = pin!(self.wait_for_abandoned_changes());
            if let Either::Right(_) = select(ended, killed.as_mut()).await {
                reply.fail(Errno::EINTR);
                return None;
            }
        }
        let mut work = pin!(work);
        if let Either::Left((result, _)) = select(work.as_mut(), killed).await {
            send(reply, result);
            return None;
        }
        let _counted = (order == Order::BeforeLaterCalls).then(|| AbandonedChange::count(self));
        reply.fail(Errno::EINTR);
        Some(ABANDONED.scope((), work).await)
    }
}

/// Keeps later calls waiting until it is dropped.
struct AbandonedChange<'a>(&'a KillableCalls);

impl<'a> AbandonedChange<'a> {
    fn count(calls: &'a KillableCalls) -> Self {
        calls.abandoned_changes.send_modify(|count| *count += 1);
        Self(calls)
    }
}

impl Drop for AbandonedChange<'_> {
    fn drop(&mut self) {
        self.0.abandoned_changes.send_modify(|count| *count -= 1);
    }
}

/// Whether the running call has been answered already, because its program was killed.
pub(crate) fn is_abandoned() -> bool {
    ABANDONED.try_with(|()| ()).is_ok()
}

/// Runs a part of a call that is safe to stop. Stops it and returns `None` if the call's program is killed.
pub(crate) async fn stop_if_killed<T>(part: impl Future<Output = T>) -> Option<T> {
    let mut part = pin!(part);
    std::future::poll_fn(|context| match is_abandoned() {
        true => Poll::Ready(None),
        false => part.as_mut().poll(context).map(Some),
    })
    .await
}

/// Waits until a signal is ending the caller. Drop the future when the call ends.
pub(crate) async fn wait_until_killed(caller: Caller) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        // Reading `stat` instead would block while the caller closes its files in `execve`, which waits for the mount.
        if read_proc_file(caller, "status").await.is_some_and(|status| shows_fatal_signal(&status)) {
            return;
        }
    }
}

/// Whether a thread's `/proc/ID/status` shows that a signal is ending it.
pub(crate) fn shows_fatal_signal(status: &str) -> bool {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
    let signals = |name| field(name).and_then(|set| u64::from_str_radix(set.trim(), 16).ok()).unwrap_or(0);
    // The kernel turns a fatal signal into a `SIGKILL` for each thread. A thread that has taken it gives up its memory
    // and then closes its files. The first signal is still pending then.
    let is_exiting = field("VmSize:").is_none();
    let unhandled = signals("ShdPnd:") & !(signals("SigBlk:") | signals("SigIgn:") | signals("SigCgt:"));
    signals("SigPnd:") & KILL != 0 || (is_exiting && unhandled != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_signals_that_end_a_thread_count() {
        let running = |signals: &str| shows_fatal_signal(&format!("VmSize:\t8 kB\n{signals}"));
        assert!(running("SigPnd:\t0100\nShdPnd:\t4000"));
        assert!(!running("SigPnd:\t0000\nShdPnd:\t0002\nSigCgt:\t0002"), "the program handles SIGINT");
        assert!(!running("SigPnd:\t0000\nShdPnd:\t80000"), "SIGTSTP only stops it");
        assert!(shows_fatal_signal("SigPnd:\t0000\nShdPnd:\t4000"), "SIGTERM has made it exit");
        assert!(!shows_fatal_signal("SigPnd:\t0000\nShdPnd:\t0000"), "it exits by itself");
        assert!(!shows_fatal_signal("ShdPnd:\t10000\nSigBlk:\t10000"), "it exits with a blocked SIGCHLD");
        assert!(!shows_fatal_signal(""));
    }
}
