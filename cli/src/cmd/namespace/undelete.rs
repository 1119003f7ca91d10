//! `gfs undelete`

use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Result;
use gfs_client::fs::{Cause, Error, Gfs, UndeleteOutcome, Undeleted, UndeletedPath, VersionId};
use gfs_proto::text::{count_of, escape_controls, shell_quote};
use parking_lot::Mutex;

use super::trash::{find_in_trash, not_in_trash_error, trash_id};
use crate::args::Undelete;
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice, print_to_stderr};
use crate::files::for_each_path::PathTally;
use crate::files::remote_path::normalize_path;
use crate::output::results::FileResult;
use crate::output::{ProgressLine, print_above_progress, print_line, print_value};
use crate::values::date::TimeArgument;

/// Number of deletions that are kept in memory. Each page reads the list of all deletions again.
const PAGE_SIZE: usize = 1_000_000;

pub(crate) async fn run(session: &Session, args: &Undelete) -> Result<()> {
    let (fs, path) = (&session.fs, &*normalize_path(&args.path));
    let target = &*args.to.as_deref().map_or(path.to_owned(), normalize_path);
    let mut undelete = fs.undelete(path).to(target);
    if let Some(id) = args.id {
        // The SDK would take the id of any deleted entry.
        if fs.file_version(path, id).await.is_err()
            && find_in_trash(session, path, trash_id(path, Some(id))?).await?.is_none()
        {
            return Err(nothing_found(session, path, args.id).await?);
        }
        undelete = undelete.id(id);
    }
    let time_of =
        |time: &Option<TimeArgument>| time.as_ref().and_then(|time| time.to_time(SystemTime::now()));
    if let Some(time) = time_of(&args.since) {
        undelete = undelete.since(time);
    }
    if let Some(time) = time_of(&args.as_of) {
        undelete = undelete.as_of(time);
    }
    if args.dry_run {
        undelete = undelete.dry_run();
    }
    let progress = ProgressLine::show(session.json, "{pos} paths done  {msg}");
    let report = Report { is_json: session.json, is_dry_run: args.dry_run, ..Report::default() };
    let report = Arc::new(Mutex::new(report));
    let shared = Arc::clone(&report);
    let undelete = undelete.in_pages(PAGE_SIZE, move |page| shared.lock().add_page(&page));
    let undelete = undelete.listing_progress(progress.message_callback("deletions listed"));
    let undone = undelete.progress(progress.callback()).await;
    let report = std::mem::take(&mut *report.lock());
    drop(progress);
    if undone.is_err() && report.restored > 0 && !args.dry_run {
        print_to_stderr(&format!(
            "gfs: {} restored before the failure: repeat the command{} to get the rest",
            report.restored,
            if args.as_of.is_some() { "" } else { " with --since" }
        ));
    }
    match undone {
        Ok(undone) => finish_report(report, args, (path, target), &undone),
        Err(error) if is_not_in_trash(&error, target) && args.since.is_some() && fs.exists(path).await? => {
            let what = format!("nothing below {path} was deleted since that time");
            let step = "give an earlier time; `gfs trash list` shows what can be restored";
            Err(error_with_advice(exit::NOT_FOUND, what, step))
        }
        Err(error) if is_not_in_trash(&error, target) => Err(nothing_found(session, path, args.id).await?),
        Err(error) => {
            let has_versions =
                args.id.is_none() && fs.versions(path).await.is_ok_and(|versions| versions.len() > 1);
            if has_versions && matches!(error.cause(), Some(Cause::AlreadyExists { .. })) && path == target {
                let step = format!(
                    "`gfs ls --versions {}` lists its versions, and --id restores one of them",
                    shell_quote(path)
                );
                return Err(exit::with_advice(error, &step));
            }
            Err(explain(path, target, error))
        }
    }
}

/// Restores the version or the entry in the trash that has this id, and prints nothing.
pub(crate) async fn restore_by_id(fs: &Gfs, path: &str, target: &str, id: VersionId) -> Result<()> {
    let undone = fs.undelete(path).to(target).id(id).await.map_err(|error| explain(path, target, error))?;
    undone.below.into_iter().try_for_each(|one| {
        if let UndeleteOutcome::Failed(error) = one.outcome {
            Err(explain(&one.path, &one.target, error))
        } else {
            Ok(())
        }
    })
}

async fn nothing_found(session: &Session, path: &str, id: Option<VersionId>) -> Result<anyhow::Error> {
    if session.fs.directory_with_versions(path).await?.is_none() {
        return not_in_trash_error(session, path, trash_id(path, id)?).await;
    }
    let what = format!("{path}: nothing to restore: it has no older version, and is not in the trash");
    Ok(error_with_advice(
        exit::NOT_FOUND,
        what,
        "`gfs ls --versions` and `gfs trash list` show what can be restored",
    ))
}

/// Prints the paths page by page, and counts them for the summary.
#[derive(Default)]
struct Report {
    is_json: bool,
    is_dry_run: bool,
    tally: PathTally,
    below: usize,
    restored: usize,
    hidden: usize,
    existing: usize,
    /// A closed output ends the printing, but not the restore.
    output_error: Option<anyhow::Error>,
}

impl Report {
    fn add_page(&mut self, page: &Undeleted) {
        let count =
            |is: fn(&UndeleteOutcome) -> bool| page.below.iter().filter(|one| is(&one.outcome)).count();
        self.below += page.below.len();
        self.restored += count(|it| matches!(it, UndeleteOutcome::Restored | UndeleteOutcome::WrittenSince));
        self.hidden += count(|it| matches!(it, UndeleteOutcome::RestoredAsVersion));
        self.existing += count(|it| matches!(it, UndeleteOutcome::Exists));
        if self.output_error.is_none() {
            self.output_error =
                page.named.iter().chain(&page.below).try_for_each(|one| report_path(self, one)).err();
        }
    }
}

fn finish_report(
    mut report: Report,
    args: &Undelete,
    (path, target): (&str, &str),
    undone: &Undeleted,
) -> Result<()> {
    report.add_page(undone);
    let Report { is_json, mut tally, below, restored, hidden, existing, output_error, .. } = report;
    if let Some(error) = output_error {
        return Err(error);
    }
    if undone.untried > 0 {
        tally.mark_rest_skipped();
    }
    let mut summary = format!(
        "{restored} {} below {}",
        if args.dry_run { "would be restored" } else { "restored" },
        escape_controls(target)
    );
    if hidden > 0 {
        summary += &format!("; {hidden} were deleted before, and are old versions again");
    }
    if existing > 0 {
        summary += &format!(
            "; {existing} exist already, and their deleted versions stay in the trash (--dry-run names them)"
        );
    }
    if below > 0 && !is_json {
        print_line(&summary)?;
    }
    if undone.earlier > 0 && args.since.is_none() {
        print_to_stderr(&format!(
            "gfs: left out {} deleted earlier: `gfs undelete {} --dry-run` lists what else can be restored",
            count_of(undone.earlier, "path"),
            shell_quote(path)
        ));
    }
    tally.into_result()
}

fn report_path(report: &mut Report, one: &UndeletedPath) -> Result<()> {
    let UndeletedPath { path, target, id, outcome, earlier_file, .. } = one;
    let shown = escape_controls(path);
    if let Some(earlier) = earlier_file {
        print_to_stderr(&format!(
            "gfs: {shown} was replaced after that time, and this is its last content: `gfs undelete {} --id {earlier} --to PATH` \
             restores the file of that time",
            escape_controls(&shell_quote(path))
        ));
    }
    match outcome {
        UndeleteOutcome::Restored => {}
        UndeleteOutcome::WrittenSince => print_to_stderr(&format!(
            "gfs: {shown} was changed in place after that time, which leaves no version: the copy has these changes"
        )),
        UndeleteOutcome::Transient => {
            print_to_stderr(&format!(
                "gfs: skipped {shown}, a journal or lock file that programs would act on: `gfs undelete {}` restores it",
                escape_controls(&shell_quote(path))
            ));
            return Ok(());
        }
        UndeleteOutcome::Failed(error) => {
            report.tally.report_failure(path, &explain(path, target, error.clone()));
            return Ok(());
        }
        UndeleteOutcome::Exists if report.is_dry_run => {
            print_to_stderr(&format!("gfs: {shown} exists, so what was deleted there would stay deleted"));
            return Ok(());
        }
        UndeleteOutcome::Exists | UndeleteOutcome::RestoredAsVersion | _ => return Ok(()),
    }
    report.tally.count_success();
    let json = FileResult::Undeleted { path, target, id: id.map(|id| id.raw()) };
    if !report.is_json && !report.is_dry_run {
        return Ok(());
    }
    print_above_progress(|| print_value(report.is_json, &json, || escape_controls(target)))
}

/// A missing directory above the target gives `NotFound` too, with its path.
fn is_not_in_trash(error: &Error, target: &str) -> bool {
    matches!(error.cause(), Some(Cause::NotFound { what }) if !target.starts_with(what.as_str()))
}

fn explain(path: &str, target: &str, error: Error) -> anyhow::Error {
    let (what, step) = match error.cause().filter(|_| !error.is_timeout()) {
        Some(_) if is_not_in_trash(&error, target) => {
            (format!("{path}: no longer in the trash"), "`gfs trash list` shows what can be restored")
        }
        Some(Cause::NotFound { what }) => (
            format!("{path} can't be restored to {target}: {what}: not found"),
            "restore that directory first, or make it with `gfs mkdir -p`, or restore elsewhere with --to PATH",
        ),
        Some(Cause::AlreadyExists { path: taken }) => (
            format!("{path} can't be restored: {taken}: exists already"),
            "restore it elsewhere with --to PATH, or move the existing one away with `gfs mv`",
        ),
        Some(Cause::CrossesVolumes { .. }) => (
            format!("{path} can't be restored to {target}, which is in another volume"),
            "restore it to a path in the volume where it was deleted; `gfs volume list` shows the volumes",
        ),
        Some(cause @ Cause::BadArgument { what }) if *cause == Cause::version_at_other_path(path) => (
            what.clone(),
            "leave out --to, copy a directory with --as-of, or copy a file: gfs cat PATH --id ID | gfs put - TARGET",
        ),
        Some(_) | None => return error.into(),
    };
    error_with_advice(exit::code_of(&error.into()), what, step)
}
