//! The rows, changes and refusals of access control. `admin/access.rs` applies the changes.

use std::sync::Arc;

use gfs_proto::access::certificate::{CertificateAuthority, PrivateKey};
use gfs_proto::access::{Confinement, Fingerprint, Mode, User, UserKind};
use gfs_proto::id::{LogIndex, Uuid};
use gfs_proto::time::UnixMs;

use crate::schema::codec::{Encodable, record, stored_as, tagged, versioned};
use crate::schema::reply::Rejected;
use crate::schema::share_links::{LINKS_MAX, LINKS_OF_USER_MAX};

/// Maximum numbers of revoked keys and of monitors (users that read metrics). Every server stores both lists, and
/// gets them after each change.
pub const REVOKED_MAX: usize = 4096;
pub(crate) const MONITORS_MAX: usize = 64;
/// A chunk access token is valid if it was issued in one of this many latest epochs, including the
/// current one.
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
stored_as! {
    Fingerprint as [u8; 32]: |fingerprint| fingerprint.0, |hash| Some(Self(hash));
}
impl Encodable for CertificateAuthority {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.certificate.encode_into(out);
        self.key.0.encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self { certificate: Vec::decode_from(bytes)?, key: PrivateKey(Vec::decode_from(bytes)?) })
    }
}
/// The kinds of users. A kind is stored as its position in this list, counted from 1.
const KINDS: [UserKind; 6] =
    [UserKind::User, UserKind::Admin, UserKind::Host, UserKind::Gateway, UserKind::Monitor, UserKind::Backup];
/// Stands before the kind of a confined user or actor, and is followed by the confinement. No kind has this number, so
/// an older master can't read such a row, and never takes it for that of a user without a confinement.
const CONFINED: u8 = 0x80;
/// Like [`CONFINED`], and before it, for a token that expires. The date follows.
const EXPIRING: u8 = 0x81;
/// Like [`EXPIRING`], and before it, for a disabled user.
const DISABLED: u8 = 0x82;

pub(crate) fn encode_confinement(confinement: Option<&Confinement>, out: &mut Vec<u8>) {
    if let Some(Confinement { path, directory }) = confinement {
        out.push(CONFINED);
        path.encode_into(out);
        directory.encode_into(out);
    }
}

/// Reads a confinement if the bytes begin with one. The outer `None` means that they are malformed.
pub(crate) fn decode_confinement(bytes: &mut &[u8]) -> Option<Option<Arc<Confinement>>> {
    let Some(rest) = bytes.strip_prefix(&[CONFINED]) else { return Some(None) };
    *bytes = rest;
    let (path, directory) = Encodable::decode_from(bytes)?;
    Some(Some(Arc::new(Confinement { path, directory })))
}

/// Reads a token's date if the bytes begin with one. The outer `None` means that they are malformed.
fn decode_expiry(bytes: &mut &[u8]) -> Option<Option<UnixMs>> {
    let Some(rest) = bytes.strip_prefix(&[EXPIRING]) else { return Some(None) };
    *bytes = rest;
    UnixMs::decode_from(bytes).map(Some)
}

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
        out.extend(self.is_disabled.then_some(DISABLED));
        if let Some(date) = self.expires {
            out.push(EXPIRING);
            date.encode_into(out);
        }
        encode_confinement(self.confinement.as_deref(), out);
        self.kind.encode_into(out);
        (self.uid, self.gid).encode_into(out);
        self.groups.encode_into(out);
        self.root.encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self {
            id: Encodable::decode_from(bytes)?,
            name: Encodable::decode_from(bytes)?,
            is_disabled: bytes.strip_prefix(&[DISABLED]).map(|rest| *bytes = rest).is_some(),
            expires: decode_expiry(bytes)?,
            confinement: decode_confinement(bytes)?,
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
        /// Log index of the last change of access. Chunk access token epochs, invitations and confirmations don't
        /// count.
        serial: LogIndex,
        is_closed: bool,
        open_metrics: bool,
        plain_data: bool,
        /// The CAs, the newest last.
        authorities: Vec<CertificateAuthority>,
        newest_authority_at: UnixMs,
        /// The root secret from which the chunkservers' keys for checking chunk access tokens are derived. Empty while
        /// the oldest CA is temporary.
        pass_root: SecretBytes,
        pass_epoch: u64,
    }
}

impl AccessSettings {
    pub fn mode(&self) -> Mode {
        if self.is_closed { Mode::Closed } else { Mode::Prepared }
    }
    /// Whether the oldest CA has travelled without TLS, and is about to be replaced (decision 0034).
    pub fn is_temporary(&self) -> bool {
        self.pass_root.0.is_empty()
    }
    /// During a rotation: the new CA.
    pub fn coming_authority(&self) -> Option<Fingerprint> {
        self.authorities.get(1).map(CertificateAuthority::fingerprint)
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

versioned! {
    pub enum AccessChange {
        /// Gives the cluster its keys, unless it has some. `servers` need no invitation for their first certificate.
        1 Prepare since 7 {
            authority: CertificateAuthority,
            pass_root: SecretBytes,
            is_closed: bool,
            servers: Vec<Uuid>,
        }
        2 SetClosed since 7 {
            is_closed: bool,
            open_metrics: bool,
        }
        3 SetPlainData since 7 {
            is_plain: bool,
        }
        4 RaisePassEpoch since 7 {
            by: u64,
        }
        /// Begins a CA rotation. Does nothing while an earlier rotation is unfinished.
        5 AddAuthority since 7 {
            authority: CertificateAuthority,
        }
        /// Finishes a CA rotation. Does nothing if there is only one CA.
        6 DropOldAuthority since 7 {
            pass_root: SecretBytes,
        }
        /// Adds or replaces a user. The id in `user` is ignored: the state assigns one.
        7 PutUser since 7 {
            user: User,
            token: Fingerprint,
            replace: bool,
        }
        8 RemoveUser since 7 {
            name: String,
        }
        9 Invite since 7 {
            secret: Fingerprint,
            for_masters: bool,
        }
        /// Records a chunkserver's public key, before the server gets a certificate for it.
        10 NoteKey since 7 {
            uuid: Uuid,
            key: Fingerprint,
            proof: KeyProof,
        }
        /// Revokes the keys of a server. Also ends all invitations for chunkservers.
        11 Revoke since 7 {
            uuid: Uuid,
        }
        /// Records that a token was saved with the new CA of a rotation.
        12 ConfirmAuthority since 9 {
            token: Fingerprint,
            authority: Fingerprint,
        }
        /// Ends all invitations, and revokes the keys of chunkservers that are no members.
        13 EndInvitations since 9 {}
        /// Changes only the date at which a token expires. It keeps its id, and so its sessions and locks.
        14 RenewUser since 18 {
            name: String,
            expires: Option<UnixMs>,
        }
        /// Changes a user's ids, groups, confinement and date. Its token stays, but its sessions end with its rights.
        15 UpdateUser since 22 {
            user: User,
        }
        /// Disabling a user ends its sessions and share links for good.
        16 SetDisabled since 22 {
            name: String,
            is_disabled: bool,
        }
        /// Turning share links off ends all of them.
        17 SetShareLinks since 22 {
            is_on: bool,
        }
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
        /// This and the following are from cluster version 22 on.
        10 OtherKind {
            name: String,
        }
        11 LinksAreOff {}
        12 TooManyLinks {}
    }
}

impl From<&AccessRefusal> for gfs_proto::Error {
    fn from(refusal: &AccessRefusal) -> Self {
        let not_logged_in = |what: &str| Self::NotLoggedIn { what: what.to_owned() };
        match refusal {
            AccessRefusal::NoKeys {} => Self::bad_argument(
                "this cluster is unsecured and has no keys: run `gfs access prepare --data DIRECTORY` on the machine of a master",
            ),
            AccessRefusal::UserExists { name } => Self::AlreadyExists { path: format!("user {name}") },
            AccessRefusal::NoSuchUser { name } => Self::NotFound { what: format!("user {name}") },
            AccessRefusal::TooManyMonitors {} => {
                Self::bad_argument(format!("a cluster can have at most {MONITORS_MAX} monitors: remove one"))
            }
            AccessRefusal::TooManyRevoked {} => Self::bad_argument(format!(
                "the list of revoked keys is full ({REVOKED_MAX}): rotate the CA with `gfs access rotate-ca` to make room"
            )),
            AccessRefusal::NotInvited {} => not_logged_in(
                "this server needs an invitation: make one with `gfs invite`, and start the server with --invited",
            ),
            AccessRefusal::HasOtherKey {} => not_logged_in(
                "this chunkserver has another key already: if that key is lost, run `gfs server revoke`, and then make a new invitation",
            ),
            AccessRefusal::Revoked {} => not_logged_in(
                "this key is revoked: remove the directory `tls` in each data directory of this server",
            ),
            AccessRefusal::TokenInUse {} => Self::bad_argument("another user has this token: make a new one"),
            AccessRefusal::OtherKind { name } => Self::bad_argument(format!(
                "the user {name} is of another kind than requested, and changing a user's kind needs a new token: use `gfs user add {name} --replace`"
            )),
            AccessRefusal::LinksAreOff {} => Self::Denied {
                what: "share links are turned off: an administrator can run `gfs access share-links on`"
                    .to_owned(),
            },
            AccessRefusal::TooManyLinks {} => Self::bad_argument(format!(
                "a user can have at most {LINKS_OF_USER_MAX} share links, and a cluster can have at most {LINKS_MAX}: revoke some with `gfs share revoke`"
            )),
        }
    }
}
impl From<AccessRefusal> for Rejected {
    fn from(why: AccessRefusal) -> Self {
        Self::Access { why }
    }
}

fn describe(user: &User) -> String {
    let until = user.expires.map(|date| format!(", until {date} ms")).unwrap_or_default();
    let confined =
        user.confinement.as_ref().map(|to| format!(", confined to {:?}", to.path)).unwrap_or_default();
    format!("{:?}: {:?}, uid {}, gid {}{until}{confined}", user.name, user.kind, user.uid, user.gid)
}

/// Describes the change for logs, without keys and hashes.
impl std::fmt::Display for AccessChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Prepare { is_closed: true, .. } => f.write_str("make the keys of a secured cluster"),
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
            Self::RaisePassEpoch { by } => write!(f, "raise the epoch of chunk access tokens by {by}"),
            Self::AddAuthority { .. } => f.write_str("add a new CA"),
            Self::DropOldAuthority { .. } => f.write_str("drop the old CA"),
            Self::PutUser { user, .. } => write!(f, "give a token to {}", describe(user)),
            Self::UpdateUser { user } => {
                write!(f, "change the user {}, groups {:?}", describe(user), user.groups)
            }
            Self::SetDisabled { name, is_disabled: true } => write!(f, "disable the user {name:?}"),
            Self::SetDisabled { name, .. } => write!(f, "enable the user {name:?}"),
            Self::SetShareLinks { is_on: true } => f.write_str("allow share links"),
            Self::SetShareLinks { .. } => f.write_str("end all share links, and refuse new ones"),
            Self::RenewUser { name, expires: Some(date) } => {
                write!(f, "renew the token of {name:?} until {date} ms")
            }
            Self::RenewUser { name, expires: None } => write!(f, "renew the token of {name:?} for ever"),
            Self::RemoveUser { name } => write!(f, "remove the user {name:?}"),
            Self::Invite { for_masters: true, .. } => f.write_str("invite masters"),
            Self::Invite { .. } => f.write_str("invite chunkservers"),
            Self::NoteKey { uuid, key, .. } => write!(f, "note the key {key:?} of the chunkserver {uuid}"),
            Self::Revoke { uuid } => write!(f, "revoke the keys of the chunkserver {uuid}"),
            Self::ConfirmAuthority { authority, .. } => write!(f, "confirm the CA {authority:?}"),
            Self::EndInvitations {} => f.write_str("end all invitations"),
        }
    }
}
