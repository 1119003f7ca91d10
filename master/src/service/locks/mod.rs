//! The service `Locks` (docs/develop/protocol.md, Locks). The log says who has which lock. Who waits, and when a holder was last
//! heard, is only in the leader's memory (`queues`): after an election the clients ask again.
//!
//! May use: `audit`, `context`, `messages`.

mod list;
mod mark_history;
mod queues;
mod take;

use std::sync::Arc;

use gfs_proto::id::ClientId;
use gfs_proto::locks::{Coverage, LOCK_POLL, LockRange, LockTarget};
use gfs_proto::{Error, Result, pb};
use gfs_state::lookup::{locks, read};
use gfs_state::schema::command::LOCKS_LEVEL;
use gfs_state::{Applied, Command};
use tonic::{Request, Response};

use crate::cluster::Reign;
use crate::service::context::Context;
use crate::service::messages::convert::unexpected_answer_error;
use crate::service::{Answer, parse_request};

/// The service `Locks`.
pub(crate) struct LockService {
    context: Arc<Context>,
    lock_queues: queues::LockQueues,
}

#[gfs_proto::boxed]
impl pb::locks_server::Locks for LockService {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Answer<pb::LockReply> {
        Ok(Response::new(self.take_lock(request.into_inner()).await?))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Answer<pb::UnlockReply> {
        let request = request.into_inner();
        let client = parse_request(request.request)?.id.client;
        let parse = |kept: &pb::KeptLocks| {
            Ok((kept.target.unwrap_or_default().into(), Coverage::parse(&kept.ranges)?.iter().collect()))
        };
        let kept: Vec<(LockTarget, Vec<LockRange>)> =
            request.kept.iter().map(parse).collect::<Result<_>>()?;
        let targets: Vec<LockTarget> = kept.iter().map(|(target, _)| *target).collect();
        let command = Command::Unlock { client, kept, changes_mark: request.changes_mark };
        let done = self.context.propose_mutation(request.request, command).await?;
        targets.into_iter().for_each(|target| self.lock_queues.wake_waits(target));
        let Applied::Unlocked { mark } = done.applied else {
            return Err(unexpected_answer_error(&done.applied).into());
        };
        Ok(Response::new(pb::UnlockReply { mark, rev: done.rev }))
    }

    async fn watch(&self, request: Request<pb::WatchLocksRequest>) -> Answer<pb::WatchLocksReply> {
        let request = request.into_inner();
        let reign = self.context.require_leadership()?;
        let client = ClientId::from_raw(request.client);
        self.context.check_session_is_callers(client).await?;
        let waiting = self.lock_queues.wait_for_recall(client, request.newest_recall);
        let has_news = tokio::time::timeout(LOCK_POLL, waiting).await.is_ok();
        let mut reply = pb::WatchLocksReply::default();
        // A recall must not wait for the other masters, unless the holder needs their word too.
        if !has_news || self.lock_queues.silence(client, &reign, self.context.moment()) >= LOCK_POLL {
            // Guard deposed_answers: the next leader may have ended the session.
            let confirmed = self.context.node.leader_read_index().await?;
            self.context.node.until_applied(confirmed.index).await?;
            self.renew_or_end_holder(client, &reign).await?;
            let view = self.context.view();
            read::session(&view, client).map_err(Error::from)?;
            reply.mark = locks::holder(&view, client).map_err(Error::from)?.map_or(0, |holder| holder.mark);
            (reply.is_confirmed, reply.rev) = (true, view.applied().raw());
        }
        reply.recalls = self.lock_queues.recalls_of(client);
        Ok(Response::new(reply))
    }

    async fn keep(&self, request: Request<pb::KeepLockRequest>) -> Answer<pb::KeepLockReply> {
        let request = request.into_inner();
        self.context.require_leadership()?;
        let client = ClientId::from_raw(request.client);
        self.context.check_session_is_callers(client).await?;
        self.lock_queues.note_in_use(client, request.recall, LockRange::parse(request.range)?);
        Ok(Response::new(pb::KeepLockReply {}))
    }

    async fn list(&self, request: Request<pb::ListLocksRequest>) -> Answer<pb::LockList> {
        Ok(Response::new(self.list_locks(request.into_inner().file).await?))
    }

    async fn end_holder(&self, request: Request<pb::EndHolderRequest>) -> Answer<pb::RevReply> {
        let client = ClientId::from_raw(request.into_inner().client);
        self.context.require_leader_at_version(LOCKS_LEVEL).await?;
        self.context.catch_up_with_leader().await?;
        let Some(holder) = locks::holder(&self.context.view(), client).map_err(Error::from)? else {
            return Err(Error::NotFound { what: format!("a lock of session {client}") }.into());
        };
        crate::service::audit::note_change(format_args!("end the locks of {client}, {}", holder.about.name));
        Ok(Response::new(pb::RevReply { rev: self.end_holder_session(client, "an administrator").await? }))
    }
}

impl LockService {
    pub(super) fn new(context: Arc<Context>) -> Self {
        Self { context, lock_queues: Default::default() }
    }

    pub(super) fn wait_count(&self) -> usize {
        self.lock_queues.wait_count()
    }

    /// Restarts the count of a client's silence, or ends its session if the leader has given it up. Call this before each answer that
    /// lets the client rely on its locks.
    async fn renew_or_end_holder(&self, client: ClientId, reign: &Reign) -> Result<()> {
        if self.lock_queues.try_renew(client, reign, self.context.moment()) {
            return Ok(());
        }
        // The call that decided to end the session may have been cancelled.
        self.end_holder_session(client, "silence").await?;
        Err(Error::SessionExpired { client })
    }

    /// Returns the index of a log entry at which the session is over.
    async fn end_holder_session(&self, client: ClientId, cause: &'static str) -> Result<u64> {
        let (rev, closed) = self.context.propose_unchecked(Command::CloseSession { client }).await?;
        if closed.is_ok() {
            tracing::warn!(%client, cause, "ended a session that holds locks");
            metrics::counter!("gfs_lock_holders_ended_total").increment(1);
        }
        Ok(rev.raw())
    }

    /// The marks whose writes chunkservers may take. The list is left out for a server that has it.
    pub(super) fn lock_marks(&self, known: u64, takes_changes: bool) -> Result<Option<pb::LockMarks>> {
        let view = self.context.view();
        let all = locks::summary(&view)?;
        let mut marks = pb::LockMarks { changed: all.marks_changed, ..Default::default() };
        if known != marks.changed {
            let mut latest = self.lock_queues.latest_marks.lock();
            if latest.changed() != marks.changed {
                let mut ended = all.ended;
                ended.sort_unstable();
                let open = locks::holders(&view)?
                    .into_iter()
                    .filter(|(client, _)| ended.binary_search(client).is_err());
                let found = open.map(|(_, holder)| holder.mark).collect();
                view.check()?;
                latest.replace(marks.changed, found);
            }
            let changes = takes_changes.then(|| latest.changes_since(known)).flatten();
            marks = changes.unwrap_or_else(|| latest.whole_list());
        }
        view.check()?;
        Ok((marks.changed > 0).then_some(marks))
    }
}
