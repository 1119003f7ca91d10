//! Tells an administrator what a new user can read.

use anyhow::Result;
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, Gfs, User, UserKind};
use gfs_proto::text::escape_controls;

use crate::files::remote_path::join_path;

/// How many entries are examined, and how many of them are named.
const EXAMINED_MAX: usize = 200;
const NAMED_MAX: usize = 10;

/// The entries of the root directory and of the private directories in it, as far as they matter for a user.
#[derive(Default)]
struct Survey {
    open: Vec<String>,
    /// Volumes that have not answered.
    silent: Vec<String>,
    has_private_directory: bool,
    is_cut: bool,
}

async fn survey(fs: &Gfs, user: &User) -> Result<Survey> {
    let mut found = Survey { has_private_directory: fs.is_private("/").await?, ..Survey::default() };
    let (mut directories, mut left) = (vec!["/".to_owned()], EXAMINED_MAX);
    while let Some(directory) = directories.pop() {
        let mut entries: Vec<Attributes> = fs.list(&directory).stream().take(left + 1).try_collect().await?;
        found.is_cut |= entries.len() > left;
        entries.truncate(left);
        left -= entries.len();
        for entry in entries.iter().filter(|entry| !entry.is_symlink()) {
            let path = join_path(&directory, &entry.name);
            if entry.is_stub {
                found.silent.push(path);
            } else if fs
                .access_of_user(entry.id, &user.name)
                .await?
                .is_some_and(|it| it.may_read || it.may_enter)
            {
                let is_private = entry.is_directory() && fs.is_private(entry.id).await?;
                found.has_private_directory |= is_private;
                if is_private { directories.push(path) } else { found.open.push(path) }
            }
        }
    }
    Ok(found)
}

fn enumerate(paths: &[String]) -> String {
    let named = escape_controls(&paths.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", "));
    match paths.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named}, and {more} more"),
    }
}

/// `None` if the user's kind or its confinement says already what it can read.
pub(crate) async fn describe_readable(fs: &Gfs, user: &User) -> Result<Option<String>> {
    if !matches!(user.kind, UserKind::User | UserKind::Host) || user.root || user.directory.is_some() {
        return Ok(None);
    }
    let (name, found) = (&user.name, survey(fs, user).await?);
    let scope = if found.is_cut { format!(" of the first {EXAMINED_MAX} entries") } else { String::new() };
    let mut text = if found.open.is_empty() {
        format!("{name} can read nothing{scope} yet.")
    } else {
        let open = enumerate(&found.open);
        format!("{name} can read{scope}: {open}. `gfs chmod o= PATH` makes a bucket or directory private.")
    };
    if !found.silent.is_empty() {
        text += &format!(" These volumes don't answer, and may be open too: {}.", enumerate(&found.silent));
    }
    if !found.has_private_directory {
        text += " New buckets are open to all users, unless you run `gfs set / private=on`.";
    }
    Ok(Some(text))
}

/// A warning if another user has the uid of this one.
pub(super) async fn describe_shared_uid(fs: &Gfs, user: &User) -> Result<Option<String>> {
    let is_twin = |other: &User| {
        [user.kind, other.kind] == [UserKind::User; 2] && other.uid == user.uid && other.name != user.name
    };
    let twin = fs.admin().list_users().await?.into_iter().find(is_twin);
    Ok(twin.map(|twin| format!("{} has the uid {} too, so both own the same files.", twin.name, user.uid)))
}
