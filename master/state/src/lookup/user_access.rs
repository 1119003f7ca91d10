//! Asks the permission checks what a user may do with an entry, and puts their reason into words.

use std::sync::Arc;

use gfs_proto::access::table::Method;
use gfs_proto::access::{Caller, Mode, User};

use crate::lookup::permissions::{self, DataUse};
use crate::lookup::{path_permissions, path_walk};
use crate::schema::actor::{Actor, ActorKind, READ, SEARCH};
use crate::schema::format::Entry;
use crate::schema::reply::{Denial, Rejected};
use crate::schema::table::{Overlay, View};

/// What a user may do with an entry, as long as its token is valid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserAccess {
    /// Whether it may read the file, or list the directory.
    pub may_read: bool,
    pub may_enter: bool,
    /// The rest of a sentence that begins with the user's name.
    pub reason: String,
}

/// `view` must have no actor. A file with several names is reached by any of them.
pub fn of(view: &dyn View, user: &User, entry: &Entry) -> Result<UserAccess, Rejected> {
    let refuse = |reason| UserAccess { may_read: false, may_enter: false, reason };
    if Method::FilesLook.check(&Caller::User(Arc::new(user.clone())), Mode::Closed).is_err() {
        return Ok(refuse("has a token that allows no file access".to_owned()));
    }
    let Some(actor) = Actor::of(user) else {
        let reason = "has a token that may read everything".to_owned();
        return Ok(UserAccess { may_read: true, may_enter: entry.is_directory(), reason });
    };
    let as_user = Overlay::new(view).acting_for(Some(&actor));
    let reached = match path_permissions::entry_by_id(&as_user, entry.id) {
        Ok(reached) => reached,
        Err(damaged @ Rejected::Damaged {}) => return Err(damaged),
        Err(refusal) => return Ok(refuse(explain_unreachable(view, &actor, entry, &refusal)?)),
    };
    let may_read = if reached.is_directory() {
        permissions::check_list(&as_user, &reached, "").is_ok()
    } else {
        permissions::check_data(&as_user, &reached, DataUse::Read).is_ok()
    };
    let may_enter = reached.is_directory() && path_permissions::check_name(&as_user, &reached, "").is_ok();
    let mut reason = explain_mode(&actor, &reached);
    if (reached.parent(), reached.name()) != (entry.parent(), entry.name()) {
        reason.push_str(", and reaches it by another hard link");
    }
    Ok(UserAccess { may_read, may_enter, reason })
}

fn explain_mode(actor: &Actor, entry: &Entry) -> String {
    let (mode, group) = (entry.mode(), entry.group_or_root());
    match actor.kind {
        ActorKind::HostWithRoot {} => "is a host that may act as root".to_owned(),
        ActorKind::Host {} if mode & READ == 0 && actor.owns(entry) => {
            format!("is a host that may act as its owner {} (mode {mode:o})", entry.owner_or_root())
        }
        ActorKind::Host {} if mode & READ == 0 && actor.is_in_group(group) => {
            format!("is a host that may act in its group {group} (mode {mode:o})")
        }
        ActorKind::User {} if actor.owns(entry) => format!("owns it (mode {mode:o})"),
        ActorKind::User {} if actor.is_in_group(group) => format!("is in its group {group} (mode {mode:o})"),
        ActorKind::User {} | ActorKind::Host {} => format!("has the permissions of others (mode {mode:o})"),
    }
}

fn explain_unreachable(
    view: &dyn View,
    actor: &Actor,
    entry: &Entry,
    refusal: &Rejected,
) -> Result<String, Rejected> {
    if let (Rejected::Denied { why: Denial::Outside {}, .. }, Some(to)) = (refusal, &actor.confinement) {
        return Ok(format!("is confined to the directory that had the path {}", to.path));
    }
    let above = entry.parent().map(|parent| path_walk::directories_down_to(view, parent)).transpose()?;
    let above = above.unwrap_or_default();
    // The modes above the directory of a confined token don't count.
    let top = actor.confinement.as_ref().and_then(|to| above.iter().position(|one| one.id == to.directory));
    let closed = above.iter().enumerate().skip(top.unwrap_or(0)).find(|(_, one)| !actor.may(one, SEARCH));
    Ok(closed.map_or_else(
        || "can't reach it: it is reserved, deleted, or an old version".to_owned(),
        |(depth, directory)| {
            let names: Vec<&str> = above.iter().take(depth + 1).skip(1).map(Entry::name).collect();
            format!("can't enter /{} (mode {:o})", names.join("/"), directory.mode())
        },
    ))
}
