//! The options and the result of `undelete`.

use std::time::UNIX_EPOCH;

use gfs_client::fs::{self, UndeleteOutcome};
use pyo3::prelude::*;

use crate::connection::{with_flags, with_values};
use crate::convert::{Path, parse_seconds};
use crate::runtime::block_on;

/// Times are seconds since 1970.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct UndeleteOptions {
    to: Option<Path>,
    since: Option<f64>,
    as_of: Option<f64>,
    dry_run: bool,
}

/// The fields of `gfs.Undeleted`, as a `dict`.
#[derive(IntoPyObject)]
pub(crate) struct UndeletedPath {
    path: String,
    target: String,
    outcome: &'static str,
    error: Option<String>,
}

impl From<fs::UndeletedPath> for UndeletedPath {
    fn from(one: fs::UndeletedPath) -> Self {
        let (outcome, error) = match one.outcome {
            UndeleteOutcome::RestoredAsVersion => ("version", None),
            UndeleteOutcome::WrittenSince => ("written_since", None),
            UndeleteOutcome::Exists => ("exists", None),
            UndeleteOutcome::Transient => ("skipped", None),
            UndeleteOutcome::Failed(error) => ("failed", Some(error.to_string())),
            UndeleteOutcome::Restored | _ => ("restored", None),
        };
        Self { path: one.path, target: one.target, outcome, error }
    }
}

pub(crate) fn run(
    py: Python<'_>,
    undelete: fs::Undelete,
    options: UndeleteOptions,
) -> PyResult<Vec<UndeletedPath>> {
    let undelete = with_values!(undelete, options: to => |to| to.0);
    let undelete =
        with_values!(undelete, options: since, as_of => |seconds| UNIX_EPOCH + parse_seconds(seconds)?);
    let undone = block_on(py, with_flags!(undelete, options: dry_run))?;
    Ok(undone.named.into_iter().chain(undone.below).map(Into::into).collect())
}
