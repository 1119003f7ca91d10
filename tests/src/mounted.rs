//! A cluster mounted with `gfs mount`.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use gfs_prerequisites::Prerequisite;
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Cluster;
use crate::needs::Need;
use crate::process::{log_tail, read_log};
use crate::wait::{TIMEOUT, block_until, output_within};

/// Time for a dropped mount to save all writes and exit. Then it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// A shell command that detaches the mount at `$0`, for root and for a plain user.
const DETACH: &str = r#"umount -l "$0" || fusermount3 -uz "$0""#;

/// A mounted cluster. Dropping this value unmounts the cluster, also after a failure.
#[derive(Debug)]
pub struct Mounted {
    process: Child,
    point: PathBuf,
    /// The file with the mount's stderr.
    log: PathBuf,
    _cleanup: Cleanup,
}

impl Mounted {
    /// Mounts the cluster at a new directory of this name. Needs [`Need::Fuse`].
    ///
    /// # Errors
    /// `gfs mount` fails or hangs.
    pub fn new(cluster: &Cluster, name: &str, flags: &[&str]) -> Result<Self> {
        let point = cluster.directory().join(name);
        std::fs::create_dir(&point)?;
        Self::at(cluster, &point, flags)
    }
    /// Mounts the cluster at a directory that exists. Needs [`Need::Fuse`].
    ///
    /// # Errors
    /// `gfs mount` fails or hangs.
    pub fn at(cluster: &Cluster, point: &Path, flags: &[&str]) -> Result<Self> {
        let mut command = cluster.gfs(&["mount"])?;
        command.args(flags);
        Self::with_command(command, point, &cluster.directory().join("logs"))
    }
    /// Runs a `gfs mount` that lacks only its mount point, with its output in the folder `logs`. Needs [`Need::Fuse`].
    ///
    /// # Errors
    /// `gfs mount` fails or hangs.
    pub fn with_command(mut command: Command, point: &Path, logs: &Path) -> Result<Self> {
        static NEXT: AtomicUsize = AtomicUsize::new(1);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let log = logs.join(format!("mount-{number}.stderr"));
        let stdout = log.with_extension("stdout");
        command.arg(point).stdin(Stdio::null());
        command.stdout(std::fs::File::create(&stdout)?).stderr(std::fs::File::create(&log)?);
        let cleanup = Cleanup::start(point)?;
        let mut mounted = Self { process: command.spawn()?, point: point.to_owned(), log, _cleanup: cleanup };
        let started = block_until(TIMEOUT, || {
            let ended = mounted.process.try_wait()?;
            if read_log(&stdout).contains("is mounted at") {
                return Ok(Some(()));
            }
            let Some(status) = ended else { return Ok(None) };
            bail!("gfs mount exited: {status}\n{}", log_tail(&mounted.log))
        })?;
        if started.is_none() {
            mounted.kill_and_detach().ok();
            bail!("gfs mount has not started after {TIMEOUT:?}:\n{}", log_tail(&mounted.log));
        }
        Ok(mounted)
    }
    /// Like [`Mounted::new`]. Without FUSE, counts the test as skipped and returns `None`.
    ///
    /// # Errors
    /// `gfs mount` fails or hangs.
    #[deprecated(note = "use `require!(Need::Fuse)` and `Mounted::new`")]
    pub fn start(cluster: &Cluster, name: &str, flags: &[&str]) -> Result<Option<Self>> {
        Need::Fuse.is_met().then(|| Self::new(cluster, name, flags)).transpose()
    }
    /// Like [`Mounted::at`]. Without FUSE, counts the test as skipped and returns `None`.
    ///
    /// # Errors
    /// `gfs mount` fails or hangs.
    #[deprecated(note = "use `require!(Need::Fuse)` and `Mounted::at`")]
    pub fn start_at(cluster: &Cluster, point: &Path, flags: &[&str]) -> Result<Option<Self>> {
        Need::Fuse.is_met().then(|| Self::at(cluster, point, flags)).transpose()
    }

    /// The directory that shows the cluster.
    pub fn point(&self) -> &Path {
        &self.point
    }

    /// The id of the mount's process.
    pub fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// Stops the mount as systemd does. After that, everything that was written is in the cluster.
    ///
    /// # Errors
    /// The mount does not stop cleanly.
    pub fn stop(self) -> Result<()> {
        self.signal(Signal::TERM)?;
        self.wait()
    }
    /// Like [`Mounted::stop`], and returns what the mount has logged.
    ///
    /// # Errors
    /// The mount does not stop cleanly.
    pub fn stop_and_read_log(self) -> Result<String> {
        let log = self.log.clone();
        self.stop()?;
        Ok(read_log(&log))
    }
    /// Sends a signal to the process of the mount.
    ///
    /// # Errors
    /// The process has ended.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.process), signal)?)
    }
    /// Waits until the process ends by itself.
    ///
    /// # Errors
    /// The process fails or hangs.
    pub fn wait(mut self) -> Result<()> {
        let status = self.wait_or_kill()?;
        ensure!(status.success(), "gfs mount exited: {status}\n{}", log_tail(&self.log));
        Ok(())
    }
    /// Kills the process, and leaves the dead mount there.
    ///
    /// # Errors
    /// The process can't be killed.
    pub fn abandon(mut self) -> Result<()> {
        self.process.kill()?;
        self.process.wait()?;
        Ok(())
    }
    /// Kills the mount, as if its host had failed.
    ///
    /// # Errors
    /// The process can't be killed.
    pub fn kill(mut self) -> Result<()> {
        self.kill_and_detach()
    }

    fn kill_and_detach(&mut self) -> Result<()> {
        self.process.kill()?;
        block_until(TIMEOUT, || Ok(self.process.try_wait()?))?;
        let output = output_within(Command::new("sh").args(["-c", DETACH]).arg(&self.point), TIMEOUT)?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    }

    fn wait_or_kill(&mut self) -> Result<ExitStatus> {
        if let Some(status) = block_until(TIMEOUT, || Ok(self.process.try_wait()?))? {
            return Ok(status);
        }
        self.kill_and_detach().ok();
        bail!("gfs mount has not exited after {TIMEOUT:?}:\n{}", log_tail(&self.log))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if self.process.try_wait().is_ok_and(|ended| ended.is_some()) {
            return;
        }
        self.signal(Signal::TERM).ok();
        // A test may have paused the mount.
        self.signal(Signal::CONT).ok();
        if block_until(EXIT_TIMEOUT, || Ok(self.process.try_wait()?)).is_ok_and(|ended| ended.is_none()) {
            self.kill_and_detach().ok();
        }
    }
}

/// A shell that detaches a mount if the test's process is killed. The kernel then kills `gfs mount`, which would leave
/// a dead mount behind.
#[derive(Debug)]
struct Cleanup(Child);

impl Cleanup {
    fn start(point: &Path) -> Result<Self> {
        let mut shell = Command::new("sh");
        // `read` returns when the pipe closes. A test runner kills the test's whole process group.
        shell.arg("-c").arg(format!("read -r _; {DETACH}")).arg(point).process_group(0);
        Ok(Self(shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}
