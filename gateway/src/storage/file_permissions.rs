//! What the owner, group and mode of an entry allow the user of an access key.

use gfs_client::fs::{Attributes, User};

/// An access right. The value is the permission bits that it needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Right {
    Search = 0o1,
    AddNames = 0o3,
    Read = 0o4,
    List = 0o5,
}

/// Whether the mode of an entry gives a user a right; true without a user. The masters enforce permissions anyway:
/// this check only serves to refuse early, and to leave entries out of lists.
pub(crate) fn may(user: Option<&User>, entry: &Attributes, right: Right) -> bool {
    let Some(user) = user else { return true };
    let group = entry.group.unwrap_or(0);
    let bits = match entry.owner.unwrap_or(0) == user.uid {
        // The masters let owners read their files in any case.
        true if right == Right::Read => return true,
        true => entry.mode >> 6,
        false if group == user.gid || user.groups.contains(&group) => entry.mode >> 3,
        false => entry.mode,
    };
    bits & right as u32 == right as u32
}
