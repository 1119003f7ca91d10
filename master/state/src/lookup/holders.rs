//! Which sessions hold a file open. `namespace/held_files.rs` adds and removes the holds.

use gfs_proto::id::{ClientId, EntryId};

use crate::Entry;
use crate::lookup::read;
use crate::schema::actor::Actor;
use crate::schema::format::{self, Session};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

pub(crate) fn holding_sessions(view: &dyn View, file: EntryId) -> Result<Vec<ClientId>, Rejected> {
    let (from, until) = format::holder_key_range(file);
    let rows = view.scan(Table::Entry, &from, &until, read::PAGE_ROWS_MAX);
    rows.iter().map(|(key, _)| format::parse_holder_key(key).ok_or(Rejected::Damaged {})).collect()
}

/// Whether an open session holds a file.
pub(crate) fn is_held(view: &dyn View, file: EntryId) -> Result<bool, Rejected> {
    has_holder(view, file, |_| true)
}

/// Whether an open session of this user holds a file.
pub(crate) fn is_held_by(view: &dyn View, file: EntryId, actor: &Actor) -> Result<bool, Rejected> {
    has_holder(view, file, |session| session.owner.actor.as_ref() == Some(actor))
}

fn has_holder(view: &dyn View, file: EntryId, counts: impl Fn(&Session) -> bool) -> Result<bool, Rejected> {
    for client in holding_sessions(view, file)? {
        match read::session(view, client) {
            Ok(session) if counts(&session) => return Ok(true),
            Ok(_) | Err(Rejected::SessionExpired { .. }) => {}
            Err(damaged) => return Err(damaged),
        }
    }
    Ok(false)
}

/// The first open sessions that hold a file.
pub fn open_holders(view: &dyn View, file: &Entry, limit: usize) -> Result<Vec<ClientId>, Rejected> {
    let sessions = if file.more.held { holding_sessions(view, file.id)? } else { Vec::new() };
    Ok(sessions.into_iter().filter(|client| read::session(view, *client).is_ok()).take(limit).collect())
}
