//! A `gfs single` with a directory and ports of its own, and the requests that its tests send.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use gfs_tests::s3::{Authentication, Client, Key, Request};
use gfs_tests::{Hosts, Loopback, eventually, gfs_binary};
use rustix::process::{Pid, Signal, kill_process};

/// A step may start a server several times.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const ROOT: Login<'static> = Login { id: "minio-admin", secret: "p@ss/word+1" };

#[derive(Clone, Copy)]
pub(super) struct Login<'a> {
    pub(super) id: &'a str,
    pub(super) secret: &'a str,
}

impl<'a> Login<'a> {
    pub(super) fn variables(self) -> [(&'a str, &'a str); 2] {
        [("MINIO_ROOT_USER", self.id), ("MINIO_ROOT_PASSWORD", self.secret)]
    }
}

/// The program without any variable of this process. It ends with the thread that starts it.
pub(super) fn gfs(arguments: &[&str]) -> Command {
    let mut command = Command::new(gfs_binary().unwrap());
    command
        .args(arguments)
        .env_clear()
        .env("GFS_PARENT_PID", std::process::id().to_string())
        .stdin(Stdio::null());
    command
}

/// The children of the main thread, the oldest first.
pub(super) fn children_of(process: u32) -> Vec<u32> {
    let listed = std::fs::read_to_string(format!("/proc/{process}/task/{process}/children")).unwrap();
    listed.split_whitespace().map(|id| id.parse().unwrap()).collect()
}

pub(super) fn signal(process: u32, signal: Signal) {
    kill_process(Pid::from_raw(process.cast_signed()).unwrap(), signal).unwrap();
}

pub(super) struct Instance {
    directory: tempfile::TempDir,
    pub(super) s3: String,
    pub(super) master: String,
    chunkserver: String,
    process: Option<Child>,
}

impl Instance {
    pub(super) fn new() -> Self {
        let [s3, master, chunkserver] =
            ["s3", "master", "chunkserver"].map(|name| Loopback.address(name).unwrap());
        Self { directory: tempfile::tempdir().unwrap(), s3, master, chunkserver, process: None }
    }

    pub(super) fn beside(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
    pub(super) fn data(&self) -> PathBuf {
        self.beside("data")
    }
    pub(super) fn id(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }
    /// The output of all starts.
    pub(super) fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.beside("log")).unwrap()).into_owned()
    }

    pub(super) fn port_flags(&self) -> [&str; 6] {
        let [master, chunkserver] =
            [&self.master, &self.chunkserver].map(|at| at.rsplit_once(':').unwrap().1);
        ["--s3", &self.s3, "--master-port", master, "--chunkserver-port", chunkserver]
    }

    pub(super) fn spawn_command(&mut self, command: &mut Command) {
        let log = File::options().create(true).append(true).open(self.beside("log")).unwrap();
        self.process = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    pub(super) fn spawn(&mut self, variables: &[(&str, &str)], flags: &[&str]) {
        let mut command = gfs(&["single", "--data"]);
        command.arg(self.data()).args(self.port_flags()).args(flags).envs(variables.iter().copied());
        self.spawn_command(&mut command);
    }

    pub(super) async fn start(&mut self, variables: &[(&str, &str)], flags: &[&str]) {
        self.spawn(variables, flags);
        self.wait_until_healthy().await;
    }

    pub(super) fn health(&self) -> Output {
        gfs(&["health", "--data"]).arg(self.data()).output().unwrap()
    }

    pub(super) async fn wait_until_healthy(&self) {
        let is_healthy = async || {
            ensure!(self.health().status.success(), "{}", self.log());
            Ok(())
        };
        eventually("gfs single is healthy", STEP_TIMEOUT, is_healthy).await.unwrap();
    }

    /// Looks more often than `eventually`, to hit the moment after a step.
    pub(super) fn kill_as_soon_as_there_is(&mut self, path: &str) {
        let (path, began) = (self.data().join(path), Instant::now());
        while !path.exists() {
            assert!(began.elapsed() < STEP_TIMEOUT, "there is no {}: {}", path.display(), self.log());
            std::thread::sleep(Duration::from_millis(1));
        }
        let mut process = self.process.take().unwrap();
        process.kill().unwrap();
        assert_eq!(process.wait().unwrap().code(), None, "it had ended before: {}", self.log());
    }

    pub(super) async fn wait_for_end(&mut self) -> ExitStatus {
        let process = self.process.as_mut().unwrap();
        eventually("gfs single ends", STEP_TIMEOUT, async || process.try_wait()?.context("it runs"))
            .await
            .unwrap()
    }

    pub(super) async fn stop(&mut self) {
        self.stop_process(self.id()).await;
    }

    /// Sends SIGTERM to this process, whose end also ends the one that was spawned.
    pub(super) async fn stop_process(&mut self, process: u32) {
        signal(process, Signal::TERM);
        assert!(self.wait_for_end().await.success(), "{}", self.log());
    }

    /// Runs a command as the administrator.
    pub(super) fn run(&self, arguments: &[&str]) -> Output {
        gfs(arguments).env("GFS_TOKEN_FILE", self.data().join("token")).output().unwrap()
    }

    pub(super) fn client(&self, key: Login<'_>) -> Client {
        Client::new(&self.s3, Authentication::Header(Key { id: key.id.into(), secret: key.secret.into() }))
    }

    /// The answer, with its headers, to a request such as `GET /bucket/object`.
    pub(super) fn ask(&self, key: Login<'_>, request: &str, body: &str) -> String {
        let (method, path) = request.split_once(' ').unwrap();
        self.client(key).send_blocking(Request::new(method, path).body(body.as_bytes())).unwrap().to_string()
    }

    #[track_caller]
    pub(super) fn put(&self, key: Login<'_>, path: &str, body: &str) {
        let answer = self.ask(key, &format!("PUT {path}"), body);
        assert!(answer.starts_with("HTTP/1.1 20"), "{path}: {answer}");
    }

    pub(super) fn status_of_unsigned(&self, path: &str) -> String {
        let client = Client::new(&self.s3, Authentication::Anonymous);
        client.send_blocking(Request::new("GET", path)).unwrap().status.to_string()
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            process.kill().ok();
            process.wait().ok();
        }
    }
}
