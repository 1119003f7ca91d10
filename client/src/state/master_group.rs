//! The connection to one group of masters. The layers above add the requests that need nothing else.

mod batchers;
mod capabilities;

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, TryFutureExt};
use gfs_transport::leader::{Master, MasterChannel};
use gfs_transport::retry::Backoff;
use gfs_transport::trace::SpanStore;
use gfs_types::id::ClusterId;
use gfs_types::time::{Moment, to_millis};
use gfs_types::{Error, Result, pb};
use tonic::{Code, Response, Status};

use self::batchers::Batchers;
pub(crate) use self::capabilities::Capability;
use self::capabilities::MasterCapabilities;
use crate::state::lock_watch::LockWatch;
use crate::state::session::{Answer, Sessions};
use crate::values::client_options::Options;

/// Sends requests to the masters of one group. It can't reach chunkservers, caches or other groups.
pub(crate) struct MasterGroup {
    pub(crate) cluster: ClusterId,
    pub(crate) channel: MasterChannel,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) span_store: Arc<SpanStore>,
    pub(crate) lock_watch: Arc<LockWatch>,
    timeout: Duration,
    max_staleness: Duration,
    capabilities: Arc<MasterCapabilities>,
    batchers: Batchers,
}

impl MasterGroup {
    pub(crate) fn new(cluster: ClusterId, sessions: Arc<Sessions>, options: &Options) -> Self {
        Self {
            cluster,
            channel: sessions.masters().clone(),
            span_store: sessions.masters().notebook(),
            sessions,
            lock_watch: Arc::default(),
            timeout: options.patience,
            max_staleness: options.max_staleness,
            capabilities: Arc::default(),
            batchers: Batchers::default(),
        }
    }

    pub(crate) fn now(&self) -> Moment {
        self.sessions.now()
    }
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }
    pub(crate) fn max_staleness(&self) -> Duration {
        self.max_staleness
    }
    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::new(self.sessions.environment(), self.timeout)
    }

    /// How fresh the answer to a lookup must be: at most `max_staleness` old, and never older than a state
    /// that this client has seen. Pass zero when a decision depends on the answer.
    pub(crate) fn freshness(&self, max_staleness: Duration) -> pb::Freshness {
        let max_staleness_ms = to_millis(max_staleness);
        pb::Freshness { max_staleness_ms, min_rev: self.sessions.min_rev() }
    }
    /// Notes the log index of a reply: later lookups must not return an older state.
    pub(crate) fn observe_rev(&self, rev: u64) {
        self.sessions.observe_rev(rev);
    }

    /// Sends a read-only request to the leader. If `freshness` allows an older state, any master whose state
    /// is recent enough can answer.
    pub(crate) async fn ask_master_with_freshness<T: Send, F: Answer<T>>(
        &self,
        freshness: pb::Freshness,
        timeout: Duration,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> Result<T> {
        if freshness.max_staleness_ms == 0 {
            return self.ask_leader(timeout, call).await;
        }
        let answer =
            self.channel.ask_any_then_leader(timeout, |master| self.unwrap_answer(call(master))).await;
        answer.map_err(|error| self.sessions.name_silent_volume(error))
    }

    /// Sends a read-only request to the leader.
    pub(crate) async fn ask_leader<T: Send, F: Answer<T>>(
        &self,
        timeout: Duration,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> Result<T> {
        self.sessions.call_leader(timeout, |master| self.unwrap_answer(call(master))).await
    }

    /// Boxed to keep the callers' futures small.
    fn unwrap_answer<T>(&self, answer: impl Answer<T>) -> impl Future<Output = Result<T>> + Send {
        Box::pin(async move { self.sessions.unwrap_and_note_error_rev(answer.await) })
    }

    /// Sends the leader a request that older masters don't know. They fail it with [`Error::NotUpgraded`].
    pub(crate) async fn ask_upgraded_leader<T: Send, F: Answer<T>>(
        &self,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> Result<T> {
        self.ask_upgraded_leader_within(self.timeout, call).await
    }

    pub(crate) fn ask_upgraded_leader_within<T: Send, F: Answer<T>>(
        &self,
        timeout: Duration,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> impl Future<Output = Result<T>> {
        self.ask_leader(timeout, move |master| call(master).map(unimplemented_to_not_upgraded))
    }

    /// Like [`Self::ask_master_with_freshness`], for a request that older masters don't know.
    pub(crate) fn ask_upgraded<T: Send, F: Answer<T>>(
        &self,
        freshness: pb::Freshness,
        call: impl Fn(Master) -> F + Send + Sync,
    ) -> impl Future<Output = Result<T>> {
        let ask = move |master| call(master).map(unimplemented_to_not_upgraded);
        self.ask_master_with_freshness(freshness, self.timeout, ask)
    }

    /// Makes a change that older masters don't know, exactly once. Each repeat of `call` gets the same request id.
    pub(crate) fn change_upgraded<T: Send, F: Answer<T>>(
        &self,
        timeout: Duration,
        call: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> impl Future<Output = Result<T>> {
        self.sessions
            .change_once(timeout, move |master, id| call(master, id).map(unimplemented_to_not_upgraded))
    }

    /// Like [`Self::change_and_observe`], for a change that older masters don't know.
    pub(crate) fn change_upgraded_and_observe<F: Answer<pb::RevReply>>(
        &self,
        call: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> impl Future<Output = Result<()>> {
        self.change_upgraded(self.timeout, call).map_ok(|reply| self.observe_rev(reply.rev))
    }

    /// Makes a change exactly once, and notes its log index.
    pub(crate) async fn change_and_observe<F: Answer<pb::RevReply>>(
        &self,
        timeout: Duration,
        change: impl Fn(Master, pb::RequestId) -> F + Send + Sync,
    ) -> Result<()> {
        self.observe_rev(self.sessions.change_once(timeout, change).await?.rev);
        Ok(())
    }
}

pub(crate) fn old_masters_error() -> Error {
    Error::NotUpgraded { what: "the masters are older than this client: upgrade them".to_owned() }
}

/// Turns "unimplemented", with which older masters refuse an unknown call, into [`Error::NotUpgraded`].
pub(crate) fn unimplemented_to_not_upgraded<T>(
    answer: Result<Response<T>, Status>,
) -> Result<Response<T>, Status> {
    answer.map_err(|status| {
        let lacks = status.code() == Code::Unimplemented && status.details().is_empty();
        if lacks { old_masters_error().into() } else { status }
    })
}
