//! A second process that ends the command of `gfs lock` if that is killed. The lock then passes on, so the command must
//! not go on. The kernel's signal for the death of a parent would miss the command's children.

use std::os::unix::process::CommandExt;
use std::process::Stdio;

use anyhow::{Context, Result};
use rustix::process::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;

use super::process_tree::ProcessTree;

/// More than the variable and a process id need.
const INPUT_BYTES_MAX: u64 = 128;

/// Dropping it ends the second process, and leaves the command alone.
pub(super) struct CommandGuard(Child);

impl CommandGuard {
    /// `variable` is a `NAME=VALUE` that only the command has. It finds a command whose id never came.
    pub(super) async fn start(variable: &str) -> Result<Self> {
        // This name works also after an upgrade has replaced the program's file.
        let mut guard = std::process::Command::new("/proc/self/exe");
        guard
            .arg0("gfs")
            .arg("watch-command")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // In a group of its own, it gets no signal from the terminal.
        guard.process_group(0);
        let started = tokio::process::Command::from(guard).kill_on_drop(true).spawn();
        let mut guard = Self(started.context("can't start the helper process `gfs watch-command`")?);
        guard.tell(&format!("{variable} ")).await?;
        Ok(guard)
    }

    pub(super) async fn watch(&mut self, command: Pid) -> Result<()> {
        self.tell(&command.as_raw_nonzero().to_string()).await
    }

    async fn tell(&mut self, text: &str) -> Result<()> {
        let input = self
            .0
            .stdin
            .as_mut()
            .context("internal error: the helper process `gfs watch-command` has no standard input")?;
        input
            .write_all(text.as_bytes())
            .await
            .context("the helper process `gfs watch-command` has exited unexpectedly")
    }
}

impl Drop for CommandGuard {
    fn drop(&mut self) {
        // Before its input is closed, which it would take for our death.
        self.0.start_kill().ok();
    }
}

/// `gfs watch-command`: reads the variable and the id of a command, and ends that command when the input ends.
pub(crate) async fn run() -> Result<()> {
    let mut input = String::new();
    tokio::io::stdin().take(INPUT_BYTES_MAX).read_to_string(&mut input).await?;
    let Some((variable, id)) = input.split_once(' ') else { return Ok(()) };
    let mut tree = ProcessTree::default();
    if let Some(command) = id.parse().ok().filter(|id| *id > 1).and_then(Pid::from_raw) {
        tree.add(command);
    }
    tree.add_younger_with_variable(variable);
    tree.end().await;
    Ok(())
}
