//! `gfs put`: copies local files, directories and the standard input to the cluster.

mod directory;
mod store;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow};
use futures::TryStreamExt;
use gfs_client::fs::{Attributes, EntryId, Gfs};
use gfs_proto::path::UNFINISHED_PREFIX;
use gfs_proto::text::escape_controls;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub(crate) use self::store::store_stream;
use crate::args::Put;
use crate::cmd::transfer::jobs_and_progress::{
    FileSearch, Progress, SearchResult, SearchSender, TransferReport, print_report, stop_on_signal,
    transfer_all, transfer_one,
};
use crate::cmd::transfer::resume::{marker_name, means_directory_content};
use crate::connection::reachability::are_servers_reachable;
use crate::connection::session::Session;
use crate::copy::preserve::change_like_local;
use crate::copy::xattrs::{self, EntryOrigin};
use crate::exit::{self, IfFound, failed_with, print_to_stderr, usage_error};
use crate::files::remote_path::{join_path, normalize_path, not_a_directory_error, utf8_remote_path};
use crate::files::umask::{FILE_MODE, NewModes};
use directory::{create_directory_if_missing, plan_owner_rights, set_owner_rights};
use store::{store_job, store_stdin};

/// Prefix of the marker file that shows that a remote directory is not completely stored yet (see `resume.rs`).
/// Files that are still being uploaded have the same prefix.
const MARKER_PREFIX: &str = UNFINISHED_PREFIX;
/// Maximum number of entries of a remote directory that are kept in memory to compare them with local files.
const LISTED_MAX: usize = 100_000;

struct StoreJob {
    local: PathBuf,
    remote: String,
    /// Whether the source was given on the command line. A pipe or device that was found in a directory is not read.
    is_argument: bool,
    /// The start time of an earlier, unfinished run of this command.
    begun: Option<SystemTime>,
    existing: RemoteEntry,
}

/// The entry at a remote path, as last seen. If it changes before the file is stored, the upload detects that.
enum RemoteEntry {
    Unknown,
    Nothing,
    Entry(Box<Attributes>),
}

/// State shared by the search and all transfers of one `gfs put`.
struct StoreContext {
    fs: Gfs,
    progress: Progress,
    stop: CancellationToken,
    fixups: Mutex<DirectoryFixups>,
    modes: NewModes,
    /// `None` for the default of the directory.
    replication: Option<u32>,
    force: bool,
    /// Keep modes, owners and times.
    preserve: bool,
    /// Store links, FIFOs, sockets and devices themselves, not the files that links lead to.
    archive: bool,
}

impl StoreContext {
    /// Shows the progress bar, and handles stop signals from now on.
    fn start(session: &Session, args: &Put) -> Result<Self> {
        Ok(Self {
            fs: session.fs.clone(),
            progress: Progress::new(session, &args.transfer),
            stop: stop_on_signal()?,
            fixups: Mutex::default(),
            modes: NewModes::new(&session.fs),
            replication: args.replication.filter(|replicas| *replicas > 0),
            force: args.force,
            preserve: args.transfer.preserves(),
            archive: args.transfer.archive,
        })
    }

    /// Whether the entry at the remote path of a file has to be looked up before the file is stored.
    fn needs_remote_entry(&self, job: &StoreJob) -> bool {
        self.preserve || self.force || job.begun.is_some()
    }
}

/// The remote path on the command line.
struct RemoteTarget<'a> {
    given: &'a str,
    path: String,
    /// Whether the target is a directory, so that sources are stored in it under their own names.
    is_directory: bool,
}

/// Work that remains for the directories once their content is stored.
#[derive(Default)]
struct DirectoryFixups {
    /// The files that mark directories as incomplete (see `resume.rs`). They are removed at the end.
    markers: Vec<(String, EntryId)>,
    /// The attributes that the directories get at the end: storing a file in a directory changes its modification time.
    changes: Vec<(String, Metadata)>,
    /// Without `-p`: the modes of new directories whose owner must not keep all rights.
    modes: Vec<(String, u32)>,
}

pub(crate) async fn run(session: &Session, args: &Put) -> Result<()> {
    let Some((remote, locals)) = args.paths.split_last() else {
        return Err(usage_error("nothing to store"));
    };
    let fs = &session.fs;
    let target = RemoteTarget::look_up(fs, utf8_remote_path(remote)?, locals).await?;
    if is_stdin(locals) {
        let context = StoreContext::start(session, args)?;
        let report =
            transfer_one(&context.progress, &context.stop, store_stdin(&context, &target.path)).await;
        return print_report(session, &args.transfer, "stored", report);
    }
    let mut roots = Vec::new();
    let mut failed = Vec::new();
    for local in locals {
        match job_for_argument(fs, args, Path::new(local), &target).await {
            Ok(job) => roots.push(job),
            Err(error) if locals.len() == 1 => return Err(error),
            // One failed source does not stop the others.
            Err(error) => failed.push(SearchResult::Failed(error)),
        }
    }
    refuse_duplicate_targets(&roots)?;
    let is_single_file = matches!((locals, roots.as_slice()), ([_], [root]) if !root.local.is_dir());
    let context = Arc::new(StoreContext::start(session, args)?);
    let search =
        FileSearch::start(&context.stop, |results| find_local_files(context.clone(), roots, failed, results));
    // Give up if nothing was stored for most of the time limit: the next files would probably time out, too.
    let is_reachable =
        async |stalled: Duration| stalled < session.timeout * 3 / 4 && are_servers_reachable(fs).await;
    let store = |job| store_job(context.clone(), job);
    let mut report =
        transfer_all(search, is_reachable, &args.transfer, &context.progress, is_single_file, store).await;
    if !report.rerun_can_transfer_more {
        remove_markers(&context).await;
        set_owner_rights(&context, &mut report).await;
    }
    if !context.stop.is_cancelled() {
        set_directory_attributes(&context, &mut report).await;
    }
    print_report(session, &args.transfer, "stored", report)
}

fn is_stdin(locals: &[OsString]) -> bool {
    matches!(locals, [local] if local == "-")
}

impl<'a> RemoteTarget<'a> {
    async fn look_up(fs: &Gfs, given: &'a str, locals: &[OsString]) -> Result<Self> {
        if locals.len() > 1 && locals.iter().any(|local| local == "-") {
            return Err(usage_error("the standard input (-) can't be combined with other sources"));
        }
        if !given.starts_with('/') {
            return Err(usage_error(format!(
                "{given:?} can't be a path in the cluster, because it has no / at the start: write gfs put LOCAL REMOTE"
            )));
        }
        let path = normalize_path(given);
        let is_directory = fs.attributes(&path).await.if_found()?.is_some_and(|entry| entry.is_directory());
        if locals.len() > 1 && !is_directory {
            return Err(not_a_directory_error(fs, given).await);
        }
        if is_directory && is_stdin(locals) {
            return Err(usage_error(format!(
                "{given} is a directory: the standard input needs a path with a file name"
            )));
        }
        Ok(Self { given, path, is_directory })
    }
}

/// Checks a source that the command line names, and chooses the remote path for it.
async fn job_for_argument(fs: &Gfs, args: &Put, path: &Path, target: &RemoteTarget<'_>) -> Result<StoreJob> {
    let local = path.display();
    let metadata = read_metadata(path, args.transfer.archive).with_context(|| local.to_string())?;
    if metadata.is_dir() && !args.recursive && !args.transfer.archive {
        return Err(usage_error(format!("{local} is a directory: add -r to store it with its contents")));
    }
    let given = target.given;
    if !target.is_directory && !metadata.is_dir() && given.ends_with('/') {
        return Err(not_a_directory_error(fs, given).await);
    }
    let job = |remote: String| StoreJob {
        local: path.to_owned(),
        remote,
        is_argument: true,
        begun: None,
        existing: RemoteEntry::Unknown,
    };
    if !target.is_directory || (metadata.is_dir() && means_directory_content(path)) {
        return Ok(job(target.path.clone()));
    }
    let name = path.file_name().and_then(OsStr::to_str);
    let name = name.ok_or_else(|| {
        usage_error(format!("{local}: the name is not UTF-8: add a new name to the remote path"))
    })?;
    let remote = join_path(&target.path, name);
    if !metadata.is_dir() {
        return Ok(job(remote));
    }
    // If the target has this source's marker file, an interrupted run made it. Continue there, not in a
    // subdirectory.
    if fs.exists(join_path(&target.path, &resume_marker_name(path)?)).await? {
        return Ok(job(target.path.clone()));
    }
    if !given.ends_with('/') && !args.transfer.quiet {
        print_to_stderr(&format!("gfs: {given} exists: storing {local} as {}", escape_controls(&remote)));
    }
    Ok(job(remote))
}

fn resume_marker_name(local: &Path) -> Result<String> {
    let local = local.canonicalize()?;
    let host = rustix::system::uname();
    Ok(marker_name(MARKER_PREFIX, &[host.nodename().to_bytes(), local.as_os_str().as_bytes()]))
}

/// Marks a remote directory as incomplete. If an earlier run has marked it already, returns the time of that mark.
async fn create_or_find_resume_marker(context: &StoreContext, job: &StoreJob) -> Result<Option<SystemTime>> {
    let fs = &context.fs;
    let path = join_path(&job.remote, &resume_marker_name(&job.local)?);
    let (id, begun) =
        match fs.create(&path).changes(context.modes.for_file(FILE_MODE).await?).replication(1).await {
            Ok(file) => (file.id(), None),
            Err(error) if failed_with!(error, AlreadyExists) => {
                let entry = fs.attributes(&path).await?;
                (entry.id, Some(entry.created))
            }
            Err(error) => return Err(error.into()),
        };
    context.fixups.lock().markers.push((path, id));
    Ok(begun)
}

/// Removes the files that mark directories as incomplete, and deletes them from the trash too.
async fn remove_markers(context: &StoreContext) {
    let fs = &context.fs;
    let markers = std::mem::take(&mut context.fixups.lock().markers);
    for (path, id) in markers {
        let removed = async {
            fs.remove(&path).await?;
            fs.remove_from_trash(id).await
        };
        if let Err(error) = removed.await {
            tracing::debug!(%path, %error, "can't remove the file that marks a directory as incomplete");
        }
    }
}

/// Gives directories their attributes, starting with the deepest ones.
async fn set_directory_attributes(context: &StoreContext, report: &mut TransferReport) {
    let directories = std::mem::take(&mut context.fixups.lock().changes);
    for (path, local) in directories.into_iter().rev() {
        // The directory may have been removed meanwhile.
        let changed = change_like_local(&context.fs, path.as_str().into(), &local).await;
        let Err(error) = changed.if_found() else { continue };
        let error = anyhow!(error).context(path);
        report.report_failure(&error);
        if exit::code_of(&error) == exit::UNAVAILABLE {
            // Each of the remaining directories would wait for the whole time limit, too.
            return;
        }
    }
}

/// Refuses two sources with the same name: the second would replace the first.
fn refuse_duplicate_targets(roots: &[StoreJob]) -> Result<()> {
    let mut names = BTreeMap::new();
    for StoreJob { local, remote, .. } in roots {
        // The contents of several directories, such as `a/.` and `b/.`, may be stored in the same directory.
        if let Some(other) = names.insert(remote, local)
            && !(means_directory_content(other) && means_directory_content(local))
        {
            return Err(usage_error(format!(
                "{} and {} would both be stored as {remote}: store them in different directories",
                other.display(),
                local.display()
            )));
        }
    }
    Ok(())
}

/// Finds all files below the sources that the command line names (`roots`). Each remote directory is made
/// before its files are reported.
async fn find_local_files(
    context: Arc<StoreContext>,
    roots: Vec<StoreJob>,
    failed: Vec<SearchResult<StoreJob>>,
    results: SearchSender<StoreJob>,
) {
    for found in failed {
        if results.send(found).await.is_err() {
            return;
        }
    }
    let mut waiting: Vec<StoreJob> = roots.into_iter().rev().collect();
    while let Some(job) = waiting.pop() {
        let found = visit_and_create_remote_dir(&context, job, &mut waiting).await;
        for found in found.unwrap_or_else(|error| vec![SearchResult::Failed(error)]) {
            if results.send(found).await.is_err() {
                return;
            }
        }
    }
}

/// Passes a file on to the transfer. For a directory, makes the remote directory and adds its entries to
/// `waiting`.
async fn visit_and_create_remote_dir(
    context: &StoreContext,
    mut job: StoreJob,
    waiting: &mut Vec<StoreJob>,
) -> Result<Vec<SearchResult<StoreJob>>> {
    let fs = &context.fs;
    let local = job.local.display().to_string();
    let metadata = read_metadata(&job.local, context.archive).with_context(|| local.clone())?;
    if metadata.is_file() || (!metadata.is_dir() && (job.is_argument || context.archive)) {
        context.progress.add_to_total(metadata.len());
        return Ok(vec![SearchResult::File(job)]);
    }
    if !metadata.is_dir() {
        print_to_stderr(&format!("gfs: {local}: skipped: neither file nor directory"));
        return Ok(vec![SearchResult::Skipped]);
    }
    let (entry, origin) = create_directory_if_missing(context, &job.remote, metadata.mode()).await?;
    let is_new = origin == EntryOrigin::New;
    if context.archive {
        let mirrored = xattrs::mirror_xattrs_to_cluster(fs, &job.local, &entry, origin).await;
        mirrored.map_err(|error| exit::named(error, &job.remote)).with_context(|| local.clone())?;
    }
    if context.preserve {
        context.fixups.lock().changes.push((job.remote.clone(), metadata.clone()));
    } else if is_new || job.begun.is_some_and(|begun| entry.created >= begun) {
        plan_owner_rights(context, &job.remote, &entry, metadata.mode());
    }
    if job.is_argument {
        job.begun = create_or_find_resume_marker(context, &job).await?;
    }
    let mut existing = if is_new || !context.needs_remote_entry(&job) {
        BTreeMap::new()
    } else {
        list_remote_unless_too_many(fs, &job.remote).await?
    };
    let is_known = is_new || !existing.is_empty();
    let first_below = waiting.len();
    let mut found = vec![SearchResult::Directory];
    for entry in read_directory(job.local, context.archive).await.with_context(|| local.clone())? {
        match entry {
            LocalEntry::Entry(local, name) => {
                let remote = join_path(&job.remote, &name);
                let existing = match existing.remove(&name) {
                    Some(entry) => RemoteEntry::Entry(Box::new(entry)),
                    None if is_known => RemoteEntry::Nothing,
                    None => RemoteEntry::Unknown,
                };
                waiting.push(StoreJob { local, remote, is_argument: false, begun: job.begun, existing });
            }
            LocalEntry::Link(path) => {
                print_to_stderr(&format!("gfs: {}: skipped: a link to a directory", path.display()));
                found.push(SearchResult::Skipped);
            }
            LocalEntry::NotUtf8(path) => found.push(SearchResult::Failed(anyhow!(
                "{}: can't be stored: the name is not UTF-8; rename it",
                path.display()
            ))),
        }
    }
    waiting[first_below..].reverse();
    Ok(found)
}

/// Reads the attributes of a local file. Follows a link, unless links are stored themselves.
fn read_metadata(local: &Path, archive: bool) -> io::Result<Metadata> {
    // `link/` and `link/.` mean the directory that the link points to.
    if archive && !means_directory_content(local) { local.symlink_metadata() } else { local.metadata() }
}

/// The entries of a remote directory by name. One listing replaces a request for each file. The result is
/// empty if there are too many entries.
async fn list_remote_unless_too_many(fs: &Gfs, remote: &str) -> Result<BTreeMap<String, Attributes>> {
    let mut entries = fs.list(remote).stream();
    let mut existing = BTreeMap::new();
    while let Some(entry) = entries.try_next().await? {
        if existing.len() == LISTED_MAX {
            return Ok(BTreeMap::new());
        }
        existing.insert(entry.name.clone(), entry);
    }
    Ok(existing)
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum LocalEntry {
    /// An entry to store: its path and name.
    Entry(PathBuf, String),
    /// A link to a directory: following it could loop.
    Link(PathBuf),
    NotUtf8(PathBuf),
}

/// The entries of a local directory, sorted.
async fn read_directory(path: PathBuf, archive: bool) -> Result<Vec<LocalEntry>> {
    tokio::task::spawn_blocking(move || {
        let mut entries = Vec::new();
        for entry in std::fs::read_dir(&path)? {
            let entry = entry?;
            let path = entry.path();
            entries.push(match entry.file_name().into_string() {
                Ok(_) if !archive && path.is_symlink() && path.is_dir() => LocalEntry::Link(path),
                Ok(name) => LocalEntry::Entry(path, name),
                Err(_) => LocalEntry::NotUtf8(path),
            });
        }
        entries.sort();
        Ok(entries)
    })
    .await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_sources_with_the_same_name_are_refused() {
        let job = |local: &str, remote: &str| StoreJob {
            local: local.into(),
            remote: remote.into(),
            is_argument: true,
            begun: None,
            existing: RemoteEntry::Unknown,
        };
        refuse_duplicate_targets(&[job("a/x", "/docs/x"), job("b/y", "/docs/y")]).unwrap();
        let error =
            refuse_duplicate_targets(&[job("a/x", "/docs/x"), job("b/y", "/docs/y"), job("b/x", "/docs/x")]);
        let error = error.unwrap_err();
        assert_eq!(exit::code_of(&error), exit::USAGE);
        assert!(error.to_string().starts_with("a/x and b/x would both be stored as /docs/x"), "{error}");
    }
}
