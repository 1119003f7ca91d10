//! Client sessions: each request is executed once, however often it is sent (Raft thesis §6.3; traps T30).

use std::time::Duration;

use gfs_proto::id::{ClientId, RequestId};
use gfs_proto::time::UnixMs;

use crate::change::{self, Change};
use crate::lookup::{self, read};
use crate::schema::actor::{Actor, Ownership};
use crate::schema::codec::encode;
use crate::schema::command::Proposal;
use crate::schema::format::{self, Session, StoredReply, system};
use crate::schema::reply::{Applied, Denial, Limit, Rejected, Reply};
use crate::schema::table::{Overlay, Table, View};
use crate::{id_skip, locks};

/// Maximum number of unacknowledged requests of a session. This also limits the stored replies.
pub(crate) const WINDOW_REQUESTS: u32 = gfs_proto::limits::SESSION_REQUESTS_MAX;
/// Up to this many stored replies are looked up one by one, which takes less time than a scan.
const FEW_REPLIES: u64 = 4;
/// Maximum number of open sessions.
pub(crate) const SESSIONS_MAX: u64 = 100_000;
/// Maximum number of sessions that one command removes.
const EXPIRE_MAX: u32 = 64;
/// One `ExpireSessions` command stops removing sessions once it has deleted this many of their stored replies.
const EXPIRE_REPLIES: usize = 4096;

#[expect(clippy::large_enum_variant, reason = "it is taken apart at once")]
pub enum Admission {
    /// The request was executed before.
    Answered(Reply),
    /// The request has to be executed, with the rights of the session's user.
    New(Option<Actor>),
}

/// Checks a request against its session. Returns the stored answer if the request was executed before. Otherwise renews
/// the session and drops the acknowledged answers.
pub(crate) fn admit_or_find_stored_reply(
    overlay: &mut Overlay<'_>,
    now: UnixMs,
    request: RequestId,
    proposal: &Proposal,
) -> Result<Admission, Rejected> {
    let old = read::session(overlay, request.client)?;
    if request.sequence < old.first_unacked {
        return Err(Rejected::AlreadyAcknowledged { request });
    }
    if let Some(stored) = read::stored_reply(overlay, request.client, request.sequence)? {
        if stored.command != proposal.command.tag() {
            return Err(Rejected::RequestReused { request });
        }
        return Ok(Admission::Answered(stored.reply));
    }
    // A request can't acknowledge its own answer, or the answer to a later request.
    let first_unacked = proposal.first_unacked.clamp(old.first_unacked, request.sequence);
    if request.sequence - first_unacked >= u64::from(WINDOW_REQUESTS) {
        return Err(Rejected::WindowFull { request, first_unacked });
    }
    for key in acknowledged_reply_keys(overlay, &old, first_unacked) {
        overlay.remove(Table::Session, key);
    }
    let expires_at = renewed_expiry(overlay, &old, now)?;
    let new = Session { expires_at, first_unacked, ..old.clone() };
    if new != old {
        change::put_session(overlay, Some(&old), &new);
    }
    Ok(Admission::New(new.owner.actor))
}

/// Stores the answer to a request, in case the client repeats the request.
pub(crate) fn store_reply(overlay: &mut Overlay<'_>, request: RequestId, command: u8, reply: Reply) {
    // If the command has ended its own session or acknowledged its own request, don't store the answer:
    // nothing would ever remove it.
    let kept =
        read::session(overlay, request.client).is_ok_and(|session| request.sequence >= session.first_unacked);
    if !kept {
        return;
    }
    let key = format::reply_key(request.client, request.sequence);
    overlay.put(Table::Session, key, encode(&StoredReply { command, reply }));
}

/// The keys of a session's stored replies before `first_unacked`.
fn acknowledged_reply_keys(view: &dyn View, session: &Session, first_unacked: u64) -> Vec<Vec<u8>> {
    let key = |sequence| format::reply_key(session.client, sequence);
    if first_unacked - session.first_unacked <= FEW_REPLIES {
        let keys = (session.first_unacked..first_unacked).map(key);
        return keys.filter(|key| view.get(Table::Session, key).is_some()).collect();
    }
    reply_keys(view, session, &key(first_unacked))
}

/// The keys below `until` of a session's stored replies. `WINDOW_REQUESTS` limits their number.
fn reply_keys(view: &dyn View, session: &Session, until: &[u8]) -> Vec<Vec<u8>> {
    let from = format::reply_key(session.client, session.first_unacked);
    let rows = view.scan(Table::Session, &from, until, WINDOW_REQUESTS as usize);
    rows.into_iter().map(|(key, _)| key).collect()
}

/// The new end of a session that was just used. The end moves at most once in each quarter of the session's
/// lifetime, so that most requests don't have to write the session.
fn renewed_expiry(view: &dyn View, session: &Session, now: UnixMs) -> Result<UnixMs, Rejected> {
    let session_ms = read::settings(view)?.session_ms;
    let wanted = now.plus(Duration::from_millis(session_ms));
    let gained = wanted.since(session.expires_at);
    Ok(if gained > Duration::from_millis(session_ms / 4) { wanted } else { session.expires_at })
}

/// Opens a session, or finds the one that was opened with the same nonce.
pub(crate) fn open(
    change: &mut Change<'_>,
    nonce: [u8; 16],
    actor: Option<&Actor>,
) -> Result<Applied, Rejected> {
    if let Some(client) = read::row(change.view(), Table::System, &system::nonce_key(nonce))? {
        let session = read::session(change.view(), client).map_err(|_| Rejected::Damaged {})?;
        if session.owner.actor.as_ref() != actor {
            return Err(Denial::Owner {}.refuse("the session with this nonce"));
        }
        return Ok(Applied::SessionOpened { client, expires_at: session.expires_at });
    }
    let sessions = read::counters(change.view())?.sessions;
    Limit::Sessions {}.check_u64(sessions.saturating_add(1), SESSIONS_MAX)?;
    let client = ClientId::from_raw(id_skip::id_from_log_index(change)?);
    let session_ms = read::settings(change.view())?.session_ms;
    let expires_at = change.now().plus(Duration::from_millis(session_ms));
    let owner = Ownership { actor: actor.cloned(), ..Ownership::default() };
    change.put_new_session(&Session { client, nonce, expires_at, first_unacked: 1, owner })?;
    Ok(Applied::SessionOpened { client, expires_at })
}

/// Keeps a session alive, and removes the stored answers that its client has received.
pub(crate) fn renew(
    change: &mut Change<'_>,
    client: ClientId,
    first_unacked: u64,
) -> Result<Applied, Rejected> {
    let old = read::session(change.view(), client)?;
    let first_unacked = first_unacked.max(old.first_unacked);
    for key in acknowledged_reply_keys(change.view(), &old, first_unacked) {
        change.remove_reply(key);
    }
    let expires_at = match lookup::locks::holder(change.view(), client)? {
        Some(_) => old.expires_at.max(change.now().plus(locks::HOLDER_LIFE)),
        None => renewed_expiry(change.view(), &old, change.now())?,
    };
    let new = Session { expires_at, first_unacked, ..old.clone() };
    if new != old {
        change.put_session(&old, &new);
    }
    Ok(Applied::SessionRenewed { expires_at })
}

/// Ends a session; its later requests are refused. Chunkservers keep its request ids, to detect repeated writes,
/// for as long as after an expiry (decision 0012).
pub(crate) fn close(change: &mut Change<'_>, client: ClientId) -> Result<Applied, Rejected> {
    let session = read::session(change.view(), client)?;
    remove(change, &session)?;
    Ok(Applied::SessionsExpired { count: 1, more: false })
}

/// Removes a session with its stored answers; returns their number.
fn remove(change: &mut Change<'_>, session: &Session) -> Result<usize, Rejected> {
    let replies = reply_keys(change.view(), session, &format::replies_end_key(session.client));
    let count = replies.len();
    for key in replies {
        change.remove_reply(key);
    }
    change.remove_session(session)?;
    locks::note_end_of_session(change, session.client)?;
    Ok(count)
}

/// Removes sessions that have expired by the state's clock. A session stays open until this command is
/// applied, so all masters agree on which requests are accepted.
pub(crate) fn expire(change: &mut Change<'_>, limit: u32) -> Result<Applied, Rejected> {
    let limit = limit.clamp(1, EXPIRE_MAX);
    let until = system::session_expiry_key_after(change.now());
    let due = change.view().scan(Table::System, &[system::SESSION_ENDS], &until, limit as usize + 1);
    let mut count = 0;
    let mut removed = 0;
    for (key, _) in due.iter().take(limit as usize) {
        if removed >= EXPIRE_REPLIES {
            break;
        }
        let (_, client) = system::parse_session_expiry_key(key).ok_or(Rejected::Damaged {})?;
        let session = read::session(change.view(), client).map_err(|_| Rejected::Damaged {})?;
        removed += remove(change, &session)?;
        count += 1;
    }
    Ok(Applied::SessionsExpired { count, more: due.len() > count as usize })
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::LogIndex;
    use gfs_proto::path::FilePath;

    use super::*;
    use crate::tests::World;
    use crate::{Command, apply};

    #[test]
    fn one_command_removes_a_limited_number_of_answers() {
        let mut memory = World::with_servers().memory;
        let mut index = 1000;
        let mut propose = |now, request, command: Command| {
            index += 1;
            let proposal = Proposal { request, ..Proposal::internal(UnixMs::from_raw(now), command) };
            let outcome = apply(&memory, LogIndex::from_raw(index), &proposal);
            memory.write(outcome.writes);
            outcome.reply.unwrap()
        };
        for nonce in 1..=8_u8 {
            let opened = propose(1, None, Command::OpenSession { nonce: [nonce; 16] });
            let Applied::SessionOpened { client, .. } = opened else { panic!("{opened:?}") };
            for sequence in 1..=600 {
                let path = FilePath::parse(&format!("/{nonce}-{sequence}")).unwrap();
                let command = Command::Create { path, replication: 0 };
                propose(1, Some(RequestId { client, sequence }), command);
            }
        }
        let mut expire = || propose(u64::MAX, None, Command::ExpireSessions { limit: 1000 });
        assert_eq!(expire(), Applied::SessionsExpired { count: 7, more: true });
        assert_eq!(expire(), Applied::SessionsExpired { count: 1, more: false });
    }
}
