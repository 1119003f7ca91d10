//! Who may use a cluster (docs/run/security.md, decision 0034).
//!
//! A connection presents a [`Credential`] once, during or right after its TLS handshake. At each call the server
//! resolves the credential to a [`Caller`] again, and asks the [`table`] whether this caller may make the call.
//!
//! <!-- May use: `cache`, `error`, `id`, `units`, `wire`. -->

pub mod chunk_token;
mod credential;
pub mod expiry;
mod monitors;
mod secret;
mod secret_text;
mod share_link;
pub mod table;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::hmac;

use crate::id::{EntryId, ServerId};
use crate::time::UnixMs;
use crate::{Error, pb};

pub use credential::{Credential, Fingerprint, Role, ServerIdentity};
pub use monitors::Monitors;
pub use secret::{Invitation, Token, random_secret};
pub use secret_text::{EncodedText, SavedPart, SecretLines, decode_saved_text, split_saved_text};
pub use share_link::{LINK_LIFETIME_MAX, LinkId, LinkSecret};

/// The extended attribute that makes a directory private, if it has the value [`PRIVATE_ON`].
pub const PRIVATE_ATTRIBUTE: &str = "trusted.gfs.private";
pub const PRIVATE_ON: &[u8] = b"on";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Mode {
    /// The cluster has no keys.
    #[default]
    Open,
    /// The cluster has keys, but still serves callers without credentials.
    Prepared,
    Closed,
}

impl Mode {
    /// Converts a mode from the wire. An unknown mode, from a newer release, counts as secured.
    pub fn from_wire(mode: i32) -> Self {
        match pb::AccessMode::try_from(mode) {
            Ok(pb::AccessMode::Open) => Self::Open,
            Ok(pb::AccessMode::Prepared) => Self::Prepared,
            Ok(pb::AccessMode::Closed) | Err(_) => Self::Closed,
        }
    }
    pub fn to_wire(self) -> i32 {
        match self {
            Self::Open => pb::AccessMode::Open,
            Self::Prepared => pb::AccessMode::Prepared,
            Self::Closed => pb::AccessMode::Closed,
        }
        .into()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UserKind {
    /// A normal user: the owners and modes of files decide what it may do.
    User,
    Admin,
    /// A machine whose mount serves many users.
    Host,
    /// Reads the secrets of S3 keys, and acts for their users.
    Gateway,
    /// Reads the state of the cluster and metrics, but no files.
    Monitor,
    /// Makes backups, and reads the state of the cluster, but no files.
    Backup,
}

impl From<pb::UserKind> for UserKind {
    fn from(kind: pb::UserKind) -> Self {
        match kind {
            pb::UserKind::User => Self::User,
            pb::UserKind::Admin => Self::Admin,
            pb::UserKind::Host => Self::Host,
            pb::UserKind::Gateway => Self::Gateway,
            pb::UserKind::Monitor => Self::Monitor,
            pb::UserKind::Backup => Self::Backup,
        }
    }
}
impl From<UserKind> for pb::UserKind {
    fn from(kind: UserKind) -> Self {
        match kind {
            UserKind::User => Self::User,
            UserKind::Admin => Self::Admin,
            UserKind::Host => Self::Host,
            UserKind::Gateway => Self::Gateway,
            UserKind::Monitor => Self::Monitor,
            UserKind::Backup => Self::Backup,
        }
    }
}

/// The one directory that a token reaches, as long as it has this path (decision 0062).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Confinement {
    /// Without symbolic links.
    pub path: String,
    pub directory: EntryId,
}

impl Confinement {
    /// The names on the way from the root to the directory.
    pub fn names(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.path.split('/').filter(|name| !name.is_empty())
    }
    /// Whether a path is that of the directory, or lies below it.
    pub fn covers(&self, path: &str) -> bool {
        is_within(path, &self.path)
    }
    /// Whether a path is covered, or lies on the way to the directory.
    pub fn overlaps(&self, path: &str) -> bool {
        self.covers(path) || is_within(&self.path, path)
    }
}

fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The holder of a token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    /// The id of the token. Each new token gets a new id; ids are never reused.
    pub id: u64,
    pub name: String,
    pub kind: UserKind,
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
    /// Whether a host token may also act for root and the other ids below 1000.
    pub root: bool,
    pub confinement: Option<Arc<Confinement>>,
    /// When the token expires. If a gateway acts for the user, this is the date of the gateway's token.
    pub expires: Option<UnixMs>,
    /// Whether the token is refused, and so is a gateway that acts for the user.
    pub is_disabled: bool,
}

impl User {
    /// Whether releases before cluster version 13 don't know what limits this user.
    pub fn has_newer_limits(&self) -> bool {
        self.confinement.is_some() || self.kind == UserKind::Backup
    }
}

impl From<pb::UserRecord> for User {
    fn from(record: pb::UserRecord) -> Self {
        let kind = record.kind().into();
        let pb::UserRecord { id, name, uid, gid, groups, root, confinement, expires_ms, is_disabled, .. } =
            record;
        let confinement = confinement.map(|pb::Confinement { path, directory }| {
            Arc::new(Confinement { path, directory: EntryId::from_raw(directory) })
        });
        let expires = expires_ms.map(UnixMs::from_raw);
        Self { id, name, kind, uid, gid, groups, root, confinement, expires, is_disabled }
    }
}
impl From<User> for pb::UserRecord {
    fn from(
        User { id, name, kind, uid, gid, groups, root, confinement, expires, is_disabled }: User,
    ) -> Self {
        let confinement =
            confinement.map(|to| pb::Confinement { path: to.path.clone(), directory: to.directory.raw() });
        let (kind, expires_ms) = (pb::UserKind::from(kind).into(), expires.map(UnixMs::raw));
        Self { id, name, kind, uid, gid, groups, root, confinement, expires_ms, is_disabled }
    }
}

/// Who makes a call.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Caller {
    /// Has presented no credential. While the cluster is not secured, a stranger has all rights to files.
    #[default]
    Stranger,
    /// Has shown an invitation for a server of this kind.
    Invited(Role),
    User(Arc<User>),
    Server(ServerIdentity),
    /// Has shown the secret of a share link, which has this hash.
    Link(Fingerprint),
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stranger => f.write_str("a caller without a token"),
            Self::Invited(role) => write!(f, "an invited {}", role.name()),
            Self::User(user) => write!(f, "the user {}", user.name),
            Self::Server(server) => write!(f, "a {}", server.role.name()),
            Self::Link(hash) => write!(f, "the share link {}", LinkId::of(*hash)),
        }
    }
}

/// The error with which a secured cluster answers every call of a client without credentials.
pub fn secured_error() -> Error {
    let what = "this cluster is secured: ask its administrator for a token, then run `gfs login`";
    Error::NotLoggedIn { what: what.to_owned() }
}

/// The key with which one chunkserver checks chunk access tokens. It tells nothing about the keys of other servers.
pub fn server_chunk_token_key(root: &[u8], server: ServerId) -> [u8; 32] {
    let mut key = [0; 32];
    key.copy_from_slice(
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, root), &server.raw().to_be_bytes()).as_ref(),
    );
    key
}

/// The path of the file that the caller of `Access.Prepare` creates in a master's data directory, to prove that it
/// has write access there.
pub fn proof_path(dir: &Path, proof: &[u8]) -> PathBuf {
    dir.join(format!("proof-{}", Fingerprint::of(proof)))
}
