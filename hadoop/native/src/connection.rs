//! Connects to a cluster, and has the table of a connection's calls. `Connection.java` is the other side.

use std::time::Duration;

use gfs_client::ServerStatus;
use gfs_client::fs::{self, At, EntryId, Gfs, Token, UserKind};
use gfs_client::tokens::TokenSource;
use gfs_types::access::Fingerprint;

use crate::failure::{Failure, Result};
use crate::handles::{self, Object};
use crate::message::{Arguments, Reply};
use crate::{input, namespace, output, remove};

pub(crate) async fn connect(mut arguments: Arguments) -> Result<Reply> {
    let mut masters = arguments.text()?;
    let source = token_source(&mut arguments)?;
    if masters.is_empty() {
        let missing =
            || Failure::other("no master address: set fs.gfs.masters (`gfs hadoop config` prints its value)");
        masters = tokens(&source)?.first().ok_or_else(missing)?.masters.join(",");
    }
    let connect = Gfs::connect(&masters)
        .patience(Duration::from_millis(arguments.number()?))
        .write_buffer(arguments.number()?);
    let connect = match source {
        TokenSource::Given(token) => connect.token(token),
        TokenSource::File(path) => connect.token_file(path),
        TokenSource::Saved(_) | TokenSource::None => connect,
    };
    let fs = connect.await.map_err(|error| match error.is_timeout() {
        true => Failure::other(format!("can't reach gfs at {masters}: {error}: check `gfs cluster status`")),
        false => error.into(),
    })?;
    let user = fs.identity().await?.user;
    let groups: Vec<u32> =
        user.iter().flat_map(|user| [user.gid].into_iter().chain(user.groups.clone())).collect();
    let (chunk_bytes, cluster) = (fs.chunk_bytes().raw(), fs.cluster_id().to_string());
    Ok(Reply::new()
        .number(handles::add(Object::Connection(fs))?)
        .number(chunk_bytes)
        .text(&cluster)
        .text(user.as_ref().map_or("", |user| &user.name))
        .text(user.as_ref().and_then(|user| user.directory.as_deref()).unwrap_or_default())
        .number(user.as_ref().is_some_and(|user| user.kind == UserKind::User))
        .optional(user.map(|user| user.uid))
        .list(&groups, |reply, group| reply.number(*group)))
}

/// The arguments are a token from Hadoop's credentials, and the name of a token file. Each may be empty.
fn token_source(arguments: &mut Arguments) -> Result<TokenSource> {
    let (token, file) = (arguments.text()?, arguments.text()?);
    if Token::parse(&file).is_ok() {
        return Err(Failure::other(
            "fs.gfs.token.file is set to a token, but must be a path: save the token in a file, and give the path of that file",
        ));
    }
    if !token.is_empty() {
        let damaged = |cause| Failure::other(format!("Hadoop's credentials have no usable token: {cause}"));
        return Ok(TokenSource::Given(Token::parse(&token).map_err(damaged)?));
    }
    Ok(if file.is_empty() { TokenSource::of_this_machine() } else { TokenSource::File(file.into()) })
}

fn tokens(source: &TokenSource) -> Result<Vec<Token>> {
    let found = source.candidates(&[]).map_err(|cause| Failure::other(cause.to_string()))?;
    Ok(found.tokens.into_iter().map(|found| found.token).collect())
}

/// Replies with this cluster's token in a named file, and with its masters. Both are empty if no file is named.
pub(crate) async fn delegate(fs: &Gfs, mut arguments: Arguments) -> Result<Reply> {
    let source = token_source(&mut arguments)?;
    let TokenSource::File(path) = &source else { return Ok(Reply::new().text("").text("")) };
    let authorities: Vec<_> =
        fs.identity().await?.authorities.iter().map(|one| Fingerprint::of(one)).collect();
    let is_of_cluster = |token: &Token| token.authorities.iter().any(|one| authorities.contains(one));
    let missing = || Failure::other(format!("{} has no token for this cluster any more", path.display()));
    let token = tokens(&source)?.into_iter().find(is_of_cluster).ok_or_else(missing)?;
    Ok(Reply::new().text(&token.to_text()).text(&token.masters.join(",")))
}

pub(crate) async fn call(fs: &Gfs, method: &str, mut arguments: Arguments) -> Result<Reply> {
    // The first argument of each call is a path.
    let path = &arguments.text()?;
    match method {
        "status" => namespace::status(fs, path, arguments).await,
        "isLink" => Ok(Reply::new().number(fs.attributes(At::from(path).itself()).await?.is_symlink())),
        "groupAbove" => namespace::group_above(fs, path).await,
        "list" => namespace::list(fs, path, arguments).await,
        "makeDirectory" => namespace::make_directory(fs, path, arguments).await,
        "rename" => namespace::rename(fs, path, arguments).await,
        "remove" => remove::remove(fs, path, arguments).await,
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
