//! Removes the older versions and delete markers of a bucket that have expired. Locked versions stay.

use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{Attributes, Error, ErrorKind, FileVersion, Gfs, VersionId};

use crate::error::if_present;
use crate::expiry::objects::VISITS_MAX;
use crate::expiry::record::Position;
use crate::expiry::turn::{Removed, Stop, Turn};
use crate::expiry::walk::shared_beginning;
use crate::lifecycle::{Object, Rule};
use crate::mapping::stored_metadata::{TAGS, Tags, decode_record};

/// What is known of the key whose versions are being visited, the newest first.
#[derive(Default)]
struct History {
    key: String,
    /// The latest version, if it is a delete marker that expires once it is alone.
    marker: Option<FileVersion>,
    /// The number of older versions with content so far.
    files: u64,
    has_kept_any: bool,
}

#[derive(Default)]
struct Page {
    older: Vec<FileVersion>,
    lone_markers: Vec<FileVersion>,
    visits: usize,
}

impl Page {
    fn end_history(&mut self, history: History) {
        self.lone_markers.extend(history.marker.filter(|_| !history.has_kept_any));
    }
}

pub(super) async fn remove_expired(turn: &mut Turn, fs: &Gfs, after: &str) -> Result<(), Stop> {
    let rules =
        turn.lifecycle.enabled_rules().filter(|rule| rule.noncurrent.is_some() || rule.expiry.is_some());
    let Some(prefix) = shared_beginning(rules.map(|rule| rule.filter.prefix())) else { return Ok(()) };
    // This also holds for masters that know no versions.
    if turn.own_fs().own_usage(turn.bucket()).await?.versions == 0 {
        return Ok(());
    }
    let mut versions =
        fs.old_versions(turn.bucket()).prefix(prefix).after(after, None).extended(TAGS).stream();
    let (mut history, mut page) = (History::default(), Page::default());
    // The last key whose versions were all visited.
    let mut done = after.to_owned();
    while let Some(version) = versions.try_next().await? {
        if version.key != history.key {
            let ended =
                std::mem::replace(&mut history, History { key: version.key.clone(), ..History::default() });
            if !ended.key.is_empty() {
                done.clone_from(&ended.key);
            }
            page.end_history(ended);
        }
        visit(turn, fs, version, &mut history, &mut page).await?;
        if page.visits >= VISITS_MAX || page.older.len() + page.lone_markers.len() >= turn.page() {
            remove_page(turn, fs, std::mem::take(&mut page)).await?;
            turn.reach(Position::Versions(done.clone())).await?;
        }
    }
    page.end_history(history);
    remove_page(turn, fs, page).await
}

async fn visit(
    turn: &mut Turn,
    fs: &Gfs,
    version: FileVersion,
    history: &mut History,
    page: &mut Page,
) -> Result<(), Stop> {
    page.visits += 1;
    let Some(since) = version.old_since else {
        let (now, calendar) = (turn.now, turn.calendar());
        let has_expired =
            turn.lifecycle.has_lone_marker_expired(&version.key, version.modified, now, calendar);
        history.marker = Some(version).filter(|version| version.is_marker() && has_expired);
        return Ok(());
    };
    let (length, newer) = (version.file.as_ref().and_then(|file| file.length), history.files);
    history.files += u64::from(!version.is_marker());
    let (lifecycle, now, calendar) = (turn.lifecycle.clone(), turn.now, turn.calendar());
    let has_expired_with = |tags: &Tags| {
        let object = Object { key: &version.key, length, tags, since };
        lifecycle.has_version_expired(&object, newer, now, calendar)
    };
    let tags_of = |file: &Attributes| decode_record::<Tags>(file, TAGS).unwrap_or_default();
    let has_expired = match &version.file {
        None => has_expired_with(&Tags::new()),
        // The masters would refuse, and write a line to the audit log each day.
        Some(file)
            if file.legal_hold == Some(true) || file.retention.is_some_and(|kept| kept.until > now) =>
        {
            false
        }
        Some(file) if has_expired_with(&tags_of(file)) => true,
        // Lists leave out tags of more than 1 KiB.
        Some(file)
            if !file.extended.contains_key(TAGS)
                && lifecycle.enabled_rules().any(|rule: &Rule| has_expired_with(&rule.filter.tags)) =>
        {
            match if_present(fs.attributes_with_extended(file.id, &[TAGS]).await) {
                Ok(found) => found.is_some_and(|file| has_expired_with(&tags_of(&file))),
                Err(error) => turn.note_failure(&version.key, error).map(|()| false)?,
            }
        }
        Some(_) => false,
    };
    if has_expired {
        page.older.push(version);
    } else {
        history.has_kept_any = true;
    }
    Ok(())
}

async fn remove_page(turn: &mut Turn, fs: &Gfs, page: Page) -> Result<(), Stop> {
    turn.prepare_removals(page.older.len() + page.lone_markers.len()).await?;
    let bucket = &turn.path.clone();
    for versions in [page.older, page.lone_markers] {
        let remove =
            |version: FileVersion| async move { (remove_version(fs, bucket, &version).await, version.key) };
        let removed: Vec<_> = stream::iter(versions).map(remove).buffered(turn.calls()).collect().await;
        for (removed, key) in removed {
            match removed {
                Ok(()) => turn.count(Removed::Version),
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::NotFound | ErrorKind::Changed | ErrorKind::Protected
                    ) => {}
                Err(error) => turn.note_failure(&key, error)?,
            }
        }
    }
    Ok(())
}

async fn remove_version(fs: &Gfs, bucket: &str, version: &FileVersion) -> Result<(), Error> {
    // Not `null`: that may be another file by now.
    let id = version.file.as_ref().map_or(version.id, |file| VersionId::File(file.id));
    let removal = fs.remove_version(format!("{bucket}/{}", version.key), id);
    // Guard expiry_of_restored: a version that has become current stays, and so does a marker that hides another one.
    if version.is_latest() { removal.only_if_alone().await } else { removal.only_if_old().await }
}
