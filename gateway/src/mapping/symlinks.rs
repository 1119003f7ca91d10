//! Symbolic links in buckets. S3 has none, so clients see a link's target.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{At, Attributes, Gfs, Result};
use hyper::StatusCode;
use s3s::{S3Error, S3Result};

use crate::error::{custom_error, failed_with, to_s3_error};
use crate::mapping::stored_metadata::{CONTENT, DIRECTORY};

/// Maximum number of lookups at a time.
const LOOKUPS: usize = 16;

/// The target of a link, under the name of the link. `None` if the target is no file or directory, or is a
/// directory that contains the link: a recursive listing would never end.
pub(crate) async fn visible_target(
    fs: &Gfs,
    directory: &str,
    link: &Attributes,
) -> Result<Option<Attributes>> {
    let path = format!("{}/{}", directory.trim_end_matches('/'), link.name);
    let Some(mut target) = if_reachable(fs.attributes_with_extended(path, &[CONTENT, DIRECTORY]).await)?
    else {
        return Ok(None);
    };
    let is_seen = match target.is_directory() {
        false => target.is_file(),
        // The link's own directory may have been removed or closed meanwhile.
        true => if_reachable(is_ancestor_of(fs, &target, directory).await)? == Some(false),
    };
    target.name.clone_from(&link.name);
    Ok(is_seen.then_some(target))
}

async fn is_ancestor_of(fs: &Gfs, target: &Attributes, directory: &str) -> Result<bool> {
    let ends = directory.match_indices('/').map(|(end, _)| end.max(1)).chain([directory.len()]);
    for end in ends {
        if fs.attributes(&directory[..end]).await?.id == target.id {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the paths that are symbolic links.
pub(crate) async fn select_symlinks(fs: &Gfs, directories: BTreeSet<String>) -> S3Result<BTreeSet<String>> {
    let look = |path: String| async move {
        let entry = if_reachable(fs.attributes(At::from(&path).itself()).await).map_err(to_s3_error);
        entry.map(|entry| entry.filter(Attributes::is_symlink).map(|_| path))
    };
    let found = stream::iter(directories).map(look).buffered(LOOKUPS);
    found.try_filter_map(|link| std::future::ready(Ok(link))).try_collect().await
}

/// `None` if the path of a lookup leads to nothing that the caller may see. Links that form a loop
/// give `BadArgument`. Other errors leave open what is there.
fn if_reachable<T>(found: Result<T>) -> Result<Option<T>> {
    match found {
        Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath | BadArgument | Denied) => {
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// The error for deleting an object whose path leads through a symbolic link. Listings show such objects, but a
/// user who deletes all listed objects does not expect to lose files in the link's target.
pub(crate) fn behind_link_error(link: &str) -> S3Error {
    custom_error(
        "KeyIsBehindLink",
        StatusCode::FORBIDDEN,
        format!(
            "the key leads through {link}, a symbolic link to a directory: delete the object by its real path in the target directory, or remove the link with `gfs rm {link}`"
        ),
    )
}

#[cfg(test)]
mod tests {
    use gfs_client::fs::Cause;

    use super::*;

    #[test]
    fn path_is_not_taken_for_missing_if_the_masters_do_not_answer() {
        let after = |cause: Cause| if_reachable::<()>(Err(cause.into()));
        assert!(after(Cause::unavailable("no leader")).is_err());
        assert_eq!(after(Cause::NotFound { what: "/a".to_owned() }).unwrap(), None);
        assert_eq!(after(Cause::bad_argument("/a: too many symbolic links")).unwrap(), None);
    }
}
