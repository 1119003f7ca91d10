//! Makes and ends share links.

use gfs_proto::access::certificate::{CertificateAuthority, PrivateKey};
use gfs_proto::access::{Fingerprint, User, UserKind};
use gfs_state::Command;
use gfs_state::admin::access;
use gfs_state::admin::share_links::{Way, find_way};
use gfs_state::schema::access::{AccessChange, SecretBytes};
use gfs_state::schema::share_links::ShareLink;

use super::pick::Pick;

/// Takes the steps before it first: a link needs a cluster with keys, and a user.
pub(super) fn add_or_end(pick: &mut Pick<'_, '_>) -> Command {
    let secret = Fingerprint([pick.dice.byte() & 7; 32]);
    if pick.one_in(8) {
        return Command::EndShareLink { secret };
    }
    let users = access::users(pick.view, "", 4).unwrap_or_default();
    let Some(user) = users.get(pick.dice.index(users.len().max(1))) else {
        return Command::ChangeAccess { change: first_user(pick) };
    };
    let file = pick.file();
    let Way { path, directories } = find_way(pick.view, user, file, None)
        .ok()
        .filter(|_| !pick.one_in(16))
        .unwrap_or_else(|| Way { path: pick.existing_path(), directories: vec![pick.file()] });
    let lasts = std::time::Duration::from_millis(pick.number(20_000));
    let (created_at, expires_at, key) = (pick.now, pick.now.plus(lasts), String::new());
    let link =
        ShareLink { secret, user: user.name.clone(), key, file, path, directories, created_at, expires_at };
    Command::AddShareLink { link, token: user.id }
}

fn first_user(pick: &mut Pick<'_, '_>) -> AccessChange {
    if access::settings(pick.view).is_ok_and(|settings| settings.is_some()) {
        return AccessChange::PutUser { user: any_user(pick), token: Fingerprint([9; 32]), replace: false };
    }
    let authority = CertificateAuthority { certificate: vec![1], key: PrivateKey(vec![1]) };
    AccessChange::Prepare { authority, pass_root: SecretBytes(vec![1]), is_closed: true, servers: Vec::new() }
}

pub(super) fn any_user(pick: &mut Pick<'_, '_>) -> User {
    User {
        id: 0,
        name: format!("user-{}", pick.number(3)),
        kind: if pick.one_in(3) { UserKind::Monitor } else { UserKind::User },
        uid: 1000 + pick.count(2),
        gid: 1000,
        groups: Vec::new(),
        root: false,
        confinement: None,
        expires: None,
        is_disabled: false,
    }
}
