//! The client's session at the masters. Its request ids let the client repeat a change safely (trap T30).

mod lock_holding;
mod permits;
mod request_ids;
pub(crate) mod scope;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use gfs_transport::Environment;
use gfs_transport::leader::{Master, MasterChannel, log_index_of_refusal};
use gfs_transport::outcome::mark_in_doubt;
use gfs_transport::retry::Backoff;
use gfs_types::id::{ClientId, ClusterId, RequestId};
use gfs_types::size::ChunkBytes;
use gfs_types::time::{Clock, Moment, to_millis};
use gfs_types::{Error, Result, pb};
use lock_holding::LockHolding;
use parking_lot::Mutex;
use permits::ChangePermits;
use request_ids::RequestIds;
use scope::SessionScope;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How many times a session is renewed during its lifetime.
const RENEWALS_PER_LIFE: u32 = 4;
/// Bounds of the pause between two renewals.
const RENEWAL_MIN: Duration = Duration::from_secs(1);
const RENEWAL_MAX: Duration = Duration::from_secs(60);
/// Time limit for closing a session; one that stays open expires by itself.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit of one renewal.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How many times one operation may open a new session because the old one has expired.
const REOPEN_MAX: u32 = 3;
/// The future of a call to a master.
pub(crate) trait Answer<T>: Future<Output = Result<tonic::Response<T>, tonic::Status>> + Send {}

impl<T, F: Future<Output = Result<tonic::Response<T>, tonic::Status>> + Send> Answer<T> for F {}

/// Provides request ids and keeps their session alive.
#[derive(Debug)]
pub(crate) struct Sessions {
    environment: Environment,
    masters: MasterChannel,
    timeout: Duration,
    scope: SessionScope,
    /// Locked briefly, never across `.await`.
    window: Mutex<RequestIds>,
    /// Held while opening a session, across the call to the master.
    opening: tokio::sync::Mutex<()>,
    /// Limits the number of concurrent changes at the masters.
    changes: ChangePermits,
    /// The highest log index seen in any reply. No lookup may return an older state (trap T51).
    min_rev: AtomicU64,
    /// Lifetime of the last session; zero before the first.
    life: watch::Sender<Duration>,
    /// How many sessions have ended with locks.
    losses: watch::Sender<u64>,
}

/// A request id in use; released on drop.
#[derive(Debug)]
struct RequestGuard {
    sessions: Arc<Sessions>,
    request: RequestId,
}

impl RequestGuard {
    /// The request id for one attempt. It includes the lowest request number whose reply the masters must
    /// still keep.
    fn id_for_attempt(&self) -> pb::RequestId {
        let first_unacked = self.sessions.window.lock().first_unacked_for(self.request);
        pb::RequestId { first_unacked, ..self.request.into() }
    }
}
impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.sessions.window.lock().end_change(self.request);
    }
}

/// The request id of a data mutation. Keep this value as long as the client may repeat the mutation or ask for its
/// outcome. After the drop, chunkservers may forget the id (decision 0018).
#[derive(Debug)]
pub(crate) struct DataRequestIdGuard {
    sessions: Arc<Sessions>,
    id: RequestId,
    /// Whether an attempt got no answer, so that the mutation may still land.
    in_doubt: AtomicBool,
}

impl DataRequestIdGuard {
    /// Returns the value before.
    pub(crate) fn set_in_doubt(&self, in_doubt: bool) -> bool {
        self.in_doubt.swap(in_doubt, Ordering::Relaxed)
    }
    pub(crate) fn id(&self) -> RequestId {
        self.id
    }
    /// The lowest request number that the client may still repeat. Chunkservers may forget all lower ones.
    pub(crate) fn first_unacked(&self) -> u64 {
        self.sessions.window.lock().first_unacked_data(self.id)
    }
}
impl Drop for DataRequestIdGuard {
    fn drop(&mut self) {
        let mut window = self.sessions.window.lock();
        window.locks.has_doubt |= *self.in_doubt.get_mut() && window.locks.mark != 0;
        window.end_data_request(self.id);
    }
}

impl Sessions {
    /// Creates the state without a session: the first request that needs an id opens one.
    pub(crate) fn new(
        environment: &Environment,
        masters: &MasterChannel,
        timeout: Duration,
        scope: SessionScope,
    ) -> Self {
        Self {
            environment: environment.clone(),
            masters: masters.clone(),
            timeout,
            scope,
            window: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
            changes: ChangePermits::new(),
            min_rev: AtomicU64::new(0),
            life: watch::Sender::new(Duration::ZERO),
            losses: watch::Sender::new(0),
        }
    }

    /// Asks the masters for the cluster's id and chunk size. Fails if they belong to different clusters.
    pub(crate) async fn discover_cluster(&self) -> Result<(ClusterId, ChunkBytes)> {
        let reply = self.masters.identify_cluster(self.timeout).await?;
        let cluster = if reply.chunk_bytes == 0 {
            // The master did not report its cluster: it has just started or is of an older release. The
            // answer to opening a session also names the cluster.
            self.open_new_session(self.timeout).await?
        } else {
            self.bind_to_cluster(&reply.cluster, reply.chunk_bytes)?
        };
        // Remember the other masters, in case the configured ones are lost.
        self.masters.remember_leader_and_members(&reply);
        Ok(cluster)
    }

    /// Binds this client to the first cluster that answers, and refuses any other: there, this client's session id
    /// would belong to another client.
    fn bind_to_cluster(&self, cluster: &str, chunk_bytes: u32) -> Result<(ClusterId, ChunkBytes)> {
        let cluster = ClusterId::from_hex(cluster)
            .ok_or_else(|| Error::internal("a master reported an invalid cluster id"))?;
        self.masters.bind_to_cluster(cluster)?;
        Ok((cluster, ChunkBytes::parse(chunk_bytes.into()).map_err(Error::internal)?))
    }

    pub(crate) fn environment(&self) -> &Environment {
        &self.environment
    }
    pub(crate) fn now(&self) -> Moment {
        self.environment.clock.moment()
    }
    pub(crate) fn masters(&self) -> &MasterChannel {
        &self.masters
    }
    /// Lookups must be answered from a state with at least this log index.
    pub(crate) fn min_rev(&self) -> u64 {
        self.min_rev.load(Ordering::Relaxed)
    }
    pub(crate) fn observe_rev(&self, rev: u64) {
        self.min_rev.fetch_max(rev, Ordering::Relaxed);
    }
    /// Unwraps a master's answer and notes its log index. Errors like "not found" carry a log index, too.
    pub(crate) fn unwrap_and_note_error_rev<T>(
        &self,
        answer: Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T> {
        answer.map(tonic::Response::into_inner).map_err(|status| {
            self.observe_rev(log_index_of_refusal(&status));
            Error::from(status)
        })
    }

    /// Returns a receiver that is notified whenever a session is opened.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Duration> {
        self.life.subscribe()
    }
    /// Whether new requests get ids of this session.
    pub(crate) fn is_current(&self, client: u64) -> bool {
        self.window.lock().client == Some(ClientId::from_raw(client))
    }

    /// A new request id for a data mutation.
    ///
    /// These ids are numbered separately, because the masters never see data mutations. Opens a new session
    /// unless the last one is certainly open.
    pub(crate) async fn begin_data_request(self: &Arc<Self>) -> Result<Arc<DataRequestIdGuard>> {
        let mut deadline = Backoff::new(&self.environment, self.timeout);
        let begin = || self.window.lock().begin_data_request(self.environment.clock.moment());
        let id = self.begin_or_open_session(&mut deadline, begin).await?;
        Ok(Arc::new(DataRequestIdGuard { sessions: self.clone(), id, in_doubt: AtomicBool::new(false) }))
    }

    /// Takes over the request id of a data mutation from a process that has ended. Fails unless its session is still open.
    pub(crate) async fn inherit_data_request(
        self: &Arc<Self>,
        id: RequestId,
    ) -> Result<Arc<DataRequestIdGuard>> {
        let request = pb::RenewSessionRequest { client: id.client.raw(), first_unacked: 0 };
        let until = self.renew(request, self.timeout).await?;
        self.window.lock().inherited = Some((id.client, until));
        Ok(Arc::new(DataRequestIdGuard { sessions: self.clone(), id, in_doubt: AtomicBool::new(false) }))
    }

    /// Calls `begin`. As long as it returns `None`, opens a new session and repeats the call.
    async fn begin_or_open_session<T>(
        &self,
        deadline: &mut Backoff,
        begin: impl Fn() -> Option<T>,
    ) -> Result<T> {
        let mut opened = 0;
        loop {
            if let Some(begun) = begin() {
                return Ok(begun);
            }
            // Guard new_session: chunkservers and masters could not tell what comes in another session from a lost holder.
            self.check_not_lost()?;
            self.check_fence()?;
            if self.has_locks() {
                deadline
                    .pause(&Error::unavailable(
                        "this client holds locks, but the masters do not answer when it tries to keep its session alive",
                    ))
                    .await?;
                continue;
            }
            let turn = self.opening.lock();
            let _one_at_a_time = acquire_within(&*self.environment.clock, turn, deadline.remaining()).await?;
            // Another call may have opened a session while this call waited.
            if let Some(begun) = begin() {
                return Ok(begun);
            }
            if opened > 0 {
                // Each session costs the masters memory: open few, and with pauses.
                let over = Error::unavailable(
                    "the client opened a new session with the masters, but that session ended at once",
                );
                if opened > REOPEN_MAX {
                    return Err(deadline.deadline_error(&over));
                }
                deadline.pause(&over).await?;
            }
            self.open_new_session(deadline.remaining()).await?;
            opened += 1;
        }
    }

    /// Checks that a session is certainly open. Call this before each attempt of a data mutation: chunkservers
    /// forget a session's request ids some time after its end, and would execute a repeat again (decision 0012).
    pub(crate) fn check_open(&self, client: ClientId) -> Result<()> {
        self.check_not_lost()?;
        let is_open = self.window.lock().is_surely_open(client, self.environment.clock.moment());
        if is_open { Ok(()) } else { Err(Error::SessionExpired { client }) }
    }

    /// A new request id for a change at the masters; opens a new session if the last one has expired.
    async fn begin_request(self: &Arc<Self>, deadline: &mut Backoff) -> Result<RequestGuard> {
        let request = self.begin_or_open_session(deadline, || self.window.lock().begin_change()).await?;
        Ok(RequestGuard { sessions: self.clone(), request })
    }

    #[gfs_transport::boxed]
    async fn open_new_session(&self, timeout: Duration) -> Result<(ClusterId, ChunkBytes)> {
        let asked_at = self.environment.clock.moment();
        // All repeats have the same nonce, so that the masters open only one session.
        let nonce = bytes::Bytes::copy_from_slice(&self.environment.random.bits128());
        let (reply, cluster) = self
            .call_leader(timeout, |mut master: Master| {
                let request = pb::OpenSessionRequest { nonce: nonce.clone() };
                async move {
                    let reply = master.open_session(request).await?.into_inner();
                    let cluster = self.bind_to_cluster(&reply.cluster, reply.chunk_bytes)?;
                    Ok((reply, cluster))
                }
            })
            .await?;
        let client = ClientId::from_raw(reply.client);
        let life = Duration::from_millis(reply.expires_in_ms);
        {
            let mut window = self.window.lock();
            // The former session has got a lock meanwhile, so it stays.
            if window.locks.lost.is_some() || (window.locks.mark != 0 && window.client.is_some()) {
                return Ok(cluster);
            }
            window.open(client, asked_at.plus(life));
        }
        self.life.send_replace(life);
        tracing::debug!(client = reply.client, "session opened");
        Ok(cluster)
    }

    /// Closes the session if none of its requests is in progress, so that the masters need not keep the
    /// session until it expires. The next request that needs an id opens a new session.
    #[gfs_transport::boxed]
    pub(crate) async fn close(&self) {
        let client = {
            let mut window = self.window.lock();
            let Some(client) = window.close() else { return };
            window.locks = LockHolding::default();
            client
        };
        match self.close_at_masters(client, CLOSE_TIMEOUT).await {
            Ok(()) => tracing::debug!(%client, "session closed"),
            Err(error) => tracing::debug!(%client, %error, "can't close the session: it will expire"),
        }
    }

    pub(crate) async fn close_at_masters(&self, client: ClientId, timeout: Duration) -> Result<()> {
        let close = |mut master: Master| async move {
            Ok(master.close_session(pb::CloseSessionRequest { client: client.raw() }).await?)
        };
        self.masters.call(timeout, close).await.map(drop)
    }

    /// Makes one change at the master, exactly once, within `timeout`. `call` gets the same request id at
    /// every repeat.
    ///
    /// If the session has expired and no attempt can have succeeded, opens a new session and repeats the
    /// change. Otherwise returns the error, because a repeat under a new id could make the change twice.
    pub(crate) async fn change_once<T: Send, F: Answer<T>>(
        self: &Arc<Self>,
        timeout: Duration,
        call: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> Result<T> {
        let mut deadline = Backoff::new(&self.environment, timeout);
        let (mut reopened, losses) = (0, *self.losses.borrow());
        let permit = acquire_within(&*self.environment.clock, self.changes.acquire(), timeout).await?.0?;
        loop {
            let guard = self.begin_request(&mut deadline).await?;
            let unanswered = AtomicU32::new(0);
            let outcome = self
                .call_leader(deadline.remaining(), |master: Master| {
                    let answer = call(master, guard.id_for_attempt());
                    let (unanswered, permit) = (&unanswered, &permit);
                    // Boxed, so that the callers' futures stay small.
                    Box::pin(async move {
                        unanswered.fetch_add(1, Ordering::Relaxed);
                        let answer = self.unwrap_and_note_error_rev(answer.await);
                        if answer.as_ref().err().is_none_or(proves_no_effect) {
                            unanswered.fetch_sub(1, Ordering::Relaxed);
                        }
                        answer.inspect_err(|error| permit.release_if_blocked(error))
                    })
                })
                .await;
            if outcome.is_err() && unanswered.load(Ordering::Relaxed) > 0 {
                mark_in_doubt();
            }
            if let Err(Error::SessionExpired { client }) = outcome {
                self.expire(client);
                // Don't repeat a change from before the loss of the locks, even if the client has started over.
                if *self.losses.borrow() != losses {
                    return Err(Error::LockLost { client });
                }
            }
            match outcome {
                Err(Error::SessionExpired { .. })
                    if unanswered.load(Ordering::Relaxed) == 0 && reopened < REOPEN_MAX =>
                {
                    reopened += 1;
                }
                // The outcome is unknown. The master may have made the change before it failed, or before it
                // sent an answer that this client can't read.
                Err(error @ Error::Internal { .. }) => {
                    return Err(deadline.deadline_error(&error));
                }
                other => return other,
            }
        }
    }

    /// Renews the session regularly, if there is one, until `stop` is cancelled.
    pub(crate) async fn keep_alive(&self, stop: CancellationToken) {
        let mut life = self.life.subscribe();
        loop {
            let pause = match *life.borrow_and_update() {
                Duration::ZERO => RENEWAL_MAX,
                life => (life / RENEWALS_PER_LIFE).clamp(RENEWAL_MIN, RENEWAL_MAX),
            };
            tokio::select! {
                () = stop.cancelled() => return,
                // A new session was opened. Its lifetime may be shorter: compute the pause again.
                Ok(()) = life.changed() => continue,
                () = tokio::time::sleep(pause) => {}
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.renew_once() => {}
            }
            tokio::select! {
                () = stop.cancelled() => return,
                learnt = self.masters.refresh_members() => if let Err(error) = learnt {
                    tracing::debug!(%error, "can't refresh the list of masters");
                }
            }
        }
    }

    /// Returns until when the session is certainly open.
    async fn renew(&self, request: pb::RenewSessionRequest, timeout: Duration) -> Result<Moment> {
        let asked_at = self.environment.clock.moment();
        let renew = |mut master: Master| async move { Ok(master.renew_session(request).await?.into_inner()) };
        let reply = self.masters.call(timeout, renew).await?;
        Ok(asked_at.plus(Duration::from_millis(reply.expires_in_ms)))
    }

    async fn renew_once(&self) {
        let request = {
            let window = self.window.lock();
            let Some(client) = window.client else { return };
            pb::RenewSessionRequest { client: client.raw(), first_unacked: window.first_unacked() }
        };
        match self.renew(request, RENEWAL_TIMEOUT).await {
            Ok(until) => self.window.lock().extend_session(ClientId::from_raw(request.client), until),
            Err(Error::SessionExpired { client }) => {
                tracing::debug!(%client, "session expired");
                self.expire(client);
            }
            // The next renewal tries again. The session survives several failed renewals.
            Err(error) => tracing::debug!(%error, "session not renewed"),
        }
    }
}

/// Waits at most `timeout` for a lock or a permit, and returns it with the time left. Waiting uses up the
/// caller's timeout, so calls queued behind an unanswered one don't time out one after the other. An error means
/// that the caller has sent nothing.
pub(crate) async fn acquire_within<T>(
    clock: &dyn Clock,
    turn: impl Future<Output = T> + Send,
    timeout: Duration,
) -> Result<(T, Duration)> {
    let began = clock.moment();
    let turn = tokio::time::timeout(timeout, turn).await;
    let waited = clock.moment().since(began);
    let turn = turn.map_err(|_| Error::DeadlineExceeded {
        waited_ms: to_millis(waited),
        last: "this call has to wait for an earlier call of the same client, which has not been answered yet"
            .to_owned(),
    })?;
    Ok((turn, timeout.saturating_sub(waited)))
}

/// Whether this error proves that the attempt did nothing, and never will. `GrantPending` proves nothing: the
/// master also returns it if a deletion is already in the log, but has to wait for the end of a lease.
fn proves_no_effect(error: &Error) -> bool {
    !matches!(
        error,
        Error::Unavailable { .. }
            | Error::DeadlineExceeded { .. }
            | Error::Internal { .. }
            | Error::Busy { .. }
            | Error::SnapshotRuns { .. }
            | Error::Overloaded { .. }
            | Error::TruncationRuns { .. }
            | Error::GrantPending { .. }
            | Error::Newer { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_proves_that_nothing_happened() {
        assert!(proves_no_effect(&Error::NotLeader { leader: None }));
        assert!(proves_no_effect(&Error::NotFound { what: "/a".into() }));
        assert!(!proves_no_effect(&Error::unavailable("the connection broke")));
        assert!(!proves_no_effect(&Error::GrantPending { handle: gfs_types::id::ChunkHandle::from_raw(1) }));
    }
}
