//! Converts between the names of users and groups, which this machine knows, and their numbers, which the
//! cluster stores.

use std::collections::BTreeMap;

use nix::unistd::{Gid, Group, Uid, User};

/// Names that were looked up. Each is looked up once, because the answer may come slowly over a network.
#[derive(Default)]
pub(crate) struct NameCache {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

impl NameCache {
    /// The name of a user, or the number if this machine knows no name; `-` if no owner was set.
    pub(crate) fn user_name(&mut self, id: Option<u32>) -> &str {
        let name = |id| User::from_uid(Uid::from_raw(id)).ok().flatten().map(|user| user.name);
        cached_name(&mut self.users, id, name)
    }
    /// The name of a group, or the number if this machine knows no name; `-` if no group was set.
    pub(crate) fn group_name(&mut self, id: Option<u32>) -> &str {
        let name = |id| Group::from_gid(Gid::from_raw(id)).ok().flatten().map(|group| group.name);
        cached_name(&mut self.groups, id, name)
    }
}

fn cached_name(
    known: &mut BTreeMap<u32, String>,
    id: Option<u32>,
    name: impl Fn(u32) -> Option<String>,
) -> &str {
    let Some(id) = id else { return "-" };
    known.entry(id).or_insert_with(|| name(id).unwrap_or_else(|| id.to_string()))
}

/// The argument of `chown`. An owner or group that is `None` stays unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ownership {
    pub(crate) owner: Option<u32>,
    pub(crate) group: Option<u32>,
}

impl Ownership {
    /// Parses `OWNER`, `OWNER:GROUP`, `:GROUP`, or `OWNER:` for the owner and the owner's group.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (owner, group) = text.split_once(':').map_or((text, None), |(owner, group)| (owner, Some(group)));
        if owner.is_empty() && group.is_none_or(str::is_empty) {
            return Err("write OWNER, OWNER:GROUP or :GROUP".to_owned());
        }
        if owner.starts_with('/') {
            return Err(format!(
                "{text} is a path: the owner comes first, as in `gfs chown ann:staff {text}`"
            ));
        }
        let user = if owner.is_empty() { None } else { Some(find_user(owner)?) };
        let group = match (group, user) {
            (None, _) => None,
            (Some(""), Some((_, Some(group)))) => Some(group),
            (Some(""), _) => {
                return Err(format!("{owner} has no group on this machine: write {owner}:GROUP"));
            }
            (Some(group), _) => Some(find_group(group)?),
        };
        Ok(Self { owner: user.map(|(id, _)| id), group })
    }
}

/// The id of a user, and of the user's group if this machine knows it.
fn find_user(name: &str) -> Result<(u32, Option<u32>), String> {
    let found = match parse_id(name) {
        Some(id) => {
            User::from_uid(Uid::from_raw(id)).map(|user| Some((id, user.map(|user| user.gid.as_raw()))))
        }
        None => {
            User::from_name(name).map(|user| user.map(|user| (user.uid.as_raw(), Some(user.gid.as_raw()))))
        }
    };
    match found {
        Ok(Some(user)) => Ok(user),
        Ok(None) => Err(format!("this machine has no user {name:?}: give a numeric id")),
        Err(error) => Err(format!("the user {name:?} can't be looked up ({error}): give a numeric id")),
    }
}

pub(crate) fn find_group(name: &str) -> Result<u32, String> {
    if let Some(id) = parse_id(name) {
        return Ok(id);
    }
    match Group::from_name(name) {
        Ok(Some(group)) => Ok(group.gid.as_raw()),
        Ok(None) => Err(format!("this machine has no group {name:?}: give a numeric id")),
        Err(error) => Err(format!("the group {name:?} can't be looked up ({error}): give a numeric id")),
    }
}

/// Reads an id. The largest number is not an id: `chown` takes it as "leave unchanged".
fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| crate::values::units::is_digits(text) && *id != u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_names_or_numbers() {
        let parsed = |text| Ownership::parse(text).map(|it| (it.owner, it.group));
        assert_eq!(parsed("4242"), Ok((Some(4242), None)));
        assert_eq!(parsed("4242:4243"), Ok((Some(4242), Some(4243))));
        assert_eq!(parsed(":4243"), Ok((None, Some(4243))));
        assert_eq!(parsed("root:root"), Ok((Some(0), Some(0))));
        assert_eq!(parsed("root:"), Ok((Some(0), Some(0))));
        assert!(parsed("/a/file").unwrap_err().contains("the owner comes first"));
        for bad in ["", ":", "no such user", "root:no such group", "4294967295", "-1", "+1"] {
            assert!(parsed(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn unknown_users_are_shown_as_numbers() {
        let mut names = NameCache::default();
        assert_eq!(names.user_name(Some(0)), "root");
        assert_eq!(names.group_name(Some(4_000_000_000)), "4000000000");
        assert_eq!(names.user_name(None), "-");
    }
}
