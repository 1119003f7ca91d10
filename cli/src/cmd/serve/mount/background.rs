//! Mounts in the background, as `mount` and systemd want it.
//!
//! The process that the user starts ends when the cluster is mounted. It leaves a *keeper*, which starts the process that
//! serves the mount, and starts it again if it is killed. The keeper also passes the messages of that process on to the
//! log of the machine, unless all of them log to systemd's journal.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_proto::pacing::ExponentialBackoff;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader as AsyncBufReader, Split};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::Instant;

use crate::args;
use crate::exit::{self, error_with_advice};
use crate::output::print_line;
use crate::process::exit_with_parent;
use crate::process::stop_signal::StopSignal;
use crate::process::syslog::SystemLog;

/// The flags that select a process's role: started by the user, keeper, or serving the mount (`--detached`).
const BACKGROUND: &str = "--background";
const KEEPER: &str = "--keeper";
const DETACHED: &str = "--detached";
/// Pause before a killed process is restarted. It doubles each time, up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Exit code of a process after a panic.
const PANICKED: i32 = 101;
/// Maximum number of stderr lines of the serving process that are shown if mounting fails.
const LINES_MAX: usize = 20;

/// Starts a keeper, and returns when the cluster is mounted.
pub(super) fn start_keeper() -> Result<()> {
    let (program, arguments) = command_line_replacing_flag(BACKGROUND, KEEPER)?;
    let mut command = std::process::Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped());
    // This variable makes a process end with its parent, but the keeper must outlive this process.
    command.env_remove(exit_with_parent::VARIABLE);
    // A caller other than systemd may wait until our stderr is closed, so the keeper must not inherit it.
    command.stderr(if logs_to_journal() { Stdio::inherit() } else { Stdio::piped() });
    let mut keeper = command.spawn()?;
    let mut first_line = String::new();
    if let Some(output) = keeper.stdout.take() {
        BufReader::new(output).read_line(&mut first_line)?;
    }
    // An empty line says that the cluster is mounted; any other line says so with a warning.
    if !first_line.trim().is_empty() {
        exit::print_to_stderr(&format!("gfs: {}", first_line.trim()));
    }
    if !first_line.is_empty() {
        return Ok(());
    }
    let mut complaint = String::new();
    if let Some(mut errors) = keeper.stderr.take() {
        errors.read_to_string(&mut complaint)?;
    }
    Err(mount_failed_error(keeper.wait()?, complaint.trim()))
}

/// This program's path and arguments, with `flag` replaced by `other`.
fn command_line_replacing_flag(flag: &str, other: &str) -> Result<(PathBuf, Vec<OsString>)> {
    let program = std::env::current_exe().context("can't find the path of this program")?;
    let mut arguments: Vec<OsString> =
        args::normalize_arguments(std::env::args_os()).into_iter().skip(1).collect();
    for argument in arguments.iter_mut().filter(|argument| **argument == flag) {
        *argument = other.into();
    }
    Ok((program, arguments))
}

/// Whether stderr goes to systemd's journal. `JOURNAL_STREAM` alone proves nothing, because shells inherit it.
fn logs_to_journal() -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    let errors = rustix::fs::fstat(std::io::stderr());
    errors.is_ok_and(|errors| journal == format!("{}:{}", errors.st_dev, errors.st_ino))
}

/// Keeps a mount alive until somebody unmounts it, or a signal ends this process.
pub(super) async fn keep_mounted(point: &Path, are_paths_absolute: bool) -> Result<()> {
    // Leave the terminal's session: the mount must stay when the terminal closes.
    rustix::process::setsid()?;
    let mut stop = StopSignal::listen()?;
    // Find the program's path now, before an upgrade can replace its file.
    let (program, arguments) = command_line_replacing_flag(KEEPER, DETACHED)?;
    if are_paths_absolute {
        // Leave the working directory: if it is inside the mount, the keeper would keep the mount busy.
        std::env::set_current_dir("/")?;
    }
    let mut log = if logs_to_journal() { None } else { Some(SystemLog::open()) };
    let mut was_mounted = false;
    let mut backoff = ExponentialBackoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let mut command = Command::new(&program);
        command.args(&arguments).stdin(Stdio::null()).stdout(Stdio::piped());
        command.stderr(if log.is_some() { Stdio::piped() } else { Stdio::inherit() });
        let began = Instant::now();
        let mut server = MountProcess::new(command.spawn()?, !was_mounted);
        let is_stopped = tokio::select! {
            () = server.forward_output(&mut log) => false,
            () = stop.wait() => true,
        };
        if is_stopped {
            server.stop();
            server.forward_output(&mut log).await;
        }
        let status = server.process.wait().await?;
        was_mounted |= server.is_mounted;
        if is_stopped || !was_mounted || (server.is_mounted && !was_killed_or_panicked(status)) {
            let complaint = server.complaint.join("\n");
            return if status.success() { Ok(()) } else { Err(mount_failed_error(status, complaint.trim())) };
        }
        let at = point.to_owned();
        if server.is_mounted && !tokio::task::spawn_blocking(move || gfs_mount::has_dead_mount(&at)).await? {
            // Somebody unmounted the file system after the serving process was killed: don't mount it again.
            return Ok(());
        }
        let line = format!(
            "gfs: the process of the mount at {} has exited ({status}): mounting again",
            point.display()
        );
        match &mut log {
            Some(log) => log.write(&line),
            None => exit::print_to_stderr(&line),
        }
        if began.elapsed() > PAUSE_MAX {
            backoff.reset();
        }
        tokio::select! {
            () = tokio::time::sleep(backoff.next_pause()) => {}
            () = stop.wait() => return Ok(()),
        }
    }
}

fn was_killed_or_panicked(status: ExitStatus) -> bool {
    status.signal().is_some() || status.code() == Some(PANICKED)
}

struct MountProcess {
    process: Child,
    output: Lines<ChildStdout>,
    errors: Lines<ChildStderr>,
    is_mounted: bool,
    /// Whether the process that the user has started still waits for the mount.
    is_awaited: bool,
    /// The process's stderr lines from before the mount succeeded, to show if mounting fails.
    complaint: Vec<String>,
}

impl MountProcess {
    fn new(mut process: Child, is_awaited: bool) -> Self {
        let output = split_lines(process.stdout.take());
        let errors = split_lines(process.stderr.take());
        Self { process, output, errors, is_mounted: false, is_awaited, complaint: Vec::new() }
    }

    /// Passes messages on until the process ends. Cancel safe.
    async fn forward_output(&mut self, log: &mut Option<SystemLog>) {
        loop {
            tokio::select! {
                Some(line) = next_line(&mut self.output) => {
                    self.is_mounted = true;
                    if std::mem::take(&mut self.is_awaited) && print_line(&line).is_err() {
                        tracing::debug!("the process that asked for this mount is gone");
                    }
                }
                Some(line) = next_line(&mut self.errors) => match log {
                    Some(log) if !self.is_awaited => log.write(&line),
                    Some(_) | None if self.complaint.len() < LINES_MAX => self.complaint.push(line),
                    Some(_) | None => {}
                },
                else => return,
            }
        }
    }
    fn stop(&self) {
        let process = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(Err(error)) = process.map(|process| kill_process(process, Signal::TERM)) {
            tracing::debug!(%error, "can't end the process of the mount");
        }
    }
}

type Lines<T> = Option<Split<AsyncBufReader<T>>>;

fn split_lines<T: AsyncRead + Unpin>(output: Option<T>) -> Lines<T> {
    output.map(|output| AsyncBufReader::new(output).split(b'\n'))
}
/// The next line; `None` at the end. Cancel safe.
async fn next_line<T: AsyncRead + Unpin>(lines: &mut Lines<T>) -> Option<String> {
    let line = lines.as_mut()?.next_segment().await.ok()??;
    Some(String::from_utf8_lossy(&line).into_owned())
}

/// Passes on what the process has printed, and its exit code.
fn mount_failed_error(status: ExitStatus, complaint: &str) -> anyhow::Error {
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::OTHER);
    if complaint.is_empty() {
        return error_with_advice(code, "not mounted", "");
    }
    exit::print_to_stderr(complaint);
    exit::CommandFailed { code }.into()
}
