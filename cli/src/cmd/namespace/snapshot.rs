//! `gfs snapshot`

use anyhow::Result;
use gfs_client::fs::{Cause, Error, Gfs, Versioning};

use crate::args::Snapshot;
use crate::connection::session::Session;
use crate::exit::{self, print_to_stderr};
use crate::files::patterns::{PathUse, expand_to_one_path};
use crate::files::remote_path::normalize_path;
use crate::output::ProgressLine;
use crate::output::results::FileResult;

/// Copies a file or directory. The copy shares chunks with the original until either is changed.
pub(crate) async fn run(session: &Session, args: &Snapshot) -> Result<()> {
    let source = &*expand_to_one_path(&session.fs, &args.source, PathUse::Look).await?;
    let target = &*normalize_path(&args.target);
    let progress = ProgressLine::show(session.json, "{pos} names and chunks copied");
    let id = session.fs.copy(source, target).progress(progress.callback()).returning_id().await;
    drop(progress);
    let id = id.map_err(explain_refusal)?;
    // The copy is made, so an error here must not fail the command.
    if has_versions_or_lock(&session.fs, source).await.unwrap_or(false) {
        print_to_stderr(&format!(
            "gfs: {target} has only the current files: old versions, object locks and their settings stay with {source}"
        ));
    }
    session.print(&FileResult::Copied { source, target, id: id.raw() }, String::new)
}

async fn has_versions_or_lock(fs: &Gfs, path: &str) -> Result<bool, Error> {
    let entry = fs.attributes(path).await?;
    // Masters without change counters have no versions, and no totals either.
    if !entry.is_directory() || entry.change == 0 {
        return Ok(entry.is_immutable);
    }
    let usage = fs.own_usage(path).await?;
    Ok(usage.versioning != Versioning::Off || usage.versioned_directories > 0)
}

/// Replaces the usual advice, because `gfs snapshot` has no `--force`, and keeps the original.
fn explain_refusal(error: Error) -> anyhow::Error {
    // The masters refuse this in the words of a move.
    if let Some(Cause::BadRename { source_path, target_path, reason }) = error.cause() {
        let what = format!("can't copy {source_path} to {target_path}: {reason}");
        return exit::error_with_advice(
            exit::code_of(&error.into()),
            what,
            "choose a path outside the source",
        );
    }
    exit::advise!(error,
        CrossesVolumes => "choose a path in the same volume, or copy with `gfs get -a` and `gfs put -a`",
        AlreadyExists => "choose a new path, or move the existing one away with `gfs mv`",
    )
}

#[cfg(test)]
mod tests {
    use gfs_client::fs::Cause;

    use super::*;

    #[test]
    fn snapshot_error_does_not_suggest_force() {
        let error = explain_refusal(Cause::AlreadyExists { path: "/b".into() }.into());
        assert_eq!((exit::code_of(&error), error.to_string().as_str()), (exit::EXISTS, "/b: exists already"));
        assert!(exit::advice_for(&error).unwrap().contains("gfs mv"));
    }
}
