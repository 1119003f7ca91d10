//! A second process that ends the command of `gfs lock` if that is killed. The lock then passes on, so the command must
//! not go on. The kernel's signal for the death of a parent would miss the command's children.

use std::os::unix::process::CommandExt;
use std::process::Stdio;

use anyhow::{Context, Result};
use rustix::process::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;

use super::process_tree::end_process_tree;

/// More than a process id has digits.
const INPUT_BYTES_MAX: u64 = 32;

/// Dropping it ends the watcher, and leaves the command alone.
pub(super) struct CommandWatcher(Child);

impl CommandWatcher {
    pub(super) fn start() -> Result<Self> {
        // This name works also after an upgrade has replaced the program's file.
        let mut watcher = std::process::Command::new("/proc/self/exe");
        watcher
            .arg0("gfs")
            .arg("watch-command")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        // In a group of its own, it gets no signal from the terminal.
        watcher.process_group(0);
        let started = tokio::process::Command::from(watcher).kill_on_drop(true).spawn();
        Ok(Self(started.context("can't start `gfs watch-command`")?))
    }

    pub(super) async fn watch(&mut self, command: Pid) -> Result<()> {
        let input = self.0.stdin.as_mut().context("`gfs watch-command` has no input")?;
        let id = command.as_raw_nonzero().to_string();
        input.write_all(id.as_bytes()).await.context("`gfs watch-command` has ended")
    }
}

impl Drop for CommandWatcher {
    fn drop(&mut self) {
        // Before its input is closed, which it would take for our death.
        self.0.start_kill().ok();
    }
}

/// `gfs watch-command`: reads a process id, and ends that process when the input ends.
pub(crate) async fn run() -> Result<()> {
    let mut input = String::new();
    tokio::io::stdin().take(INPUT_BYTES_MAX).read_to_string(&mut input).await?;
    if let Some(command) = input.parse().ok().filter(|id| *id > 1).and_then(Pid::from_raw) {
        end_process_tree(command).await;
    }
    Ok(())
}
