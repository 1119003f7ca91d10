//! The crash reporter: a small process beside a chunkserver that tells the leader when the server has ended. Otherwise
//! writes to the chunks of a killed server would wait for its fence (docs/develop/decisions/0039).
//!
//! The server writes a line to the crash reporter's standard input whenever its epoch or the leader of a group changes.
//! The kernel closes that pipe after the server's last thread has ended. A crash reporter that ends before its server
//! is replaced.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write};
use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use gfs_proto::access::Gate;
use gfs_proto::pacing::ExponentialBackoff;
use gfs_proto::pb::registry_client::RegistryClient;
use gfs_proto::tasks::Task;
use gfs_proto::volume::VOLUMES_MAX;
use gfs_proto::{Environment, Error, Result, net, pb};
use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncBufReadExt};

/// How long the leader may take to answer. A later report would save writers little time.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How often the server checks that its crash reporter runs. While crash reporters keep ending, the pause doubles up to
/// the maximum.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(60);

/// What the crash reporter will report, and to whom.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Farewell {
    pub(crate) leader: String,
    pub(crate) request: pb::LeaveRequest,
}

impl Farewell {
    fn to_line(&self) -> String {
        let pb::LeaveRequest { cluster, server, epoch, .. } = &self.request;
        format!("{cluster} {server} {epoch} {}\n", self.leader)
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.splitn(4, ' ');
        let cluster = words.next()?.to_owned();
        let server = words.next()?.parse().ok()?;
        let epoch = words.next()?.parse().ok()?;
        Some(Self {
            leader: words.next()?.to_owned(),
            request: pb::LeaveRequest { cluster, server, epoch, crashed: true },
        })
    }
}

/// The latest farewell for each group, by its cluster id.
type Farewells = BTreeMap<String, Farewell>;

/// The crash reporter of this process.
#[derive(Debug)]
pub(crate) struct CrashReporter {
    program: OsString,
    arguments: Vec<OsString>,
    /// Locked briefly: the pipe never blocks, and a process is started without the lock.
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    running: Option<Running>,
    farewells: Farewells,
    is_dismissed: bool,
}

#[derive(Debug)]
struct Running {
    process: Child,
    // Guard left_reported_early: the pipe stays open while the crash reporter runs, because its end proves that this
    // process has ended.
    pipe: ManuallyDrop<ChildStdin>,
    last_written: Farewells,
}

impl State {
    fn write_new_farewells(&mut self) {
        let Some(running) = &mut self.running else { return };
        for (cluster, farewell) in &self.farewells {
            if running.last_written.get(cluster) == Some(farewell) {
                continue;
            }
            // A pipe takes a short line whole or not at all.
            match running.pipe.write_all(farewell.to_line().as_bytes()) {
                Ok(()) => drop(running.last_written.insert(cluster.clone(), farewell.clone())),
                Err(error) => tracing::debug!(%error, "could not write to the crash reporter"),
            }
        }
    }

    fn end_if_dismissed(&mut self) {
        if let Some(Running { mut process, .. }) = self.running.take_if(|_| self.is_dismissed)
            && let Err(error) = process.kill().and_then(|()| process.wait())
        {
            tracing::debug!(%error, "could not end the crash reporter");
        }
    }
}

impl CrashReporter {
    /// `command` is a program that calls [`report_end_of_chunkserver`], with its arguments. `None` if it is empty.
    pub(crate) fn new(command: &[OsString]) -> Option<Self> {
        let (program, arguments) = command.split_first()?;
        Some(Self { program: program.clone(), arguments: arguments.to_vec(), state: Mutex::default() })
    }

    /// Returns whether a crash reporter was missing. Only one thread may call this.
    fn start_unless_running(&self) -> bool {
        let mut state = self.state.lock();
        if let Some(Ok(Some(status))) = state.running.as_mut().map(|running| running.process.try_wait()) {
            tracing::warn!(%status, "the crash reporter has ended: starting another");
            drop(state.running.take().map(|ended| ManuallyDrop::into_inner(ended.pipe)));
        }
        if state.running.is_some() || state.is_dismissed {
            return false;
        }
        drop(state);
        let started = self.spawn().inspect_err(|error| {
            tracing::warn!(%error, "can't start the crash reporter: if this server crashes, writes stall for three seconds");
        });
        let mut state = self.state.lock();
        state.running = started.ok();
        state.end_if_dismissed();
        state.write_new_farewells();
        true
    }

    fn spawn(&self) -> io::Result<Running> {
        let mut command = Command::new(&self.program);
        // Settings for this server, such as that it ends with its parent, are not meant for the crash reporter.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"GFS_"))
        {
            command.env_remove(name);
        }
        command.args(&self.arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut process = command.spawn()?;
        let pipe = ManuallyDrop::new(process.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?);
        rustix::io::ioctl_fionbio(&*pipe, true)?;
        Ok(Running { process, pipe, last_written: Farewells::new() })
    }

    pub(crate) fn set_farewell(&self, farewell: Farewell) {
        let mut state = self.state.lock();
        state.farewells.insert(farewell.request.cluster.clone(), farewell);
        state.write_new_farewells();
    }

    /// Ends the crash reporter without a report, because the server has told the leader itself.
    pub(crate) fn dismiss(&self) {
        let mut state = self.state.lock();
        state.is_dismissed = true;
        state.end_if_dismissed();
    }
}

/// Starts the crash reporter, and another one whenever it has ended, until `stop`.
pub(crate) async fn keep_running(reporter: Arc<CrashReporter>, task: Task) {
    let mut backoff = ExponentialBackoff::new(CHECK_PAUSE, CHECK_PAUSE_MAX);
    loop {
        let was_missing = task.step(async { Ok(net::blocking(|| reporter.start_unless_running())) }).await;
        if was_missing == Some(false) {
            backoff.reset();
        }
        if !task.pause(backoff.next_pause()).await {
            return;
        }
    }
}

/// The work of the crash reporter: reads what a chunkserver writes to `input`, and tells the leader of each group when
/// that ends. The server's certificate is in its `data` directories.
pub async fn report_end_of_chunkserver(
    input: impl AsyncBufRead + Unpin,
    data: &[PathBuf],
    environment: &Environment,
) -> Result<()> {
    let mut lines = input.lines();
    let mut farewells = Farewells::new();
    // An error proves nothing about the server, so nothing is reported then.
    while let Some(line) = lines.next_line().await.map_err(Error::unavailable)? {
        // Guard farewell_of_one_group: each group has its own leader and epoch.
        match Farewell::parse(&line).filter(|_| farewells.len() <= VOLUMES_MAX as usize + 1) {
            Some(farewell) => drop(farewells.insert(farewell.request.cluster.clone(), farewell)),
            None => farewells.clear(),
        }
    }
    if farewells.is_empty() {
        return Ok(());
    }
    let net = &Gate::open(data, environment)?.net(environment.net.clone());
    let report = |Farewell { leader, request }| async move {
        let mut registry = RegistryClient::new(net::channel(net.clone(), &leader, TIMEOUT)?);
        let reported = tokio::time::timeout(TIMEOUT, registry.leave(request)).await;
        reported.map_err(|_| Error::unavailable(format!("{leader} did not answer")))??;
        Ok::<(), Error>(())
    };
    join_all(farewells.into_values().map(report)).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn farewell_survives_the_pipe() {
        let request = pb::LeaveRequest { cluster: "c".into(), server: 4, epoch: u64::MAX, crashed: true };
        let farewell = Farewell { leader: "[::1]:7000".into(), request };
        assert_eq!(Farewell::parse(farewell.to_line().trim_end()), Some(farewell));
        assert_eq!(Farewell::parse("c 4 x a:1"), None);
    }

    fn farewell(epoch: u64) -> Farewell {
        Farewell {
            leader: "a:1".into(),
            request: pb::LeaveRequest { cluster: "c".into(), server: 4, epoch, crashed: true },
        }
    }

    #[test]
    fn pipe_stays_open_as_long_as_the_process() {
        let reporter = CrashReporter::new(&["cat".into()]).unwrap();
        assert!(reporter.start_unless_running());
        let Running { mut process, .. } = reporter.state.into_inner().running.unwrap();
        let pipe = std::fs::read_link(format!("/proc/{}/fd/0", process.id())).unwrap();
        let mut own = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        assert!(own.any(|file| std::fs::read_link(file.path()).is_ok_and(|target| target == pipe)));
        process.kill().unwrap();
        process.wait().unwrap();
    }

    #[test]
    fn ended_crash_reporter_is_replaced_and_told_the_farewell() {
        let directory = tempfile::tempdir().unwrap();
        let heard = directory.path().join("heard");
        // This crash reporter ends after one line.
        let command = ["sh".into(), "-c".into(), r#"head -n 1 >>"$0""#.into(), heard.clone().into()];
        let reporter = CrashReporter::new(&command).unwrap();
        let wait_for_its_end = || reporter.state.lock().running.as_mut().unwrap().process.wait().unwrap();
        assert!(reporter.start_unless_running() && !reporter.start_unless_running());
        reporter.set_farewell(farewell(7));
        wait_for_its_end();
        assert!(reporter.start_unless_running());
        wait_for_its_end();
        assert_eq!(std::fs::read_to_string(&heard).unwrap(), farewell(7).to_line().repeat(2));
        reporter.dismiss();
        assert!(!reporter.start_unless_running());
    }
}
