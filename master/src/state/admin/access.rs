//! The keys of the cluster, its users, and the servers that it trusts (docs/run/security.md).

mod invitations;
pub mod renewal;

use gfs_proto::access::certificate::{AUTHORITIES_MAX, Authority, PrivateKey};
use gfs_proto::access::{Fingerprint, Mode, User, UserKind};
use gfs_proto::id::{LogIndex, Uuid};
use gfs_proto::time::UnixMs;

use crate::state::change::Change;
use crate::state::lookup::read;
use crate::state::schema::codec::{Encodable, decode, record, tagged};
use crate::state::schema::format::system;
use crate::state::schema::reply::{Applied, Rejected};
use crate::state::schema::table::{Table, View};

/// How long an invitation is valid.
pub const INVITATION_LIFETIME: std::time::Duration = std::time::Duration::from_secs(24 * 3600);
/// Maximum numbers of revoked keys and of monitors (users that read metrics). Every server stores both lists, and
/// gets them after each change.
const REVOKED_MAX: usize = 4096;
const MONITORS_MAX: usize = 64;
/// Maximum number of keys of a chunkserver. It has several only if the masters were restored from a backup that lacks
/// its latest key.
const KEYS_MAX: usize = 4;
/// A pass is valid if it was issued in one of this many latest pass epochs, including the current one.
pub const PASS_EPOCHS: u64 = 3;

/// Bytes that `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretBytes(pub Vec<u8>);

impl std::fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}
impl Encodable for SecretBytes {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.0.encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        Vec::decode_from(bytes).map(Self)
    }
}
impl Encodable for Fingerprint {
    fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        let (hash, rest) = bytes.split_first_chunk()?;
        *bytes = rest;
        Some(Self(*hash))
    }
}
impl Encodable for Authority {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.certificate.encode_into(out);
        self.key.0.encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { certificate: Vec::decode_from(bytes)?, key: PrivateKey(Vec::decode_from(bytes)?) })
    }
}
/// The kinds of users. A kind is stored as its position in this list, counted from 1.
const KINDS: [UserKind; 5] =
    [UserKind::User, UserKind::Admin, UserKind::Host, UserKind::Gateway, UserKind::Monitor];

impl Encodable for UserKind {
    fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend((1..).zip(KINDS).find(|(_, kind)| kind == self).map(|(number, _): (u8, _)| number));
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        KINDS.get(usize::from(u8::decode_from(bytes)?).checked_sub(1)?).copied()
    }
}
impl Encodable for User {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.id.encode_into(out);
        self.name.encode_into(out);
        self.kind.encode_into(out);
        (self.uid, self.gid).encode_into(out);
        self.groups.encode_into(out);
        self.root.encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self {
            id: Encodable::decode_from(bytes)?,
            name: Encodable::decode_from(bytes)?,
            kind: Encodable::decode_from(bytes)?,
            uid: Encodable::decode_from(bytes)?,
            gid: Encodable::decode_from(bytes)?,
            groups: Encodable::decode_from(bytes)?,
            root: Encodable::decode_from(bytes)?,
        })
    }
}

record! {
    /// The cluster's keys and access settings. The row is missing until the cluster gets keys.
    pub struct AccessSettings {
        /// Log index of the last change of access. Pass epochs, invitations and confirmations don't count.
        serial: LogIndex,
        is_closed: bool,
        open_metrics: bool,
        plain_data: bool,
        /// The certificate authorities, the newest last.
        authorities: Vec<Authority>,
        newest_authority_at: UnixMs,
        /// The root secret from which the chunkservers' keys for checking passes are derived. Empty while the
        /// oldest authority is temporary.
        pass_root: SecretBytes,
        pass_epoch: u64,
    }
}

impl AccessSettings {
    pub fn mode(&self) -> Mode {
        if self.is_closed { Mode::Closed } else { Mode::Prepared }
    }
    /// Whether the oldest authority has travelled without TLS, and is about to be replaced (decision 0034).
    pub fn is_temporary(&self) -> bool {
        self.pass_root.0.is_empty()
    }
    /// During a renewal: the new authority.
    pub fn coming_authority(&self) -> Option<Fingerprint> {
        self.authorities.get(1).map(Authority::fingerprint)
    }
    pub fn oldest_pass_epoch(&self) -> u64 {
        self.pass_epoch.saturating_sub(PASS_EPOCHS - 1)
    }
}

record! {
    pub struct UserRow {
        user: User,
        token: Fingerprint,
    }
}

record! {
    pub struct InvitationRow {
        for_masters: bool,
        expires_at: UnixMs,
    }
}

tagged! {
    pub enum AccessChange {
        /// Gives the cluster its keys, unless it has some. `servers` need no invitation for their first certificate.
        1 Prepare {
            authority: Authority,
            pass_root: SecretBytes,
            is_closed: bool,
            servers: Vec<Uuid>,
        }
        2 SetClosed {
            is_closed: bool,
            open_metrics: bool,
        }
        3 SetPlainData {
            is_plain: bool,
        }
        4 RaisePassEpoch {
            by: u64,
        }
        /// Begins a renewal of the certificate authority. Does nothing while an earlier renewal is unfinished.
        5 AddAuthority {
            authority: Authority,
        }
        /// Finishes a renewal of the certificate authority. Does nothing if there is only one authority.
        6 DropOldAuthority {
            pass_root: SecretBytes,
        }
        /// Adds or replaces a user. The id in `user` is ignored: the state assigns one.
        7 PutUser {
            user: User,
            token: Fingerprint,
            replace: bool,
        }
        8 RemoveUser {
            name: String,
        }
        9 Invite {
            secret: Fingerprint,
            for_masters: bool,
        }
        /// Records a chunkserver's public key, before the server gets a certificate for it.
        10 NoteKey {
            uuid: Uuid,
            key: Fingerprint,
            proof: KeyProof,
        }
        /// Revokes the keys of a server. Also ends all invitations for chunkservers.
        11 Revoke {
            uuid: Uuid,
        }
        /// Records that a token was saved with the new authority of a renewal.
        12 ConfirmAuthority {
            token: Fingerprint,
            authority: Fingerprint,
        }
        /// Ends all invitations, and revokes the keys of chunkservers that are no members.
        13 EndInvitations {}
    }
}

tagged! {
    /// The proof that a chunkserver has presented to get a certificate for its key.
    pub enum KeyProof {
        1 Nothing {}
        2 Invitation {}
        3 Certificate {}
    }
}

tagged! {
    pub enum AccessRefusal {
        1 NoKeys {}
        2 UserExists {
            name: String,
        }
        3 NoSuchUser {
            name: String,
        }
        4 TooManyMonitors {}
        5 TooManyRevoked {}
        6 NotInvited {}
        7 HasOtherKey {}
        8 Revoked {}
        9 TokenInUse {}
    }
}

impl From<&AccessRefusal> for gfs_proto::Error {
    fn from(refusal: &AccessRefusal) -> Self {
        let not_logged_in = |what: &str| Self::NotLoggedIn { what: what.to_owned() };
        match refusal {
            AccessRefusal::NoKeys {} => Self::bad_argument(
                "this cluster is open and has no keys: run `gfs access prepare --data DIRECTORY` on the machine of a master",
            ),
            AccessRefusal::UserExists { name } => Self::AlreadyExists { path: format!("user {name}") },
            AccessRefusal::NoSuchUser { name } => Self::NotFound { what: format!("user {name}") },
            AccessRefusal::TooManyMonitors {} => {
                Self::bad_argument(format!("a cluster has at most {MONITORS_MAX} monitors: remove one"))
            }
            AccessRefusal::TooManyRevoked {} => Self::bad_argument(format!(
                "{REVOKED_MAX} keys are revoked already: `gfs access renew-ca` makes room"
            )),
            AccessRefusal::NotInvited {} => not_logged_in(
                "this server needs an invitation: make one with `gfs invite`, and start the server with --invited",
            ),
            AccessRefusal::HasOtherKey {} => not_logged_in(
                "this chunkserver has another key already: if that is lost, run `gfs server revoke`, and then make a new invitation",
            ),
            AccessRefusal::Revoked {} => not_logged_in(
                "this key is revoked: remove the directory `tls` in each data directory of this server",
            ),
            AccessRefusal::TokenInUse {} => Self::bad_argument("another user has this token: make a new one"),
        }
    }
}
impl From<AccessRefusal> for Rejected {
    fn from(why: AccessRefusal) -> Self {
        Self::Access { why }
    }
}

/// Describes the change for logs, without keys and hashes.
impl std::fmt::Display for AccessChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Prepare { is_closed: true, .. } => f.write_str("make the keys of a closed cluster"),
            Self::Prepare { servers, .. } => {
                write!(f, "prepare the closing, with {} chunkservers", servers.len())
            }
            Self::SetClosed { is_closed: false, .. } => f.write_str("open the cluster"),
            Self::SetClosed { open_metrics: true, .. } => {
                f.write_str("close the cluster, but not its metrics")
            }
            Self::SetClosed { .. } => f.write_str("close the cluster"),
            Self::SetPlainData { is_plain: true } => f.write_str("let clients send data without TLS"),
            Self::SetPlainData { .. } => f.write_str("let clients send data only over TLS"),
            Self::RaisePassEpoch { by } => write!(f, "raise the epoch of passes by {by}"),
            Self::AddAuthority { .. } => f.write_str("add a new authority"),
            Self::DropOldAuthority { .. } => f.write_str("drop the old authority"),
            Self::PutUser { user, .. } => {
                write!(
                    f,
                    "give a token to {:?}: {:?}, uid {}, gid {}",
                    user.name, user.kind, user.uid, user.gid
                )
            }
            Self::RemoveUser { name } => write!(f, "remove the user {name:?}"),
            Self::Invite { for_masters: true, .. } => f.write_str("invite masters"),
            Self::Invite { .. } => f.write_str("invite chunkservers"),
            Self::NoteKey { uuid, key, .. } => write!(f, "note the key {key:?} of the chunkserver {uuid}"),
            Self::Revoke { uuid } => write!(f, "revoke the keys of the chunkserver {uuid}"),
            Self::ConfirmAuthority { authority, .. } => write!(f, "confirm the authority {authority:?}"),
            Self::EndInvitations {} => f.write_str("end all invitations"),
        }
    }
}

fn key_of(kind: u8, name: &[u8]) -> Vec<u8> {
    [&[kind], name].concat()
}

pub fn settings(view: &dyn View) -> Result<Option<AccessSettings>, Rejected> {
    read::row(view, Table::System, &system::ACCESS)
}
pub fn revoked_keys(view: &dyn View) -> Result<Vec<Fingerprint>, Rejected> {
    Ok(read::row(view, Table::System, &system::REVOKED)?.unwrap_or_default())
}
pub fn monitor_tokens(view: &dyn View) -> Result<Vec<Fingerprint>, Rejected> {
    Ok(read::row(view, Table::System, &system::MONITORS)?.unwrap_or_default())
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
    let from = [&key_of(system::USERS, after.as_bytes())[..], &[0]].concat();
    let rows = view.scan(Table::System, &from, &[system::USERS + 1], limit);
    rows.iter()
        .map(|(_, row)| decode(row).map(|row: UserRow| row.user).map_err(|_| Rejected::Damaged {}))
        .collect()
}
pub fn invitation(view: &dyn View, secret: Fingerprint) -> Result<Option<InvitationRow>, Rejected> {
    read::row(view, Table::System, &key_of(system::INVITATIONS, &secret.0))
}
/// A chunkserver's unrevoked keys. `Some` but empty: until the cluster is closed, it may enroll uninvited.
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
            renewal::begin(change, &mut settings, authority)?;
        }
        AccessChange::DropOldAuthority { pass_root } if settings.authorities.len() > 1 => {
            renewal::finish(change, &mut settings, pass_root)?;
        }
        AccessChange::AddAuthority { .. } | AccessChange::DropOldAuthority { .. } => {}
        AccessChange::PutUser { user, token, replace } => {
            put_user(change, user, *token, *replace)?;
            // A new token names all present authorities.
            if let Some(authority) = settings.coming_authority() {
                renewal::confirm(change, &settings, *token, authority)?;
            }
        }
        AccessChange::RemoveUser { name } => {
            let row =
                user(change.view(), name)?.ok_or_else(|| AccessRefusal::NoSuchUser { name: name.clone() })?;
            remove_user(change, &row)?;
        }
        &AccessChange::Invite { secret, for_masters } => invitations::invite(change, secret, for_masters)?,
        AccessChange::NoteKey { uuid, key, proof } => {
            note_key(change, *uuid, *key, proof, settings.is_closed)?
        }
        AccessChange::Revoke { uuid } => revoke(change, *uuid)?,
        AccessChange::ConfirmAuthority { token, authority } => {
            renewal::confirm(change, &settings, *token, *authority)?;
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
    match user(change.view(), &new.name)? {
        // The request is repeated.
        Some(old) if old.token == token => return Ok(()),
        Some(old) if replace => remove_user(change, &old)?,
        Some(_) => return Err(AccessRefusal::UserExists { name: new.name.clone() }.into()),
        None => {}
    }
    if user_with_token(change.view(), token)?.is_some() {
        return Err(AccessRefusal::TokenInUse {}.into());
    }
    if new.kind == UserKind::Monitor {
        let mut monitors = monitor_tokens(change.view())?;
        if monitors.len() >= MONITORS_MAX {
            return Err(AccessRefusal::TooManyMonitors {}.into());
        }
        monitors.push(token);
        change.put_system_row(system::MONITORS.to_vec(), &monitors);
    }
    let user = User { id: change.change_counter(), ..new.clone() };
    change.put_system_row(key_of(system::TOKENS, &token.0), &new.name);
    change.put_system_row(key_of(system::USERS, new.name.as_bytes()), &UserRow { user, token });
    Ok(())
}

fn remove_user(change: &mut Change<'_>, row: &UserRow) -> Result<(), Rejected> {
    if row.user.kind == UserKind::Monitor {
        let mut monitors = monitor_tokens(change.view())?;
        monitors.retain(|token| *token != row.token);
        change.put_system_row(system::MONITORS.to_vec(), &monitors);
    }
    renewal::forget_confirmation(change, &row.user.name);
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
        Ok(false) => Err("users, tokens and monitors don't match".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}
