//! `gfs rm --id` and `gfs rm --all-versions`

use anyhow::Result;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{At, Cause, Error, Gfs, Kind, RemoveVersion, VersionId, VersionRule};
use gfs_proto::versions::is_hidden_name;

use crate::args::Rm;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::{self, IfFound, failed_with, usage_error};
use crate::files::for_each_path::{PathTally, REQUESTS_AT_A_TIME, for_each_path};
use crate::files::patterns::literal_paths;
use crate::files::remote_path::{full_path, join_path};
use crate::output::results::FileResult;

/// A version with its path.
struct Doomed {
    path: String,
    id: VersionId,
    is_latest: bool,
}

pub(crate) async fn run(session: &Session, args: &Rm) -> Result<()> {
    let fs = &session.fs;
    if args.id.is_some() && args.paths.len() > 1 {
        return Err(usage_error("--id names a version of one file: give exactly one path"));
    }
    // Patterns match only current files, so paths are taken as typed.
    for_each_path(literal_paths(&args.paths), leader_probe(fs), async |path| {
        let removed = match args.id {
            Some(id) => removal(fs, args, path, id).await.map_err(Into::into),
            None => remove_all(fs, args, path).await,
        };
        let removed = match removed {
            Err(error) if args.force && exit::code_of(&error) == exit::NOT_FOUND => false,
            removed => removed.map(|()| true)?,
        };
        session.print(&FileResult::Removed { path, removed }, String::new)
    })
    .await
}

fn removal(fs: &Gfs, args: &Rm, path: &str, id: VersionId) -> RemoveVersion {
    let removal = fs.remove_version(path, id);
    if args.bypass_governance { removal.bypass_governance() } else { removal }
}

async fn remove_all(fs: &Gfs, args: &Rm, path: &str) -> Result<()> {
    let remove_name = || if args.recursive { fs.remove(path).recursive() } else { fs.remove(path) };
    let Some(top) = fs.directory_with_versions(path).await? else { return Ok(remove_name().await?) };
    let entry = fs.attributes(At::from(path).itself()).await.if_found()?;
    let is_top = entry.as_ref().is_some_and(|entry| entry.id == top.id);
    if is_top && !top.is_volume_top() && top.object_lock.is_none() {
        // It takes its versions along to the trash, in one step.
        return Ok(remove_name().await?);
    }
    let is_tree = args.recursive && entry.as_ref().is_none_or(|entry| entry.is_directory());
    let mut outcome = PathTally::default();
    let mut is_found = entry.is_some();
    // The latest versions go last, and only where nothing is left: an older one would become the current file.
    for is_latest in [false, true] {
        let own = if is_top { stream::empty().boxed() } else { versions_at(fs, path) };
        let all = if is_tree { own.chain(versions_below(fs, path, is_latest)).boxed() } else { own };
        let removals = all.try_filter(|version| std::future::ready(version.is_latest == is_latest));
        let removals = removals.map_ok(|Doomed { path, id, .. }| async move {
            let removal = removal(fs, args, &path, id);
            let removed = if is_latest { removal.only_if_alone() } else { removal.only_if_old() }.await;
            Ok::<_, Error>((path, id, removed))
        });
        let mut removals = std::pin::pin!(removals.try_buffered(REQUESTS_AT_A_TIME));
        let has_failed = outcome.has_failures();
        while let Some((path, id, removed)) = removals.try_next().await? {
            is_found = true;
            match removed {
                Err(error) if error.version_rule() == Some(VersionRule::NoSuchVersion) => {}
                Err(error) if failed_with!(error, Changed) && has_failed => {}
                Err(error) => {
                    let error = anyhow::Error::from(error).context(id.to_string());
                    if outcome.report_and_check_given_up(fs, &path, &error).await {
                        return outcome.into_result();
                    }
                }
                Ok(()) => outcome.count_success(),
            }
        }
    }
    outcome.into_result()?;
    match entry {
        None if !is_found => Err(Cause::NotFound { what: path.to_owned() }.into()),
        Some(entry) if entry.is_volume_top() => remove_content(fs, path).await,
        Some(entry) if is_tree && top.object_lock.is_some() => {
            // Unfinished uploads would keep a locked directory in its place.
            remove_content(fs, path).await?;
            Ok(remove_name().if_id(entry.id).await?)
        }
        Some(entry) if !entry.is_file() || is_hidden(path) => Ok(remove_name().await?),
        Some(_) | None => Ok(()),
    }
}

fn is_hidden(path: &str) -> bool {
    path.split('/').any(is_hidden_name)
}

async fn remove_content(fs: &Gfs, directory: &str) -> Result<()> {
    let mut entries = fs.list(directory).stream();
    while let Some(entry) = entries.try_next().await? {
        fs.remove(join_path(directory, &entry.name)).recursive().await.if_found()?;
    }
    Ok(())
}

fn versions_at<'a>(fs: &'a Gfs, path: &'a str) -> BoxStream<'a, Result<Doomed, Error>> {
    let versions = stream::once(fs.versions(path)).map_ok(|all| stream::iter(all).map(Ok)).try_flatten();
    let has_versions = !is_hidden(path);
    let doomed = versions.map_ok(|it| Doomed { path: path.to_owned(), id: it.id, is_latest: it.is_latest() });
    if has_versions { doomed.boxed() } else { stream::empty().boxed() }
}

fn versions_below<'a>(fs: &Gfs, top: &'a str, with_current: bool) -> BoxStream<'a, Result<Doomed, Error>> {
    let old = fs.old_versions(top).stream();
    let old = old.map_ok(|it| Doomed { path: join_path(top, &it.key), id: it.id, is_latest: it.is_latest() });
    if !with_current {
        return old.boxed();
    }
    let current = fs.find(top).kind(Kind::File).stream().filter_map(move |found| {
        let doomed = found.if_found().transpose().map(|found| {
            let found = found?;
            let id = VersionId::File(found.attributes.id);
            Ok(Doomed { path: full_path(top, &found.path), id, is_latest: true })
        });
        std::future::ready(doomed.filter(|doomed| !doomed.as_ref().is_ok_and(|it| is_hidden(&it.path))))
    });
    old.chain(current).boxed()
}
