//! `gfs du`

use anyhow::Result;
use futures::TryStreamExt;
use gfs_client::fs::{Kind, Usage};
use gfs_proto::text::{escape_controls, show_bytes};

use crate::args::Du;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::{failed_with, print_to_stderr};
use crate::files::for_each_path::{PathTally, REQUESTS_AT_A_TIME, for_each_path};
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::full_path;
use crate::output::json::json_structs;
use crate::output::results::OldVersions;
use crate::values::units::show_bytes_short;

pub(crate) async fn run(session: &Session, args: &Du) -> Result<()> {
    let fs = &session.fs;
    let paths = expand_patterns(fs, &args.paths, PathUse::Look).await?;
    for_each_path(paths, leader_probe(fs), async |path| {
        let whole = fs.usage(path).await?;
        let mut outcome = PathTally::default();
        if !args.summarize && args.max_depth != Some(0) && whole.directories > 0 {
            print_subdirectories(session, args, path, &mut outcome).await?;
        }
        print_usage(session, args, path, &whole)?;
        if whole.version_bytes > 0 && !args.versions && !session.json {
            let bytes = show_bytes(whole.version_bytes);
            print_to_stderr(&format!(
                "gfs: {path} also keeps {bytes} in old versions: --versions counts them"
            ));
        }
        outcome.count_success();
        outcome.into_result()
    })
    .await
}

/// Shows the directories below a path. As in `du`, each directory comes after its subdirectories.
async fn print_subdirectories(
    session: &Session,
    args: &Du,
    top: &str,
    outcome: &mut PathTally,
) -> Result<()> {
    let fs = &session.fs;
    let found = fs.find(top).kind(Kind::Directory).depth_max(args.max_depth.unwrap_or(0)).stream();
    let usages = found.map_ok(|found| async move {
        let usage = fs.usage(&found.attributes).await;
        Ok((found.path, usage))
    });
    let mut usages = usages.try_buffered(REQUESTS_AT_A_TIME);
    // Directories that are not shown yet, because the search is still inside of them.
    let mut open: Vec<(String, Usage)> = Vec::new();
    while let Some((path, usage)) = usages.try_next().await? {
        // The caller shows the directory in which the search starts. A directory that was removed meanwhile
        // is left out.
        let usage = match usage {
            _ if path == "/" => continue,
            Err(error) if failed_with!(error, NotFound) => continue,
            Err(error) if failed_with!(error, Denied) => {
                outcome.report_closed(&full_path(top, &path));
                continue;
            }
            usage => usage?,
        };
        outcome.count_success();
        while let Some((done, usage)) = open.pop_if(|(open, _)| !path.starts_with(&format!("{open}/"))) {
            print_usage(session, args, &full_path(top, &done), &usage)?;
        }
        open.push((path, usage));
    }
    while let Some((done, usage)) = open.pop() {
        print_usage(session, args, &full_path(top, &done), &usage)?;
    }
    Ok(())
}

json_structs! {
    struct UsageJson<'a> from (path: &'a str, usage: &Usage) {
        path: &'a str = path,
        bytes: u64 = usage.bytes,
        files: u64 = usage.files,
        directories: u64 = usage.directories,
        #[serde(flatten)]
        old_versions: Option<OldVersions> = OldVersions::of(usage),
    }
}

fn print_usage(session: &Session, args: &Du, path: &str, usage: &Usage) -> Result<()> {
    session.print(&UsageJson::new(path, usage), || {
        let bytes = usage.bytes.saturating_add(if args.versions { usage.version_bytes } else { 0 });
        let size = if args.human_readable { show_bytes_short(bytes) } else { bytes.to_string() };
        format!("{size}\t{}", escape_controls(path))
    })
}
