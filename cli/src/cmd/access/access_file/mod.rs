//! `gfs access export` and `gfs access apply` (decision 0112). `cluster` reads a cluster into a description, `plan` compares
//! a description with a cluster, and `steps` carries the plan out. None of them knows the file or the command line.
//!
//! May use: `policy_file`, `readable`.

pub(crate) mod cluster;
pub(crate) mod description;
pub(crate) mod format;
#[cfg(test)]
pub(crate) mod fuzz;
pub(crate) mod plan;
mod steps;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::{ErrorKind, Gfs, Lock};
use gfs_proto::path::FilePath;
use gfs_proto::text::{count_of, escape_controls};
use serde::Serialize;

use self::cluster::Cluster;
use self::description::Description;
use self::format::{AccessFile, FILE_BYTES_MAX, Secrets, render};
use self::plan::{Change, LeftOut, Plan};
pub(crate) use self::steps::GATEWAYS_FORGET_AFTER;
use crate::args::{AccessApply, AccessExport, TopSettings};
use crate::cmd::access::readable::describe_readable;
use crate::connection::session::{Session, run_connected};
use crate::exit::{print_to_stderr, usage_error};
use crate::files::local_temp_file::TemporaryFile;
use crate::files::remote_path::normalize_path;
use crate::output::json::json_structs;
use crate::output::print_line;
use crate::output::results::AccessResult;
use crate::values::local_path;

/// Keeps two runs apart.
const LOCK_FILE: &str = "/.gfs/access.lock";
/// Longer than the lock of a killed run lasts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(120);
/// For so many new users the report says what they can read. Each takes a call for each bucket.
const DESCRIBED_USERS_MAX: usize = 10;

fn parse_root(typed: &str) -> Result<String> {
    let root = normalize_path(typed);
    FilePath::parse(&root).map_err(|reason| usage_error(format!("--root {typed:?}: {reason}")))?;
    Ok(root)
}

pub(crate) async fn export(top: &TopSettings, args: &AccessExport) -> Result<()> {
    Box::pin(run_connected(top, &args.settings, export_connected, args)).await
}

async fn export_connected(session: &Session, args: &AccessExport) -> Result<()> {
    let root = parse_root(&args.root)?;
    let description = Box::pin(Cluster::read(&session.fs, &root, None)).await?.describe();
    let text = render(&description, &root, if args.secrets { Secrets::Include } else { Secrets::LeaveOut });
    if text.len() > FILE_BYTES_MAX {
        print_to_stderr("gfs: this export is too large for `gfs access apply`: split it into several files");
    }
    match args.output.as_deref().filter(|path| *path != Path::new("-")) {
        None => session.print(&AccessResult::Exported { toml: &text }, || text.trim_end().to_owned()),
        Some(path) => {
            let path = local_path::resolve(path)?;
            write_private(&path, &text).await.with_context(|| format!("can't write {}", path.display()))
        }
    }
}

/// A new file takes the place of an old one, whose mode may let others read it.
async fn write_private(path: &Path, text: &str) -> Result<()> {
    if std::fs::metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(usage_error("it is not a regular file: name another one, or leave out --output"));
    }
    TemporaryFile::replace(path, 0o600, text).await
}

/// Checks a file against the cluster, and changes nothing. `root` is the directory of the buckets.
pub(crate) async fn plan_for(fs: &Gfs, file: &AccessFile, root: &str, left_out: LeftOut) -> Result<Plan> {
    let cluster = Box::pin(Cluster::read(fs, root, Some(&file.description))).await?;
    Plan::new(&file.description, &cluster, left_out)
        .map_err(|conflicts| file.refuse(conflicts.into_iter().map(|it| (it.subject, it.setting, it.text))))
}

pub(crate) async fn apply(top: &TopSettings, args: &AccessApply) -> Result<()> {
    let root = parse_root(&args.root)?;
    let path = if args.file == Path::new("-") { args.file.clone() } else { local_path::resolve(&args.file)? };
    // Before the connection, so that a mistake shows even without a cluster.
    let file = AccessFile::read(&path, &root)?;
    if args.prune && file.description == Description::default() {
        return Err(usage_error(
            "the file is empty, so --prune would remove all users and keys; nothing was changed. If a command generated the file, check that command",
        ));
    }
    let connected =
        async |session: &Session, args: &AccessApply| apply_connected(session, args, &file, &root).await;
    Box::pin(run_connected(top, &args.settings, connected, args)).await
}

/// `None` if the cluster can't make the lock's file: it must be possible to take rights away when its disks are full.
async fn wait_for_other_runs(fs: &Gfs) -> Result<Option<Lock>> {
    match fs.lock(LOCK_FILE).parents().wait(LOCK_TIMEOUT).await {
        Err(error) if error.kind() == ErrorKind::Locked => {
            Err(error).context("another `gfs access apply` is running: try again when it has finished")
        }
        taken => Ok(taken.ok()),
    }
}

#[derive(Serialize)]
struct ApplyJson<'a> {
    dry_run: bool,
    changes: Vec<ChangeJson<'a>>,
    notes: &'a [String],
}

async fn apply_connected(session: &Session, args: &AccessApply, file: &AccessFile, root: &str) -> Result<()> {
    let left_out = if args.prune { LeftOut::Remove } else { LeftOut::Keep };
    let mut plan = plan_for(&session.fs, file, root, left_out).await?;
    let mut lock = None;
    if !args.dry_run && !plan.changes.is_empty() {
        lock = Box::pin(wait_for_other_runs(&session.fs)).await?;
        plan = plan_for(&session.fs, file, root, left_out).await?;
    }
    if !session.json {
        plan.changes.iter().try_for_each(|change| print_line(&describe_change(change)))?;
    }
    if !args.dry_run {
        let done = plan.carry_out(&session.fs).await;
        if let Some(lock) = lock {
            // It also ends with the session.
            lock.release().await.ok();
        }
        done?;
        let mut readable = Vec::new();
        for user in plan.new_users().take(DESCRIBED_USERS_MAX) {
            readable.extend(Box::pin(describe_readable(&session.fs, user)).await.ok().flatten());
        }
        plan.notes.append(&mut readable);
    }
    let changes = plan.changes.iter().map(ChangeJson::new).collect();
    session.print(&ApplyJson { dry_run: args.dry_run, changes, notes: &plan.notes }, || {
        let count = count_of(plan.changes.len() as u64, "change");
        let summary = match (plan.changes.is_empty(), args.dry_run) {
            (true, _) => "nothing to change: the cluster matches the file".to_owned(),
            (false, true) => format!("{count} would be made; this was a dry run"),
            (false, false) => format!("made {count}"),
        };
        let notes = plan.notes.iter().map(|note| format!("note: {}", escape_controls(note)));
        notes.chain([summary]).collect::<Vec<_>>().join("\n")
    })
}

/// `change key app: secret, rights`
pub(crate) fn describe_change(Change { action, subject, settings }: &Change) -> String {
    let colon = if settings.is_empty() { "" } else { ": " };
    escape_controls(&format!("{} {subject}{colon}{}", action.name(), settings.join(", ")))
}

json_structs! {
    struct ChangeJson<'a> from (change: &'a Change) {
        action: &'static str = change.action.name(),
        kind: &'static str = change.subject.kind(),
        name: Option<&'a str> = change.subject.name(),
        settings: &'a [&'a str] = &change.settings,
    }
}
