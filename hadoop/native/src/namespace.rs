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
const CLOSED_MODE: u32 = 0o700;
/// How far below a link's directory its target is looked for. Each level takes a call.
const DEPTH_MAX: usize = 256;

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

/// The argument says whether the path is above the directory of a confined token.
pub(crate) async fn status(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let is_above_token = arguments.flag()?;
    match fs.attributes(path).await {
        // MapReduce asks for the mode of each directory above a job's files. The answer tells nothing about the real one.
        Err(error)
            if is_above_token && error.kind() == ErrorKind::PermissionDenied && !is_logged_out(&error) =>
        {
            let (is_directory, length, replication, modified, accessed, root) = (true, 0, 0, 0, 0, 0);
            let reply = Reply::new().number(is_directory).number(length).number(replication);
            Ok(reply.number(modified).number(accessed).number(CLOSED_MODE).number(root).number(root))
        }
        found => Ok(add_status(Reply::new(), &with_length(fs, found?).await?)),
    }
}

fn is_logged_out(error: &fs::Error) -> bool {
    matches!(error.cause(), Some(Cause::NotLoggedIn { .. }))
}

/// An entry of a listing.
struct Listed {
    name: String,
    /// Of a link: those of its target, from which `chmod -R g+w` computes the new mode.
    attributes: Attributes,
    /// What the entry points to, if it is shown as a link. Otherwise empty.
    link: String,
}

/// Replies with the cursor for the next page, which is empty on the last one, and then with the entries.
pub(crate) async fn list(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let entries = fs.list(path).after(arguments.text()?).page_size(PAGE_ENTRIES).stream();
    let follows_links = arguments.flag()?;
    let page: Vec<Attributes> = entries.take(PAGE_ENTRIES as usize).try_collect().await?;
    let reply = Reply::new().text(page.get(PAGE_ENTRIES as usize - 1).map_or("", |last| &last.name));
    let shown =
        stream::iter(page).map(|entry| as_listed(fs, path, entry, follows_links)).buffered(LOOKUPS_MAX);
    let shown: Vec<Listed> = shown.try_filter_map(async |entry| Ok(entry)).try_collect().await?;
    Ok(reply.list(&shown, |reply, entry| {
        add_status(reply.text(&entry.name), &entry.attributes).text(&entry.link)
    }))
}

/// A link to a file is listed as that file, and a link that this user can't follow is left out. Hadoop's programs enter
/// whatever is listed as a directory, so a link to one stays a link, unless `follows_links`.
async fn as_listed(
    fs: &Gfs,
    directory: &str,
    entry: Attributes,
    follows_links: bool,
) -> fs::Result<Option<Listed>> {
    if entry.name.starts_with(HIDDEN_PREFIX) {
        return Ok(None);
    }
    let (name, link) = (entry.name.clone(), entry.is_symlink().then(|| entry.clone()));
    let complete = async {
        if !entry.is_symlink() {
            return with_length(fs, entry).await;
        }
        with_length(fs, Box::pin(fs.attributes(child_path(directory, &name))).await?).await
    };
    let leads_nowhere =
        [ErrorKind::NotFound, ErrorKind::WrongType, ErrorKind::InvalidInput, ErrorKind::PermissionDenied];
    match (complete.await, link) {
        (Ok(attributes), Some(link)) if attributes.is_directory() && !follows_links => {
            Ok(Some(Listed { name, attributes, link: link.target }))
        }
        (Ok(attributes), _) => {
            let is_shown = attributes.is_file() || attributes.is_directory();
            Ok(is_shown.then_some(Listed { name, attributes, link: String::new() }))
        }
        // The masters have met too many links: a loop.
        (Err(error), Some(link)) if matches!(error.cause(), Some(Cause::BadArgument { .. })) => {
            match follows_links {
                true => Err(error),
                false => Ok(Some(Listed { name, link: link.target.clone(), attributes: link })),
            }
        }
        // A revoked token must not shorten a listing.
        (Err(error), _) if is_logged_out(&error) || error.is_timeout() => Err(error),
        (Err(error), _) if leads_nowhere.contains(&error.kind()) => Ok(None),
        (Err(error), _) => Err(error),
    }
}

/// The group of the nearest directory above the path that exists.
pub(crate) async fn group_above(fs: &Gfs, mut path: &str) -> Result<Reply> {
    while let Some((above, _)) = path.rsplit_once('/') {
        match fs.attributes(if above.is_empty() { "/" } else { above }).await {
            Ok(directory) => return Ok(Reply::new().optional(directory.group)),
            Err(error) if error.is_timeout() => return Err(error.into()),
            Err(error) if error.kind() == ErrorKind::NotFound => path = above,
            // The change that follows gives the error for the whole path.
            Err(_) => break,
        }
    }
    Ok(Reply::new().optional(None::<u32>))
}

/// The attributes of a new entry.
pub(crate) fn mode_and_group(arguments: &mut Arguments) -> Result<Changes> {
    let changes = Changes::new().mode(arguments.number()?);
    Ok(match arguments.optional()? {
        Some(group) => changes.group(group),
        None => changes,
    })
}

pub(crate) async fn make_directory(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let new = New::directory().changes(mode_and_group(&mut arguments)?);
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

/// The target of a link, if it is the link's directory or below that.
///
/// `hadoop fs -chmod -R` makes a plain call for each entry. Such a target is in each tree that has the link.
async fn target_nearby(fs: &Gfs, path: &str, link: &Attributes) -> Result<Attributes> {
    let target = fs.attributes(path).await?;
    let mut above = if target.is_directory() { Some(target.id) } else { target.parent };
    for _ in 0..DEPTH_MAX {
        let Some(directory) = above else { break };
        if above == link.parent {
            return Ok(target);
        }
        above = match fs.attributes(directory).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
            found => found?.parent,
        };
    }
    Err(Failure::other(format!(
        "{path} is a symbolic link that leads out of its directory, so nothing was changed: \
         use the path of its target, {:?}, or set fs.gfs.links to the value `follow`",
        link.target
    )))
}

/// The first argument says whether any link at the end of the path is followed. The others are pairs of an attribute's
/// name and its value. A missing value changes nothing.
pub(crate) async fn change(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let at = if arguments.flag()? { At::from(path) } else { At::from(path).itself() };
    let mut entry = fs.attributes(&at).await?;
    let is_link = entry.is_symlink();
    if is_link {
        entry = Box::pin(target_nearby(fs, path, &entry)).await?;
    }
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
    if changes.is_empty() {
        return Ok(Reply::new());
    }
    let change = if is_link { fs.change(path, changes).if_id(entry.id) } else { fs.change(at, changes) };
    without_reply(change.await)
}

pub(crate) async fn usage(fs: &Gfs, path: &str) -> Result<Reply> {
    let usage = fs.usage(path).await?;
    let code = usage.coding.and_then(|coding| coding.code);
    Ok(Reply::new()
        .text(&code.map(|code| code.to_string()).unwrap_or_default())
        .number(usage.replication.unwrap_or(1))
        .number(usage.bytes)
        .number(usage.trash_bytes.saturating_add(usage.version_bytes))
        .optional(usage.bytes_max)
        .number(usage.files)
        .number(usage.directories)
        .number(usage.trash_entries.saturating_add(usage.versions))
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
