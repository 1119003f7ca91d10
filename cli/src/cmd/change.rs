//! Changes the attributes of an entry, or of everything below a directory: for `chmod`, `chown` and `set`.

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{At, Attributes, Changes};

use crate::cmd::Session;
use crate::cmd::each::{PathTally, REQUESTS_AT_A_TIME};
use crate::cmd::stat::print_if_json;
use crate::exit::failed_with;

/// Changes the entry at a path; with `recursive` also everything below it. `changes` gets each entry and returns the
/// changes to make, or `None` if there are none. One failure below a directory does not stop the other changes.
pub(crate) async fn change(
    session: &Session,
    at: At,
    recursive: bool,
    changes: impl Fn(&Attributes) -> Option<Changes>,
) -> Result<()> {
    let fs = &session.fs;
    let path = at.to_string();
    let top = fs.attributes(at).await?;
    let one = async |entry: &Attributes| match changes(entry) {
        Some(changes) => fs.change(entry, changes).await.map(Some),
        None => Ok(None),
    };
    if !recursive || !top.is_directory() {
        let changed = one(&top).await?;
        return print_if_json(session, &path, &changed.unwrap_or(top));
    }
    let found = fs.find(&top).stream();
    let changed = found.map_ok(|found| {
        let one = &one;
        let path = &path;
        async move {
            let changed = one(&found.attributes).await;
            Ok((full_path(path, &found.path), changed))
        }
    });
    let mut changed = changed.try_buffered(REQUESTS_AT_A_TIME);
    let mut outcome = PathTally::default();
    while let Some((path, changed)) = changed.try_next().await? {
        match changed {
            Ok(Some(entry)) => {
                print_if_json(session, &path, &entry)?;
                outcome.count_success();
            }
            Ok(None) => {}
            // The entry was removed after the search had found it.
            Err(error) if failed_with!(error, NotFound) => {}
            Err(error) => {
                if outcome.report_and_check_given_up(fs, &path, &error.into()).await {
                    break;
                }
            }
        }
    }
    outcome.into_result()
}

/// The full path of an entry that a search below `top` has found.
pub(crate) fn full_path(top: &str, found: &str) -> String {
    match (top, found) {
        (_, "/") => top.to_owned(),
        ("/", _) => found.to_owned(),
        _ => format!("{top}{found}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn found_path_starts_with_the_searched_directory() {
        assert_eq!(
            [full_path("/", "/"), full_path("/", "/a"), full_path("/a", "/"), full_path("/a", "/b/c")],
            ["/", "/a", "/a", "/a/b/c"]
        );
    }
}
