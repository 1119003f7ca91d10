//! Ends a server when the gfs process that started it ends, even if that process was killed.

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal};

/// Holds the process id of the parent. `gfs dev` and test harnesses set it for the servers they start.
pub(crate) const VARIABLE: &str = "GFS_PARENT_PID";

/// Asks the kernel to kill this process when its parent ends, if [`VARIABLE`] is set.
pub(crate) fn exit_with_parent() -> Result<()> {
    let Ok(text) = std::env::var(VARIABLE) else { return Ok(()) };
    let parent = text.parse().ok().and_then(Pid::from_raw);
    let parent = parent.with_context(|| format!("{VARIABLE}={text:?} is not a process id"))?;
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    // The kernel sends no signal if the parent had ended before this request.
    let is_alive = rustix::process::getppid() == Some(parent);
    anyhow::ensure!(is_alive, "the parent process has exited");
    Ok(())
}
