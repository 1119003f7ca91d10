//! `gfs find`

use std::io::Write;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{Kind, Search};

use crate::args::{EntryType, Find};
use crate::cmd::listing::entry_table::EntryTable;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::files::entry_json::entry_as_json;
use crate::files::for_each_path::{PathTally, for_each_path};
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::{full_path, normalize_path};
use crate::values::date::TimeArgument;

/// Number of entries printed at a time, with aligned columns.
const ROWS: usize = 1000;

pub(crate) async fn run(session: &Session, args: &Find) -> Result<()> {
    let fs = &session.fs;
    let wanted = search_from_flags(session, args).await?;
    let paths = expand_patterns(fs, &args.paths, PathUse::Look).await?;
    for_each_path(paths, leader_probe(fs), async |path| {
        let mut found = fs.find(path).matching(wanted.clone()).report_closed().stream();
        let mut outcome = PathTally::default();
        let mut table = EntryTable::new(false);
        let mut rows = 0;
        while let Some(one) = found.try_next().await? {
            // The search reports the directory it starts in as `/`. With `--max-depth 0`, print only that entry.
            if args.max_depth == Some(0) && one.path != "/" {
                break;
            }
            let path = full_path(path, &one.path);
            if one.closed {
                table.print()?;
                outcome.report_closed(&path);
                continue;
            }
            outcome.count_success();
            if session.json {
                session.print_unsorted(&entry_as_json(&path, &one.attributes, false), String::new)?;
            } else if args.print0 {
                std::io::stdout().lock().write_all(format!("{path}\0").as_bytes())?;
            } else {
                table.add_entry(&path, &one.attributes, args.long);
            }
            rows += 1;
            if rows % ROWS == 0 {
                table.print()?;
            }
        }
        std::io::stdout().lock().flush()?;
        table.print()?;
        outcome.into_result()
    })
    .await
}

async fn search_from_flags(session: &Session, args: &Find) -> Result<Search> {
    let mut wanted = Search::new().depth_max(args.max_depth.map_or(0, |depth| depth.max(1)));
    if let Some(name) = &args.name {
        wanted = wanted.name(name);
    }
    for kind in &args.types {
        wanted = wanted.kind(match kind {
            EntryType::File => Kind::File,
            EntryType::Directory => Kind::Directory,
            EntryType::Link => Kind::Symlink,
            EntryType::Fifo => Kind::Fifo,
            EntryType::Socket => Kind::Socket,
            EntryType::CharacterDevice => Kind::CharacterDevice,
            EntryType::BlockDevice => Kind::BlockDevice,
        });
    }
    let size = args.size.unwrap_or_default();
    if let Some(min) = size.min {
        wanted = wanted.length_min(min);
    }
    if let Some(max) = size.max {
        wanted = wanted.length_max(max);
    }
    let step = Duration::from_nanos(1);
    if let Some(newer) = &args.newer {
        wanted = wanted.modified_since(resolve_time(session, newer).await? + step);
    }
    if let Some(older) = &args.older {
        wanted = wanted.modified_until(resolve_time(session, older).await? - step);
    }
    Ok(wanted)
}

async fn resolve_time(session: &Session, moment: &TimeArgument) -> Result<SystemTime> {
    let now = SystemTime::now();
    match moment {
        TimeArgument::Of(path) => Ok(session.fs.attributes(normalize_path(path)).await?.modified),
        TimeArgument::Ago(_) | TimeArgument::At(_) => Ok(moment.to_time(now).unwrap_or(now)),
    }
}
