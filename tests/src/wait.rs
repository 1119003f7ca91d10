//! Waits for a condition or a command, with a timeout.

use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

/// How long a test waits for something that must happen. It ends a hang, and is no claim about speed.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the pipes of a killed command may stay open: its children can hold them.
const PIPE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a condition is checked at first. Many checks start a process, so a long wait checks less often.
const POLL: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_millis(500);

/// Calls `condition` until it returns a value, for at most `timeout`.
///
/// # Errors
/// `condition` returned no value in time. Contains the error of the last attempt.
pub async fn eventually<T>(
    what: &str,
    timeout: Duration,
    mut condition: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let started = Instant::now();
    let mut last = anyhow::anyhow!("the check took too long");
    loop {
        let left = timeout.saturating_sub(started.elapsed());
        match tokio::time::timeout(left.max(POLL), condition()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => last = error,
            // This attempt timed out. Keep the error of an earlier attempt, which says more.
            Err(_) => {}
        }
        if started.elapsed() >= timeout {
            bail!("timed out after {timeout:?} waiting until {what}; last error: {last:#}");
        }
        tokio::time::sleep((started.elapsed() / 10).clamp(POLL, POLL_MAX)).await;
    }
}

/// Runs a command without input, and returns its output.
///
/// # Errors
/// The command can't start, or is killed because it runs for longer than `timeout`.
pub fn output_within(command: &mut Command, timeout: Duration) -> Result<Output> {
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let child = child.with_context(|| format!("can't run {}", command.get_program().display()))?;
    let id = Pid::from_child(&child);
    let (sender, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()).ok());
    if let Ok(output) = ended.recv_timeout(timeout) {
        return Ok(output?);
    }
    kill_process(id, Signal::KILL).ok();
    bail!("timed out after {timeout:?}: {command:?}: {:?}", ended.recv_timeout(PIPE_TIMEOUT).ok())
}

/// Blocks until `condition` returns a value; `None` after `timeout`.
pub(crate) fn block_until<T>(
    timeout: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<Option<T>> {
    let started = Instant::now();
    loop {
        let value = condition()?;
        if value.is_some() || started.elapsed() >= timeout {
            return Ok(value);
        }
        std::thread::sleep(POLL / 5);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_that_hangs_is_killed() {
        let error = output_within(Command::new("sleep").arg("600"), POLL).unwrap_err().to_string();
        assert!(error.contains("timed out") && error.contains("sleep"), "{error}");
        assert_eq!(output_within(Command::new("echo").arg("done"), TIMEOUT).unwrap().stdout, b"done\n");
    }

    #[tokio::test]
    async fn timeout_reports_last_error_even_if_a_check_hangs() {
        let mut attempts = 0;
        let waited = eventually("it works", 4 * POLL, async || -> Result<()> {
            attempts += 1;
            if attempts > 1 {
                std::future::pending::<()>().await;
            }
            bail!("the reason")
        });
        let error = waited.await.unwrap_err().to_string();
        assert!(error.contains("the reason"), "{error}");
    }
}
