//! Removes the objects of a bucket that have expired. They go to the trash, or become older versions.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use gfs_client::fs::{At, Attributes, Error, Gfs};

use crate::auth::request_context::Gateway;
use crate::error::failed_with;
use crate::expiry::record::Position;
use crate::expiry::turn::{Removed, Stop, Turn};
use crate::expiry::walk::{Visit, Walk};
use crate::lifecycle::{Expiry, Object, Rule, start_of_age};
use crate::mapping::object_paths::ObjectAddress;
use crate::mapping::stored_metadata::{DIRECTORY, DirectoryKind, TAGS, Tags, decode_record};

/// A page ends after so many entries, also if none of them has expired.
pub(super) const VISITS_MAX: usize = 1000;

struct Candidate {
    key: String,
    entry: Attributes,
}

/// A part of a bucket.
#[derive(Default)]
struct Page {
    expired: Vec<Candidate>,
    /// Objects that have expired if they have certain tags. Lists leave out tags of more than 1 KiB.
    unsure: Vec<Candidate>,
    /// The paths of directories that are removed if they were only made for objects, and are empty.
    directories: BTreeSet<String>,
    /// The last key; `None` at the end of the bucket.
    last: Option<String>,
}

pub(super) async fn remove_expired(turn: &mut Turn, gateway: &Gateway, after: &str) -> Result<(), Stop> {
    let is_about_objects = |rule: &&Rule| matches!(rule.expiry, Some(Expiry::Days(_) | Expiry::Date(_)));
    let rules = turn.lifecycle.enabled_rules().filter(is_about_objects);
    let prefixes: Vec<String> = rules.map(|rule| rule.filter.prefix().to_owned()).collect();
    if prefixes.is_empty() {
        return Ok(());
    }
    let fs = &gateway.store.fs;
    let mut walk = Walk::new(fs, fs.attributes(turn.bucket()).await?, prefixes, after).await?;
    loop {
        let mut page = read_page(turn, &mut walk).await?;
        look_up_tags(turn, fs, &mut page).await?;
        let last = page.last.take();
        remove_page(turn, gateway, page).await?;
        let Some(last) = last else { return Ok(()) };
        turn.reach(Position::Objects(last)).await?;
    }
}

fn as_object<'a>(key: &'a str, entry: &Attributes, tags: &'a Tags) -> Object<'a> {
    let length = if entry.is_directory() { Some(0) } else { entry.length };
    Object { key, length, tags, since: start_of_age(entry) }
}

fn has_expired(turn: &Turn, key: &str, entry: &Attributes) -> bool {
    let tags = decode_record(entry, TAGS).unwrap_or_default();
    let expiry = turn.lifecycle.expiry_of(&as_object(key, entry, &tags), turn.calendar());
    expiry.is_some_and(|(date, _)| date <= turn.now)
}

fn may_expire_by_tags(turn: &Turn, key: &str, entry: &Attributes) -> bool {
    let with_tags_of = |rule: &Rule| {
        let date = rule.expiry_of(&as_object(key, entry, &rule.filter.tags), turn.calendar());
        !rule.filter.tags.is_empty() && date.is_some_and(|date| date <= turn.now)
    };
    !entry.extended.contains_key(TAGS) && turn.lifecycle.enabled_rules().any(with_tags_of)
}

async fn read_page(turn: &mut Turn, walk: &mut Walk) -> Result<Page, Stop> {
    let mut page = Page::default();
    for _ in 0..VISITS_MAX {
        let Some((key, visit)) = walk.next().await else { return Ok(Page { last: None, ..page }) };
        page.last = Some(key.clone());
        let entry = match visit {
            Visit::File(file) => file,
            Visit::Directory { directory, had_entries } => match DirectoryKind::stored_with(&directory) {
                Some(DirectoryKind::Object) => directory,
                // A gateway may have been killed after it had removed the last object.
                Some(DirectoryKind::Implied) if !had_entries => {
                    page.directories.extend(paths_above(turn, &format!("{key}x")));
                    continue;
                }
                Some(DirectoryKind::Implied) | None => continue,
            },
            Visit::Failed(error) => {
                turn.note_failure(&key, error)?;
                continue;
            }
            Visit::Other => continue,
        };
        if has_expired(turn, &key, &entry) {
            page.expired.push(Candidate { key, entry });
        } else if may_expire_by_tags(turn, &key, &entry) {
            page.unsure.push(Candidate { key, entry });
        }
        if page.expired.len() + page.unsure.len() >= turn.page() {
            break;
        }
    }
    Ok(page)
}

async fn look_up_tags(turn: &mut Turn, fs: &Gfs, page: &mut Page) -> Result<(), Stop> {
    let look =
        |Candidate { key, entry }| async move { (key, fs.attributes_with_extended(entry.id, &[TAGS]).await) };
    let found: Vec<_> =
        stream::iter(std::mem::take(&mut page.unsure)).map(look).buffered(turn.calls()).collect().await;
    for (key, looked) in found {
        match looked {
            Ok(entry) if has_expired(turn, &key, &entry) => page.expired.push(Candidate { key, entry }),
            Err(error) if !failed_with!(error, NotFound) => turn.note_failure(&key, error)?,
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

fn paths_above(turn: &Turn, key: &str) -> Vec<String> {
    ObjectAddress { bucket: turn.path.clone(), key: key.to_owned() }.parent_paths()
}

async fn remove_page(turn: &mut Turn, gateway: &Gateway, page: Page) -> Result<(), Stop> {
    let Page { expired, mut directories, .. } = page;
    turn.prepare_removals(expired.len()).await?;
    let (fs, bucket) = (&gateway.store.fs, &turn.path.clone());
    let (folders, files): (Vec<_>, Vec<_>) = expired.into_iter().partition(|one| one.entry.is_directory());
    let remove = |Candidate { key, entry }| async move {
        // Guard expiry_races_writer: by its path and on condition, so an object that was rewritten or moved stays.
        let removed = fs.remove(format!("{bucket}/{key}")).only_file().if_unchanged(&entry).await;
        (key, removed.map(|_| true))
    };
    let removed: Vec<_> = stream::iter(files).map(remove).buffered(turn.calls()).collect().await;
    for (key, removed) in removed {
        note_removal(turn, &key, removed, &mut directories)?;
    }
    for level in deepest_first(directories) {
        let remove = |path: String| gateway.remove_empty_implied_directories(vec![path]);
        stream::iter(level).for_each_concurrent(turn.calls(), remove).await;
    }
    for Candidate { key, entry } in folders {
        let mut above = BTreeSet::new();
        let removed = remove_if_empty(fs, &format!("{bucket}/{}", key.trim_end_matches('/')), &entry).await;
        note_removal(turn, &key, removed, &mut above)?;
        gateway.remove_empty_implied_directories(above.into_iter().collect()).await;
    }
    Ok(())
}

/// Groups paths by their depth. No directory contains another one of its group, so a group can be removed concurrently.
fn deepest_first(directories: BTreeSet<String>) -> Vec<Vec<String>> {
    let mut levels: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for path in directories {
        levels.entry(path.matches('/').count()).or_default().push(path);
    }
    levels.into_values().rev().collect()
}

fn note_removal(
    turn: &mut Turn,
    key: &str,
    removed: Result<bool, Error>,
    directories: &mut BTreeSet<String>,
) -> Result<(), Stop> {
    match removed {
        Ok(true) => {
            turn.count(Removed::Object);
            directories.extend(paths_above(turn, key));
        }
        Ok(false) => {}
        Err(error) if failed_with!(error, Changed | NotFound | NotADirectory | IsADirectory | NotEmpty) => {}
        Err(error) => turn.note_failure(key, error)?,
    }
    Ok(())
}

/// Removes an object whose key ends with a slash, unless it contains others or was stored again.
async fn remove_if_empty(fs: &Gfs, path: &str, seen: &Attributes) -> Result<bool, Error> {
    // The removal of its entries has changed its version.
    let present = fs.attributes_with_extended(At::from(path).itself(), &[DIRECTORY]).await?;
    let is_same = present.id == seen.id && start_of_age(&present) <= start_of_age(seen);
    if !is_same || fs.list(present.id).page_size(1).stream().next().await.transpose()?.is_some() {
        return Ok(false);
    }
    fs.remove(path).only_directory().if_unchanged(&present).await.map(|_| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_removed_before_their_parents() {
        let paths = ["/b/a", "/b/a/x", "/b/a/x/y", "/b/long-name", "/b/long-name/z"].map(str::to_owned);
        assert_eq!(
            deepest_first(paths.into()),
            [vec!["/b/a/x/y"], vec!["/b/a/x", "/b/long-name/z"], vec!["/b/a", "/b/long-name"]]
        );
    }
}
