//! `gfs get`: copies files and directories from the cluster to this machine, or to the standard output.

mod directory;
pub(super) mod fetch;
pub(super) mod salvage;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow};
use futures::TryStreamExt;
use gfs_client::fs::{At, Attributes, Gfs};
use gfs_client::is_unfinished;
use gfs_proto::text::shell_quote;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::args::Get;
use crate::cmd::transfer::jobs_and_progress::{
    FileSearch, Progress, SearchResult, SearchSender, TransferReport, print_report, stop_on_signal,
    transfer_all,
};
use crate::cmd::transfer::resume::{marker_name, means_directory_content};
use crate::connection::reachability::{are_servers_reachable, servers_probe};
use crate::connection::session::Session;
use crate::copy::preserve::{apply_attributes, change_time};
use crate::copy::xattrs;
use crate::exit::{self, IfFound, print_to_stderr, usage_error};
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::{base_name, join_path, utf8_remote_path};
use crate::output::print_line;
use directory::create_directory_if_missing;
use fetch::fetch_until_stopped;
use salvage::{MissingRanges, Sink};

/// Prefix of the marker file that shows that a local directory is not completely fetched yet (see `resume.rs`).
const MARKER_PREFIX: &str = ".gfs-resume-";

struct FetchJob {
    remote: String,
    local: PathBuf,
    entry: Attributes,
    /// The start time of an earlier, unfinished run of this command.
    begun: Option<SystemTime>,
}

/// State shared by the search and all transfers of one `gfs get`.
struct FetchContext {
    fs: Gfs,
    progress: Progress,
    stop: CancellationToken,
    fixups: Mutex<DirectoryFixups>,
    force: bool,
    /// Keep modes, owners and times.
    preserve: bool,
    /// Copy links, FIFOs, sockets and devices themselves, not the files that links lead to.
    archive: bool,
    /// Set with `--salvage`.
    missing: Option<MissingRanges>,
}

/// Work that remains for the local directories once their content is written.
#[derive(Default)]
struct DirectoryFixups {
    /// The files that mark directories as incomplete (see `resume.rs`). They are removed at the end.
    markers: Vec<PathBuf>,
    /// The attributes that the directories get at the end: writing a file in a directory changes its modification time.
    attributes: Vec<(PathBuf, Attributes)>,
    /// Without `-p`: the modes of new directories whose owner must not keep all rights.
    modes: Vec<(PathBuf, u32)>,
}

pub(crate) async fn run(session: &Session, args: &Get) -> Result<()> {
    let Some((local, remotes)) = args.paths.split_last() else {
        return Err(usage_error("nothing to fetch"));
    };
    let remotes =
        remotes.iter().map(|remote| Ok(utf8_remote_path(remote)?.to_owned())).collect::<Result<Vec<_>>>()?;
    if let Some(local) = remotes.iter().find(|remote| !remote.starts_with('/')) {
        return Err(usage_error(format!(
            "{local:?} can't be a path in the cluster, because it has no / at the start: write gfs get REMOTE LOCAL"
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
        let root = async { job_for_argument(fs, args, &remote?, local).await };
        match root.await {
            Ok(job) => roots.push(job),
            Err(error) if count == 1 => return Err(error),
            // One failed source does not stop the others.
            Err(error) => failed.push(SearchResult::Failed(error)),
        }
    }
    refuse_duplicate_targets(&roots)?;
    let is_single_file = matches!((count, roots.as_slice()), (1, [root]) if !root.entry.is_directory());
    let context = Arc::new(FetchContext {
        fs: fs.clone(),
        progress: Progress::new(session, &args.transfer),
        stop: stop_on_signal()?,
        fixups: Mutex::default(),
        force: args.force,
        preserve: args.transfer.preserves(),
        archive: args.transfer.archive,
        missing: args.salvage.then(MissingRanges::default),
    });
    let search = FileSearch::start(&context.stop, |results| {
        find_remote_files(context.clone(), roots, failed, results)
    });
    let is_reachable = async |_: Duration| are_servers_reachable(fs).await;
    let fetch = |job| fetch_until_stopped(context.clone(), job);
    let mut report =
        transfer_all(search, is_reachable, &args.transfer, &context.progress, is_single_file, fetch).await;
    report.rerun_can_transfer_more |=
        context.missing.as_ref().is_some_and(|missing| missing.check_none().is_err());
    finish_directories(&context.fixups.lock(), &mut report);
    let Some(missing) = &context.missing else {
        return print_report(session, &args.transfer, "fetched", report);
    };
    if session.json {
        report.set_missing(missing.listed());
    } else {
        missing.listed().iter().try_for_each(|range| print_line(&range.as_text()))?;
    }
    print_report(session, &args.transfer, "fetched", report).and(missing.check_none())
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

/// Starts with the deepest directories, because the mode of a directory can forbid changes below it.
fn finish_directories(fixups: &DirectoryFixups, report: &mut TransferReport) {
    let is_complete = !report.rerun_can_transfer_more;
    let mut report_failure = |path: &Path, done: io::Result<()>| {
        if let Err(error) = done.with_context(|| path.display().to_string()) {
            report.report_failure(&error);
        }
    };
    if is_complete {
        for marker in &fixups.markers {
            std::fs::remove_file(marker).ok();
        }
        for (path, mode) in fixups.modes.iter().rev() {
            report_failure(path, std::fs::set_permissions(path, Permissions::from_mode(*mode)));
        }
    }
    for (path, entry) in fixups.attributes.iter().rev() {
        report_failure(path, apply_attributes(path, entry));
    }
}

/// Looks up a source that the command line names, and chooses the local path for it.
async fn job_for_argument(fs: &Gfs, args: &Get, path: &str, local: &OsStr) -> Result<FetchJob> {
    // `/dir/.` means the content of the directory, as it does for `put`.
    let (remote, is_content) = match path.strip_suffix("/.") {
        Some("") => ("/", true),
        Some(directory) => (directory, true),
        None => (path, path == "/"),
    };
    let at = At::from(remote);
    let at = if args.transfer.archive && !is_content { at.itself() } else { at };
    let entry = fs.attributes(at).await?;
    if entry.is_directory() && !args.recursive && !args.transfer.archive {
        return Err(usage_error(format!("{remote} is a directory: add -r to fetch it with its contents")));
    }
    let target = Path::new(local);
    let job =
        |local: PathBuf| FetchJob { remote: remote.to_owned(), local, entry: entry.clone(), begun: None };
    if !target.is_dir() || (entry.is_directory() && is_content) {
        return Ok(job(target.to_owned()));
    }
    let below = target.join(base_name(remote));
    // If the target has this source's marker file, an interrupted run made it. Continue there, not in a
    // subdirectory.
    if entry.is_directory() && target.join(resume_marker_name(fs, remote)).exists() {
        return Ok(job(target.to_owned()));
    }
    if entry.is_directory()
        && !means_directory_content(target)
        && !ends_with_slash(local)
        && !args.transfer.quiet
    {
        let (target, below) = (target.display(), below.display());
        print_to_stderr(&format!("gfs: {target} exists: writing {remote} to {below}"));
    }
    Ok(job(below))
}

fn ends_with_slash(path: &OsStr) -> bool {
    path.as_encoded_bytes().ends_with(b"/")
}

fn resume_marker_name(fs: &Gfs, remote: &str) -> String {
    marker_name(MARKER_PREFIX, &[fs.cluster_id().to_string().as_bytes(), remote.as_bytes()])
}

/// Makes a local directory and marks it as incomplete. If an earlier run has marked it already, returns the
/// time of that mark.
fn create_or_find_resume_marker(context: &FetchContext, job: &FetchJob) -> io::Result<Option<SystemTime>> {
    create_directory_if_missing(context, job)?;
    let path = job.local.join(resume_marker_name(&context.fs, &job.remote));
    let begun = match std::fs::File::create_new(&path) {
        Ok(_) => None,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Some(change_time(&path.metadata()?)),
        Err(error) => return Err(error),
    };
    context.fixups.lock().markers.push(path);
    Ok(begun)
}

/// Refuses two sources with the same name: the second would replace the first.
fn refuse_duplicate_targets(roots: &[FetchJob]) -> Result<()> {
    let mut names = BTreeMap::new();
    for FetchJob { remote, local, entry, .. } in roots {
        if let Some(other) = names.insert(local, remote)
            && !entry.is_directory()
        {
            let local = local.display();
            return Err(usage_error(format!(
                "{other} and {remote} would both be written to {local}: fetch them separately"
            )));
        }
    }
    Ok(())
}

/// Finds all files below the sources that the command line names (`roots`). Each local directory is made
/// before its files are reported.
async fn find_remote_files(
    context: Arc<FetchContext>,
    roots: Vec<FetchJob>,
    failed: Vec<SearchResult<FetchJob>>,
    results: SearchSender<FetchJob>,
) {
    let mut waiting = Vec::new();
    let mut found = failed;
    for mut root in roots {
        if !root.entry.is_directory() {
            found.push(SearchResult::File(root));
            continue;
        }
        match create_or_find_resume_marker(&context, &root) {
            Ok(begun) => {
                root.begun = begun;
                waiting.push(root);
                found.push(SearchResult::Directory);
            }
            Err(error) => {
                found.push(SearchResult::Failed(anyhow!(error).context(root.local.display().to_string())))
            }
        }
    }
    for found in found {
        if results.send(found).await.is_err() {
            return;
        }
    }
    while let Some(directory) = waiting.pop() {
        if context.preserve {
            context.fixups.lock().attributes.push((directory.local.clone(), directory.entry.clone()));
        }
        if let Err(error) = create_dir_and_queue_entries(&context, &directory, &mut waiting, &results).await
            && results.send(SearchResult::Failed(error)).await.is_err()
        {
            return;
        }
    }
}

async fn create_dir_and_queue_entries(
    context: &FetchContext,
    directory: &FetchJob,
    waiting: &mut Vec<FetchJob>,
    results: &SearchSender<FetchJob>,
) -> Result<()> {
    let fs = &context.fs;
    create_directory_if_missing(context, directory)
        .with_context(|| format!("can't make the directory {}", directory.local.display()))?;
    if context.archive {
        xattrs::mirror_xattrs_to_local(fs, &directory.entry, &directory.local)
            .await
            .map_err(|error| exit::named(error, &directory.remote))?;
    }
    let mut entries = fs.list(&directory.remote).stream();
    while let Some(entry) = entries.try_next().await? {
        let mut job = FetchJob {
            remote: join_path(&directory.remote, &entry.name),
            local: directory.local.join(&entry.name),
            entry,
            begun: directory.begun,
        };
        let skipped = if is_unfinished(&job.entry.name) && !job.entry.is_directory() {
            Ok(Some("a `put` is writing it, or was interrupted"))
        } else if context.archive {
            Ok(None)
        } else {
            follow_link_or_skip_reason(fs, &mut job).await
        };
        let found = match skipped {
            Ok(Some(reason)) => {
                print_to_stderr(&format!("gfs: {}: skipped: {reason}", job.remote));
                SearchResult::Skipped
            }
            Ok(None) if job.entry.is_directory() => {
                waiting.push(job);
                SearchResult::Directory
            }
            Ok(None) => SearchResult::File(job),
            Err(error) => SearchResult::Failed(error),
        };
        // The receiver is dropped only if the transfer is abandoned.
        results.send(found).await.ok().context("the transfer has ended")?;
    }
    Ok(())
}

/// Replaces a link by the file that it leads to. If there is nothing to fetch, returns the reason.
async fn follow_link_or_skip_reason(fs: &Gfs, job: &mut FetchJob) -> Result<Option<&'static str>> {
    if job.entry.is_symlink() {
        match fs.attributes(At::from(&job.remote).followed()).await.if_found()? {
            Some(target) if !target.is_directory() => job.entry = target,
            Some(_) => return Ok(Some("a link to a directory; -a copies the link")),
            None => return Ok(Some("a link without a target; -a copies the link")),
        }
    }
    let has_content = job.entry.is_file() || job.entry.is_directory();
    Ok((!has_content).then_some("neither a file nor a directory; -a copies it"))
}
