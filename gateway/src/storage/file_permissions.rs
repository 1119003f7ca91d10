//! What the owner, group and mode of an entry allow the user of an access key.

use gfs_client::fs::{Attributes, User};

/// An access right. The value is the permission bits that it needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Right {
    Search = 0o1,
    Write = 0o2,
    AddNames = 0o3,
    Read = 0o4,
    List = 0o5,
}

/// Whether the mode of an entry gives a user a right; true without a user. The masters enforce permissions anyway:
/// this check only serves to refuse early, and to leave entries out of lists.
pub(crate) fn may(user: Option<&User>, entry: &Attributes, right: Right) -> bool {
    // Guard stub_hides_volume: the mode of a volume that does not answer is unknown, and lists must not lack it.
    let Some(user) = user.filter(|_| !entry.is_stub) else { return true };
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

/// Whether the mode of an entry gives a right to those who are neither its owner nor in its group.
pub(crate) fn others_may(entry: &Attributes, right: Right) -> bool {
    entry.is_stub || entry.mode & right as u32 == right as u32
}

pub(crate) fn group_may(entry: &Attributes, right: Right) -> bool {
    (entry.mode >> 3) & right as u32 == right as u32
}

#[cfg(test)]
mod tests {
    use gfs_client::fs::UserKind;
    use gfs_client::{Entry, EntryId, EntryKind};
    use gfs_proto::time::UnixMs;

    use super::*;

    #[test]
    fn only_the_bits_of_the_users_class_count() {
        let mut entry = Attributes::from(Entry {
            id: EntryId::from_raw(7),
            kind: EntryKind::Directory,
            name: "plans".to_owned(),
            created: UnixMs::from_raw(0),
            modified: UnixMs::from_raw(0),
            replication: 3,
            chunk_count: 0,
        });
        let mut ann = User::new("ann", UserKind::User, 10, 20);
        ann.groups = vec![30];
        // Ann is the owner, in the group by her own group, in it by a further one, and none of these.
        for (owner, group, shift) in [(10, 20, 6), (11, 20, 3), (11, 30, 3), (11, 40, 0)] {
            (entry.owner, entry.group) = (Some(owner), Some(group));
            for mode in 0..=0o777 {
                entry.mode = mode;
                let [read, write, search] = [4, 2, 1].map(|bit| mode & (bit << shift) != 0);
                let rights = [Right::Read, Right::List, Right::AddNames, Right::Search];
                let expected = [read || owner == ann.uid, read && search, write && search, search];
                let found = rights.map(|right| may(Some(&ann), &entry, right));
                assert_eq!(found, expected, "{owner}:{group} {mode:o}");
                assert!(may(None, &entry, Right::List));
            }
        }
    }
}
