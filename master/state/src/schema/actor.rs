//! The user for whom a command or a lookup runs, and what the mode of one entry allows this user
//! (docs/use/permissions.md). Administrators have no actor: nothing is checked for them.

use std::sync::Arc;

use gfs_proto::access::{Confinement, User, UserKind};
use gfs_proto::id::EntryId;

use crate::schema::access::{decode_confinement, encode_confinement};
use crate::schema::attributes::FormerDirectory;
use crate::schema::codec::{Encodable, sparse, tagged};
use crate::schema::format::Entry;

pub(crate) const READ: u32 = 0o4;
pub(crate) const WRITE: u32 = 0o2;
/// The bit `x` of a directory.
pub(crate) const SEARCH: u32 = 0o1;
pub(crate) const SET_UID: u32 = 0o4000;
pub(crate) const SET_GID: u32 = 0o2000;
pub(crate) const STICKY: u32 = 0o1000;
pub(crate) const GROUP_EXECUTES: u32 = 0o010;
/// A host (a machine with many users) may act as any user or group from this id on. Lower ids are system accounts.
const HOST_ID_MIN: u32 = 1000;
/// Owner and group of a host's new entries, if the host names an id that it may not act as.
const NOBODY: u32 = 65_534;

/// A user whose rights follow from owners and modes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Actor {
    /// Id of the user's token. Two actors with the same id are equal.
    pub token: u64,
    pub confinement: Option<Arc<Confinement>>,
    pub kind: ActorKind,
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups of a user. For a host: the system groups that it may also act as.
    pub groups: Vec<u32>,
}

impl Encodable for Actor {
    fn encode_into(&self, out: &mut Vec<u8>) {
        self.token.encode_into(out);
        encode_confinement(self.confinement.as_deref(), out);
        self.kind.encode_into(out);
        (self.uid, self.gid).encode_into(out);
        self.groups.encode_into(out);
    }
    fn decode_from(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self {
            token: Encodable::decode_from(bytes)?,
            confinement: decode_confinement(bytes)?,
            kind: Encodable::decode_from(bytes)?,
            uid: Encodable::decode_from(bytes)?,
            gid: Encodable::decode_from(bytes)?,
            groups: Encodable::decode_from(bytes)?,
        })
    }
}

tagged! {
    #[derive(Copy)]
    pub enum ActorKind {
        1 User {}
        /// A machine with many users, whose kernel keeps them apart. It may do what any of them may do.
        2 Host {}
        /// A host that may also act as root.
        3 HostWithRoot {}
    }
}

sparse! {
    /// To whom a session belongs. Empty for administrators, and before cluster version 7.
    pub struct Ownership {
        1 actor: Option<Actor>,
        /// Ranges of entry ids that the session has reserved, the newest last, as pairs of start and exclusive end.
        2 reserved_ids: Vec<(EntryId, EntryId)>,
    }
}

impl Entry {
    /// Entries without an owner belong to root.
    pub(crate) fn owner_or_root(&self) -> u32 {
        self.more.owner.unwrap_or(0)
    }
    pub(crate) fn group_or_root(&self) -> u32 {
        self.more.group.unwrap_or(0)
    }
    pub(crate) fn is_readable_by_others(&self) -> bool {
        self.mode() & READ != 0
    }
}

/// A mode without the bits that give a program the rights of its owner or group.
pub(crate) fn without_set_id_bits(mode: u32) -> u32 {
    // Set-gid has no such effect if the group may not execute the file.
    mode & !(if mode & GROUP_EXECUTES == 0 { SET_UID } else { SET_UID | SET_GID })
}

impl Actor {
    /// `None` for a user to whom owners and modes don't apply.
    pub fn of(user: &User) -> Option<Self> {
        let kind = match user.kind {
            UserKind::Admin | UserKind::Gateway => return None,
            UserKind::User | UserKind::Monitor | UserKind::Backup => ActorKind::User {},
            UserKind::Host if user.root => ActorKind::HostWithRoot {},
            UserKind::Host => ActorKind::Host {},
        };
        let (confinement, groups) = (user.confinement.clone(), user.groups.clone());
        Some(Self { token: user.id, confinement, kind, uid: user.uid, gid: user.gid, groups })
    }

    pub fn has_root(&self) -> bool {
        self.kind == ActorKind::HostWithRoot {}
    }
    pub(crate) fn is_user(&self, uid: u32) -> bool {
        match self.kind {
            ActorKind::User {} => uid == self.uid,
            ActorKind::Host {} => uid >= HOST_ID_MIN,
            ActorKind::HostWithRoot {} => true,
        }
    }
    pub(crate) fn is_in_group(&self, gid: u32) -> bool {
        match self.kind {
            ActorKind::User {} => gid == self.gid || self.groups.contains(&gid),
            ActorKind::Host {} => gid >= HOST_ID_MIN || self.groups.contains(&gid),
            ActorKind::HostWithRoot {} => true,
        }
    }
    pub fn owns(&self, entry: &Entry) -> bool {
        self.is_user(entry.owner_or_root())
    }

    /// The owner of the actor's new entries, unless the command names another owner that the actor may set.
    pub(crate) fn default_owner(&self) -> u32 {
        if self.kind == (ActorKind::User {}) { self.uid } else { NOBODY }
    }
    pub(crate) fn default_group(&self) -> u32 {
        if self.kind == (ActorKind::User {}) { self.gid } else { NOBODY }
    }

    /// Whether the mode of an entry gives the actor all of the `wanted` bits.
    pub fn may(&self, entry: &Entry, wanted: u32) -> bool {
        self.may_by_mode(entry.mode(), self.owns(entry), entry.group_or_root(), wanted)
    }
    /// Whether the actor could search a directory that no longer exists.
    pub(crate) fn could_search(&self, directory: &FormerDirectory) -> bool {
        self.may_by_mode(directory.mode, self.is_user(directory.owner), directory.group, SEARCH)
    }
    pub(crate) fn could_list(&self, directory: &FormerDirectory) -> bool {
        self.may_by_mode(directory.mode, self.is_user(directory.owner), directory.group, READ | SEARCH)
    }
    fn may_by_mode(&self, mode: u32, is_owner: bool, group: u32, wanted: u32) -> bool {
        let allows = |shift: u32| (mode >> shift) & wanted == wanted;
        let is_member = || self.is_in_group(group);
        match self.kind {
            // As in POSIX, only the first match of owner, group and others counts, even if a later one allows more.
            ActorKind::User {} if is_owner => allows(6),
            ActorKind::User {} if is_member() => allows(3),
            ActorKind::User {} => allows(0),
            ActorKind::Host {} => allows(0) || (allows(6) && is_owner) || (allows(3) && is_member()),
            ActorKind::HostWithRoot {} => true,
        }
    }
}
