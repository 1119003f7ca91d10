//! What the mount's token may do (docs/use/permissions.md). The masters decide, but the mount checks first: if the
//! masters refused a buffered write at `close`, the data would be lost. The kernel's own checks are not enough: it
//! knows the local user, who may be root, and not the token.

use fuser::{Errno, Owner};
use gfs_client::fs::{Attributes, User, UserKind};
use rustix::fs::Access;

use crate::attributes::conversion::{IdSwap, KernelView};
use crate::attributes::update::AttributeUpdate;
use crate::errno::KernelResult;

/// A token for a whole host (not for one user) may act for all user and group ids from this one up.
const HOST_ID_MIN: u32 = 1000;
/// Owner and group of the entries that a host token creates for ids that it may not act for.
const NOBODY: u32 = 65_534;

#[derive(Debug)]
pub(crate) enum Rights {
    /// No restrictions: the cluster is unsecured, or the token is exempt from permission checks.
    Full,
    User(User),
    /// A host token that may not act for root.
    Host(User),
    /// A host token that may act for root, but only in one directory.
    ConfinedRoot(User),
}

impl Rights {
    pub(crate) fn of(user: Option<User>) -> Self {
        match user {
            Some(user) if user.kind == UserKind::User => Self::User(user),
            Some(user) if user.kind == UserKind::Host && !user.root => Self::Host(user),
            Some(user) if user.directory.is_some() => Self::ConfinedRoot(user),
            Some(_) | None => Self::Full,
        }
    }
    /// Whether owners and modes refuse nothing.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Full | Self::ConfinedRoot(_))
    }
    pub(crate) fn is_confined(&self) -> bool {
        matches!(self, Self::User(user) | Self::Host(user) | Self::ConfinedRoot(user) if user.directory.is_some())
    }

    /// Adjusts the owners that the kernel sees, so that its permission checks agree with those of the masters.
    pub(crate) fn adjust_view(&self, view: KernelView, allows_others: bool) -> KernelView {
        match self {
            Self::Full | Self::ConfinedRoot(_) => view,
            // Show the token's files as the mounting user's. Not if root mounts for other users: the token's user may be
            // one of them, and root passes the kernel's checks anyway.
            Self::User(user) if view.owner != 0 || !allows_others => KernelView {
                owner: 0,
                group: 0,
                users: IdSwap { cluster: user.uid, local: view.owner },
                groups: IdSwap { cluster: user.gid, local: view.group },
                ..view
            },
            Self::User(_) | Self::Host(_) => KernelView { owner: 0, group: 0, ..view },
        }
    }

    /// The name of the token's user or host, unless the token may do everything.
    pub(crate) fn restricted_name(&self) -> Option<&str> {
        match self {
            Self::Full => None,
            Self::User(user) | Self::Host(user) | Self::ConfinedRoot(user) => Some(&user.name),
        }
    }

    pub(crate) fn is_user(&self, uid: u32) -> bool {
        match self {
            Self::Full | Self::ConfinedRoot(_) => true,
            Self::User(user) => uid == user.uid,
            Self::Host(_) => uid >= HOST_ID_MIN,
        }
    }
    fn is_in_group(&self, gid: u32) -> bool {
        match self {
            Self::Full | Self::ConfinedRoot(_) => true,
            Self::User(user) => gid == user.gid || user.groups.contains(&gid),
            Self::Host(host) => gid >= HOST_ID_MIN || host.groups.contains(&gid),
        }
    }
    pub(crate) fn owns(&self, entry: &Attributes) -> bool {
        self.is_user(entry.owner.unwrap_or(0))
    }

    /// Fails with `EACCES` unless the mode of an entry gives the token all of the `wanted` rights.
    pub(crate) fn check(&self, entry: &Attributes, wanted: Access) -> KernelResult<()> {
        let allows = |shift: u32| (entry.mode >> shift) & wanted.bits() == wanted.bits();
        let is_member = self.is_in_group(entry.group.unwrap_or(0));
        let may = match self {
            Self::Full | Self::ConfinedRoot(_) => true,
            Self::User(_) if self.owns(entry) => allows(6),
            Self::User(_) if is_member => allows(3),
            Self::User(_) => allows(0),
            Self::Host(_) => allows(0) || (allows(6) && self.owns(entry)) || (allows(3) && is_member),
        };
        if may { Ok(()) } else { Err(Errno::EACCES) }
    }

    /// Whether the masters will allow this change of attributes. Only then is it safe to defer saving it.
    pub(crate) fn allows_update(&self, entry: &Attributes, update: &AttributeUpdate) -> bool {
        self.owns(entry)
            && update.owner.is_none_or(|owner| self.is_user(owner))
            && update.group.is_none_or(|group| self.is_in_group(group))
    }

    /// The owner and group that the masters give to a new entry of a program with these ids.
    pub(crate) fn owner_of_new(&self, wanted: Owner) -> Owner {
        let (uid, gid) = match self {
            Self::User(user) => (user.uid, user.gid),
            Self::Full | Self::Host(_) | Self::ConfinedRoot(_) => (NOBODY, NOBODY),
        };
        Owner {
            uid: if self.is_user(wanted.uid) { wanted.uid } else { uid },
            gid: if self.is_in_group(wanted.gid) { wanted.gid } else { gid },
            ..wanted
        }
    }
}

#[cfg(test)]
mod tests {
    use gfs_client::EntryId;

    use super::*;

    fn view(uid: u32) -> KernelView {
        let (users, groups) = Default::default();
        KernelView { root: EntryId::ROOT, owner: uid, group: uid, users, groups }
    }

    #[test]
    fn files_of_the_token_show_as_those_of_the_mounting_user() {
        let alice = Rights::of(Some(User::new("alice", UserKind::User, 2001, 2002)));
        let shown = alice.adjust_view(view(1000), true);
        assert_eq!([2001, 1000, 7].map(|id| shown.users.apply(id)), [1000, 2001, 7]);
        assert_eq!((shown.groups.apply(2002), shown.owner, shown.group), (1000, 0, 0));
        assert_eq!(
            [false, true].map(|others| alice.adjust_view(view(0), others).users.apply(2001)),
            [0, 2001]
        );
        assert_eq!(Rights::of(None).adjust_view(view(1000), true).owner, 1000);
    }

    #[test]
    fn root_makes_files_of_nobody_on_the_mount_of_a_host() {
        let host = User::new("host", UserKind::Host, 0, 0);
        let ids = |rights: &Rights, id| {
            let made = rights.owner_of_new(Owner { uid: id, gid: id, supplementary_gid: None });
            (made.uid, made.gid)
        };
        let squashed = Rights::of(Some(host.clone()));
        assert_eq!([ids(&squashed, 0), ids(&squashed, 1000)], [(NOBODY, NOBODY), (1000, 1000)]);
        let mut with_root = host;
        with_root.root = true;
        assert_eq!(ids(&Rights::of(Some(with_root)), 0), (0, 0));
    }
}
