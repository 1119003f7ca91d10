//! Counts and prints what a run does: progress, changes, failures and the summary.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use gfs_proto::text::{escape_controls, show_bytes};
use indicatif::ProgressBar;
use parking_lot::Mutex;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::cmd::transfer::progress::progress_bar;
use crate::copy::policy::Action;
use crate::exit::{self, Interrupted, PartialFailure, error_with_advice, print_to_stderr};
use crate::output::results::FileResult;
use crate::output::{print_unsorted, print_value};

/// After so many timeouts without a copy between them, the run ends: each further file would wait as long.
const TIMEOUTS_MAX: u32 = 16;

/// What is printed.
#[derive(Clone, Default)]
pub(crate) struct Output {
    pub(crate) is_json: bool,
    pub(crate) is_quiet: bool,
    pub(crate) lists_changes: bool,
    pub(crate) is_dry_run: bool,
    /// Stands for the top in messages. Without it, paths are relative.
    pub(crate) top: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct Loss {
    pub(crate) count: u64,
    pub(crate) example: String,
}

/// The result, as printed by --json.
#[derive(Serialize, Default)]
pub(crate) struct Totals {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
    directories: u64,
    linked: u64,
    updated: u64,
    deleted: u64,
    unchanged: u64,
    changed_meanwhile: u64,
    failed: u64,
    pub(crate) not_preserved: BTreeMap<&'static str, Loss>,
    dry_run: bool,
    seconds: f64,
    #[serde(skip)]
    first_code: Option<u8>,
    #[serde(skip)]
    timeouts: u32,
    #[serde(skip)]
    has_given_up: bool,
}

impl Totals {
    fn describe(&self) -> String {
        let Self { files, directories, linked, updated, deleted, unchanged, .. } = self;
        let bytes = show_bytes(self.bytes);
        let noun = if *directories == 1 { "directory" } else { "directories" };
        format!(
            "{files} copied ({bytes}), {directories} {noun} made, {linked} linked, {updated} updated, {deleted} deleted, {unchanged} unchanged"
        )
    }
}

pub(crate) struct Report {
    pub(crate) bar: ProgressBar,
    totals: Mutex<Totals>,
    pub(crate) stop: CancellationToken,
    started: Instant,
    output: Output,
}

impl Report {
    pub(crate) fn new(output: Output, stop: CancellationToken) -> Self {
        let bar = progress_bar(
            output.is_quiet || output.is_json,
            None,
            "{elapsed}  {bytes}  {binary_bytes_per_sec}  {wide_msg}",
        );
        if !bar.is_hidden() {
            bar.enable_steady_tick(Duration::from_millis(200));
        }
        let totals = Mutex::new(Totals { dry_run: output.is_dry_run, ..Totals::default() });
        Self { bar, totals, stop, started: Instant::now(), output }
    }

    fn show_path(&self, path: &Path) -> String {
        match (&self.output.top, path.as_os_str().is_empty()) {
            (Some(top), true) => top.clone(),
            (Some(top), false) => Path::new(top).join(path).display().to_string(),
            (None, true) => ".".to_owned(),
            (None, false) => path.display().to_string(),
        }
    }

    pub(crate) fn record(&self, action: Action, path: &Path) {
        let Some(verb) = self.count(action).filter(|_| self.output.lists_changes) else { return };
        let path = self.show_path(path);
        let line = FileResult::Synced { action: verb, path: &path };
        let print =
            || print_value(self.output.is_json, &line, || format!("{verb:6} {}", escape_controls(&path)));
        if self.bar.suspend(print).is_err() {
            self.stop.cancel();
        }
    }

    /// Returns the verb for a change.
    fn count(&self, action: Action) -> Option<&'static str> {
        let totals = &mut *self.totals.lock();
        let (counter, count, verb) = match action {
            Action::Copy { bytes } => {
                totals.bytes += bytes;
                totals.timeouts = 0;
                (&mut totals.files, 1, Some("copy"))
            }
            Action::MakeDirectory => (&mut totals.directories, 1, Some("mkdir")),
            Action::Link => (&mut totals.linked, 1, Some("link")),
            Action::Update | Action::UpdateDirectory => (&mut totals.updated, 1, Some("update")),
            Action::Delete { entries } => (&mut totals.deleted, entries, (entries > 0).then_some("delete")),
            Action::Keep | Action::KeepDirectory => (&mut totals.unchanged, 1, None),
        };
        *counter += count;
        if !self.bar.is_hidden() {
            self.bar.set_message(totals.describe());
        }
        verb
    }

    /// `what` is a key of the JSON, and is listed in the manual.
    pub(crate) fn record_loss(&self, what: &'static str, path: &Path) {
        let mut totals = self.totals.lock();
        totals
            .not_preserved
            .entry(what)
            .or_insert_with(|| Loss { count: 0, example: self.show_path(path) })
            .count += 1;
    }

    pub(crate) fn record_concurrent_change(&self, path: &Path) {
        self.totals.lock().changed_meanwhile += 1;
        self.warn(path, "was changed or removed during the run: the next run catches up");
    }

    pub(crate) fn record_failure(&self, path: &Path, error: &anyhow::Error) {
        let code = exit::code_of(error);
        self.warn(path, &exit::message_of(error));
        let mut totals = self.totals.lock();
        totals.failed += 1;
        totals.first_code.get_or_insert(code);
        totals.timeouts += u32::from(exit::is_outage(error));
        if totals.timeouts >= TIMEOUTS_MAX {
            totals.has_given_up = true;
            self.stop.cancel();
        }
    }

    fn warn(&self, path: &Path, text: &str) {
        self.bar
            .suspend(|| print_to_stderr(&format!("gfs: {}: {text}", escape_controls(&self.show_path(path)))));
    }

    pub(crate) fn note(&self, text: &str) {
        if !self.output.is_quiet {
            self.bar.suspend(|| print_to_stderr(&format!("gfs: {text}")));
        }
    }

    pub(crate) fn check_no_concurrent_change(&self) -> Result<()> {
        match self.totals.lock().changed_meanwhile {
            0 => Ok(()),
            count => {
                let what = format!(
                    "the copy may be incomplete: {count} of its entries changed or vanished during the run"
                );
                Err(error_with_advice(
                    exit::SOURCE_CHANGED,
                    what,
                    "run the command again, or make a snapshot with `gfs snapshot` and copy the snapshot",
                ))
            }
        }
    }

    /// Ends the progress bar.
    pub(crate) fn take_totals(&self) -> Totals {
        self.bar.finish_and_clear();
        std::mem::take(&mut *self.totals.lock())
    }

    /// The outcome of the command, given that of the engine. A refusal says more than the failures of entries.
    pub(crate) fn outcome_after(&self, run: Result<()>) -> Result<()> {
        run?;
        let totals = self.totals.lock();
        let Totals { failed, has_given_up: given_up, .. } = *totals;
        if self.stop.is_cancelled() && !given_up {
            return Err(Interrupted.into());
        }
        let all = failed
            + totals.files
            + totals.directories
            + totals.linked
            + totals.updated
            + totals.deleted
            + totals.unchanged;
        totals.first_code.map_or(Ok(()), |code| Err(PartialFailure { failed, all, given_up, code }.into()))
    }

    pub(crate) fn print_summary(&self) -> Result<()> {
        self.bar.finish_and_clear();
        let mut totals = self.totals.lock();
        totals.seconds = self.started.elapsed().as_secs_f64();
        for (what, Loss { count, example }) in &totals.not_preserved {
            let more = if *count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            print_to_stderr(&format!(
                "gfs: not preserved: {}, of \"{}\"{more}",
                what.replace('_', " "),
                escape_controls(example)
            ));
        }
        print_unsorted(self.output.is_json, &*totals, || match (self.output.is_quiet, totals.dry_run) {
            (true, _) => String::new(),
            (false, true) => format!("dry run: {}", totals.describe()),
            (false, false) => format!("{} in {:.1} s", totals.describe(), totals.seconds),
        })
    }
}
