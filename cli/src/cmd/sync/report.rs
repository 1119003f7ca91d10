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

use crate::args::SyncTrees;
use crate::cmd::transfer::jobs_and_progress::progress_bar;
use crate::exit::{self, Interrupted, PartialFailure, print_to_stderr};
use crate::output::print_value;

/// After so many timeouts without a copy between them, the run ends: each further file would wait as long.
const TIMEOUTS_MAX: u32 = 16;

#[derive(Clone, Copy)]
pub(super) enum Action {
    Copy { bytes: u64 },
    MakeDirectory,
    Link,
    Update,
    Delete { entries: u64 },
    Keep,
}

#[derive(Serialize)]
struct Loss {
    count: u64,
    example: String,
}

/// The result, as printed by --json.
#[derive(Serialize, Default)]
struct Totals {
    files: u64,
    bytes: u64,
    directories: u64,
    linked: u64,
    updated: u64,
    deleted: u64,
    unchanged: u64,
    changed_meanwhile: u64,
    failed: u64,
    not_preserved: BTreeMap<&'static str, Loss>,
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
        format!(
            "{files} copied ({bytes}), {directories} directories made, {linked} linked, {updated} updated, {deleted} deleted, {unchanged} unchanged"
        )
    }
}

pub(super) struct Report {
    pub(super) bar: ProgressBar,
    totals: Mutex<Totals>,
    stop: CancellationToken,
    started: Instant,
    is_json: bool,
    is_quiet: bool,
    lists_changes: bool,
}

fn show_path(path: &Path) -> String {
    if path.as_os_str().is_empty() { ".".to_owned() } else { path.display().to_string() }
}

impl Report {
    pub(super) fn new(args: &SyncTrees, is_json: bool, stop: CancellationToken) -> Self {
        let bar = progress_bar(
            args.quiet || is_json,
            None,
            "{elapsed}  {bytes}  {binary_bytes_per_sec}  {wide_msg}",
        );
        if !bar.is_hidden() {
            bar.enable_steady_tick(Duration::from_millis(200));
        }
        Self {
            bar,
            totals: Mutex::new(Totals { dry_run: args.dry_run, ..Totals::default() }),
            stop,
            started: Instant::now(),
            is_json,
            is_quiet: args.quiet,
            lists_changes: args.verbose || args.dry_run,
        }
    }

    pub(super) fn record(&self, action: Action, path: &Path) {
        let Some(verb) = self.count(action).filter(|_| self.lists_changes) else { return };
        let path = show_path(path);
        let line = serde_json::json!({ "action": verb, "path": path });
        let print = || print_value(self.is_json, &line, || format!("{verb:6} {}", escape_controls(&path)));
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
            Action::Update => (&mut totals.updated, 1, Some("update")),
            Action::Delete { entries } => (&mut totals.deleted, entries, (entries > 0).then_some("delete")),
            Action::Keep => (&mut totals.unchanged, 1, None),
        };
        *counter += count;
        if !self.bar.is_hidden() {
            self.bar.set_message(totals.describe());
        }
        verb
    }

    /// `what` is a key of the JSON, and is listed in the manual.
    pub(super) fn record_loss(&self, what: &'static str, path: &Path) {
        let mut totals = self.totals.lock();
        totals
            .not_preserved
            .entry(what)
            .or_insert_with(|| Loss { count: 0, example: show_path(path) })
            .count += 1;
    }

    pub(super) fn record_concurrent_change(&self, path: &Path) {
        self.totals.lock().changed_meanwhile += 1;
        self.warn(path, "was changed or removed during the run: the next run catches up");
    }

    pub(super) fn record_failure(&self, path: &Path, error: &anyhow::Error) {
        let code = exit::code_of(error);
        if code == exit::INTERRUPTED {
            return;
        }
        self.warn(path, &exit::message_of(error));
        let mut totals = self.totals.lock();
        totals.failed += 1;
        totals.first_code.get_or_insert(code);
        totals.timeouts += u32::from(code == exit::UNAVAILABLE);
        if totals.timeouts >= TIMEOUTS_MAX {
            totals.has_given_up = true;
            self.stop.cancel();
        }
    }

    fn warn(&self, path: &Path, text: &str) {
        self.bar.suspend(|| print_to_stderr(&format!("gfs: {}: {text}", escape_controls(&show_path(path)))));
    }

    pub(super) fn check_not_stopped(&self) -> Result<()> {
        if self.stop.is_cancelled() { Err(Interrupted.into()) } else { Ok(()) }
    }

    pub(super) fn check_no_failure(&self) -> Result<()> {
        let totals = self.totals.lock();
        let Totals { failed, has_given_up: given_up, .. } = *totals;
        if !given_up {
            self.check_not_stopped()?;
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

    pub(super) fn print_summary(&self) -> Result<()> {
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
        print_value(self.is_json, &*totals, || match (self.is_quiet, totals.dry_run) {
            (true, _) => String::new(),
            (false, true) => format!("dry run: {}", totals.describe()),
            (false, false) => format!("{} in {:.1} s", totals.describe(), totals.seconds),
        })
    }
}
