//! Connects to a cluster, and has the table of a connection's calls. `Connection.java` is the other side.

use std::time::Duration;

use gfs_client::ServerStatus;
use gfs_client::fs::{self, EntryId, Gfs, Token, UserKind};
use gfs_client::tokens::TokenSource;

use crate::failure::{Failure, Result};
use crate::handles::{self, Object};
use crate::message::{Arguments, Reply};
use crate::{input, namespace, output};

pub(crate) async fn connect(mut arguments: Arguments) -> Result<Reply> {
    let mut masters = arguments.text()?;
    let token_file = Some(arguments.text()?).filter(|path| !path.is_empty());
    if token_file.as_deref().is_some_and(|path| Token::parse(path).is_ok()) {
        return Err(Failure::other("fs.gfs.token.file is set to a token: save it in a file, and name that"));
    }
    if masters.is_empty() {
        masters = masters_of_token(token_file.as_deref())?;
    }
    let mut connect = Gfs::connect(&masters)
        .patience(Duration::from_millis(arguments.number()?))
        .write_buffer(arguments.number()?);
    if let Some(path) = token_file {
        connect = connect.token_file(path);
    }
    let fs = connect.await.map_err(|error| match error.is_timeout() {
        true => Failure::other(format!("can't reach gfs at {masters}: {error}: check `gfs cluster status`")),
        false => error.into(),
    })?;
    let user = fs.identity().await?.user;
    let groups: Vec<u32> =
        user.iter().flat_map(|user| [user.gid].into_iter().chain(user.groups.clone())).collect();
    let chunk_bytes = fs.chunk_bytes().raw();
    Ok(Reply::new()
        .number(handles::add(Object::Connection(fs)))
        .number(chunk_bytes)
        .number(user.as_ref().is_some_and(|user| user.kind == UserKind::User))
        .optional(user.map(|user| user.uid))
        .list(&groups, |reply, group| reply.number(*group)))
}

fn masters_of_token(file: Option<&str>) -> Result<String> {
    let source = file.map_or_else(TokenSource::of_this_machine, |path| TokenSource::File(path.into()));
    let found = source.candidates(&[]).map_err(|cause| Failure::other(cause.to_string()))?;
    let missing =
        || Failure::other("no master is named: set fs.gfs.masters, as `gfs hadoop config` prints it");
    found.tokens.first().map(|found| found.token.masters.join(",")).ok_or_else(missing)
}

pub(crate) async fn call(fs: &Gfs, method: &str, mut arguments: Arguments) -> Result<Reply> {
    // The first argument of each call is a path.
    let path = &arguments.text()?;
    match method {
        "status" => namespace::status(fs, path).await,
        "list" => namespace::list(fs, path, arguments).await,
        "makeDirectory" => namespace::make_directory(fs, path, arguments).await,
        "rename" => namespace::rename(fs, path, arguments).await,
        "remove" => namespace::remove(fs, path, arguments).await,
        "change" => namespace::change(fs, path, arguments).await,
        "usage" => namespace::usage(fs, path).await,
        "extended" => namespace::extended(fs, path).await,
        "setExtended" => namespace::set_extended(fs, path, arguments).await,
        "removeExtended" => without_reply(fs.remove_extended(path, &arguments.text()?).await),
        "open" => input::open(fs, path).await,
        "locate" => input::locate(fs, path, arguments).await,
        "locateAll" => input::locate_all(fs, path, arguments).await,
        "create" => output::create(fs, path, arguments).await,
        "append" => output::append(fs, path).await,
        "truncate" => output::truncate(fs, path, arguments).await,
        "capacity" => capacity(fs).await,
        "countServers" => {
            Ok(Reply::new().number(live_servers(fs, fs.attributes(path).await?.id).await?.len()))
        }
        "endSessions" => {
            fs.close().await;
            Ok(Reply::new())
        }
        _ => Err(Failure::bug(method)),
    }
}

pub(crate) fn without_reply<T>(result: fs::Result<T>) -> Result<Reply> {
    result?;
    Ok(Reply::new())
}

async fn live_servers(fs: &Gfs, entry: EntryId) -> Result<Vec<ServerStatus>> {
    Ok(fs.own_disk_free(entry).await?.into_iter().filter(|server| server.alive).collect())
}

/// The total, used and free bytes, counting every replica.
async fn capacity(fs: &Gfs) -> Result<Reply> {
    let servers = live_servers(fs, EntryId::ROOT).await?;
    // A disk of unknown size reports `u64::MAX`.
    let used = servers.iter().map(|server| server.used_bytes).fold(0, u64::saturating_add);
    let free = servers.iter().map(|server| server.free_bytes).fold(0, u64::saturating_add);
    Ok(Reply::new().number(used.saturating_add(free)).number(used).number(free))
}
