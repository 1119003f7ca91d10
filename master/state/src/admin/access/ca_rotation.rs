//! The CA rotation: its two steps, and which users have confirmed the new one.

use gfs_proto::access::Fingerprint;
use gfs_proto::access::certificate::CertificateAuthority;

use super::{invitations, revoked_keys, user_with_token, users};
use crate::change::Change;
use crate::lookup::read;
use crate::schema::access::{AccessSettings, SecretBytes};
use crate::schema::command::KEY_CHANGES_LEVEL;
use crate::schema::format::system;
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

pub(super) fn begin(
    change: &mut Change<'_>,
    settings: &mut AccessSettings,
    authority: &CertificateAuthority,
) -> Result<(), Rejected> {
    settings.authorities.push(authority.clone());
    settings.newest_authority_at = change.now();
    // Remember how many keys are revoked so far. These keys get no certificate from the new CA, so they are
    // useless once the old one is dropped, and `finish` can remove them from the list.
    change.put_system_row(system::REVOKED_EARLIER.to_vec(), &(revoked_keys(change.view())?.len() as u64));
    if change.level() >= KEY_CHANGES_LEVEL {
        // A master that joins with a stolen invitation would get the new key.
        invitations::end(change, |invitation| invitation.for_masters)?;
    }
    Ok(())
}

pub(super) fn finish(
    change: &mut Change<'_>,
    settings: &mut AccessSettings,
    pass_root: &SecretBytes,
) -> Result<(), Rejected> {
    settings.authorities.remove(0);
    // Their secrets name the old CA.
    change.end_all_share_links();
    settings.pass_root = pass_root.clone();
    let earlier: Option<u64> = read::row(change.view(), Table::System, &system::REVOKED_EARLIER)?;
    let revoked = (0..).zip(revoked_keys(change.view())?).filter(|(at, _)| Some(*at) >= earlier);
    change.put_system_row(system::REVOKED.to_vec(), &revoked.map(|(_, key)| key).collect::<Vec<_>>());
    change.remove_system_row(system::REVOKED_EARLIER.to_vec());
    if change.level() >= KEY_CHANGES_LEVEL {
        // Until now, a thief of the old key could make invitations.
        invitations::end(change, |_| true)?;
    }
    Ok(())
}

fn confirmation_key(user: &str) -> Vec<u8> {
    [&system::CONFIRMED_CAS[..], user.as_bytes()].concat()
}

/// Does nothing if the token or the rotation has ended.
pub(super) fn confirm(
    change: &mut Change<'_>,
    settings: &AccessSettings,
    token: Fingerprint,
    authority: Fingerprint,
) -> Result<(), Rejected> {
    if change.level() >= KEY_CHANGES_LEVEL
        && settings.coming_authority() == Some(authority)
        && let Some(user) = user_with_token(change.view(), token)?
    {
        change.put_system_row(confirmation_key(&user.name), &authority);
    }
    Ok(())
}

pub(super) fn forget_confirmation(change: &mut Change<'_>, user: &str) {
    if change.level() >= KEY_CHANGES_LEVEL {
        change.remove_system_row(confirmation_key(user));
    }
}

/// Whether the user has yet to confirm this CA. False below the cluster version that stores confirmations.
pub fn lacks_confirmation(view: &dyn View, user: &str, authority: Fingerprint) -> Result<bool, Rejected> {
    let confirmed: Option<Fingerprint> = read::row(view, Table::System, &confirmation_key(user))?;
    Ok(confirmed != Some(authority) && read::cluster_level(view)? >= KEY_CHANGES_LEVEL)
}

/// The first `limit` users who have yet to confirm this CA.
pub fn unconfirmed_users(
    view: &dyn View,
    authority: Fingerprint,
    limit: usize,
) -> Result<Vec<String>, Rejected> {
    let mut names = Vec::new();
    let mut after = String::new();
    while names.len() < limit {
        let page = users(view, &after, limit)?;
        let Some(last) = page.last() else { break };
        after.clone_from(&last.name);
        for user in page {
            if lacks_confirmation(view, &user.name, authority)? {
                names.push(user.name);
            }
        }
    }
    names.truncate(limit);
    Ok(names)
}
