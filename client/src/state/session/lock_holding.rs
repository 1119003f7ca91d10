//! What changes for a session while it has locks: it is never replaced silently, and its writes carry a mark
//! (docs/develop/protocol.md, Locks).

use std::time::Duration;

use gfs_transport::retry::Backoff;
use gfs_types::id::ClientId;
use gfs_types::locks::LOCK_VALIDITY;
use gfs_types::time::Moment;
use gfs_types::{Error, Result, pb};

use super::Sessions;

/// How often a release looks whether the changes before it have ended.
const CHANGES_PAUSE: Duration = Duration::from_millis(1);

/// The locks of the current session, as far as the client knows.
#[derive(Debug, Default)]
pub(super) struct LockHolding {
    /// 0 without locks.
    pub(super) mark: u64,
    /// The log index of the state that `mark` comes from.
    rev: u64,
    valid_until: Moment,
    /// Whether a write with this mark got no answer, and may still land.
    pub(super) has_doubt: bool,
    /// Set when the session has ended with locks. No other session is opened then.
    pub(super) lost: Option<ClientId>,
}

pub(crate) struct AbandonedSession {
    pub(crate) client: ClientId,
    /// The id for a request that gives the locks back. `None` if a write or a change may still land.
    pub(crate) last_request: Option<pb::RequestId>,
}

impl Sessions {
    /// The session for a lock. Opens one if there is none.
    pub(crate) async fn session_for_locks(&self) -> Result<ClientId> {
        let mut deadline = Backoff::new(&self.environment, self.timeout);
        self.begin_or_open_session(&mut deadline, || self.window.lock().client).await
    }

    pub(crate) fn current(&self) -> Option<ClientId> {
        self.window.lock().client
    }

    /// Takes the mark from an answer of the leader. `asked` is set if the answer also says that the locks are valid. Returns false
    /// if the client has another session by now.
    pub(crate) fn note_mark(&self, client: ClientId, mark: u64, rev: u64, asked: Option<Moment>) -> bool {
        let mut window = self.window.lock();
        if window.client != Some(client) {
            return false;
        }
        if rev >= window.locks.rev {
            (window.locks.mark, window.locks.rev) = (mark, rev);
        }
        // Guard from_receipt: the time counts from the question.
        if let Some(until) = asked.map(|asked| asked.plus(LOCK_VALIDITY)) {
            window.locks.valid_until = window.locks.valid_until.max(until);
            // Chunkservers keep request ids for over a minute after the end of a session.
            window.extend_session(client, until);
        }
        true
    }

    pub(crate) fn has_locks(&self) -> bool {
        self.window.lock().locks.mark != 0
    }

    /// How much longer no other client can have the session's locks, unless an administrator ends it.
    pub(crate) fn locks_valid_for(&self) -> Duration {
        let window = self.window.lock();
        let left = window.locks.valid_until.since(self.environment.clock.moment());
        if window.locks.mark != 0 && window.locks.lost.is_none() { left } else { Duration::ZERO }
    }

    /// The mark for one attempt of a write.
    pub(crate) fn mark_for_write(&self) -> Result<u64> {
        let window = self.window.lock();
        if let Some(client) = window.locks.lost {
            return Err(Error::LockLost { client });
        }
        if window.locks.mark != 0 && self.environment.clock.moment() >= window.locks.valid_until {
            return Err(Error::Busy {
                what: "the leading master has not recently confirmed that this client still holds its locks; until it does, the client".to_owned(),
            });
        }
        Ok(window.locks.mark)
    }

    /// Whether a write without an answer may still land. The caller must make sure that it can't, or call `restore_doubt`.
    pub(crate) fn take_doubt(&self) -> bool {
        std::mem::take(&mut self.window.lock().locks.has_doubt)
    }

    pub(crate) fn restore_doubt(&self) {
        self.window.lock().locks.has_doubt = true;
    }

    /// Waits for the changes at the masters that have begun. A later request then makes the masters refuse all of them, also those
    /// that got no answer.
    pub(crate) async fn wait_for_earlier_changes(&self) {
        let (client, next) = {
            let window = self.window.lock();
            (window.client, window.next_change())
        };
        let is_running = || {
            let window = self.window.lock();
            window.client == client && window.first_unacked() < next
        };
        while is_running() {
            tokio::time::sleep(CHANGES_PAUSE).await;
        }
    }

    /// Refuses all changes from now on, as after the loss of the locks. The caller must close the session.
    pub(crate) fn abandon(&self) -> Option<AbandonedSession> {
        let mut window = self.window.lock();
        let client = window.client.take()?;
        window.locks.lost = Some(client);
        self.losses.send_modify(|losses| *losses += 1);
        let (sequence, is_settled) = (window.next_change(), window.is_idle() && !window.locks.has_doubt);
        let last_request = pb::RequestId { client: client.raw(), sequence, first_unacked: sequence };
        Some(AbandonedSession { client, last_request: is_settled.then_some(last_request) })
    }

    pub(crate) fn check_not_lost(&self) -> Result<()> {
        self.window.lock().locks.lost.map_or(Ok(()), |client| Err(Error::LockLost { client }))
    }

    pub(crate) async fn wait_until_lost(&self) {
        let mut losses = self.losses.subscribe();
        while self.check_not_lost().is_ok() && losses.changed().await.is_ok() {}
    }

    /// Allows a new session after a loss. Nothing that was written before may be sent in it.
    pub(crate) fn start_over(&self) {
        let mut window = self.window.lock();
        if window.locks.lost.is_some() {
            window.locks = LockHolding::default();
        }
    }

    /// Notes that the masters no longer know a session.
    pub(crate) fn expire(&self, client: ClientId) {
        let mut window = self.window.lock();
        if window.client == Some(client) && window.locks.mark != 0 {
            window.locks.lost = Some(client);
            self.losses.send_modify(|losses| *losses += 1);
        }
        window.expire(client);
    }
}
