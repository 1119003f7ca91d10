//! Tells the state's permission checks who is calling (docs/use/permissions.md). Lookups get the caller from their view,
//! commands from their session.

use gfs_proto::access::{Caller, current_call};
use gfs_proto::cache::BoundedCache;
use gfs_proto::id::{ClientId, EntryId};
use gfs_proto::{Error, Result};
use gfs_raft::ReadView;
use gfs_state::Command;
use gfs_state::lookup::read;
use gfs_state::schema::actor::Actor;
use gfs_state::schema::table::SearchCache;
use parking_lot::RwLock;

use super::Context;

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
pub(crate) fn calling_actor() -> Option<Actor> {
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

impl Context {
    /// This master's state, in which lookups check the caller's rights.
    pub(crate) fn caller_view(&self) -> ReadView {
        match calling_actor() {
            Some(actor) => self.view().acting_for(actor, self.searched.clone()),
            None => self.view(),
        }
    }

    /// Refuses a session that another token has opened, as if it had ended. A session that does not exist is also
    /// refused before the command is proposed: another token's new session could get that id before the command is
    /// applied.
    pub(crate) async fn check_session_is_callers(&self, client: ClientId) -> Result<()> {
        let Some(caller) = calling_actor() else { return Ok(()) };
        let is_callers = || {
            let actor = read::session(&self.view(), client).ok().and_then(|session| session.owner.actor);
            actor.is_some_and(|actor| actor.token == caller.token)
        };
        if is_callers() {
            return Ok(());
        }
        // A new leader may not have applied the command that opened the session.
        self.catch_up_with_leader().await?;
        if is_callers() { Ok(()) } else { Err(Error::SessionExpired { client }) }
    }
}
