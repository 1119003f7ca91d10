//! Counts and prints what `put` and `get` do, with a progress bar. It ends a transfer whose cluster doesn't answer.

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use gfs_proto::text::{escape_controls, show_bytes};
use gfs_proto::time::to_millis;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::Mutex;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use crate::args::Transfer;
use crate::cmd::transfer::get::salvage::MissingRange;
use crate::connection::session::Session;
use crate::copy::meter::Meter;
use crate::copy::policy::Action;
use crate::exit::{self, Interrupted, PartialFailure, print_to_stderr};
use crate::output::print_unsorted;
use crate::process::stop_signal::StopSignal;

/// If no master answers, running transfers get this long to remove their incomplete files before they are aborted.
/// It is longer than the client library's timeout for such a removal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a transfer, as printed by --json.
#[derive(Serialize, Default, Debug)]
struct TransferTotals {
    files: u64,
    directories: u64,
    bytes: u64,
    /// Entries that were skipped. `put` skips links to directories, sockets and the like; `get` also skips
    /// incomplete files.
    skipped: u64,
    /// Files that an earlier run of the same command had transferred.
    unchanged: u64,
    failed: u64,
    seconds: f64,
    /// Longest time without any progress.
    longest_stall_ms: u64,
    /// Of `get --salvage`.
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<Vec<MissingRange>>,
}

struct State {
    totals: TransferTotals,
    first_error: Option<anyhow::Error>,
    /// Whether a file has failed for another reason than that its target exists, so that a second run may transfer it.
    rerun_can_transfer_more: bool,
    last_progress: Instant,
    longest_stall: Duration,
}

impl State {
    fn record_progress(&mut self) {
        self.longest_stall = self.longest_stall.max(self.last_progress.elapsed());
        self.last_progress = Instant::now();
    }
}

/// The first Ctrl-C, SIGTERM or SIGHUP cancels this token, and incomplete files are removed. A second signal
/// ends the process at once.
pub(crate) fn stop_on_signal() -> Result<CancellationToken> {
    let stop = CancellationToken::new();
    let mut signal = StopSignal::listen()?;
    let token = stop.clone();
    tokio::spawn(async move {
        signal.wait().await;
        token.cancel();
        signal.wait_for_second().await;
        std::process::exit(exit::INTERRUPTED.into());
    });
    Ok(stop)
}

/// A progress bar on the standard error. It is hidden if that is no terminal.
pub(crate) fn progress_bar(is_quiet: bool, length: Option<u64>, template: &str) -> ProgressBar {
    if is_quiet || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

pub(super) struct Progress {
    bar: ProgressBar,
    state: Arc<Mutex<State>>,
    /// Cancelled by a signal, or when the transfer is given up.
    pub(super) stop: CancellationToken,
    given_up: CancellationToken,
    started: Instant,
    /// The error of a single file is that of the command. Otherwise each is printed at once, and they are counted.
    is_single_file: bool,
}

impl Progress {
    /// Shows the progress bar, and handles stop signals from now on.
    pub(super) fn start(session: &Session, args: &Transfer, is_single_file: bool) -> Result<Self> {
        let template = "{bar:30} {bytes}/{total_bytes}  {binary_bytes_per_sec}  {eta} left  {msg}";
        Ok(Self::new(
            progress_bar(args.quiet || session.json, Some(0), template),
            stop_on_signal()?,
            is_single_file,
        ))
    }

    fn new(bar: ProgressBar, stop: CancellationToken, is_single_file: bool) -> Self {
        let (totals, first_error, longest_stall) = Default::default();
        let state = State {
            totals,
            first_error,
            rerun_can_transfer_more: false,
            last_progress: Instant::now(),
            longest_stall,
        };
        let (state, given_up) = (Arc::new(Mutex::new(state)), CancellationToken::new());
        Self { bar, state, stop, given_up, started: Instant::now(), is_single_file }
    }

    /// Shows the name of a file, and returns a meter that advances the bar.
    pub(super) fn start_file(&self, name: &str, length: u64) -> Meter {
        let (bar, state) = (self.bar.clone(), self.state.clone());
        bar.inc_length(length);
        bar.set_message(escape_controls(name));
        let advance = move |bytes: u64| {
            state.lock().record_progress();
            bar.inc(bytes);
        };
        Meter::unlimited(Arc::new(advance), self.stop.clone())
    }

    pub(super) fn record(&self, action: Action) {
        let state = &mut *self.state.lock();
        let totals = &mut state.totals;
        match action {
            Action::Copy { bytes } => (totals.files, totals.bytes) = (totals.files + 1, totals.bytes + bytes),
            Action::Keep | Action::Update => totals.unchanged += 1,
            Action::MakeDirectory | Action::UpdateDirectory | Action::KeepDirectory => {
                totals.directories += 1
            }
            Action::Link | Action::Delete { .. } => {}
        }
        state.record_progress();
    }

    pub(super) fn warn(&self, text: &str) {
        self.bar.suspend(|| print_to_stderr(&format!("gfs: {text}")));
    }

    pub(super) fn record_skip(&self, path: &str, reason: &str) {
        self.warn(&format!("{path}: skipped: {reason}"));
        self.state.lock().totals.skipped += 1;
    }

    /// Returns whether the cluster was unavailable, and if so, the time since the last progress.
    pub(super) fn record_failure(&self, error: anyhow::Error) -> Option<Duration> {
        let code = exit::code_of(&error);
        if !self.is_single_file && code != exit::INTERRUPTED {
            self.warn(&exit::message_of(&error));
        }
        let state = &mut *self.state.lock();
        let stalled = state.last_progress.elapsed();
        state.record_progress();
        state.totals.failed += 1;
        state.rerun_can_transfer_more |= code != exit::EXISTS;
        state.first_error.get_or_insert(error);
        (code == exit::UNAVAILABLE && !self.is_single_file && !self.stop.is_cancelled()).then_some(stalled)
    }

    /// Without a master, each remaining file would wait for its whole time limit, too.
    pub(super) fn give_up(&self) {
        self.given_up.cancel();
        self.stop.cancel();
    }

    /// Whether the same command, run again, would transfer nothing more.
    pub(super) fn is_complete(&self) -> bool {
        !self.state.lock().rerun_can_transfer_more && !self.stop.is_cancelled()
    }

    pub(super) fn set_missing(&self, missing: Vec<MissingRange>) {
        self.state.lock().totals.missing = Some(missing);
    }

    /// Waits for a transfer. If that is given up, it is aborted a little later; the client logs which incomplete files it leaves.
    pub(super) async fn wait_for(&self, transfer: impl Future<Output = Result<()>>) {
        let drained = async {
            self.given_up.cancelled().await;
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            ended = transfer => ended.err().map(|error| self.record_failure(error)),
            () = drained => None,
        };
        self.bar.finish_and_clear();
    }

    fn outcome(&self) -> Result<()> {
        let (state, given_up) = (&mut *self.state.lock(), self.given_up.is_cancelled());
        let TransferTotals { files, unchanged, failed, .. } = state.totals;
        match state.first_error.take() {
            _ if self.stop.is_cancelled() && !given_up => Err(Interrupted.into()),
            None => Ok(()),
            Some(error) if self.is_single_file => Err(error),
            Some(error) => Err(PartialFailure {
                failed,
                all: files + unchanged + failed,
                given_up,
                code: exit::code_of(&error),
            }
            .into()),
        }
    }

    /// Prints the result. The JSON form is also printed after a failure, the text only after a success and on a terminal.
    pub(super) fn print_result(&self, session: &Session, args: &Transfer, verb: &str) -> Result<()> {
        let outcome = self.outcome();
        let State { totals, longest_stall, .. } = &mut *self.state.lock();
        totals.seconds = self.started.elapsed().as_secs_f64();
        totals.longest_stall_ms = to_millis(*longest_stall);
        print_unsorted(session.json, totals, String::new)?;
        outcome?;
        if !session.json && !args.quiet && std::io::stderr().is_terminal() {
            let speed = totals.bytes as f64 / 1e6 / totals.seconds.max(1e-3);
            let before = match totals.unchanged {
                0 => String::new(),
                count => format!("; {count} were complete already"),
            };
            let files = gfs_proto::text::count_of(totals.files, "file");
            let (bytes, seconds) = (show_bytes(totals.bytes), totals.seconds);
            print_to_stderr(&format!("{verb} {files}, {bytes} in {seconds:.1} s ({speed:.0} MB/s){before}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use gfs_client::Error;

    use super::*;

    fn progress_after_two_failures() -> Progress {
        let progress = Progress::new(ProgressBar::hidden(), CancellationToken::new(), false);
        progress.record(Action::Copy { bytes: 1 });
        assert!(progress.record_failure(Error::AlreadyExists { path: "/0".into() }.into()).is_none());
        assert!(progress.is_complete());
        assert!(
            progress
                .record_failure(Error::DeadlineExceeded { waited_ms: 1, last: String::new() }.into())
                .is_some()
        );
        assert!(!progress.is_complete());
        progress
    }

    #[test]
    fn exit_code_is_that_of_the_first_failure() {
        let error = progress_after_two_failures().outcome().unwrap_err();
        assert_eq!((error.to_string().as_str(), exit::code_of(&error)), ("2 of 3 failed", exit::EXISTS));
    }

    #[tokio::test(start_paused = true)]
    async fn transfers_clean_up_if_no_master_answers() {
        let (progress, mut has_cleaned_up) = (progress_after_two_failures(), false);
        progress.give_up();
        let hanging = async {
            progress.stop.cancelled().await;
            tokio::time::sleep(DRAIN_TIMEOUT / 2).await;
            has_cleaned_up = true;
            std::future::pending().await
        };
        progress.wait_for(hanging).await;
        let error = progress.outcome().unwrap_err().to_string();
        assert!(
            has_cleaned_up && error.starts_with("2 of 3 failed; the remaining ones were not tried"),
            "{error}"
        );
    }
}
