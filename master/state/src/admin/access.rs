//! The keys of the cluster, its users, and the servers that it trusts (docs/run/security.md).

pub mod ca_rotation;
mod invitations;

use std::collections::BTreeMap;

use gfs_proto::access::certificate::AUTHORITIES_MAX;
use gfs_proto::access::{Fingerprint, Monitors, User, UserKind};
use gfs_proto::id::Uuid;

use crate::admin::share_links;
use crate::change::Change;
use crate::lookup::read;
use crate::schema::access::{
    AccessChange, AccessRefusal, AccessSettings, InvitationRow, KeyProof, MONITORS_MAX, PASS_EPOCHS,
    REVOKED_MAX, UserRow,
};
use crate::schema::codec::decode;
use crate::schema::format::system;
use crate::schema::reply::{Applied, Rejected};
use crate::schema::share_links::LinkCondition;
use crate::schema::table::{Table, View};

/// How long an invitation is valid.
pub const INVITATION_LIFETIME: std::time::Duration = std::time::Duration::from_secs(24 * 3600);
/// Maximum number of keys of a chunkserver. It has several only if the masters were restored from a backup that lacks
/// its latest key.
const KEYS_MAX: usize = 4;

fn key_of(kind: u8, name: &[u8]) -> Vec<u8> {
    [&[kind], name].concat()
}

pub fn settings(view: &dyn View) -> Result<Option<AccessSettings>, Rejected> {
    read::row(view, Table::System, &system::ACCESS)
}
pub fn revoked_keys(view: &dyn View) -> Result<Vec<Fingerprint>, Rejected> {
    Ok(read::row(view, Table::System, &system::REVOKED)?.unwrap_or_default())
}
pub(crate) fn monitor_tokens(view: &dyn View) -> Result<Vec<Fingerprint>, Rejected> {
    Ok(read::row(view, Table::System, &system::MONITORS)?.unwrap_or_default())
}
pub fn monitors(view: &dyn View) -> Result<Monitors, Rejected> {
    let mut monitors = Monitors::default();
    for token in monitor_tokens(view)? {
        if let Some(user) = user_with_token(view, token)?.filter(|user| !user.is_disabled) {
            monitors.insert(token, user.expires);
        }
    }
    Ok(monitors)
}
fn existing_user(view: &dyn View, name: &str) -> Result<UserRow, Rejected> {
    user(view, name)?.ok_or_else(|| AccessRefusal::NoSuchUser { name: name.to_owned() }.into())
}
pub fn user(view: &dyn View, name: &str) -> Result<Option<UserRow>, Rejected> {
    read::row(view, Table::System, &key_of(system::USERS, name.as_bytes()))
}
pub fn user_with_token(view: &dyn View, token: Fingerprint) -> Result<Option<User>, Rejected> {
    let name: Option<String> = read::row(view, Table::System, &key_of(system::TOKENS, &token.0))?;
    Ok(name.map_or(Ok(None), |name| user(view, &name))?.map(|row| row.user))
}
/// At most `limit` users whose names come after `after`.
pub fn users(view: &dyn View, after: &str, limit: usize) -> Result<Vec<User>, Rejected> {
    Ok(user_rows(view, after, limit)?.into_iter().map(|row| row.user).collect())
}
pub fn user_rows(view: &dyn View, after: &str, limit: usize) -> Result<Vec<UserRow>, Rejected> {
    let from = [&key_of(system::USERS, after.as_bytes())[..], &[0]].concat();
    let rows = view.scan(Table::System, &from, &[system::USERS + 1], limit);
    rows.iter().map(|(_, row)| decode(row).map_err(|_| Rejected::Damaged {})).collect()
}
pub fn invitation(view: &dyn View, secret: Fingerprint) -> Result<Option<InvitationRow>, Rejected> {
    read::row(view, Table::System, &key_of(system::INVITATIONS, &secret.0))
}
/// A chunkserver's unrevoked keys. `Some` but empty: until the cluster is secured, it may enroll uninvited.
pub fn server_keys(view: &dyn View, uuid: Uuid) -> Result<Option<Vec<Fingerprint>>, Rejected> {
    read::row(view, Table::System, &key_of(system::SERVER_KEYS, &uuid.bytes()))
}

pub(crate) fn change_access(change: &mut Change<'_>, wanted: &AccessChange) -> Result<Applied, Rejected> {
    let mut settings = match (settings(change.view())?, wanted) {
        (Some(settings), _) => settings,
        (None, AccessChange::Prepare { authority, pass_root, is_closed, .. }) => AccessSettings {
            serial: change.index(),
            is_closed: *is_closed,
            open_metrics: false,
            plain_data: false,
            authorities: vec![authority.clone()],
            newest_authority_at: change.now(),
            pass_root: pass_root.clone(),
            pass_epoch: PASS_EPOCHS,
        },
        (None, _) => return Err(AccessRefusal::NoKeys {}.into()),
    };
    match wanted {
        AccessChange::Prepare { servers, .. } => {
            for uuid in servers {
                if server_keys(change.view(), *uuid)?.is_none() {
                    change.put_system_row(
                        key_of(system::SERVER_KEYS, &uuid.bytes()),
                        &Vec::<Fingerprint>::new(),
                    );
                }
            }
        }
        &AccessChange::SetClosed { is_closed, open_metrics } => {
            settings = AccessSettings { is_closed, open_metrics, ..settings };
        }
        AccessChange::SetPlainData { is_plain } => settings.plain_data = *is_plain,
        AccessChange::RaisePassEpoch { by } => settings.pass_epoch = settings.pass_epoch.saturating_add(*by),
        AccessChange::AddAuthority { authority } if settings.authorities.len() < AUTHORITIES_MAX => {
            ca_rotation::begin(change, &mut settings, authority)?;
        }
        AccessChange::DropOldAuthority { pass_root } if settings.authorities.len() > 1 => {
            ca_rotation::finish(change, &mut settings, pass_root)?;
        }
        AccessChange::AddAuthority { .. } | AccessChange::DropOldAuthority { .. } => {}
        AccessChange::PutUser { user, token, replace } => {
            put_user(change, user, *token, *replace)?;
            // A new token names all present CAs.
            if let Some(authority) = settings.coming_authority() {
                ca_rotation::confirm(change, &settings, *token, authority)?;
            }
        }
        AccessChange::RenewUser { name, expires } => {
            let mut row = existing_user(change.view(), name)?;
            row.user.expires = *expires;
            change.put_system_row(key_of(system::USERS, name.as_bytes()), &row);
        }
        AccessChange::RemoveUser { name } => {
            let row = existing_user(change.view(), name)?;
            change.end_share_links_with(LinkCondition::User(name));
            remove_user(change, &row)?;
        }
        AccessChange::UpdateUser { user } => update_user(change, user)?,
        AccessChange::SetDisabled { name, is_disabled } => set_disabled(change, name, *is_disabled)?,
        AccessChange::SetShareLinks { is_on } => share_links::turn_on_or_off(change, *is_on),
        &AccessChange::Invite { secret, for_masters } => invitations::invite(change, secret, for_masters)?,
        AccessChange::NoteKey { uuid, key, proof } => {
            note_key(change, *uuid, *key, proof, settings.is_closed)?
        }
        AccessChange::Revoke { uuid } => revoke(change, *uuid)?,
        AccessChange::ConfirmAuthority { token, authority } => {
            ca_rotation::confirm(change, &settings, *token, *authority)?;
        }
        AccessChange::EndInvitations {} => {
            invitations::end(change, |_| true)?;
            invitations::revoke_keys_of_outsiders(change)?;
        }
    }
    // Servers write their access policy to disk whenever `serial` changes. These changes don't concern the policy.
    if !matches!(
        wanted,
        AccessChange::RaisePassEpoch { .. }
            | AccessChange::Invite { .. }
            | AccessChange::ConfirmAuthority { .. }
    ) {
        settings.serial = change.index();
    }
    change.put_system_row(system::ACCESS.to_vec(), &settings);
    Ok(Applied::Done {})
}

fn put_user(change: &mut Change<'_>, new: &User, token: Fingerprint, replace: bool) -> Result<(), Rejected> {
    let old = user(change.view(), &new.name)?;
    let is_disabled = new.is_disabled || old.as_ref().is_some_and(|old| old.user.is_disabled);
    match old {
        // The request is repeated.
        Some(old) if old.token == token => return Ok(()),
        Some(old) if replace => {
            change.end_share_links_with(LinkCondition::User(&new.name));
            remove_user(change, &old)?;
        }
        Some(_) => return Err(AccessRefusal::UserExists { name: new.name.clone() }.into()),
        None => {}
    }
    if user_with_token(change.view(), token)?.is_some() {
        return Err(AccessRefusal::TokenInUse {}.into());
    }
    if new.kind == UserKind::Monitor && monitor_tokens(change.view())?.len() >= MONITORS_MAX {
        return Err(AccessRefusal::TooManyMonitors {}.into());
    }
    let user = User { id: change.change_counter(), is_disabled, ..new.clone() };
    put_user_row(change, &UserRow { user, token })
}

fn update_user(change: &mut Change<'_>, new: &User) -> Result<(), Rejected> {
    let UserRow { user: old, token } = existing_user(change.view(), &new.name)?;
    if old.kind != new.kind {
        return Err(AccessRefusal::OtherKind { name: old.name }.into());
    }
    let mut user = User { id: old.id, is_disabled: old.is_disabled, ..new.clone() };
    // Sessions and caches keep the rights of an id.
    if user != (User { expires: user.expires, ..old }) {
        user.id = change.change_counter();
    }
    change.put_system_row(key_of(system::USERS, new.name.as_bytes()), &UserRow { user, token });
    Ok(())
}

fn set_disabled(change: &mut Change<'_>, name: &str, is_disabled: bool) -> Result<(), Rejected> {
    let mut row = existing_user(change.view(), name)?;
    if is_disabled && !row.user.is_disabled {
        // With a new id, the token can't use its sessions again.
        row.user.id = change.change_counter();
        change.end_share_links_with(LinkCondition::User(name));
    }
    row.user.is_disabled = is_disabled;
    change.put_system_row(key_of(system::USERS, name.as_bytes()), &row);
    Ok(())
}

/// The name and the token must be free.
fn put_user_row(change: &mut Change<'_>, row: &UserRow) -> Result<(), Rejected> {
    if row.user.kind == UserKind::Monitor {
        let mut monitors = monitor_tokens(change.view())?;
        monitors.push(row.token);
        change.put_system_row(system::MONITORS.to_vec(), &monitors);
    }
    change.put_system_row(key_of(system::TOKENS, &row.token.0), &row.user.name);
    change.put_system_row(key_of(system::USERS, row.user.name.as_bytes()), row);
    Ok(())
}

/// In a volume: replaces the users `present` by the root group's. They keep their ids, which sessions and audit lines name.
pub(crate) fn replace_users(
    change: &mut Change<'_>,
    present: &[UserRow],
    wanted: &[UserRow],
) -> Result<(), Rejected> {
    let wanted_by_name: BTreeMap<&str, &UserRow> = wanted.iter().map(|row| (&*row.user.name, row)).collect();
    for row in present.iter().filter(|row| !wanted_by_name.contains_key(&*row.user.name)) {
        remove_user(change, row)?;
    }
    for row in wanted_by_name.into_values() {
        if user(change.view(), &row.user.name)?.as_ref() == Some(row) {
            continue;
        }
        let holder = user_with_token(change.view(), row.token)?.map(|holder| holder.name);
        for name in holder.iter().chain([&row.user.name]) {
            user(change.view(), name)?.map_or(Ok(()), |old| remove_user(change, &old))?;
        }
        put_user_row(change, row)?;
    }
    Ok(())
}

fn remove_user(change: &mut Change<'_>, row: &UserRow) -> Result<(), Rejected> {
    if row.user.kind == UserKind::Monitor {
        let mut monitors = monitor_tokens(change.view())?;
        monitors.retain(|token| *token != row.token);
        change.put_system_row(system::MONITORS.to_vec(), &monitors);
    }
    ca_rotation::forget_confirmation(change, &row.user.name);
    change.remove_system_row(key_of(system::TOKENS, &row.token.0));
    change.remove_system_row(key_of(system::USERS, row.user.name.as_bytes()));
    Ok(())
}

fn revoke(change: &mut Change<'_>, uuid: Uuid) -> Result<(), Rejected> {
    let mut revoked = revoked_keys(change.view())?;
    revoked.extend(server_keys(change.view(), uuid)?.unwrap_or_default());
    if revoked.len() > REVOKED_MAX {
        return Err(AccessRefusal::TooManyRevoked {}.into());
    }
    change.put_system_row(system::REVOKED.to_vec(), &revoked);
    change.remove_system_row(key_of(system::SERVER_KEYS, &uuid.bytes()));
    // End the invitations too: the revoked server could use one to come back with a new key.
    invitations::end(change, |invitation| !invitation.for_masters)
}

fn note_key(
    change: &mut Change<'_>,
    uuid: Uuid,
    key: Fingerprint,
    proof: &KeyProof,
    is_closed: bool,
) -> Result<(), Rejected> {
    let known = server_keys(change.view(), uuid)?;
    check_key(change.view(), known.as_deref(), key, proof, is_closed)?;
    let mut keys = known.unwrap_or_default();
    if !keys.contains(&key) {
        keys.push(key);
        change.put_system_row(key_of(system::SERVER_KEYS, &uuid.bytes()), &keys);
    }
    Ok(())
}

/// Checks that a chunkserver with the keys `known` may get a certificate for `key`.
pub fn check_key(
    view: &dyn View,
    known: Option<&[Fingerprint]>,
    key: Fingerprint,
    proof: &KeyProof,
    is_closed: bool,
) -> Result<(), Rejected> {
    let is_known = known.is_some_and(|known| known.contains(&key));
    let count = known.map_or(0, <[Fingerprint]>::len);
    let refusal = match proof {
        KeyProof::Nothing {} if is_closed || !(is_known || known == Some(&[])) => {
            AccessRefusal::NotInvited {}
        }
        _ if revoked_keys(view)?.contains(&key) => AccessRefusal::Revoked {},
        _ if is_known => return Ok(()),
        // Guard invited_impostor: an invitation must not be enough to take the place of a server.
        KeyProof::Invitation {} if count > 0 => AccessRefusal::HasOtherKey {},
        _ if count >= KEYS_MAX => AccessRefusal::HasOtherKey {},
        KeyProof::Nothing {} | KeyProof::Invitation {} | KeyProof::Certificate {} => return Ok(()),
    };
    Err(refusal.into())
}

/// Checks that users and tokens match one to one, and that the list of monitors has exactly the monitors' tokens.
pub(crate) fn check_invariants(view: &dyn View) -> Result<(), String> {
    let check = || -> Result<bool, Rejected> {
        let users = users(view, "", usize::MAX)?;
        let mut monitors = monitor_tokens(view)?;
        for listed in &users {
            let token = user(view, &listed.name)?.ok_or(Rejected::Damaged {})?.token;
            let is_monitor = monitors.contains(&token);
            monitors.retain(|other| *other != token);
            if user_with_token(view, token)?.as_ref() != Some(listed)
                || is_monitor != (listed.kind == UserKind::Monitor)
            {
                return Ok(false);
            }
        }
        let tokens = view.scan(Table::System, &[system::TOKENS], &[system::TOKENS + 1], usize::MAX);
        Ok(monitors.is_empty() && tokens.len() == users.len())
    };
    match check() {
        Ok(true) => Ok(()),
        Ok(false) => Err("the user, token and monitor records disagree".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}
