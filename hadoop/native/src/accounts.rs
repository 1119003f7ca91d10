//! The names of this machine's users and groups, as `gfs chown` and `gfs ls` use them. `Accounts.java` is the other side.
//!
//! A lookup may wait for a directory service. That blocks only the Java thread that asked.

use nix::unistd::{Gid, Group, Uid, User};

use crate::failure::{Failure, Result};
use crate::message::{Arguments, Reply};

pub(crate) fn id(mut arguments: Arguments) -> Result<Reply> {
    let (is_group, name) = (arguments.flag()?, arguments.text()?);
    let found = match is_group {
        true => Group::from_name(&name).map(|group| group.map(|group| group.gid.as_raw())),
        false => User::from_name(&name).map(|user| user.map(|user| user.uid.as_raw())),
    };
    let failed = |error| Failure::other(format!("{name:?} can't be looked up ({error}): give a numeric id"));
    Ok(Reply::new().optional(found.map_err(failed)?))
}

/// Replies with an empty name if there is none, or if the lookup fails: a listing then shows the number.
pub(crate) fn name(mut arguments: Arguments) -> Result<Reply> {
    let (is_group, id) = (arguments.flag()?, arguments.number()?);
    let found = match is_group {
        true => Group::from_gid(Gid::from_raw(id)).ok().flatten().map(|group| group.name),
        false => User::from_uid(Uid::from_raw(id)).ok().flatten().map(|user| user.name),
    };
    Ok(Reply::new().text(&found.unwrap_or_default()))
}
