//! `gfs touch`

use std::time::SystemTime;

use anyhow::Result;
use gfs_client::fs::{Changes, New};

use crate::args::Touch;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::failed_with;
use crate::files::entry_json::print_if_json;
use crate::files::for_each_path::{REQUESTS_AT_A_TIME, for_each_path_concurrently};
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::normalize_path;
use crate::files::umask::{FILE_MODE, NewModes};

pub(crate) async fn run(session: &Session, args: &Touch) -> Result<()> {
    let fs = &session.fs;
    let times = requested_times(session, args).await?;
    let changes = time_changes(args, times);
    // Without given times, a new file needs no changes: the masters give it the present time.
    let first = if times.is_some() { changes.clone() } else { Changes::new() };
    let first = first.and(NewModes::new(fs).for_file(FILE_MODE).await?);
    let paths = expand_patterns(fs, &args.paths, PathUse::Create).await?;
    for_each_path_concurrently(
        paths,
        REQUESTS_AT_A_TIME,
        leader_probe(fs),
        async |path| {
            if !args.no_create {
                match fs.make(path, New::file().changes(first.clone())).await {
                    Ok(entry) => return Ok(Some(entry)),
                    Err(error) if failed_with!(error, AlreadyExists) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            match fs.change(path, changes.clone()).await {
                Ok(entry) => Ok(Some(entry)),
                Err(error) if failed_with!(error, NotFound) && args.no_create => Ok(None),
                Err(error) => Err(error.into()),
            }
        },
        |path, entry| entry.map_or(Ok(()), |entry| print_if_json(session, path, &entry)),
    )
    .await
}

/// The requested access and modification times; `None` means the current time.
async fn requested_times(session: &Session, args: &Touch) -> Result<Option<(SystemTime, SystemTime)>> {
    if let Some(path) = &args.reference {
        let entry = session.fs.attributes(normalize_path(path)).await?;
        return Ok(Some((entry.accessed.unwrap_or(entry.modified), entry.modified)));
    }
    let date = args.date.as_ref().and_then(|date| date.to_time(SystemTime::now()));
    Ok(date.map(|date| (date, date)))
}

fn time_changes(args: &Touch, times: Option<(SystemTime, SystemTime)>) -> Changes {
    let both = args.accessed == args.modified;
    let mut changes = Changes::new();
    if args.accessed || both {
        changes = if let Some((time, _)) = times { changes.accessed(time) } else { changes.accessed_now() };
    }
    if args.modified || both {
        changes = if let Some((_, time)) = times { changes.modified(time) } else { changes.modified_now() };
    }
    changes
}
