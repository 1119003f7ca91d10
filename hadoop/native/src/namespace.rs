//! The calls on names and attributes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{self, At, Attributes, Cause, Changes, ErrorKind, Gfs, New};

use crate::connection::without_reply;
use crate::failure::{Failure, Result};
use crate::message::{Arguments, Reply};

/// Names of unfinished uploads begin with this.
const HIDDEN_PREFIX: &str = ".gfs-";
const PAGE_ENTRIES: u32 = 1000;
/// How many links of a page are followed at a time.
const LOOKUPS_MAX: usize = 64;
const SET_GID: u32 = 0o2000;

pub(crate) fn child_path(directory: &str, name: &str) -> String {
    format!("{}/{name}", directory.trim_end_matches('/'))
}

fn add_status(reply: Reply, entry: &Attributes) -> Reply {
    let ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let is_file = entry.is_file();
    reply
        .number(entry.is_directory())
        .number(entry.length.filter(|_| is_file).unwrap_or(0))
        .number(entry.replication.filter(|_| is_file).unwrap_or(0))
        .number(ms(entry.modified))
        .number(entry.accessed.or(is_file.then_some(entry.created)).map_or(0, ms))
        .number(entry.mode)
        .optional(entry.owner)
        .optional(entry.group)
}

async fn with_length(fs: &Gfs, mut entry: Attributes) -> fs::Result<Attributes> {
    if entry.is_file() && entry.length.is_none() {
        entry.length = Some(fs.file_from_attributes(&entry)?.len().await?);
    }
    Ok(entry)
}

pub(crate) async fn status(fs: &Gfs, path: &str) -> Result<Reply> {
    Ok(add_status(Reply::new(), &with_length(fs, fs.attributes(path).await?).await?))
}

/// Replies with the cursor for the next page, which is empty on the last one, and then with the entries.
pub(crate) async fn list(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let entries = fs.list(path).after(arguments.text()?).page_size(PAGE_ENTRIES).stream();
    let page: Vec<Attributes> = entries.take(PAGE_ENTRIES as usize).try_collect().await?;
    let reply = Reply::new().text(page.get(PAGE_ENTRIES as usize - 1).map_or("", |last| &last.name));
    let shown = stream::iter(page).map(|entry| as_listed(fs, path, entry)).buffered(LOOKUPS_MAX);
    let shown: Vec<Attributes> = shown.try_filter_map(async |entry| Ok(entry)).try_collect().await?;
    Ok(reply.list(&shown, |reply, entry| add_status(reply.text(&entry.name), entry)))
}

/// Hadoop knows only files and directories. A link is listed as its target, and left out if this user can't follow it.
async fn as_listed(fs: &Gfs, directory: &str, entry: Attributes) -> fs::Result<Option<Attributes>> {
    if entry.name.starts_with(HIDDEN_PREFIX) {
        return Ok(None);
    }
    let complete = async {
        if !entry.is_symlink() {
            return with_length(fs, entry).await;
        }
        let mut target = Box::pin(fs.attributes(child_path(directory, &entry.name))).await?;
        target.name = entry.name;
        with_length(fs, target).await
    };
    let leads_nowhere =
        [ErrorKind::NotFound, ErrorKind::WrongType, ErrorKind::InvalidInput, ErrorKind::PermissionDenied];
    match complete.await {
        Ok(entry) => Ok((entry.is_file() || entry.is_directory()).then_some(entry)),
        // A revoked token must not shorten a listing.
        Err(error) if matches!(error.cause(), Some(Cause::NotLoggedIn { .. })) => Err(error),
        Err(error) if leads_nowhere.contains(&error.kind()) && !error.is_timeout() => Ok(None),
        Err(error) => Err(error),
    }
}

pub(crate) async fn make_directory(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let new = New::directory().changes(Changes::new().mode(arguments.number()?));
    without_reply(fs.make(path, if arguments.flag()? { new.parents() } else { new }).await)
}

pub(crate) async fn rename(fs: &Gfs, source: &str, mut arguments: Arguments) -> Result<Reply> {
    let target = &arguments.text()?;
    let may_replace = arguments.flag()?;
    let moved = fs.attributes(At::from(source).itself()).await?;
    let at_target =
        async || fs.attributes(At::from(target).itself()).await.ok().filter(|it| it.id == moved.id);
    // In POSIX, renaming one hard link onto another of the same file succeeds and keeps both. Hadoop expects the source to go.
    if !moved.is_directory()
        && moved.links > 1
        && at_target().await.is_some_and(|other| (other.parent, &other.name) != (moved.parent, &moved.name))
    {
        let taken = || Err(Cause::AlreadyExists { path: target.clone() }.into());
        return without_reply(if may_replace { fs.remove(source).if_id(moved.id).await } else { taken() });
    }
    let rename = fs.rename(source, target);
    match if may_replace { rename.replace().await } else { rename.await } {
        // After an exception, an engine may delete the data of a commit that has landed.
        Err(error) if error.may_have_happened() && at_target().await.is_some() => Ok(Reply::new()),
        renamed => without_reply(renamed),
    }
}

pub(crate) async fn remove(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let remove = fs.remove(path);
    without_reply(if arguments.flag()? { remove.recursive().await } else { remove.await })
}

/// The arguments are pairs of an attribute's name and its value. A missing value changes nothing.
pub(crate) async fn change(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let entry = fs.attributes(path).await?;
    // Hadoop does not know this bit, so it must not clear it.
    let kept_bits = if entry.is_directory() { entry.mode & SET_GID } else { 0 };
    let mut changes = Changes::new();
    while !arguments.is_empty() {
        let name = arguments.text()?;
        let Some(value) = arguments.optional::<u64>()? else { continue };
        changes = match name.as_str() {
            "mode" => changes.mode(u32::try_from(value)? | kept_bits),
            "owner" => changes.owner(value.try_into()?),
            "group" => changes.group(value.try_into()?),
            "replication" => changes.replication(u32::try_from(value)?),
            "modified" => changes.modified(UNIX_EPOCH + Duration::from_millis(value)),
            "accessed" => changes.accessed(UNIX_EPOCH + Duration::from_millis(value)),
            _ => return Err(Failure::bug(name)),
        };
    }
    if changes.is_empty() { Ok(Reply::new()) } else { without_reply(fs.change(path, changes).await) }
}

pub(crate) async fn usage(fs: &Gfs, path: &str) -> Result<Reply> {
    let usage = fs.usage(path).await?;
    Ok(Reply::new()
        .number(usage.replication.unwrap_or(1))
        .number(usage.bytes)
        .optional(usage.bytes_max)
        .number(usage.files)
        .number(usage.directories)
        .optional(usage.entries_max))
}

pub(crate) async fn extended(fs: &Gfs, path: &str) -> Result<Reply> {
    let all = Vec::from_iter(fs.extended(path).await?);
    Ok(Reply::new().list(&all, |reply, (name, value)| reply.text(name).bytes(value)))
}

pub(crate) async fn set_extended(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let mut set = fs.set_extended(path, arguments.text()?, arguments.bytes()?);
    let (may_create, may_replace) = (arguments.flag()?, arguments.flag()?);
    if !may_create {
        set = set.only_existing();
    } else if !may_replace {
        set = set.only_new();
    }
    without_reply(set.await)
}
