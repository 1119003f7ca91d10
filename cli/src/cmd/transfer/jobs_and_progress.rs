//! Transfers many files at a time for `put` and `get`, with a progress bar. One failure does not stop the others.

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use gfs_proto::text::{escape_controls, show_bytes};
use gfs_proto::trail;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::args::Transfer;
use crate::cmd::transfer::get::salvage::MissingRange;
use crate::connection::session::Session;
use crate::copy::meter::Meter;
use crate::exit::{self, Interrupted, PartialFailure};
use crate::output::print_json;
use crate::process::stop_signal::StopSignal;

/// Maximum number of files that were found and wait for their transfer.
const FOUND_MAX: usize = 1024;
/// If no master answers, running transfers get this long to remove their incomplete files before they are aborted.
/// It is longer than the client library's timeout for such a removal.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a transfer, as printed by --json.
#[derive(Serialize, Default, Debug)]
pub(crate) struct TransferTotals {
    pub(crate) files: u64,
    pub(crate) directories: u64,
    pub(crate) bytes: u64,
    /// Entries that were skipped. `put` skips links to directories, sockets and the like; `get` also skips
    /// incomplete files.
    pub(crate) skipped: u64,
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

/// The result of a transfer, and its error if something failed.
pub(crate) struct TransferReport {
    tally: TransferTotals,
    error: Option<anyhow::Error>,
    /// Whether the same command, run again, can transfer more. It can't if everything was transferred, or if
    /// files failed only because they exist already.
    pub(crate) rerun_can_transfer_more: bool,
}

impl TransferReport {
    pub(crate) fn set_missing(&mut self, missing: Vec<MissingRange>) {
        self.tally.missing = Some(missing);
    }

    fn into_interrupted(self) -> Self {
        Self { error: Some(Interrupted.into()), rerun_can_transfer_more: true, ..self }
    }

    /// Prints and counts a failure that comes after the transfer, such as a directory that does not get its attributes.
    pub(crate) fn report_failure(&mut self, error: &anyhow::Error) {
        exit::print_to_stderr(&format!("gfs: {}", exit::message_of(error)));
        self.tally.failed += 1;
        let all = self.tally.files + self.tally.unchanged + self.tally.failed;
        match self.error.as_mut().map(|error| error.downcast_mut::<PartialFailure>()) {
            Some(Some(some)) => (some.failed, some.all) = (self.tally.failed, all),
            // Keep an error that is not a count of failures: an interruption, for example, has its own exit code.
            Some(None) => {}
            None => {
                let code = exit::code_of(error);
                self.error = Some(PartialFailure { failed: 1, all, given_up: false, code }.into());
            }
        }
    }
}

pub(crate) enum SearchResult<J> {
    File(J),
    /// A directory. The search has already made its copy.
    Directory,
    /// Something that can't be transferred; the user was told.
    Skipped,
    /// A failure of the search itself.
    Failed(anyhow::Error),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FileOutcome {
    /// The file was transferred: this many bytes.
    Transferred(u64),
    /// An earlier run had transferred the file already.
    Unchanged,
}

pub(crate) type SearchSender<J> = mpsc::Sender<SearchResult<J>>;

/// A running search. Dropping this value ends the search.
pub(crate) struct FileSearch<J> {
    found: mpsc::Receiver<SearchResult<J>>,
    task: AbortOnDropHandle<()>,
    /// Cancelling this token ends the transfer.
    stop: CancellationToken,
}

impl<J: Send + 'static> FileSearch<J> {
    pub(crate) fn start<F>(stop: &CancellationToken, search: impl FnOnce(SearchSender<J>) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (results, found) = mpsc::channel(FOUND_MAX);
        Self {
            found,
            task: AbortOnDropHandle::new(tokio::spawn(trail::inherit(search(results)))),
            stop: stop.clone(),
        }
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

/// The progress of a transfer. The bar is shown on a terminal only.
#[derive(Clone)]
pub(crate) struct Progress {
    bar: ProgressBar,
    /// Locked because the task of every file updates the time. The lock is held only for a comparison.
    stall: Arc<Mutex<StallTimer>>,
}

struct StallTimer {
    last: Instant,
    longest: Duration,
}

impl StallTimer {
    fn record_progress(&mut self) {
        self.longest = self.longest.max(self.last.elapsed());
        self.last = Instant::now();
    }
}

impl Progress {
    pub(crate) fn new(session: &Session, args: &Transfer) -> Self {
        let stall = Arc::new(Mutex::new(StallTimer { last: Instant::now(), longest: Duration::ZERO }));
        let template = "{bar:30} {bytes}/{total_bytes}  {binary_bytes_per_sec}  {eta} left  {msg}";
        Self { bar: progress_bar(args.quiet || session.json, Some(0), template), stall }
    }

    pub(crate) fn add_to_total(&self, bytes: u64) {
        self.bar.inc_length(bytes);
    }

    /// Shows the name of a file, and returns a meter that advances the bar.
    pub(crate) fn start_file(&self, name: &str, stop: &CancellationToken) -> Meter {
        let Self { bar, stall } = self.clone();
        bar.set_message(escape_controls(name));
        let advance = move |bytes: u64| {
            stall.lock().record_progress();
            bar.inc(bytes);
        };
        Meter::unlimited(Arc::new(advance), stop.clone())
    }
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

/// Transfers every file found, at most `args.jobs` at a time. If a file fails because the cluster is unavailable,
/// `is_reachable` is called with the time since the last progress; false skips the other files. The report's error
/// is that of the only file if `is_single_file`, and otherwise counts the failures.
pub(crate) async fn transfer_all<J, F>(
    mut search: FileSearch<J>,
    is_reachable: impl AsyncFn(Duration) -> bool,
    args: &Transfer,
    progress: &Progress,
    is_single_file: bool,
    transfer_file: impl Fn(J) -> F,
) -> TransferReport
where
    F: Future<Output = Result<FileOutcome>> + Send + 'static,
{
    let started = Instant::now();
    let mut running = JoinSet::new();
    let mut outcome = TransferState::new(is_single_file, progress);
    let mut more = true;
    let mut stopped = false;
    while !running.is_empty() || (more && !stopped) {
        let room = running.len() < usize::from(args.jobs) && !stopped;
        let mut unavailable = false;
        let mut stalled = Duration::ZERO;
        tokio::select! {
            // Running transfers also watch `stop`, and end by themselves.
            () = search.stop.cancelled(), if !stopped => stopped = true,
            Some(done) = running.join_next() => {
                stalled = progress.stall.lock().last.elapsed();
                unavailable = outcome.count_and_check_unavailable(done.unwrap_or_else(|error| Err(anyhow!(error))));
            }
            next = search.found.recv(), if room && more => match next {
                Some(SearchResult::File(job)) => { running.spawn(trail::inherit(transfer_file(job))); }
                Some(SearchResult::Directory) => outcome.tally.directories += 1,
                Some(SearchResult::Skipped) => outcome.tally.skipped += 1,
                Some(SearchResult::Failed(error)) => unavailable = outcome.count_and_check_unavailable(Err(error)),
                None => more = false,
            },
        }
        // Without a master, each remaining file would wait for its whole time limit, too. If only the
        // replicas of one file are missing, the other files can still be transferred.
        if unavailable && !stopped && !is_reachable(stalled).await {
            outcome.given_up = more;
            search.stop.cancel();
            wait_or_abort_running(&mut running, &mut outcome).await;
            break;
        }
    }
    progress.bar.finish_and_clear();
    if stopped {
        return outcome.finish(started.elapsed()).into_interrupted();
    }
    // A search that panicked has not found everything.
    if !more && let Err(error) = (&mut search.task).await {
        outcome.count_and_check_unavailable(Err(anyhow!(error).context("the search for files failed")));
    }
    outcome.finish(started.elapsed())
}

/// Like [`transfer_all`], for one stream.
pub(crate) async fn transfer_one(
    progress: &Progress,
    stop: &CancellationToken,
    transfer: impl Future<Output = Result<FileOutcome>>,
) -> TransferReport {
    let started = Instant::now();
    let mut state = TransferState::new(true, progress);
    state.count_and_check_unavailable(transfer.await);
    progress.bar.finish_and_clear();
    let report = state.finish(started.elapsed());
    if stop.is_cancelled() { report.into_interrupted() } else { report }
}

/// Waits for running transfers, and aborts those that take too long. The client logs which incomplete files
/// they leave behind.
async fn wait_or_abort_running(running: &mut JoinSet<Result<FileOutcome>>, outcome: &mut TransferState) {
    let ends = async {
        while let Some(done) = running.join_next().await {
            outcome.count_and_check_unavailable(done.unwrap_or_else(|error| Err(anyhow!(error))));
        }
    };
    tokio::time::timeout(DRAIN_TIMEOUT, ends).await.ok();
    outcome.tally.failed += running.len() as u64;
    running.shutdown().await;
}

struct TransferState {
    tally: TransferTotals,
    first_error: Option<anyhow::Error>,
    is_single_file: bool,
    given_up: bool,
    rerun_can_transfer_more: bool,
    progress: Progress,
}

impl TransferState {
    fn new(is_single_file: bool, progress: &Progress) -> Self {
        Self {
            tally: TransferTotals::default(),
            first_error: None,
            is_single_file,
            given_up: false,
            rerun_can_transfer_more: false,
            progress: progress.clone(),
        }
    }

    /// Counts one file. Returns whether it failed because the cluster is unavailable.
    fn count_and_check_unavailable(&mut self, done: Result<FileOutcome>) -> bool {
        self.progress.stall.lock().record_progress();
        match done {
            Ok(FileOutcome::Transferred(bytes)) => {
                self.tally.files += 1;
                self.tally.bytes += bytes;
            }
            Ok(FileOutcome::Unchanged) => self.tally.unchanged += 1,
            Err(error) => {
                self.tally.failed += 1;
                self.rerun_can_transfer_more |= exit::code_of(&error) != exit::EXISTS;
                if !self.is_single_file && exit::code_of(&error) != exit::INTERRUPTED {
                    self.progress
                        .bar
                        .suspend(|| exit::print_to_stderr(&format!("gfs: {}", exit::message_of(&error))));
                }
                let unavailable = exit::code_of(&error) == exit::UNAVAILABLE;
                self.first_error.get_or_insert(error);
                return unavailable;
            }
        }
        false
    }

    fn finish(mut self, took: Duration) -> TransferReport {
        self.tally.seconds = took.as_secs_f64();
        let longest = self.progress.stall.lock().longest;
        self.tally.longest_stall_ms = u64::try_from(longest.as_millis()).unwrap_or(u64::MAX);
        let failed = self.tally.failed;
        let all = self.tally.files + self.tally.unchanged + self.tally.failed;
        let error = self.first_error.map(|error| match self.is_single_file {
            true => error,
            false => {
                PartialFailure { failed, all, given_up: self.given_up, code: exit::code_of(&error) }.into()
            }
        });
        let rerun_can_transfer_more = self.rerun_can_transfer_more || self.given_up;
        TransferReport { tally: self.tally, error, rerun_can_transfer_more }
    }
}

/// Prints the result. The JSON form is also printed after a failure, the text only after a success and on a terminal.
pub(crate) fn print_report(
    session: &Session,
    args: &Transfer,
    verb: &str,
    report: TransferReport,
) -> Result<()> {
    let TransferReport { tally, error, .. } = report;
    if session.json {
        print_json(&tally)?;
    }
    if let Some(error) = error {
        return Err(error);
    }
    if !session.json && !args.quiet && std::io::stderr().is_terminal() {
        let speed = tally.bytes as f64 / 1e6 / tally.seconds.max(1e-3);
        let before = match tally.unchanged {
            0 => String::new(),
            count => format!("; {count} were complete already"),
        };
        exit::print_to_stderr(&format!(
            "{verb} {} files, {} in {:.1} s ({speed:.0} MB/s){before}",
            tally.files,
            show_bytes(tally.bytes),
            tally.seconds
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use gfs_client::Error;

    use super::*;

    fn quiet(jobs: u16) -> Transfer {
        Transfer { jobs, quiet: true, preserve: false, archive: false }
    }

    fn progress() -> Progress {
        let stall = Arc::new(Mutex::new(StallTimer { last: Instant::now(), longest: Duration::ZERO }));
        Progress { bar: ProgressBar::hidden(), stall }
    }

    /// Transfers the files 0 to 99, one at a time. File 0 exists already. Files 2 and 10 fail because the
    /// cluster is unavailable.
    async fn carried(reachable: bool) -> (anyhow::Error, TransferTotals) {
        let search = FileSearch::start(&CancellationToken::new(), |results| async move {
            for number in 0..100 {
                results.send(SearchResult::File(number)).await.ok();
            }
        });
        let (done, args) = (Arc::new(AtomicUsize::new(0)), quiet(1));
        let progress = progress();
        let tally = transfer_all(
            search,
            async |_| reachable,
            &args,
            &progress,
            false,
            |number: u64| {
                let done = done.clone();
                async move {
                    match number {
                        0 => Err(Error::AlreadyExists { path: "/0".into() }.into()),
                        2 | 10 => Err(Error::DeadlineExceeded { waited_ms: 1, last: String::new() }.into()),
                        _ => Ok(FileOutcome::Transferred(done.fetch_add(1, Ordering::Relaxed) as u64)),
                    }
                }
            },
        );
        let TransferReport { tally, error, .. } = tally.await;
        assert_eq!(tally.files, done.load(Ordering::Relaxed) as u64);
        (error.unwrap(), tally)
    }

    #[tokio::test]
    async fn transfer_stops_only_if_no_master_answers() {
        let (error, tally) = carried(true).await;
        assert_eq!((error.to_string(), tally.failed, tally.files), ("3 of 100 failed".to_owned(), 3, 97));
        assert_eq!(exit::code_of(&error), exit::EXISTS);
        let (error, tally) = carried(false).await;
        assert_eq!((tally.failed, tally.files), (2, 1));
        assert!(error.to_string().starts_with("2 of 3 failed; the remaining ones were not tried"), "{error}");
    }

    #[tokio::test]
    async fn transfers_clean_up_if_no_master_answers() {
        let stop = CancellationToken::new();
        let search = FileSearch::start(&stop, |results| async move {
            for number in 0..3 {
                results.send(SearchResult::File(number)).await.ok();
            }
        });
        let (removed, begun) = (Arc::new(AtomicUsize::new(0)), Arc::new(tokio::sync::Barrier::new(3)));
        let (args, progress) = (quiet(3), progress());
        let report = transfer_all(
            search,
            async |_| false,
            &args,
            &progress,
            false,
            |number: u64| {
                let (removed, begun, stop) = (removed.clone(), begun.clone(), stop.clone());
                async move {
                    begun.wait().await;
                    if number == 0 {
                        return Err(Error::DeadlineExceeded { waited_ms: 1, last: String::new() }.into());
                    }
                    stop.cancelled().await;
                    removed.fetch_add(1, Ordering::Relaxed);
                    Err(Interrupted.into())
                }
            },
        );
        assert_eq!((report.await.tally.failed, removed.load(Ordering::Relaxed)), (3, 2));
    }

    #[tokio::test]
    async fn panic_in_the_search_counts_as_a_failure() {
        let search = FileSearch::start(&CancellationToken::new(), |results| async move {
            results.send(SearchResult::File(())).await.ok();
            panic!("in the search");
        });
        let (args, progress) = (quiet(2), progress());
        let tally = transfer_all(
            search,
            async |_| true,
            &args,
            &progress,
            false,
            |()| async { Ok(FileOutcome::Transferred(1)) },
        );
        let mut report = tally.await;
        assert_eq!(report.error.as_ref().unwrap().to_string(), "1 of 2 failed");
        report.report_failure(&anyhow!("can't set the mode of a directory"));
        assert_eq!(report.error.unwrap().to_string(), "2 of 3 failed");
    }
}
