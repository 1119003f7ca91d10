//! Tells the state's permission checks who is calling (docs/use/permissions.md). Lookups get the caller from their view,
//! commands from their session.

use gfs_proto::access::{Caller, current_call};
use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{ClientId, EntryId, LogIndex};
use gfs_proto::time::UnixMs;
use gfs_proto::{Error, Result, pb};
use gfs_raft::ReadView;
use gfs_state::lookup::permissions::{self, DataUse};
use gfs_state::lookup::read;
use gfs_state::schema::actor::Actor;
use gfs_state::schema::table::SearchCache;
use gfs_state::{Command, Proposal, Rejected, apply};
use parking_lot::RwLock;

use crate::leader::Truncation;
use crate::service::messages::refusal::Refusal;
use crate::service::{CommittedCommand, Service, parse_request_id};

/// Maximum number of entries in `SearchedDirectories`: about 7 MiB.
const SEARCHED_MAX: usize = 100_000;

/// Caches that a token may search a directory (the `x` bit). Each entry stores the state's directory epoch, a
/// counter that rises when the mode, owner, group or place of any directory changes. An entry with another epoch
/// than the current one is ignored.
#[derive(Debug, Default)]
pub(crate) struct SearchedDirectories(RwLock<BoundedCache<(u64, EntryId), u64, SEARCHED_MAX>>);

impl SearchCache for SearchedDirectories {
    fn contains(&self, token: u64, directory: EntryId, epoch: u64) -> bool {
        self.0.read().peek(&(token, directory)) == Some(&epoch)
    }
    fn insert(&self, token: u64, directory: EntryId, epoch: u64) {
        self.0.write().insert((token, directory), epoch);
    }
}

/// The user whose rights are checked against owners and modes; `None` if the caller is exempt from these checks.
/// Callers that may not use the RPC at all were refused earlier.
fn calling_actor() -> Option<Actor> {
    let Caller::User(user) = current_call().caller else { return None };
    Actor::of(&user)
}

/// The command that opens a session for the caller. No version check is needed: if a cluster has users, its masters
/// know `OpenUserSession`.
pub(crate) fn open_session_command(nonce: [u8; 16]) -> Command {
    match calling_actor() {
        Some(actor) => Command::OpenUserSession { nonce, actor },
        None => Command::OpenSession { nonce },
    }
}

impl Service {
    /// This master's state, in which lookups check the caller's rights.
    pub(crate) fn caller_view(&self) -> ReadView {
        match calling_actor() {
            Some(actor) => self.node.view().acting_for(actor, self.searched.clone()),
            None => self.node.view(),
        }
    }

    /// Refuses a session that another token has opened, as if it had ended. A session that does not exist is also
    /// refused before the command is proposed: another token's new session could get that id before the command is
    /// applied.
    pub(crate) async fn check_session_is_callers(&self, client: ClientId) -> Result<()> {
        let Some(caller) = calling_actor() else { return Ok(()) };
        let is_callers = || {
            let actor = read::session(&self.node.view(), client).ok().and_then(|session| session.owner.actor);
            actor.is_some_and(|actor| actor.token == caller.token)
        };
        if is_callers() {
            return Ok(());
        }
        // A new leader may not have applied the command that opened the session.
        self.catch_up_with_leader().await?;
        if is_callers() { Ok(()) } else { Err(Error::SessionExpired { client }) }
    }

    /// Returns `file`, whose leases must end before `command`; `None` if a dry run shows that the command will be
    /// refused or was answered before. The dry run only keeps a user who may not run the command from ending other
    /// users' leases. The real check comes when the command is applied.
    pub(crate) async fn file_if_command_is_allowed(
        &self,
        file: Option<EntryId>,
        request: Option<pb::RequestId>,
        command: &Command,
    ) -> Result<Option<EntryId>> {
        if file.is_none() || calling_actor().is_none() {
            return Ok(file);
        }
        let first_unacked = request.map_or(0, |request| request.first_unacked);
        let request = parse_request_id(request)?;
        self.check_session_is_callers(request.client).await?;
        let now = UnixMs::default();
        let proposal = Proposal { request: Some(request), first_unacked, now, command: command.clone() };
        let would_succeed = || {
            let view = self.node.view();
            let index = LogIndex::from_raw(view.applied().raw().saturating_add(1));
            let outcome = apply(&view, index, &proposal);
            // These refusals mean that the rights were sufficient, and that the command will be tried again.
            let may_wait = matches!(
                outcome.reply,
                Err(Rejected::Claimed { .. } | Rejected::Frozen { .. } | Rejected::Unfinished { .. })
            );
            outcome.decided_at == index && (outcome.reply.is_ok() || may_wait)
        };
        if would_succeed() {
            return Ok(file);
        }
        self.catch_up_with_leader().await?;
        Ok(file.filter(|_| would_succeed()))
    }

    /// Checks the caller's rights before a truncation freezes and copies chunks. Call `catch_up_with_leader` first. If
    /// the request is a repeat and the caller has lost the right to write since, returns the stored answer.
    pub(crate) async fn check_truncation(
        &self,
        truncation: Truncation,
    ) -> Result<Option<CommittedCommand>, Refusal> {
        if calling_actor().is_none() {
            return Ok(None);
        }
        let Truncation { request, file, .. } = truncation;
        self.check_session_is_callers(request.id.client).await?;
        {
            let view = self.caller_view();
            let Err(rejected) = permissions::check_file(&view, file, DataUse::Write) else { return Ok(None) };
            if !matches!(read::stored_reply(&view, request.id.client, request.id.sequence), Ok(Some(_))) {
                return Err(Refusal::at_rev(rejected, view.applied()));
            }
        }
        let repeated = self.parts.truncations.command_for_repeat(truncation)?;
        self.propose(Some(request.id), request.first_unacked, repeated).await.map(Some)
    }
}
