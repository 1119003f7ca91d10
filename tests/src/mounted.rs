//! A cluster mounted with `gfs mount`.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Cluster;

/// Time for `gfs mount` to save all writes and exit.
const PATIENCE: Duration = Duration::from_secs(20);

/// A mounted cluster. Dropping this value unmounts the cluster, also after a failure.
#[derive(Debug)]
pub struct Mounted {
    process: Child,
    point: PathBuf,
}

impl Mounted {
    /// Mounts the cluster at a new directory of this name. If nothing can be mounted here, prints the reason
    /// and returns `None`.
    ///
    /// # Errors
    /// `gfs mount` fails for another reason.
    pub fn start(cluster: &Cluster, name: &str, flags: &[&str]) -> Result<Option<Self>> {
        let point = cluster.directory().join(name);
        std::fs::create_dir(&point)?;
        Self::start_at(cluster, &point, flags)
    }
    /// Mounts the cluster at a directory that exists, as [`Mounted::start`] does.
    ///
    /// # Errors
    /// `gfs mount` fails for another reason.
    pub fn start_at(cluster: &Cluster, point: &Path, flags: &[&str]) -> Result<Option<Self>> {
        let point = point.to_owned();
        let mut command = cluster.gfs(&["mount"])?;
        command.args(flags).arg(&point).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn()?;
        let mut first_line = String::new();
        BufReader::new(process.stdout.take().context("no stdout")?).read_line(&mut first_line)?;
        if first_line.contains("is mounted at") {
            return Ok(Some(Self { process, point }));
        }
        let output = process.wait_with_output()?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(complaint.contains("can't mount at"), "{complaint}");
        eprintln!("skipped, because nothing can be mounted here: {complaint}");
        Ok(None)
    }

    /// The directory that shows the cluster.
    pub fn point(&self) -> &Path {
        &self.point
    }

    /// Stops the mount as systemd does. After that, everything that was written is in the cluster.
    ///
    /// # Errors
    /// The mount does not stop cleanly.
    pub fn stop(mut self) -> Result<()> {
        kill_process(Pid::from_child(&self.process), Signal::TERM)?;
        let status = self.process.wait()?;
        ensure!(status.success(), "{status}");
        Ok(())
    }
    /// Like [`Mounted::stop`], and returns what the mount has logged.
    ///
    /// # Errors
    /// The mount does not stop cleanly.
    pub fn stop_and_read_log(mut self) -> Result<String> {
        let log = self.process.stderr.take().context("no stderr")?;
        self.stop()?;
        Ok(std::io::read_to_string(log)?)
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
    /// The process fails.
    pub fn wait(mut self) -> Result<()> {
        let status = self.process.wait()?;
        ensure!(status.success(), "{status}");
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
        self.process.kill()?;
        self.process.wait()?;
        let status = Command::new("umount").arg("-l").arg(&self.point).status()?;
        ensure!(status.success(), "{status}");
        Ok(())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if self.process.try_wait().is_ok_and(|ended| ended.is_some()) {
            return;
        }
        kill_process(Pid::from_child(&self.process), Signal::TERM).ok();
        let until = Instant::now() + PATIENCE;
        while self.process.try_wait().is_ok_and(|ended| ended.is_none()) {
            if Instant::now() > until {
                Command::new("umount").arg("-l").arg(&self.point).status().ok();
                self.process.kill().ok();
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
