//! Gives old versions and the trash the number of replicas that `gfs set -R` has given the files of a directory.

use anyhow::Result;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, Changes, Error, Found, Gfs, Kind, Trashed, Versioning};

use super::recursive_change::CHANGES_AT_A_TIME;
use crate::connection::session::Session;
use crate::exit::{IfFound, print_to_stderr};
use crate::files::for_each_path::{PathTally, REQUESTS_AT_A_TIME};
use crate::files::remote_path::{full_path, join_path};
use crate::output::ProgressLine;

/// Files with their former paths.
type KeptFiles<'a> = BoxStream<'a, Result<(String, Attributes), Error>>;

pub(crate) async fn set_replication(session: &Session, path: &str) -> Result<()> {
    let fs = &session.fs;
    let progress = ProgressLine::show(session.json, "{pos} old versions and deleted files done");
    let Some(replicas) = fs.own_usage(path).await?.replication else { return Ok(()) };
    let in_trash = files_in_all_trash(fs, path);
    let kept = old_versions(fs, path).await?.chain(in_trash);
    // A locked file can't get fewer.
    let differs = |file: &Attributes| {
        file.is_file()
            && file.replication.is_some_and(|own| own < replicas || (own > replicas && !file.is_immutable))
    };
    let changes =
        kept.try_filter(|(_, file)| std::future::ready(differs(file))).map_ok(|(path, file)| async move {
            Ok((path, fs.change(&file, Changes::new().replication(replicas)).await.if_found()))
        });
    let mut changes = std::pin::pin!(changes.try_buffered(CHANGES_AT_A_TIME));
    let (mut tally, mut missed) = (PathTally::default(), 0);
    while let Some((path, changed)) = changes.try_next().await? {
        progress.count_one();
        match changed {
            Ok(Some(_)) => tally.count_success(),
            Ok(None) => missed += 1,
            Err(error)
                if tally.report_and_check_given_up(fs, &path, &anyhow::Error::from(error.clone())).await =>
            {
                break;
            }
            Err(_) => {}
        }
    }
    if missed > 0 {
        print_to_stderr(&format!(
            "gfs: {missed} deleted files are unchanged: they have expired, or the cluster version is below 16"
        ));
    }
    tally.into_result()
}

/// The old versions below a directory, whichever directory keeps them.
async fn old_versions<'a>(fs: &'a Gfs, path: &str) -> Result<KeptFiles<'a>, Error> {
    let usage = fs.usage(path).await?;
    if usage.versioning != Versioning::Off {
        return Ok(versions_below(fs, path.to_owned(), None));
    }
    if usage.versions == 0 {
        return Ok(stream::empty().boxed());
    }
    let top = path.to_owned();
    let directories = fs.find(path).kind(Kind::Directory).stream();
    let keeping =
        directories.try_filter(|found| std::future::ready(found.attributes.versioning != Versioning::Off));
    Ok(keeping
        .map_ok(move |found| versions_below(fs, full_path(&top, &found.path), None))
        .try_flatten()
        .boxed())
}

fn versions_below<'a>(fs: &Gfs, path: String, deleted: Option<&Attributes>) -> KeptFiles<'a> {
    let versions =
        deleted.map_or_else(|| fs.old_versions(&path), |directory| fs.old_versions(directory)).stream();
    let files = versions.try_filter_map(move |version| {
        std::future::ready(Ok(version.file.map(|file| (join_path(&path, &version.key), file))))
    });
    files.boxed()
}

/// The deleted files below a directory, in no particular order.
fn files_in_all_trash<'a>(fs: &'a Gfs, path: &str) -> KeptFiles<'a> {
    let searches = fs.trash(path).stream().map_ok(move |trashed| files_in_trash(fs, trashed));
    searches.try_flatten_unordered(REQUESTS_AT_A_TIME).boxed()
}

/// A deleted file, or the files in a deleted directory. They may expire meanwhile.
fn files_in_trash(fs: &Gfs, trashed: Trashed) -> KeptFiles<'_> {
    let with_versions = move |found: Found| {
        let (path, entry) = (full_path(&trashed.path, &found.path), found.attributes);
        if entry.versioning == Versioning::Off {
            stream::iter([Ok((path, entry))]).boxed()
        } else {
            versions_below(fs, path, Some(&entry))
        }
    };
    let files = fs.find(trashed.entry.id).stream().map_ok(with_versions).try_flatten();
    files.filter_map(|found| std::future::ready(found.if_found().transpose())).boxed()
}
