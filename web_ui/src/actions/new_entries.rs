//! The owner, group and mode of new directories, buckets and uploads. They are those that S3 would give.

use gfs_client::fs::{User, UserKind};

use crate::address::{directory_of, last_name};
use crate::context::Context;
use crate::shell::{CommandLine, Failure, NewEntry, SET_GID};
use crate::viewer::Viewer;

const FILE: NewEntry = NewEntry::with_mode(0o644);
const DIRECTORY: NewEntry = NewEntry::with_mode(0o755);
/// Closed to others, as in a directory with the setting `private`.
const BUCKET: NewEntry = NewEntry { is_private_bucket: true, ..NewEntry::with_mode(0o750) };

/// Who owns a directory, and its mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Parent {
    mode: u32,
    owner: Option<u32>,
    group: u32,
}

impl Parent {
    async fn at(context: &Context<'_>, path: &str) -> Result<Self, Failure> {
        let directory = context.fs.attributes(path).await?;
        let mode = match is_bucket_path(context, path) {
            true => context.shell.mode_to_pass_on(&directory).await?,
            false => directory.mode,
        };
        Ok(Self { mode, owner: directory.owner, group: directory.group.unwrap_or(0) })
    }
}

/// Whether S3 sees a directory with this path as a bucket.
pub(super) fn is_bucket_path(context: &Context<'_>, path: &str) -> bool {
    directory_of(path) == context.buckets && context.shell.is_bucket_name(last_name(path))
}

/// A new directory takes the mode and group of its parent, unless that would shut out the parent's group. `user` is `None`
/// for administrators and the root key.
fn inherited(parent: Parent, user: Option<&User>) -> NewEntry {
    let same = NewEntry::with_mode(parent.mode & 0o3777 | 0o700);
    let is_group_like_others = (parent.mode >> 3) & 0o7 == parent.mode & 0o7;
    match user {
        None if parent.mode & SET_GID != 0 => {
            NewEntry { owner: parent.owner.filter(|uid| *uid != 0), ..same }
        }
        Some(user) if parent.mode & SET_GID != 0 || is_group_like_others || user.gid == parent.group => same,
        Some(user) if user.groups.contains(&parent.group) => NewEntry { group: Some(parent.group), ..same },
        Some(_) | None => DIRECTORY,
    }
}

/// `None` leaves the mode to the umask. That is right only for the user who has started `gfs ui`.
fn unless_own_umask(context: &Context<'_>, new: NewEntry) -> Option<NewEntry> {
    let is_own = matches!(context.viewer, Viewer::Client(_));
    Some(new).filter(|new| !is_own || ![FILE, DIRECTORY].contains(new))
}

pub(super) fn new_file(context: &Context<'_>) -> Option<NewEntry> {
    unless_own_umask(context, FILE)
}

fn inherited_by_viewer(context: &Context<'_>, parent: Parent) -> NewEntry {
    let has_all_rights = |user: &&User| matches!(user.kind, UserKind::Admin | UserKind::Gateway);
    inherited(parent, context.viewer.user().filter(|user| !has_all_rights(user)))
}

fn mkdir(context: &Context<'_>, path: &str, new: NewEntry) -> CommandLine {
    CommandLine::new("mkdir").operand(path).making(unless_own_umask(context, new))
}

/// The command that makes a directory or bucket in `above`.
pub(super) async fn command_for_directory(
    context: &Context<'_>,
    above: &str,
    path: &str,
) -> Result<CommandLine, Failure> {
    let new = match is_bucket_path(context, path) {
        true => BUCKET,
        false => inherited_by_viewer(context, Parent::at(context, above).await?),
    };
    Ok(mkdir(context, path, new))
}

/// The commands that make the missing directories above a file, from the top.
pub(super) async fn commands_for_parents(
    context: &Context<'_>,
    file: &str,
) -> Result<Vec<CommandLine>, Failure> {
    let (mut missing, mut above) = (Vec::new(), directory_of(file));
    while above != "/" && context.find(above).await?.is_none() {
        missing.push(above);
        above = directory_of(above);
    }
    let mut parent = Parent::at(context, above).await?;
    let make = |path| {
        let new = if is_bucket_path(context, path) { BUCKET } else { inherited_by_viewer(context, parent) };
        parent.mode = if new == BUCKET { DIRECTORY.mode } else { new.mode };
        mkdir(context, path, new).flag_if(true, "-p")
    };
    Ok(missing.into_iter().rev().map(make).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_directories_inherit_as_through_s3() {
        let mut ann = User::new("ann", UserKind::User, 1001, 1001);
        ann.groups = vec![2000];
        for (mode, group, user, expected) in [
            (0o2770, 2000, Some(&ann), (0o2770, None, None)),
            (0o770, 2000, Some(&ann), (0o770, None, Some(2000))),
            (0o750, 1001, Some(&ann), (0o750, None, None)),
            (0o1777, 0, Some(&ann), (0o1777, None, None)),
            (0o707, 3000, Some(&ann), (0o755, None, None)),
            (0o2570, 2000, None, (0o2770, Some(7), None)),
            (0o770, 2000, None, (0o755, None, None)),
        ] {
            let new = inherited(Parent { mode, owner: Some(7), group }, user);
            assert_eq!((new.mode, new.owner, new.group), expected, "{mode:o}");
        }
    }
}
