//! `gfs get`: copies files and directories from the cluster to this machine, or to the standard output.

mod policy;
pub(super) mod salvage;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use anyhow::{Context, Result};
use gfs_client::fs::{At, Gfs};
use gfs_proto::text::shell_quote;
use parking_lot::Mutex;

use self::policy::{Fetch, Root, resume_marker_name};
use self::salvage::{MissingRanges, Sink};
use crate::args::Get;
use crate::cmd::transfer::progress::Progress;
use crate::cmd::transfer::resume::means_directory_content;
use crate::connection::reachability::servers_probe;
use crate::connection::session::Session;
use crate::copy::Run;
use crate::copy::policy::{Overwriting, Pair, Settings};
use crate::copy::tree::Directory;
use crate::copy::tree::wanted::TargetUser;
use crate::exit::{print_to_stderr, usage_error};
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::{base_name, utf8_remote_path};
use crate::output::print_line;

pub(crate) async fn run(session: &Session, args: &Get) -> Result<()> {
    let Some((local, remotes)) = args.paths.split_last() else {
        return Err(usage_error("nothing to fetch"));
    };
    let remotes =
        remotes.iter().map(|remote| Ok(utf8_remote_path(remote)?.to_owned())).collect::<Result<Vec<_>>>()?;
    if let Some(local) = remotes.iter().find(|remote| !remote.starts_with('/')) {
        return Err(usage_error(format!(
            "{local:?} can't be a path in the cluster, because it has no / at the start: the order of the arguments is `gfs get REMOTE LOCAL`"
        )));
    }
    let fs = &session.fs;
    let remotes = expand_patterns(fs, &remotes, PathUse::Look).await?;
    if local == "-" && args.salvage {
        return salvage_to_stdout(fs, remotes).await;
    }
    if local == "-" {
        return for_each_path(remotes, servers_probe(fs), async |remote| {
            fs.download(remote, tokio::io::stdout()).await?;
            Ok(())
        })
        .await;
    }
    if remotes.len() > 1 && !Path::new(local).is_dir() {
        let is_there = Path::new(local).exists();
        let local = local.to_string_lossy();
        let why = match is_there {
            true => "it is not a directory".to_owned(),
            false => format!("there is no such directory, make it with `mkdir {}`", shell_quote(&local)),
        };
        return Err(usage_error(format!("can't store several files in {local}: {why}")));
    }
    let mut roots = Vec::new();
    let mut failed = Vec::new();
    let count = remotes.len();
    for remote in remotes {
        let root = async { root_for_argument(fs, args, &remote?, local).await };
        match root.await {
            Ok(root) => roots.push(root),
            Err(error) if count == 1 => return Err(error),
            // One failed source does not stop the others.
            Err(error) => failed.push(error),
        }
    }
    refuse_duplicate_targets(&roots)?;
    let is_single_file = matches!((count, roots.as_slice()), (1, [root]) if !root.source.is_directory());
    let mut tops = Vec::new();
    for (index, root) in roots.iter().enumerate() {
        match open_top(root, index).await.with_context(|| root.local.display().to_string()) {
            Ok(top) => tops.push(top),
            Err(error) => failed.push(error),
        }
    }
    let fetch = Arc::new(Fetch {
        fs: fs.clone(),
        progress: Progress::start(session, &args.transfer, is_single_file)?,
        roots,
        markers: Mutex::default(),
        force: args.force,
        preserving: args.transfer.preserves().then(TargetUser::local).transpose()?,
        archive: args.transfer.archive,
        missing: args.salvage.then(MissingRanges::default),
    });
    for error in failed {
        fetch.progress.record_failure(error);
    }
    fetch_and_report(session, args, &fetch, tops).await
}

async fn fetch_and_report(session: &Session, args: &Get, fetch: &Arc<Fetch>, tops: Vec<Pair>) -> Result<()> {
    let progress = &fetch.progress;
    let settings = Settings {
        jobs: args.transfer.jobs,
        overwriting: if args.force { Overwriting::Forced } else { Overwriting::Examined },
        preserves_rights: fetch.preserving.is_some(),
        is_plain_user: fetch.preserving.as_ref().is_none_or(TargetUser::is_plain),
        ..Settings::default()
    };
    progress.wait_for(Run::new(fetch.clone(), settings, tops, &progress.stop).carry_out()).await;
    let Some(missing) = &fetch.missing else {
        return progress.print_result(session, &args.transfer, "fetched");
    };
    if session.json {
        progress.set_missing(missing.listed());
    } else {
        missing.listed().iter().try_for_each(|range| print_line(&range.as_text()))?;
    }
    progress.print_result(session, &args.transfer, "fetched").and(missing.check_none())
}

async fn open_top(root: &Root, index: usize) -> Result<Pair> {
    if let Some(parent) = root.local.parent().filter(|_| root.source.is_directory()) {
        std::fs::create_dir_all(parent)?;
    } else if ends_with_slash(root.local.as_os_str()) && !root.source.is_directory() {
        return Err(std::io::Error::from(rustix::io::Errno::NOTDIR).into());
    }
    let (directory, name) = Directory::open_local_parent(&root.local)?;
    let present = directory.look_up(name).await?;
    Ok(Pair::top(index, root.source.clone(), directory, name, present))
}

/// The missing ranges are listed on the standard error.
async fn salvage_to_stdout(fs: &Gfs, remotes: Vec<Result<String>>) -> Result<()> {
    let missing = MissingRanges::default();
    let fetched = for_each_path(remotes, servers_probe(fs), async |remote| {
        let (file, _) = fs.open_to_read(remote).await?;
        missing.salvage(&file, remote, Sink::Stream(&mut tokio::io::stdout()), |_| {}).await.map(drop)
    });
    let fetched = fetched.await;
    missing.listed().iter().for_each(|range| print_to_stderr(&range.as_text()));
    fetched.and(missing.check_none())
}

/// Looks up a source that the command line names, and chooses the local path for it.
async fn root_for_argument(fs: &Gfs, args: &Get, path: &str, local: &OsStr) -> Result<Root> {
    // `/dir/.` means the content of the directory, as it does for `put`.
    let (remote, is_content) = match path.strip_suffix("/.") {
        Some("") => ("/", true),
        Some(directory) => (directory, true),
        None => (path, path == "/"),
    };
    let at = At::from(remote);
    let is_followed = !args.transfer.archive || is_content;
    let (parent, name) = Directory::parent_in_cluster(fs, remote);
    let entry = parent.cluster_entry(name, fs.attributes(if is_followed { at } else { at.itself() }).await?);
    let entry = if is_followed { entry.into_followed() } else { entry };
    if entry.is_directory() && !args.recursive && !args.transfer.archive {
        return Err(usage_error(format!("{remote} is a directory: add -r to fetch it with its contents")));
    }
    let target = Path::new(local);
    let root = |local: PathBuf| Root {
        remote: remote.to_owned(),
        local,
        source: entry.clone(),
        begun: OnceLock::new(),
    };
    if !target.is_dir() || (entry.is_directory() && is_content) {
        return Ok(root(target.to_owned()));
    }
    let below = target.join(base_name(remote));
    // If the target has this source's marker file, an interrupted run made it. Continue there, not in a
    // subdirectory.
    if entry.is_directory() && target.join(resume_marker_name(fs, remote)).exists() {
        return Ok(root(target.to_owned()));
    }
    if entry.is_directory()
        && !means_directory_content(target)
        && !ends_with_slash(local)
        && !args.transfer.quiet
    {
        let (target, below) = (target.display(), below.display());
        print_to_stderr(&format!("gfs: {target} exists: writing {remote} to {below}"));
    }
    Ok(root(below))
}

fn ends_with_slash(path: &OsStr) -> bool {
    path.as_encoded_bytes().ends_with(b"/")
}

/// Refuses two sources with the same name: the second would replace the first.
fn refuse_duplicate_targets(roots: &[Root]) -> Result<()> {
    let mut names = BTreeMap::new();
    for Root { remote, local, source, .. } in roots {
        if let Some(other) = names.insert(local, remote)
            && !source.is_directory()
        {
            let local = local.display();
            return Err(usage_error(format!(
                "{other} and {remote} would both be written to {local}: fetch them separately"
            )));
        }
    }
    Ok(())
}
