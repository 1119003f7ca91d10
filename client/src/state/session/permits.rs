//! Limits the changes that a client has in progress at the masters.
//!
//! A change is *blocked* if it waits for a snapshot, a lease or chunkservers. Blocked changes have a limit of their own,
//! so that they don't stop unrelated ones. They keep their request ids, because an attempt may have had its effect.

use gfs_types::limits::SESSION_REQUESTS_MAX;
use gfs_types::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::request_ids::LATER_MAX;

/// Maximum number of changes that are not blocked.
const ACTIVE_MAX: usize = SESSION_REQUESTS_MAX as usize / 4;
/// Further blocked changes count as active. Each is repeated several times a second, and all must fit into one session.
const BLOCKED_MAX: usize = SESSION_REQUESTS_MAX as usize / 2;
const _: () = assert!((ACTIVE_MAX + BLOCKED_MAX) as u64 <= LATER_MAX);

#[derive(Debug)]
pub(super) struct ChangePermits {
    active: Semaphore,
    blocked: Semaphore,
}

pub(super) struct ChangePermit<'a> {
    blocked: &'a Semaphore,
    held: Mutex<SemaphorePermit<'a>>,
}

impl ChangePermits {
    pub(super) fn new() -> Self {
        Self { active: Semaphore::new(ACTIVE_MAX), blocked: Semaphore::new(BLOCKED_MAX) }
    }

    pub(super) async fn acquire(&self) -> Result<ChangePermit<'_>> {
        let held = self.active.acquire().await.map_err(Error::internal)?;
        Ok(ChangePermit { blocked: &self.blocked, held: Mutex::new(held) })
    }
}

impl ChangePermit<'_> {
    /// Lets another change begin if the error of an attempt shows that this one is blocked. Busy or silent masters must
    /// not get more calls, so their errors release nothing.
    pub(super) fn release_if_blocked(&self, error: &Error) {
        let is_blocked = matches!(
            error,
            Error::SnapshotRuns { .. }
                | Error::GrantPending { .. }
                | Error::NoReplica { .. }
                | Error::TooFewShards { .. }
                | Error::NotEnoughServers { .. }
        );
        if is_blocked && let Ok(permit) = self.blocked.try_acquire() {
            *self.held.lock() = permit;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_blocked_changes_make_room_and_up_to_a_limit() {
        let (permits, mut held) = (ChangePermits::new(), Vec::new());
        let free = || (permits.active.available_permits(), permits.blocked.available_permits());
        for _ in 0..=BLOCKED_MAX {
            let permit = permits.acquire().await.unwrap();
            permit.release_if_blocked(&Error::Busy { what: "the leader".into() });
            assert_eq!(free(), (ACTIVE_MAX - 1, BLOCKED_MAX - held.len()));
            for _ in 0..2 {
                permit.release_if_blocked(&Error::NotEnoughServers { wanted: 3, alive: 2 });
            }
            held.push(permit);
        }
        assert_eq!(free(), (ACTIVE_MAX - 1, 0));
        drop(held);
        assert_eq!(free(), (ACTIVE_MAX, BLOCKED_MAX));
    }
}
