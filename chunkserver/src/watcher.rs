//! The watcher: a small process beside a chunkserver that tells the leader when the server has ended. Otherwise writes
//! to the chunks of a killed server would wait for its fence (docs/decisions/0039).
//!
//! The server writes a line to the watcher's standard input whenever its epoch or the leader changes. The kernel closes
//! that pipe after the server's last thread has ended.

use std::ffi::OsString;
use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use gfs_proto::access::Gate;
use gfs_proto::pb::registry_client::RegistryClient;
use gfs_proto::{Environment, Error, Result, net, pb};
use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncBufReadExt};

/// How long the leader may take to answer. A later report would save writers little time.
const PATIENCE: Duration = Duration::from_secs(1);

/// What the watcher will report, and to whom.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Farewell {
    pub(crate) leader: String,
    pub(crate) request: pb::LeaveRequest,
}

impl Farewell {
    fn to_line(&self) -> String {
        let pb::LeaveRequest { cluster, server, epoch } = &self.request;
        format!("{cluster} {server} {epoch} {}\n", self.leader)
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.splitn(4, ' ');
        let cluster = words.next()?.to_owned();
        let server = words.next()?.parse().ok()?;
        let epoch = words.next()?.parse().ok()?;
        Some(Self { leader: words.next()?.to_owned(), request: pb::LeaveRequest { cluster, server, epoch } })
    }
}

/// The watcher of this process. Locked briefly: the pipe never blocks.
#[derive(Debug)]
pub(crate) struct Watcher(Mutex<Running>);

#[derive(Debug)]
struct Running {
    process: Child,
    // Guard left_reported_early: the pipe is never closed here, because its end proves that this process has ended.
    pipe: ManuallyDrop<ChildStdin>,
    last_written: Option<Farewell>,
}

impl Watcher {
    /// `command` is a program that calls [`report_end_of_chunkserver`], with its arguments.
    pub(crate) fn start(command: &[OsString]) -> io::Result<Self> {
        let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        // Settings for this server, such as that it ends with its parent, are not meant for the watcher.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"GFS_"))
        {
            command.env_remove(name);
        }
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut process = command.spawn()?;
        let pipe = ManuallyDrop::new(process.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?);
        rustix::io::ioctl_fionbio(&*pipe, true)?;
        Ok(Self(Mutex::new(Running { process, pipe, last_written: None })))
    }

    pub(crate) fn set_farewell(&self, farewell: Farewell) {
        let mut running = self.0.lock();
        if running.last_written.as_ref() == Some(&farewell) {
            return;
        }
        // A pipe takes a short line whole or not at all.
        if let Err(error) = running.pipe.write_all(farewell.to_line().as_bytes()) {
            let ended = running.process.try_wait().ok().flatten();
            tracing::warn!(%error, ?ended, "the watcher is lost: if this server crashes, writes wait three seconds");
        }
        running.last_written = Some(farewell);
    }

    /// Ends the watcher without a report, because the server has told the leader itself.
    pub(crate) fn dismiss(&self) {
        let process = &mut self.0.lock().process;
        if let Err(error) = process.kill().and_then(|()| process.wait()) {
            tracing::debug!(%error, "could not end the watcher");
        }
    }
}

/// The work of the watcher: reads what a chunkserver writes to `input`, and tells the leader when that ends. The
/// server's certificate is in its `data` directories.
pub async fn report_end_of_chunkserver(
    input: impl AsyncBufRead + Unpin,
    data: &[PathBuf],
    environment: &Environment,
) -> Result<()> {
    let mut lines = input.lines();
    let mut farewell = None;
    // An error proves nothing about the server, so nothing is reported then.
    while let Some(line) = lines.next_line().await.map_err(Error::unavailable)? {
        farewell = Farewell::parse(&line);
    }
    let Some(Farewell { leader, request }) = farewell else { return Ok(()) };
    let net = Gate::open(data, environment)?.net(environment.net.clone());
    let mut registry = RegistryClient::new(net::channel(net, &leader, PATIENCE)?);
    let reported = tokio::time::timeout(PATIENCE, registry.leave(request)).await;
    reported.map_err(|_| Error::unavailable(format!("{leader} did not answer")))??;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn farewell_survives_the_pipe() {
        let request = pb::LeaveRequest { cluster: "c".into(), server: 4, epoch: u64::MAX };
        let farewell = Farewell { leader: "[::1]:7000".into(), request };
        assert_eq!(Farewell::parse(farewell.to_line().trim_end()), Some(farewell));
        assert_eq!(Farewell::parse("c 4 x a:1"), None);
    }

    #[test]
    fn pipe_stays_open_as_long_as_the_process() {
        let watcher = Watcher::start(&["cat".into()]).unwrap();
        let Running { mut process, .. } = watcher.0.into_inner();
        let pipe = std::fs::read_link(format!("/proc/{}/fd/0", process.id())).unwrap();
        let mut own = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        assert!(own.any(|file| std::fs::read_link(file.path()).is_ok_and(|target| target == pipe)));
        process.kill().unwrap();
        process.wait().unwrap();
    }
}
