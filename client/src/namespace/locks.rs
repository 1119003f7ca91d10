//! Takes locks for the client's session, keeps them valid, and gives them back (docs/develop/protocol.md, Locks).

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use gfs_transport::leader::Master;
use gfs_transport::trace;
use gfs_types::id::{ClientId, EntryId};
use gfs_types::locks::{Coverage, LOCK_POLL, LockRange, LockTarget};
use gfs_types::time::{VALIDITY, to_millis};
use gfs_types::{Error, Result, pb};

use crate::state::lock_watch::LockWatch;
use crate::state::master_group::{MasterGroup, unimplemented_to_not_upgraded};
use crate::state::session::{CLOSE_TIMEOUT, Sessions};

/// How long one round of watching tries to reach a leader, and the pause after a failure.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);
const WATCH_PAUSE: Duration = Duration::from_millis(100);
/// After this time no chunkserver takes a write with a mark that has ended, even if its clock and ours are a tenth off.
const OLD_MARK_LASTS: Duration = Duration::from_secs(4);
const _: () = assert!(10 * OLD_MARK_LASTS.as_millis() >= 13 * VALIDITY.as_millis());
/// How long a client tries to tell another that a lock is in use. The other gives up by itself.
const KEEP_TIMEOUT: Duration = Duration::from_secs(1);

impl MasterGroup {
    /// Asks once for a lock; `request` gets the session and the client's names here. A wait is no slow operation, so it
    /// has no trace.
    #[gfs_transport::boxed]
    pub(crate) async fn request_lock(&self, mut request: pb::LockRequest) -> Result<pb::LockReply> {
        request.process = this_process().unwrap_or_default();
        let client = self.sessions.session_for_locks().await?;
        request.client = client.raw();
        // The masters may grant the lock although this call fails or is cancelled. Watching then finds it.
        let _watched = (!request.only_tests).then(|| WatchAfter::begin(self));
        let ask = |master: Master| {
            let (request, asked) = (request.clone(), self.now());
            async move {
                Ok((unimplemented_to_not_upgraded(master.locks().lock(request).await)?.into_inner(), asked))
            }
        };
        let (reply, asked) = match trace::scope(None, self.sessions.call_leader(self.timeout(), ask)).await {
            Err(Error::SessionExpired { client }) => {
                self.sessions.expire(client);
                self.sessions.check_not_lost()?;
                return Err(Error::SessionExpired { client });
            }
            answer => answer?,
        };
        if let Some(grant) = &reply.grant {
            self.observe_rev(grant.rev);
            if !self.sessions.note_mark(client, grant.mark, grant.rev, Some(asked)) {
                self.sessions.check_not_lost()?;
                return Err(Error::SessionExpired { client });
            }
        }
        if let Some(obstacle) = reply.obstacle.as_ref().filter(|obstacle| has_crashed(&obstacle.process)) {
            // The masters refuse this if the session is that of another user.
            self.sessions.close_at_masters(ClientId::from_raw(obstacle.client), CLOSE_TIMEOUT).await.ok();
        }
        Ok(reply)
    }

    /// Like [`Self::request_lock`], and asks again in a new session if the old one has ended without locks.
    pub(crate) async fn request_lock_in_any_session(
        &self,
        request: pb::LockRequest,
    ) -> Result<pb::LockReply> {
        match self.request_lock(request.clone()).await {
            Err(Error::SessionExpired { .. }) => self.request_lock(request).await,
            answer => answer,
        }
    }

    /// Gives back all but the `kept` locks on these targets, after the changes that have begun. Returns the log index.
    ///
    /// # Cancel safety
    /// Not cancel safe: the next call could give locks back although a write may still land.
    #[gfs_transport::boxed]
    pub(crate) async fn give_back_locks(
        &self,
        kept: &[(LockTarget, Coverage)],
        timeout: Duration,
    ) -> Result<u64> {
        {
            let _one_at_a_time = self.lock_watch.turn_to_fence().await;
            // Guard returned_after_timeout: a write without an answer must not land when the next holder has the lock.
            if self.sessions.take_doubt() {
                let changed =
                    self.send_unlock(pb::UnlockRequest { changes_mark: true, ..Default::default() }, timeout);
                changed.await.inspect_err(|_| self.sessions.restore_doubt())?;
                tokio::time::sleep(OLD_MARK_LASTS).await;
            }
        }
        self.sessions.wait_for_earlier_changes().await;
        let to_message = |(target, ranges): &(LockTarget, Coverage)| pb::KeptLocks {
            target: Some((*target).into()),
            ranges: ranges.to_message(),
        };
        self.send_unlock(
            pb::UnlockRequest { kept: kept.iter().map(to_message).collect(), ..Default::default() },
            timeout,
        )
        .await
    }

    /// Ends the session, and with it the locks. They pass on at once if they are on these targets, and no change can still land.
    pub(crate) async fn end_session_with_locks(
        &self,
        targets: &[LockTarget],
        timeout: Duration,
    ) -> Result<()> {
        let Some(session) = self.sessions.abandon() else { return self.sessions.check_not_lost() };
        let ended = match session.last_request.filter(|_| !targets.is_empty()) {
            Some(id) => {
                let kept = targets
                    .iter()
                    .map(|target| pb::KeptLocks { target: Some((*target).into()), ranges: Vec::new() });
                let request =
                    pb::UnlockRequest { request: Some(id), kept: kept.collect(), changes_mark: false };
                let unlocked = self.ask_leader(timeout, rpc!(locks.unlock(request))).await.map(drop);
                self.sessions.close_at_masters(session.client, CLOSE_TIMEOUT).await.ok();
                unlocked
            }
            None => self.sessions.close_at_masters(session.client, timeout).await,
        };
        ended.map_err(|error| {
            if let Error::SessionExpired { client } = error { Error::LockLost { client } } else { error }
        })
    }

    async fn send_unlock(&self, request: pb::UnlockRequest, timeout: Duration) -> Result<u64> {
        let call = |master: Master, id: pb::RequestId| {
            let request = pb::UnlockRequest { request: Some(id), ..request.clone() };
            async move {
                let answer = unimplemented_to_not_upgraded(master.locks().unlock(request).await)?;
                Ok(answer.map(|reply| (reply, ClientId::from_raw(id.client))))
            }
        };
        let (reply, client) = self.sessions.change_once(timeout, call).await?;
        self.observe_rev(reply.rev);
        self.sessions.note_mark(client, reply.mark, reply.rev, None);
        Ok(reply.rev)
    }

    /// Tells the client behind a recall that this lock is in use.
    pub(crate) async fn keep_lock(&self, recall: u64, range: LockRange) {
        let Some(client) = self.sessions.current() else { return };
        let request = pb::KeepLockRequest { client: client.raw(), recall, range: Some(range.into()) };
        if let Err(error) = self.ask_leader(KEEP_TIMEOUT, rpc!(locks.keep(request))).await {
            tracing::debug!(%error, "can't tell the leader that a lock is in use");
        }
    }

    pub(crate) async fn list_locks(&self, file: Option<EntryId>) -> Result<pb::LockList> {
        let request = pb::ListLocksRequest { file: file.map_or(0, EntryId::raw) };
        self.ask_upgraded_leader(rpc!(locks.list(request))).await
    }

    pub(crate) async fn end_lock_holder(&self, session: u64) -> Result<()> {
        let request = pb::EndHolderRequest { client: session };
        self.ask_upgraded_leader(rpc!(locks.end_holder(request))).await.map(drop)
    }
}

/// A request for a lock, with the time that one call may wait.
pub(crate) fn lock_request(
    target: LockTarget,
    range: LockRange,
    wait: Duration,
    waited: Duration,
) -> pb::LockRequest {
    pb::LockRequest {
        target: Some(target.into()),
        range: Some(range.into()),
        wait_ms: u32::try_from(wait.min(LOCK_POLL).as_micros().div_ceil(1000)).unwrap_or(u32::MAX),
        waited_ms: to_millis(waited),
        ..pb::LockRequest::default()
    }
}

/// Watches from its start until a whole round after its end has shown no locks.
struct WatchAfter(Arc<LockWatch>);

impl WatchAfter {
    fn begin(masters: &MasterGroup) -> Self {
        if masters.lock_watch.begin_request() {
            tokio::spawn(watch_locks(masters.sessions.clone(), masters.lock_watch.clone()));
        }
        Self(masters.lock_watch.clone())
    }
}

impl Drop for WatchAfter {
    fn drop(&mut self) {
        self.0.end_request();
    }
}

/// Keeps the session's locks valid, and publishes which of them others want.
async fn watch_locks(sessions: Arc<Sessions>, watch: Arc<LockWatch>) {
    let mut newest_recall = 0;
    loop {
        let requests = watch.requests();
        let Some(client) = sessions.current() else {
            if watch.try_stop(requests) {
                return;
            }
            tokio::time::sleep(WATCH_PAUSE).await;
            continue;
        };
        let request = pb::WatchLocksRequest { client: client.raw(), newest_recall };
        let ask = |master: Master| {
            let asked = sessions.now();
            let answer = async move { master.locks().watch(request).await };
            answer.map(move |answer| Ok((unimplemented_to_not_upgraded(answer)?.into_inner(), asked)))
        };
        match sessions.masters().call(WATCH_TIMEOUT, ask).await {
            Ok((reply, asked)) => {
                if reply.is_confirmed {
                    sessions.note_mark(client, reply.mark, reply.rev, Some(asked));
                }
                newest_recall = reply.recalls.iter().map(|recall| recall.id).max().unwrap_or(0);
                watch.publish_recalls(reply.recalls);
                if reply.is_confirmed && !sessions.has_locks() && watch.try_stop(requests) {
                    return;
                }
            }
            Err(Error::SessionExpired { client }) => sessions.expire(client),
            Err(Error::NotUpgraded { .. }) if !sessions.has_locks() && watch.try_stop(requests) => return,
            Err(error) => {
                tracing::debug!(%error, "can't keep the locks valid");
                tokio::time::sleep(WATCH_PAUSE).await;
            }
        }
    }
}

/// The machine, its boot and its namespace of process ids, then the id of this process.
fn this_process() -> Option<String> {
    static PLACE: std::sync::LazyLock<Option<String>> = std::sync::LazyLock::new(|| {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let namespace = std::fs::read_link("/proc/self/ns/pid").ok()?;
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Some(format!("{host} {} {}", boot.trim(), namespace.display()))
    });
    PLACE.as_ref().map(|place| format!("{place} {}", std::process::id()))
}

/// Whether a holder was a process beside this one, and is gone. Nobody has to wait for its silence then.
fn has_crashed(process: &str) -> bool {
    let own = this_process().unwrap_or_default();
    let (Some((our_place, _)), Some((place, id))) = (own.rsplit_once(' '), process.rsplit_once(' ')) else {
        return false;
    };
    let id = id.parse().ok().filter(|id| *id > 0).and_then(rustix::process::Pid::from_raw);
    place == our_place
        && id.is_some_and(|id| rustix::process::test_kill_process(id) == Err(rustix::io::Errno::SRCH))
}
