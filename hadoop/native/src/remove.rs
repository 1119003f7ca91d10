//! Deletes entries. The masters remove only one's own trees in one step, so the trees of other users are walked here.

use futures::TryStreamExt;
use futures::stream::BoxStream;
use gfs_client::fs::{self, At, Attributes, ErrorKind, Gfs, User, UserKind};

use crate::connection::without_reply;
use crate::failure::Result;
use crate::message::{Arguments, Reply};
use crate::namespace::child_path;

const WRITE_AND_ENTER: u32 = 0o3;
const STICKY: u32 = 0o1000;

pub(crate) async fn remove(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    if !arguments.flag()? {
        return without_reply(fs.remove(path).await);
    }
    match fs.remove(path).recursive().await {
        Err(denied) if is_refusal(&denied) => without_reply(Box::pin(remove_shared(fs, path, denied)).await),
        removed => without_reply(removed),
    }
}

fn is_refusal(error: &fs::Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied && !error.may_have_happened()
}

/// A directory that is being emptied.
struct Level {
    path: String,
    directory: Attributes,
    entries: BoxStream<'static, fs::Result<Attributes>>,
}

impl Level {
    fn new(fs: &Gfs, path: String, directory: Attributes) -> Self {
        Self { path, entries: fs.list(directory.id).stream(), directory }
    }
}

/// Entries are listed and removed by their ids, so the walk stays in its tree even if a directory is replaced by a link.
async fn remove_shared(fs: &Gfs, path: &str, denied: fs::Error) -> fs::Result<()> {
    let top = fs.attributes(At::from(path).itself()).await?;
    let (Some(user), Some(parent)) = (fs.identity().await?.user, top.parent) else { return Err(denied) };
    if !fs.attributes(parent).await.is_ok_and(|parent| is_shared(&user, &parent, &top)) {
        return Err(denied);
    }
    // The limit on the length of a path bounds the depth.
    let mut levels = vec![Level::new(fs, path.to_owned(), top)];
    while let Some(level) = levels.last_mut() {
        let next = level.entries.try_next().await.map_err(|error| error.named(&level.path));
        let Some(entry) = unless_gone(next)?.flatten() else {
            unless_gone(fs.remove(level.path.as_str()).if_id(level.directory.id).await)?;
            levels.pop();
            continue;
        };
        let path = child_path(&level.path, &entry.name);
        match unless_gone(fs.remove(path.as_str()).recursive().if_id(entry.id).await) {
            Ok(_) => {}
            Err(denied) if is_refusal(&denied) && is_shared(&user, &level.directory, &entry) => {
                levels.push(Level::new(fs, path, entry));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Another program may delete the same tree.
fn unless_gone<T>(result: fs::Result<T>) -> fs::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Whether the entry is another user's directory, and this user may remove it once it is empty.
fn is_shared(user: &User, parent: &Attributes, entry: &Attributes) -> bool {
    let owns = |entry: &Attributes| entry.owner.unwrap_or(0) == user.uid;
    let group = parent.group.unwrap_or(0);
    let rights = if owns(parent) {
        parent.mode >> 6
    } else if group == user.gid || user.groups.contains(&group) {
        parent.mode >> 3
    } else {
        parent.mode
    };
    let may_write = user.kind != UserKind::User || rights & WRITE_AND_ENTER == WRITE_AND_ENTER;
    entry.is_directory() && !owns(entry) && may_write && (parent.mode & STICKY == 0 || owns(parent))
}
