//! The attributes that a copy is to get.

use std::time::{Duration, SystemTime};

use anyhow::Result;
use gfs_client::fs::{Attributes, Changes, Gfs, UserKind};
use rustix::process::{getegid, geteuid, getgroups};

use super::{Entry, ExtendedAttributes};

/// Bits that let a program run with the rights of its owner or group.
pub(crate) const SET_ID: u32 = 0o6000;
const GROUP_AND_OTHERS: u32 = 0o077;

/// What is `None` or empty stays as it is.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) mode: Option<u32>,
    /// Of a new local file without `mode`: its mode before the umask applies.
    pub(crate) creation_mode: Option<u32>,
    pub(crate) owner: Option<u32>,
    pub(crate) group: Option<u32>,
    pub(crate) modified: Option<SystemTime>,
    pub(crate) accessed: Option<SystemTime>,
    pub(crate) extended: ExtendedAttributes,
    /// The names of extended attributes that are removed.
    pub(crate) unwanted: Vec<String>,
    /// Further attributes, which only clusters have.
    pub(crate) settings: Changes,
}

impl Wanted {
    pub(crate) fn with_mode(mode: u32) -> Self {
        Self { mode: Some(mode), ..Self::default() }
    }

    /// Mode, owner, group and times, as they are.
    pub(crate) fn like(original: &Attributes) -> Self {
        let Attributes { mode, owner, group, modified, accessed, .. } = *original;
        Self { owner, group, modified: Some(modified), accessed, ..Self::with_mode(mode) }
    }

    /// Leaves out the extended attributes that an entry has already, and removes its others.
    pub(crate) fn replacing_extended(mut self, present: &ExtendedAttributes) -> Self {
        self.unwanted = present.keys().filter(|name| !self.extended.contains_key(*name)).cloned().collect();
        self.extended.retain(|name, value| present.get(name) != Some(value));
        self
    }

    /// Takes all rights from group and others. Returns whether they had any.
    pub(crate) fn close(&mut self) -> bool {
        let open = self.mode.filter(|mode| mode & GROUP_AND_OTHERS != 0);
        open.map(|mode| self.mode = Some(mode & !GROUP_AND_OTHERS)).is_some()
    }

    /// Which of owner, mode and modification time an entry lacks, as the names under which they are reported.
    pub(crate) fn missing_in(&self, copy: &Attributes, window: Duration) -> Vec<&'static str> {
        let lacks_id = |wanted: Option<u32>, present| wanted.is_some() && wanted != present;
        let lacks = [
            ("owner_or_group", lacks_id(self.owner, copy.owner) || lacks_id(self.group, copy.group)),
            ("mode", self.mode.is_some_and(|mode| mode != copy.mode && !copy.is_symlink())),
            ("exact_time", self.modified.is_some_and(|time| !are_within(time, copy.modified, window))),
        ];
        lacks.into_iter().filter_map(|(what, is_missing)| is_missing.then_some(what)).collect()
    }

    pub(crate) fn is_met_by(&self, copy: &Attributes, window: Duration) -> bool {
        self.missing_in(copy, window).is_empty()
            && self.accessed.is_none_or(|time| Some(time) == copy.accessed)
            && self.extended.is_empty()
            && self.unwanted.is_empty()
            && self.settings.is_empty()
    }

    pub(crate) fn to_changes(&self) -> Changes {
        let changes = self.mode.into_iter().fold(self.settings.clone(), Changes::mode);
        let changes = self.owner.into_iter().fold(changes, Changes::owner);
        let changes = self.group.into_iter().fold(changes, Changes::group);
        let changes = self.modified.into_iter().fold(changes, Changes::modified);
        let changes = self.accessed.into_iter().fold(changes, Changes::accessed);
        self.extended.iter().fold(changes, |changes, (name, value)| changes.extended(name, value.clone()))
    }
}

/// As for `rsync`, a window compares whole seconds.
pub(crate) fn are_within(one: SystemTime, other: SystemTime, window: Duration) -> bool {
    let distance = one.duration_since(other).unwrap_or_else(|earlier| earlier.duration());
    distance.is_zero() || (!window.is_zero() && distance.as_secs() <= window.as_secs())
}

/// The mode for an entry that gets another group than its original. Its group and the others keep only the rights that both had.
pub(crate) fn mode_for_other_group(mode: u32) -> u32 {
    let common = (mode >> 3) & mode & 0o7;
    (mode & !GROUP_AND_OTHERS) | (common << 3) | common
}

/// A user who can't give files to others.
#[derive(Clone)]
struct PlainUser {
    uid: u32,
    groups: Vec<u32>,
}

/// The user who makes the copies.
#[derive(Clone, Default)]
pub(crate) struct TargetUser {
    plain: Option<PlainUser>,
    is_local: bool,
}

impl TargetUser {
    pub(crate) fn local() -> Result<Self> {
        let groups = getgroups()?.into_iter().chain([getegid()]).map(|group| group.as_raw()).collect();
        let plain = (!geteuid().is_root()).then_some(PlainUser { uid: geteuid().as_raw(), groups });
        Ok(Self { plain, is_local: true })
    }

    pub(crate) async fn of_cluster(fs: &Gfs) -> Result<Self> {
        let user = fs.identity().await?.user;
        let user = user.filter(|user| matches!(user.kind, UserKind::User | UserKind::Host) && !user.root);
        let plain =
            user.map(|user| PlainUser { uid: user.uid, groups: [user.groups, vec![user.gid]].concat() });
        Ok(Self { plain, is_local: false })
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.plain.is_some()
    }

    /// The owner, mode and times that this user can give a copy, without opening it to anybody whom `source` keeps out.
    pub(crate) fn preserving(&self, source: &Entry) -> Wanted {
        let original = &source.attributes;
        let (mut wanted, mut mode) = (Wanted::like(original), source.mode_without_acl());
        if let Some(user) = &self.plain {
            wanted.owner = original.owner.filter(|owner| *owner == user.uid);
            wanted.group = original.group.filter(|group| user.groups.contains(group));
        }
        if wanted.group != original.group {
            mode = mode_for_other_group(mode);
        }
        // A program must not come to run with the rights of the user who copies it.
        if !source.is_directory() && (wanted.owner.is_none() || wanted.group.is_none()) {
            mode &= !SET_ID;
        }
        // A new local entry could inherit the group of its directory.
        if self.is_local && self.plain.is_none() {
            (wanted.owner, wanted.group) = (wanted.owner.or(Some(0)), wanted.group.or(Some(0)));
        }
        Wanted { mode: Some(mode), ..wanted }
    }

    /// Adapts the attributes of a new copy to an entry that exists. An original without an owner or a group belongs to root.
    // Guard former_owner_stays: the present owner may be that of an earlier entry with this name.
    pub(crate) fn for_existing(&self, mut wanted: Wanted, present: &Attributes) -> Wanted {
        if self.plain.is_none() {
            let root_unless_it_is = |id: Option<u32>| id.filter(|id| *id != 0).map(|_| 0);
            wanted.owner = wanted.owner.or(root_unless_it_is(present.owner));
            wanted.group = wanted.group.or(root_unless_it_is(present.group));
        }
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_group_gets_nobody_more_rights() {
        for mode in 0..=0o777 {
            let narrowed = mode_for_other_group(mode);
            let rights = |mode: u32, is_member: bool| if is_member { mode >> 3 & 7 } else { mode & 7 };
            for (was_member, is_member) in [(false, false), (false, true), (true, false), (true, true)] {
                assert_eq!(rights(narrowed, is_member) & !rights(mode, was_member), 0, "{mode:o}");
            }
        }
        assert_eq!([0o644, 0o664, 0o2750].map(mode_for_other_group), [0o644, 0o644, 0o2700]);
    }

    #[test]
    fn window_compares_whole_seconds() {
        let is_equal = |(ms, window)| {
            let later = SystemTime::UNIX_EPOCH + Duration::from_millis(ms);
            are_within(SystemTime::UNIX_EPOCH, later, Duration::from_secs(window))
        };
        assert_eq!([(0, 0), (1, 0), (1999, 1), (2000, 1)].map(is_equal), [true, false, true, false]);
    }
}
