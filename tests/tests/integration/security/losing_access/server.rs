//! The one cluster of the test. It is a `gfs single`, because only that lets the root key into the web UI.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Output};

use anyhow::ensure;
use gfs_client::fs::{Connect, Gfs};
use gfs_proto::Environment;
use gfs_tests::s3::{Authentication, Client, Key, Request};
use gfs_tests::{Hosts, Loopback, TIMEOUT, eventually, gfs_binary, output_within};
use tempfile::TempDir;

use crate::printed;

pub(super) const ROOT_ID: &str = "root-key";
pub(super) const ROOT_SECRET: &str = "secret-of-the-root-key";

pub(super) struct Server {
    process: Child,
    /// The connection of an administrator who never loses access.
    pub(super) fs: Gfs,
    pub(super) s3: String,
    pub(super) web_ui: String,
    master: String,
    directory: TempDir,
}

/// The program without any variable of this process. It ends with the thread that starts it.
fn gfs(arguments: &[&str]) -> Command {
    let mut command = Command::new(gfs_binary().unwrap());
    command.args(arguments).env_clear().env("GFS_PARENT_PID", std::process::id().to_string());
    command
}

impl Server {
    pub(super) async fn start() -> Self {
        let directory = tempfile::Builder::new().prefix("gfs-test-").tempdir().unwrap();
        let (data, log) = (directory.path().join("data"), directory.path().join("log"));
        let [s3, web_ui, master, chunkserver] =
            ["s3", "console", "master", "chunkserver"].map(|name| Loopback.address(name).unwrap());
        let [master_port, chunkserver_port] =
            [&master, &chunkserver].map(|at| at.rsplit_once(':').unwrap().1);
        let mut single = gfs(&["single", "--s3", &s3, "--console-address", &web_ui]);
        single
            .args(["--master-port", master_port, "--chunkserver-port", chunkserver_port, "--data"])
            .arg(&data);
        single.env("MINIO_ROOT_USER", ROOT_ID).env("MINIO_ROOT_PASSWORD", ROOT_SECRET);
        let output = File::create(&log).unwrap();
        let process = single.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
        let is_healthy = async || {
            let health = output_within(gfs(&["health", "--data"]).arg(&data), TIMEOUT)?;
            ensure!(health.status.success(), "{}", std::fs::read_to_string(&log)?);
            Ok(std::net::TcpStream::connect(&web_ui)?)
        };
        eventually("gfs single is healthy", TIMEOUT, is_healthy).await.unwrap();
        let fs = Gfs::connect(&master).token_file(data.join("token")).await.unwrap();
        Self { process, fs, s3, web_ui, master, directory }
    }

    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// A connection without a token, not made yet.
    pub(super) fn connect(&self) -> Connect {
        Gfs::connect(&self.master).environment(&Environment::real())
    }

    pub(super) fn command(&self, token_file: Option<&Path>, arguments: &[&str]) -> Command {
        let mut command = gfs(arguments);
        command.env("GFS_MASTERS", &self.master).env("HOME", self.directory());
        command.envs(token_file.map(|file| ("GFS_TOKEN_FILE", file)));
        command
    }

    /// Runs a command as the administrator.
    pub(super) fn run(&self, arguments: &[&str]) -> Output {
        output_within(&mut self.command(Some(&self.directory().join("data/token")), arguments), TIMEOUT)
            .unwrap()
    }

    /// Like [`Server::run`], for a command that must succeed.
    pub(super) fn operate(&self, arguments: &[&str]) {
        printed(&self.run(arguments));
    }

    /// Sends a request of the root key, which must succeed.
    pub(super) async fn manage(&self, method: &str, target: &str, body: &str) {
        let key = Key { id: ROOT_ID.to_owned(), secret: ROOT_SECRET.to_owned() };
        let client = Client::new(&self.s3, Authentication::Header(key));
        let response = client.send(Request::new(method, target).body(body.as_bytes())).await.unwrap();
        response.successful().expect(target);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            eprintln!("the cluster's files are kept in {}", self.directory().display());
        }
    }
}
