//! Makes and ends invitations.

use gfs_proto::access::Fingerprint;
use gfs_proto::id::Uuid;

use super::{INVITATION_LIFETIME, key_of, revoked_keys};
use crate::change::Change;
use crate::lookup::read;
use crate::schema::access::{InvitationRow, REVOKED_MAX};
use crate::schema::codec::decode;
use crate::schema::format::system;
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// Maximum number of valid invitations. At the limit, a new invitation replaces the oldest.
const INVITATIONS_MAX: usize = 256;

fn invitations(view: &dyn View) -> Result<Vec<(Vec<u8>, InvitationRow)>, Rejected> {
    let rows = view.scan(Table::System, &[system::INVITATIONS], &[system::INVITATIONS + 1], usize::MAX);
    rows.into_iter().map(|(key, row)| Ok((key, decode(&row).map_err(|_| Rejected::Damaged {})?))).collect()
}

pub(super) fn invite(
    change: &mut Change<'_>,
    secret: Fingerprint,
    for_masters: bool,
) -> Result<(), Rejected> {
    let mut known = invitations(change.view())?;
    known.sort_by_key(|(_, row)| row.expires_at);
    for (age, (key, row)) in known.into_iter().rev().enumerate() {
        if row.expires_at <= change.now() || age + 1 >= INVITATIONS_MAX {
            change.remove_system_row(key);
        }
    }
    let expires_at = change.now().plus(INVITATION_LIFETIME);
    change.put_system_row(key_of(system::INVITATIONS, &secret.0), &InvitationRow { for_masters, expires_at });
    Ok(())
}

pub(super) fn end(
    change: &mut Change<'_>,
    is_meant: impl Fn(&InvitationRow) -> bool,
) -> Result<(), Rejected> {
    for (key, _) in invitations(change.view())?.into_iter().filter(|(_, row)| is_meant(row)) {
        change.remove_system_row(key);
    }
    Ok(())
}

/// Revokes the keys of chunkservers that are no members, as far as the list of revoked keys has room. The thief of
/// an invitation could fetch a certificate, which no list shows, and register with it much later.
pub(super) fn revoke_keys_of_outsiders(change: &mut Change<'_>) -> Result<(), Rejected> {
    let mut revoked = revoked_keys(change.view())?;
    let rows =
        change.view().scan(Table::System, &[system::SERVER_KEYS], &[system::SERVER_KEYS + 1], usize::MAX);
    for (key, row) in rows {
        let uuid = key.get(1..).and_then(Uuid::from_slice).ok_or(Rejected::Damaged {})?;
        let keys: Vec<Fingerprint> = decode(&row).map_err(|_| Rejected::Damaged {})?;
        if read::server_by_uuid(change.view(), uuid)?.is_none() && revoked.len() + keys.len() <= REVOKED_MAX {
            revoked.extend(keys);
            change.remove_system_row(key);
        }
    }
    change.put_system_row(system::REVOKED.to_vec(), &revoked);
    Ok(())
}
