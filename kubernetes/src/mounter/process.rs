//! One `gfs mount` process.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::Command;
use tokio::sync::mpsc;

use crate::node::volume_id::VolumeId;

/// The `gfs` of the mounter's own image.
const OWN_PROGRAM: &str = "gfs";
/// How long `gfs --version` may take on a busy node.
const CHECK_TIME_MAX: Duration = Duration::from_secs(30);
/// A longer line of a mount is passed on in pieces.
const LINE_BYTES_MAX: u64 = 4096;
/// An error of `gfs` has two lines: what is wrong, and the next step.
const LAST_LINES_MAX: usize = 2;
/// A process gets SIGTERM once, and perhaps SIGKILL.
const SIGNALS_MAX: usize = 2;

#[derive(Clone, Debug)]
pub(super) struct Ended {
    /// `None` after a signal, or if it didn't start.
    pub(super) code: Option<i32>,
    pub(super) reason: String,
}

#[derive(Debug, Default)]
struct Progress {
    is_mounted: bool,
    last_lines: VecDeque<String>,
    ended: Option<Ended>,
}

#[derive(Debug)]
pub(super) struct Process {
    progress: Arc<Mutex<Progress>>,
    signals: mpsc::Sender<Signal>,
}

impl Process {
    pub(super) fn start(volume: VolumeId, newest: PathBuf, arguments: Vec<OsString>) -> Self {
        let progress = Arc::new(Mutex::new(Progress::default()));
        let (signals, receiver) = mpsc::channel(SIGNALS_MAX);
        let shared = progress.clone();
        tokio::spawn(async move {
            let mut command = Command::new(choose_program(&newest).await);
            let status = run(&volume, command.args(arguments), receiver, &shared).await;
            let mut progress = shared.lock();
            let said = progress.last_lines.make_contiguous().join("; ");
            let code = status.as_ref().ok().and_then(ExitStatus::code);
            let reason = match status {
                Ok(_) if code.is_some() && !said.is_empty() => said,
                Ok(status) => status.to_string(),
                Err(error) => format!("can't run gfs: {error}"),
            };
            progress.ended = Some(Ended { code, reason });
        });
        Self { progress, signals }
    }

    /// Whether it has mounted the volume at some time.
    pub(super) fn has_mounted(&self) -> bool {
        self.progress.lock().is_mounted
    }

    pub(super) fn ended(&self) -> Option<Ended> {
        self.progress.lock().ended.clone()
    }

    pub(super) fn signal(&self, signal: Signal) {
        self.signals.try_send(signal).ok();
    }
}

/// The driver's program may need newer libraries than this image has, or lie on a disk with `noexec`.
async fn choose_program(newest: &Path) -> &Path {
    let check = Command::new(newest).arg("--version").kill_on_drop(true).output();
    match tokio::time::timeout(CHECK_TIME_MAX, check).await {
        Ok(Ok(output)) if output.status.success() => newest,
        result => {
            tracing::warn!(program = %newest.display(), ?result, "the driver's gfs binary can't run here: using the mounter's own");
            Path::new(OWN_PROGRAM)
        }
    }
}

async fn run(
    volume: &VolumeId,
    command: &mut Command,
    mut signals: mpsc::Receiver<Signal>,
    progress: &Mutex<Progress>,
) -> io::Result<ExitStatus> {
    // If the mounter is killed, the mount must end too: the next mounter would not know it.
    command.env("GFS_PARENT_PID", std::process::id().to_string());
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    // `gfs mount` prints one line, when it has mounted.
    let output = read_lines(child.stdout.take(), |line| {
        tracing::info!(%volume, "{line}");
        progress.lock().is_mounted = true;
    });
    let log = read_lines(child.stderr.take(), |line| {
        tracing::info!(%volume, "{line}");
        let lines = &mut progress.lock().last_lines;
        lines.push_back(line.trim_start_matches("gfs: ").to_owned());
        if lines.len() > LAST_LINES_MAX {
            lines.pop_front();
        }
    });
    let end = async {
        loop {
            tokio::select! {
                status = child.wait() => return status,
                Some(signal) = signals.recv() => {
                    if let Some(process) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
                        kill_process(process, signal).ok();
                    }
                }
            }
        }
    };
    tokio::join!(end, output, log).0
}

async fn read_lines(pipe: Option<impl AsyncRead + Unpin>, take: impl Fn(&str)) {
    let Some(mut pipe) = pipe.map(BufReader::new) else { return };
    let mut line = Vec::new();
    while (&mut pipe).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await.is_ok_and(|length| length > 0) {
        take(String::from_utf8_lossy(&line).trim());
        line.clear();
    }
}
