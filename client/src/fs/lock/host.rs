//! The locks of a connection's own session, which a mount hands on to its programs. Not a part of the SDK.

use std::sync::Arc;
use std::time::Duration;

use gfs_types::locks::{Coverage, LockRange, LockTarget, UNLOCKED_FILES_MAX};
use gfs_types::pb;
use gfs_types::volume::Group;

use crate::fs::{Error, Gfs, Result};
use crate::namespace::locks::lock_request;
use crate::state::core::Core;
use crate::state::session::CLOSE_TIMEOUT;

/// While it has locks, the connection keeps its session. If that ends, all changes fail until [`HostLocks::start_over`].
///
/// Each group of masters has its own session, tokens, log indexes and recalls. A value of this type stands for one group.
#[derive(Clone, Debug)]
pub struct HostLocks {
    fs: Gfs,
    core: Arc<Core>,
}

/// The answer to a request for a lock.
#[derive(Debug)]
pub enum LockAnswer {
    /// The session has the lock.
    Granted(HostGrant),
    /// Another client has this lock.
    InTheWay(LockRange),
    /// Nothing is in the way. Unless the request was a test, it is another client's turn.
    Free,
}

/// A lock that the masters have granted.
#[derive(Debug)]
pub struct HostGrant {
    /// All locks of the session on the target.
    pub ranges: Coverage,
    /// Higher than the token of each earlier grant.
    pub token: u64,
    /// When another session last gave up a lock, on the scale of the tokens.
    pub others_released: u64,
    /// The log index of the grant.
    pub rev: u64,
}

/// Another client wants a lock that this session has.
#[derive(Clone, Copy, Debug)]
pub struct HostRecall {
    /// For [`HostLocks::keep`].
    pub id: u64,
    /// Where the other client wants a lock.
    pub target: LockTarget,
    /// The lock that it wants.
    pub range: LockRange,
    /// Whether it waits while the lock is in use.
    pub waits: bool,
    /// The token of this session's last grant on the target, which may not have arrived yet.
    pub token: u64,
}

impl HostLocks {
    /// The locks of this connection in the root group.
    pub fn of(fs: &Gfs) -> Self {
        Self { fs: fs.clone(), core: fs.core().clone() }
    }

    /// The locks of this connection in the group that [`Gfs::group_of`] has returned. Sends no message.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if the volume was removed; [`Unavailable`](crate::fs::ErrorKind::Unavailable) if
    /// the connection has not met it.
    pub fn of_group(fs: &Gfs, group: Group) -> Result<Self> {
        let core = fs.core().known_core_of(group).map_err(|cause| Error::from(cause).without_effect())?;
        Ok(Self { fs: fs.clone(), core })
    }

    /// Asks for a lock. With `waited`, the time so far, the call waits up to a second while the lock is in use.
    ///
    /// # Errors
    /// As [`Gfs::lock`].
    pub async fn take(
        &self,
        target: LockTarget,
        range: LockRange,
        waited: Option<Duration>,
    ) -> Result<LockAnswer> {
        let wait = waited.map_or(Duration::ZERO, |_| Duration::MAX);
        self.request(lock_request(target, range, wait, waited.unwrap_or_default())).await
    }

    /// Asks whether a lock could be taken.
    ///
    /// # Errors
    /// As [`Gfs::lock`].
    pub async fn test(&self, target: LockTarget, range: LockRange) -> Result<LockAnswer> {
        let request = lock_request(target, range, Duration::ZERO, Duration::ZERO);
        self.request(pb::LockRequest { only_tests: true, ..request }).await
    }

    async fn request(&self, request: pb::LockRequest) -> Result<LockAnswer> {
        let core = &self.core;
        let request =
            pb::LockRequest { keeps_unused: true, name: self.fs.core().reporter.name_in_notes(), ..request };
        Ok(match core.masters.request_lock_in_any_session(request).await? {
            pb::LockReply {
                grant: Some(pb::LockGrant { ranges, token, others_released, rev, .. }), ..
            } => LockAnswer::Granted(HostGrant {
                ranges: Coverage::parse(&ranges)?,
                token,
                others_released,
                rev,
            }),
            pb::LockReply { obstacle: Some(obstacle), .. } => {
                LockAnswer::InTheWay(LockRange::parse(obstacle.range)?)
            }
            pb::LockReply { .. } => LockAnswer::Free,
        })
    }

    /// Gives back all but the `kept` locks on these targets, and returns the log index. It tries until the masters answer, and must
    /// not be cancelled. Save everything first.
    ///
    /// # Errors
    /// [`LockLost`](crate::fs::ErrorKind::LockLost), or a refusal of the token.
    pub async fn give_back(&self, kept: &[(LockTarget, Coverage)]) -> Result<u64> {
        self.core.masters.give_back_locks(kept, Duration::MAX).await.map_err(Error::from)
    }

    /// Answers a recall that does not wait: this lock is in use.
    pub async fn keep(&self, recall: u64, range: LockRange) {
        self.core.masters.keep_lock(recall, range).await;
    }

    /// Calls `handle` with all present recalls whenever they change. Never returns.
    pub async fn follow_recalls(&self, mut handle: impl FnMut(Vec<HostRecall>)) {
        let mut recalls = self.core.masters.lock_watch.subscribe_to_recalls();
        let parse = |recall: &pb::LockRecall| {
            let &pb::LockRecall { id, target, range, waits, token } = recall;
            Some(HostRecall {
                id,
                target: target?.into(),
                range: LockRange::parse(range).ok()?,
                waits,
                token,
            })
        };
        while recalls.changed().await.is_ok() {
            let present = recalls.borrow_and_update().iter().filter_map(parse).collect();
            handle(present);
        }
    }

    /// Whether the session has locks, and may rely on them without asking.
    pub fn is_valid(&self) -> bool {
        !self.core.masters.sessions.locks_valid_for().is_zero()
    }

    /// Whether the session has locks, or has lost them.
    pub fn has_or_had_locks(&self) -> bool {
        self.core.masters.sessions.has_locks() || self.is_lost()
    }

    /// Whether the session has ended with locks.
    pub fn is_lost(&self) -> bool {
        self.core.masters.sessions.check_not_lost().is_err()
    }

    /// Fails if the session has ended with locks.
    ///
    /// # Errors
    /// [`LockLost`](crate::fs::ErrorKind::LockLost).
    pub fn check_not_lost(&self) -> Result<()> {
        self.core.masters.sessions.check_not_lost().map_err(|cause| Error::from(cause).without_effect())
    }

    /// Waits until the session has ended with locks.
    pub async fn wait_until_lost(&self) {
        self.core.masters.sessions.wait_until_lost().await;
    }

    /// Allows changes again, in a new session. Drop all that was written before.
    pub fn start_over(&self) {
        self.core.masters.sessions.start_over();
    }

    /// Ends the session if it has locks. Those on the `saved` targets pass on at once, unless a change may still land. The others follow
    /// in some seconds, when no write of the session can land any more.
    pub async fn end(&self, saved: &[LockTarget]) {
        let core = &self.core;
        let saved = saved.get(..UNLOCKED_FILES_MAX).unwrap_or(saved);
        if core.masters.sessions.has_locks()
            && let Err(error) = core.masters.end_session_with_locks(saved, CLOSE_TIMEOUT).await
        {
            tracing::warn!(%error, "can't release the locks: other hosts get them after 33 seconds");
        }
    }
}
