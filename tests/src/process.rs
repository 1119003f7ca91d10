//! One server process of a test cluster.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::binary::gfs_binary;
use crate::hosts::Hosts;

/// How long a process may take to freeze. A system call in progress, such as a sync, delays this.
const FREEZE_TIMEOUT: Duration = Duration::from_secs(30);

/// An unexpected exit of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The server, its exit status, and the last line of its log.
    pub what: String,
    /// Whether the server was killed, but not by the test. Usually the kernel did it, because memory ran out.
    pub from_outside: bool,
}

/// A process that ends with its test, also if that fails.
#[derive(Debug)]
pub struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// A server: its command line, and its process while it runs.
#[derive(Debug)]
pub(crate) struct Process {
    name: String,
    pub(crate) address: String,
    arguments: Vec<OsString>,
    log: PathBuf,
    hosts: Arc<dyn Hosts>,
    /// A command that prepares the server's environment, then starts the server with `exec`; empty for none.
    wrapper: Vec<OsString>,
    child: Option<Child>,
    /// When the server was last started.
    pub(crate) started: Instant,
    /// Whether the test killed the server, so that its exit is expected.
    killed: bool,
    /// The server's exit status if it exited on its own; cleared when it is killed or started again.
    ended: Option<ExitStatus>,
    /// Whether the server may exit on its own until it is started again.
    excused: bool,
    /// Unexpected exits of the server.
    ends: Vec<End>,
    /// `RUST_LOG` of the server; `None` keeps the value of this process.
    pub(crate) verbosity: Option<&'static str>,
    /// The program to run; `None` for the program under test.
    pub(crate) program: Option<PathBuf>,
    /// Environment variables that only `program` gets.
    pub(crate) program_variables: &'static [(&'static str, &'static str)],
}

impl Process {
    /// A server that is not started yet.
    pub(crate) fn new(
        name: &str,
        address: String,
        arguments: Vec<OsString>,
        log: PathBuf,
        hosts: Arc<dyn Hosts>,
    ) -> Self {
        Self {
            name: name.to_owned(),
            address,
            arguments,
            log,
            hosts,
            wrapper: Vec::new(),
            child: None,
            started: Instant::now(),
            killed: false,
            ended: None,
            excused: false,
            ends: Vec::new(),
            verbosity: None,
            program: None,
            program_variables: &[],
        }
    }

    /// Starts the server through another command.
    pub(crate) fn wrap(&mut self, wrapper: Vec<OsString>) {
        self.wrapper.extend(wrapper);
    }

    /// Sets a flag for the next start. `value` is `None` for a flag without a value.
    pub(crate) fn set_flag(&mut self, flag: &str, value: Option<OsString>) {
        let position = self.arguments.iter().position(|argument| argument == flag);
        match (position, value) {
            (Some(position), Some(value)) => self.arguments[position + 1] = value,
            (Some(_), None) => {}
            (None, value) => self.arguments.extend([flag.into()].into_iter().chain(value)),
        }
    }

    /// Starts the server. The kernel kills it when the thread that started it ends, also if the test crashes.
    pub(crate) fn start(&mut self) -> Result<()> {
        self.look()?;
        ensure!(self.child.is_none(), "the server is running already");
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let program = self.program.clone().map_or_else(gfs_binary, Ok)?;
        let words = [&self.wrapper[..], &[program.into()], &self.arguments].concat();
        let mut command = Command::new(&words[0]);
        command
            .args(&words[1..])
            .env("GFS_PARENT_PID", std::process::id().to_string())
            .env_remove("GFS_MASTERS")
            .env_remove("GFS_CONFIG")
            .env_remove("GFS_TOKEN_FILE")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        if let Some(verbosity) = self.verbosity {
            command.env("RUST_LOG", verbosity);
        }
        if self.program.is_some() {
            command.envs(self.program_variables.iter().copied());
        }
        self.child = Some(self.hosts.spawn(&self.name, &mut command)?);
        self.started = Instant::now();
        (self.killed, self.ended, self.excused) = (false, None, false);
        Ok(())
    }

    /// Starts the server, and allows it to exit at once.
    pub(crate) fn start_to_refuse(&mut self) -> Result<()> {
        self.start()?;
        // Don't call `excuse`: if the server has already exited, `excuse` would record the exit as
        // unexpected.
        self.excused = true;
        Ok(())
    }

    /// The process id while it runs.
    pub(crate) fn id(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Sends a signal to a running server.
    pub(crate) fn signal(&mut self, signal: Signal) -> Result<()> {
        ensure!(self.signal_if_it_runs(signal)?, "{} is not running", self.name);
        Ok(())
    }

    /// Sends a signal to the server if it is running; returns whether it is.
    pub(crate) fn signal_if_it_runs(&mut self, signal: Signal) -> Result<bool> {
        // Look for an exit before sending the signal, because a zombie process still accepts signals.
        self.look()?;
        let Some(id) = self.id() else { return Ok(false) };
        self.killed |= signal == Signal::KILL;
        kill_process(Pid::from_raw(id.cast_signed()).context("not a process id")?, signal)?;
        Ok(true)
    }

    /// Freezes the process (SIGSTOP), and waits until all its system calls have ended. Returns whether the
    /// caller must resume the process: false if it was already frozen or is not running.
    pub(crate) fn freeze(&mut self) -> Result<bool> {
        let stood = self.id().is_some_and(stands);
        if !self.signal_if_it_runs(Signal::STOP)? || stood {
            return Ok(false);
        }
        let until = Instant::now() + FREEZE_TIMEOUT;
        while !self.id().is_some_and(stands) {
            ensure!(Instant::now() < until, "{} does not freeze", self.name);
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(true)
    }

    /// Kills the process and waits for its exit.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.look()?;
        if let Some(child) = &mut self.child {
            self.killed = true;
            child.kill()?;
            let status = child.wait()?;
            self.note(status);
        }
        self.ended = None;
        Ok(())
    }

    /// Records the server's exit, if it has exited.
    pub(crate) fn look(&mut self) -> Result<()> {
        if let Some(child) = &mut self.child
            && let Some(status) = child.try_wait()?
        {
            self.note(status);
        }
        Ok(())
    }

    fn note(&mut self, status: ExitStatus) {
        self.child = None;
        let by_signal = status.signal() == Some(Signal::KILL.as_raw());
        if self.killed && by_signal {
            return;
        }
        self.ended = Some(status);
        if !self.excused {
            let last = self.log_tail().lines().last().unwrap_or_default().to_owned();
            let what =
                format!("{} exited on its own: {status}; the last line of its log: {last:?}", self.name);
            self.ends.push(End { what, from_outside: by_signal });
        }
    }

    /// Allows the server to exit on its own until it is started again.
    pub(crate) fn excuse(&mut self) -> Result<()> {
        // Record an earlier exit before exits are allowed, so that it counts as unexpected.
        self.look()?;
        self.excused = true;
        Ok(())
    }

    /// Fails if the server has exited unexpectedly and was not started again; the error has the end of its
    /// log.
    pub(crate) fn check_runs(&mut self) -> Result<()> {
        self.look()?;
        match self.ended {
            Some(status) if !self.excused => {
                bail!("{} exited: {status}; the end of its log:\n{}", self.name, self.log_tail())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The server's exit status if it exited on its own. The exit then no longer counts as unexpected.
    pub(crate) fn ended(&mut self) -> Result<Option<ExitStatus>> {
        self.look()?;
        let ended = self.ended.take();
        if ended.is_some() && !self.excused {
            self.ends.pop();
        }
        Ok(ended)
    }

    /// Unexpected exits of the server since the last call.
    pub(crate) fn take_ends(&mut self) -> Result<Vec<End>> {
        self.look()?;
        Ok(std::mem::take(&mut self.ends))
    }

    /// The lines of the server's log with an ERROR or a panic.
    pub(crate) fn errors(&self) -> Vec<String> {
        [" ERROR ", "panicked at"].iter().flat_map(|part| self.lines_with(part)).collect()
    }

    /// The lines of the server's log with this text.
    pub(crate) fn lines_with(&self, part: &str) -> Vec<String> {
        read_log(&self.log).lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
    }

    /// The end of the server's log.
    pub(crate) fn log_tail(&self) -> String {
        log_tail(&self.log)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("can't kill {}: {error:#}", self.address);
        }
    }
}

/// Whether all threads of a process are stopped or have ended.
fn stands(id: u32) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{id}/task")) else { return true };
    threads.flatten().all(|thread| {
        let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        let state = status.lines().find_map(|line| line.strip_prefix("State:"));
        state.is_none_or(|state| state.trim_start().starts_with(['T', 't', 'Z', 'X']))
    })
}

/// Reads a log that may have invalid UTF-8: a kill can cut a line within a character.
pub(crate) fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

pub(crate) fn log_tail(path: &Path) -> String {
    let text = read_log(path);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(25)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts::Loopback;
    use crate::wait::eventually;

    /// A "server" that is a shell with this script.
    fn server(directory: &Path, script: &str) -> Process {
        let log = directory.join("log");
        let mut process =
            Process::new("chunkserver-3", "127.0.0.1:1".into(), vec![], log, Arc::new(Loopback));
        process.wrap(["sh", "-c", script].into_iter().map(OsString::from).collect());
        process
    }

    /// Waits for the process to exit, without recording the exit.
    async fn wait_for_end(process: &Process) {
        let stat = format!("/proc/{}/stat", process.id().unwrap());
        eventually("the process exits", Duration::from_secs(30), async || {
            let text = std::fs::read_to_string(&stat)?;
            ensure!(text.rsplit(')').next().unwrap_or_default().trim_start().starts_with('Z'), "{text}");
            Ok(())
        })
        .await
        .unwrap();
    }

    #[tokio::test]
    async fn unexpected_exit_is_reported_once() {
        let directory = tempfile::tempdir().unwrap();
        let mut process = server(directory.path(), "echo last words; exit 3");
        process.start().unwrap();
        wait_for_end(&process).await;
        for _ in 0..2 {
            let error = process.check_runs().unwrap_err();
            assert!(error.to_string().contains("last words"), "each check reports the exit: {error}");
        }
        assert!(process.signal(Signal::STOP).is_err(), "an exited server can't be paused");
        process.kill().unwrap();
        process.start().unwrap();
        process.kill().unwrap();
        let ends = process.take_ends().unwrap();
        assert!(!ends.is_empty() && ends[0].what.contains("chunkserver-3 exited on its own"), "{ends:?}");
        assert!(ends[0].what.contains("last words") && !ends[0].from_outside, "{ends:?}");
        assert_eq!(process.take_ends().unwrap(), []);
    }

    #[tokio::test]
    async fn expected_exits_are_not_reported() {
        let directory = tempfile::tempdir().unwrap();
        let mut lives = server(directory.path(), "exec sleep 60");
        lives.start().unwrap();
        lives.kill().unwrap();
        lives.start().unwrap();
        // `Cluster::kill_all` also sends this signal before it calls `kill`.
        lives.signal(Signal::KILL).unwrap();
        wait_for_end(&lives).await;
        lives.kill().unwrap();
        lives.check_runs().unwrap();
        assert_eq!(lives.take_ends().unwrap(), []);
        let go = directory.path().join("go");
        let script = format!("until [ -e '{}' ]; do sleep 0.01; done; exit 3", go.display());
        let mut ends = server(directory.path(), &script);
        ends.start().unwrap();
        ends.excuse().unwrap();
        std::fs::write(go, "").unwrap();
        wait_for_end(&ends).await;
        ends.check_runs().unwrap();
        ends.start().unwrap();
        wait_for_end(&ends).await;
        assert_eq!(ends.ended().unwrap().and_then(|status| status.code()), Some(3));
        ends.check_runs().unwrap();
        assert_eq!(ends.take_ends().unwrap(), []);
    }

    #[test]
    fn freeze_stops_all_threads() {
        let directory = tempfile::tempdir().unwrap();
        let mut process = server(directory.path(), "while :; do :; done");
        assert!(!process.freeze().unwrap(), "the process is not running");
        process.start().unwrap();
        assert!(process.freeze().unwrap());
        assert!(stands(process.id().unwrap()));
        assert!(!process.freeze().unwrap(), "the process was already frozen");
        process.signal(Signal::CONT).unwrap();
        assert!(process.freeze().unwrap());
    }

    #[tokio::test]
    async fn allowing_an_exit_does_not_excuse_an_earlier_exit() {
        let directory = tempfile::tempdir().unwrap();
        let mut process = server(directory.path(), "exit 3");
        process.start().unwrap();
        wait_for_end(&process).await;
        process.excuse().unwrap();
        process.kill().unwrap();
        assert_eq!(process.take_ends().unwrap().len(), 1);
    }

    #[tokio::test]
    async fn kill_by_another_process_is_recognised() {
        let directory = tempfile::tempdir().unwrap();
        let mut process = server(directory.path(), "kill -9 $$");
        process.start().unwrap();
        wait_for_end(&process).await;
        let ends = process.take_ends().unwrap();
        assert!(ends.len() == 1 && ends[0].from_outside, "{ends:?}");
    }

    #[test]
    fn panic_is_found_in_log_with_invalid_utf8() {
        let directory = tempfile::tempdir().unwrap();
        let process = server(directory.path(), "");
        std::fs::write(directory.path().join("log"), b"torn \xc3\nthread 'x' panicked at src/lib.rs:1\n")
            .unwrap();
        assert_eq!(process.errors().len(), 1);
    }
}
