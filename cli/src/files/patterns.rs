//! The paths that arguments mean: a pattern such as `/logs/2026-*` is replaced by the paths that match.
//!
//! An existing path is taken as typed, even if it looks like a pattern, and so is an existing directory at the beginning
//! of one. As in a shell, `*` stays within a name, and a name that begins with a dot matches only if the pattern does too.

use anyhow::Result;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use gfs_client::fs::{At, Attributes, Error, Gfs};
use gfs_proto::pattern::{PathPattern, Pattern};

use crate::exit::{self, error_with_advice, failed_with, usage_error};
use crate::files::for_each_path::REQUESTS_AT_A_TIME;
use crate::files::remote_path::{join_path, normalize_path};

/// Maximum number of paths that a pattern may match, because all of them are kept in memory.
const MATCHES_MAX: usize = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PathUse {
    Look,
    /// The command changes or removes the paths. An argument whose only wildcards are brackets is taken literally:
    /// `gfs rm '/report [1].pdf'` removes that file, and a second run must not remove `/report 1.pdf` instead.
    Change,
    /// The command changes the paths, and creates missing ones.
    Create,
}

/// The paths that the arguments name, in order. If an argument matches no path, the result has an error in its place.
/// A directory that a pattern can't search adds an error, too.
/// Fails at once if no master answers: each further pattern would wait for the whole time limit.
pub(crate) async fn expand_patterns(
    fs: &Gfs,
    arguments: &[String],
    purpose: PathUse,
) -> Result<Vec<Result<String>>> {
    let mut chosen = Vec::new();
    for argument in arguments {
        let path = normalize_path(argument);
        if !is_pattern(&path, purpose) {
            match check_literal_path(fs, argument, &path, purpose).await {
                Err(error) if exit::code_of(&error) == exit::UNAVAILABLE => return Err(error),
                checked => chosen.push(checked.map(|()| path)),
            }
            continue;
        }
        match matching_paths(fs, &path, argument.ends_with('/')).await {
            Ok(found) if found.is_empty() => chosen.push(Err(no_match_error(argument))),
            Ok(found) => chosen.extend(found),
            Err(error) if exit::code_of(&error) == exit::UNAVAILABLE => return Err(error),
            Err(error) => chosen.push(Err(error)),
        }
    }
    Ok(chosen)
}

async fn check_literal_path(fs: &Gfs, argument: &str, path: &str, purpose: PathUse) -> Result<()> {
    if purpose == PathUse::Change && path.contains('[') && !exists(fs, path).await? {
        return Err(literal_brackets_error(argument));
    }
    if purpose == PathUse::Create && argument.ends_with('/') && !is_directory(fs, path).await? {
        return Err(usage_error(format!("{argument}: there is no such directory; `gfs mkdir` makes one")));
    }
    Ok(())
}

pub(crate) fn literal_paths(arguments: &[String]) -> Vec<Result<String>> {
    arguments.iter().map(|path| Ok(normalize_path(path))).collect()
}

/// The path that an argument names, for a command that takes only one. A pattern must match exactly one path.
pub(crate) async fn expand_to_one_path(fs: &Gfs, argument: &String, purpose: PathUse) -> Result<String> {
    let chosen = expand_patterns(fs, std::slice::from_ref(argument), purpose).await?;
    let mut chosen = chosen.into_iter().collect::<Result<Vec<_>>>()?;
    match (chosen.len(), chosen.pop()) {
        (1, Some(path)) => Ok(path),
        (count, _) => {
            Err(usage_error(format!("{argument} matches {count} paths, and this command takes one")))
        }
    }
}

fn is_pattern(path: &str, purpose: PathUse) -> bool {
    let has_wildcard = path.contains(['*', '?']) || (purpose == PathUse::Look && path.contains('['));
    path.starts_with('/') && has_wildcard
}

fn no_match_error(argument: &str) -> anyhow::Error {
    let step = "`gfs ls` lists the names of a directory; `gfs find` searches below it, too";
    error_with_advice(exit::NOT_FOUND, format!("{argument}: nothing matches this pattern"), step)
}

fn literal_brackets_error(argument: &str) -> anyhow::Error {
    let step = "this command treats brackets as wildcards only if the path also has a * or ?; `gfs ls` with the same argument lists the files that the brackets would match";
    error_with_advice(exit::NOT_FOUND, format!("{argument}: not found"), step)
}

/// The path itself if it exists, else the paths that match it, and then the errors of what could not be searched.
async fn matching_paths(fs: &Gfs, path: &str, only_directories: bool) -> Result<Vec<Result<String>>> {
    if exists(fs, path).await? {
        return Ok(vec![Ok(path.to_owned())]);
    }
    // `/dir*/.` means the contents of directories.
    let (path, end) = path.strip_suffix("/.").map_or((path, ""), |path| (path, "/."));
    let only_directories = only_directories || !end.is_empty();
    let (start, rest) = split_after_literal_directory(fs, path).await?;
    let pattern = PathPattern::parse(rest).map_err(usage_error)?;
    let mut found = vec![start.to_owned()];
    let mut names = pattern.names().iter().peekable();
    let mut is_certain = true;
    let mut failed = Vec::new();
    while let Some(name) = names.next() {
        let only_directories = only_directories || names.peek().is_some();
        found = match name.literal() {
            Some(name) => found.iter().map(|directory| join_path(directory, &name)).collect(),
            None => list_matching_entries(fs, found, name, only_directories, &mut failed).await?,
        };
        is_certain = name.literal().is_none();
    }
    if !is_certain {
        let check = async |path: String| anyhow::Ok(Vec::from_iter(exists(fs, &path).await?.then_some(path)));
        found = collect_matches(stream::iter(found).map(check), &mut failed).await?;
    }
    Ok(found.into_iter().map(|path| Ok(path + end)).chain(failed.into_iter().map(Err)).collect())
}

/// Splits a pattern after its longest prefix that has wildcards but names an existing directory, such as `/d[1]`.
/// Without such a prefix, the first part is the root.
async fn split_after_literal_directory<'a>(fs: &Gfs, path: &'a str) -> Result<(&'a str, &'a str)> {
    for (at, _) in path.rmatch_indices('/') {
        let (directory, rest) = path.split_at(at);
        if directory.contains(['*', '?', '[']) && is_directory(fs, directory).await? {
            return Ok((directory, rest));
        }
    }
    Ok(("/", path))
}

/// Runs searches and joins their matches. A refused search does not stop the others: its error is added to `failed`.
async fn collect_matches(
    searches: impl Stream<Item = impl Future<Output = Result<Vec<String>>>>,
    failed: &mut Vec<anyhow::Error>,
) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let mut searches = std::pin::pin!(searches.buffered(REQUESTS_AT_A_TIME));
    while let Some(searched) = searches.next().await {
        match searched {
            Ok(more) => found.extend(more),
            // `BadArgument` is the error of a loop of links.
            Err(error)
                if error
                    .downcast_ref::<Error>()
                    .is_some_and(|error| failed_with!(error, Denied | BadArgument)) =>
            {
                failed.push(error);
            }
            Err(error) => return Err(error),
        }
        check_match_limit(found.len() + failed.len())?;
    }
    Ok(found)
}

async fn exists(fs: &Gfs, path: &str) -> Result<bool> {
    Ok(look_up_if_present(fs, At::from(path).itself()).await?.is_some())
}

async fn is_directory(fs: &Gfs, path: &str) -> Result<bool> {
    Ok(look_up_if_present(fs, At::from(path).followed()).await?.is_some_and(|entry| entry.is_directory()))
}

async fn look_up_if_present(fs: &Gfs, at: At) -> Result<Option<Attributes>> {
    match fs.attributes(at).await {
        Ok(entry) => Ok(Some(entry)),
        // Without an entry at this path, the argument may still be a pattern.
        Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn list_matching_entries(
    fs: &Gfs,
    directories: Vec<String>,
    name: &Pattern,
    only_directories: bool,
    failed: &mut Vec<anyhow::Error>,
) -> Result<Vec<String>> {
    let prefix = name.prefix();
    let shows_hidden = prefix.starts_with('.');
    let scans = stream::iter(directories).map(async |directory| {
        let mut found = Vec::new();
        let mut entries = fs.list(&directory).prefix(&prefix).stream();
        loop {
            let entry = match entries.try_next().await {
                Ok(Some(entry)) => entry,
                Ok(None) => return Ok(found),
                // The directory was removed, or is a link to a file or to nothing.
                Err(error) if failed_with!(error, NotFound | NotADirectory) => return Ok(found),
                Err(error) => return Err(anyhow::Error::from(error)),
            };
            let may_be_directory = entry.is_directory() || entry.is_symlink();
            let is_hidden = entry.name.starts_with('.') && !shows_hidden;
            if name.matches(&entry.name) && !is_hidden && (may_be_directory || !only_directories) {
                found.push(join_path(&directory, &entry.name));
            }
            check_match_limit(found.len())?;
        }
    });
    collect_matches(scans, failed).await
}

fn check_match_limit(count: usize) -> Result<()> {
    if count <= MATCHES_MAX {
        return Ok(());
    }
    Err(usage_error(format!(
        "the pattern matches more than {MATCHES_MAX} paths: split it into several narrower patterns"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_alone_are_no_pattern_for_rm() {
        for (path, look, change) in [
            ("/report [1].pdf", true, false),
            ("/logs/2026-*", true, true),
            ("/a?", true, true),
            ("/a[12]*", true, true),
            ("/a", false, false),
            ("relative*", false, false),
        ] {
            assert_eq!(
                (is_pattern(path, PathUse::Look), is_pattern(path, PathUse::Change)),
                (look, change),
                "{path}"
            );
        }
    }
}
