//! Aborts the multipart uploads of a bucket that have expired, those of all users ([`crate::storage::staging`] says
//! where they are). It follows no symbolic link: users could plant one.

use futures::{StreamExt, TryStreamExt, stream};
use gfs_client::fs::{Attributes, EntryId};

use crate::error::{failed_with, if_present};
use crate::expiry::record::Position;
use crate::expiry::turn::{Removed, Stop, Turn};
use crate::mapping::object_paths::UPLOADS;
use crate::mapping::stored_metadata::decode_record;
use crate::operations::multipart::part_files::{UPLOAD, UPLOAD_PREFIX, UploadRecord};
use crate::storage::staging::{USER_PREFIX, place_of_pointer};

struct Expired {
    key: String,
    directory: EntryId,
    upload: Attributes,
}

pub(super) async fn abort_expired(turn: &mut Turn) -> Result<(), Stop> {
    if turn.lifecycle.enabled_rules().all(|rule| rule.upload_days.is_none()) {
        return Ok(());
    }
    let bucket = turn.bucket();
    let mut places = abort_in_place(turn, bucket).await?;
    places.sort();
    places.dedup();
    for place in places {
        abort_in_place(turn, place).await?;
    }
    Ok(())
}

/// Returns the other places to which this one points.
async fn abort_in_place(turn: &mut Turn, place: EntryId) -> Result<Vec<EntryId>, Stop> {
    let fs = turn.own_fs().clone();
    let shared = match fs.attributes((place, UPLOADS)).await {
        Err(error) if failed_with!(error, NotFound | NotADirectory) => None,
        found => Some(found?).filter(Attributes::is_directory),
    };
    let Some(shared) = shared else { return Ok(Vec::new()) };
    let (mut directories, mut places) = (vec![shared.id], Vec::new());
    let mut page = Vec::new();
    while let Some(directory) = directories.pop() {
        let mut entries = fs.list(directory).extended(UPLOAD).stream();
        while let Some(entry) = if_present(entries.try_next().await)?.flatten() {
            if !entry.is_directory() {
                places.extend(place_of_pointer(&entry.name).filter(|_| directory == shared.id));
            } else if entry.name.starts_with(UPLOAD_PREFIX) {
                let key = key_if_expired(turn, place, &entry).await?;
                page.extend(key.map(|key| Expired { key, directory, upload: entry }));
            } else if entry.name.starts_with(USER_PREFIX) && directory == shared.id {
                directories.push(entry.id);
            }
            if page.len() >= turn.page() {
                abort_page(turn, std::mem::take(&mut page)).await?;
            }
            turn.reach(Position::Uploads).await?;
        }
    }
    abort_page(turn, page).await?;
    Ok(places)
}

async fn key_if_expired(turn: &Turn, place: EntryId, upload: &Attributes) -> Result<Option<String>, Stop> {
    let record: Option<UploadRecord> = match decode_record(upload, UPLOAD) {
        // A listing leaves out long attributes.
        None => if_present(turn.own_fs().attributes_with_extended(upload, &[UPLOAD]).await)?
            .and_then(|upload| decode_record(&upload, UPLOAD)),
        listed => listed,
    };
    // Several buckets can have uploads in one place.
    let Some(record) = record.filter(|record| record.bucket.unwrap_or(place.raw()) == turn.bucket().raw())
    else {
        return Ok(None);
    };
    let date = turn.lifecycle.abort_date(&record.key, upload.created, turn.calendar());
    Ok(date.is_some_and(|date| date <= turn.now).then_some(record.key))
}

async fn abort_page(turn: &mut Turn, page: Vec<Expired>) -> Result<(), Stop> {
    turn.prepare_removals(page.len()).await?;
    let fs = &turn.own_fs().clone();
    let remove = |Expired { key, directory, upload }| async move {
        let removal = fs.remove((directory, upload.name.as_str())).recursive().forever().if_id(upload.id);
        (key, removal.await)
    };
    let removed: Vec<_> = stream::iter(page).map(remove).buffered(turn.calls()).collect().await;
    for (key, removed) in removed {
        match removed {
            Ok(_) => turn.count(Removed::Upload),
            Err(error) if failed_with!(error, NotFound | Changed) => {}
            Err(error) => turn.note_failure(&key, error)?,
        }
    }
    Ok(())
}
