//! The S3 requests that are measured, and the gateway of the measured cluster.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_tests::s3::{self, Authentication, Client, Key, Request};
use gfs_tests::{Hosts, Loopback, eventually, gfs_binary};
use tokio::sync::Mutex;

use crate::{Bench, run_command};

pub(crate) const BUCKET: &str = "bench-objects";
/// How long a server may take to start.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);
/// A gateway closes a connection that is idle for a minute.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// A process that is killed when this value is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// A bucket of an S3 server.
#[derive(Clone)]
pub(crate) struct Endpoint {
    address: String,
    key: Key,
    bucket: &'static str,
}

impl Endpoint {
    pub(crate) fn new(address: &str, key: Key) -> Self {
        Self { address: address.to_owned(), key, bucket: BUCKET }
    }

    pub(crate) fn with_bucket(&self, bucket: &'static str) -> Self {
        Self { bucket, ..self.clone() }
    }

    /// An rclone whose remote `:s3:` is this server.
    pub(crate) fn rclone(&self) -> Command {
        let mut rclone = Command::new("rclone");
        rclone.env_remove("AWS_CA_BUNDLE").env("RCLONE_S3_PROVIDER", "Other");
        rclone.env("RCLONE_S3_ENDPOINT", format!("http://{}", self.address));
        rclone
            .env("RCLONE_S3_ACCESS_KEY_ID", &self.key.id)
            .env("RCLONE_S3_SECRET_ACCESS_KEY", &self.key.secret);
        rclone
    }

    /// A program whose AWS SDK talks to this server.
    pub(crate) fn aws_program(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env("AWS_ENDPOINT_URL", format!("http://{}", self.address))
            .env("AWS_DEFAULT_REGION", "us-east-1");
        command.env("AWS_ACCESS_KEY_ID", &self.key.id).env("AWS_SECRET_ACCESS_KEY", &self.key.secret);
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("NO_PROXY", "127.0.0.1");
        command
    }

    pub(crate) async fn connect(&self) -> Result<Connection> {
        let client = Client::new(&self.address, Authentication::Presigned(self.key.clone()));
        Ok(Connection { server: client.connect().await?, bucket: self.bucket })
    }
}

/// Connections for callers that pause for long between their turns.
pub(crate) struct ConnectionPool {
    endpoint: Endpoint,
    idle: Mutex<Vec<(Instant, Connection)>>,
}

impl ConnectionPool {
    pub(crate) fn new(endpoint: &Endpoint) -> Self {
        Self { endpoint: endpoint.clone(), idle: Mutex::default() }
    }

    pub(crate) async fn take(&self) -> Result<Connection> {
        let last = self.idle.lock().await.pop();
        match last {
            Some((since, connection)) if since.elapsed() < IDLE_MAX => Ok(connection),
            _ => self.endpoint.connect().await,
        }
    }

    pub(crate) async fn give_back(&self, connection: Connection) {
        self.idle.lock().await.push((Instant::now(), connection));
    }
}

/// A connection to an [`Endpoint`]. Every request must succeed.
pub(crate) struct Connection {
    server: s3::Connection,
    bucket: &'static str,
}

impl Connection {
    pub(crate) async fn create_bucket(&mut self) -> Result<()> {
        self.server.send(Request::for_object("PUT", self.bucket, "")).await?.successful().map(drop)
    }

    /// Stores an object that consists of `piece`, this many times.
    pub(crate) async fn put(&mut self, name: &str, piece: &[u8], times: usize) -> Result<()> {
        let request = Request::for_object("PUT", self.bucket, name).repeated_body(piece, times);
        self.server.send(request).await?.successful().map(drop)
    }

    /// Reads an object, which must have this length.
    pub(crate) async fn get(&mut self, name: &str, bytes: u64) -> Result<()> {
        let request = Request::for_object("GET", self.bucket, name);
        let read = self.server.send_and_discard(request).await?.successful()?.body_bytes;
        ensure!(read == bytes, "read {read} bytes of {bytes}");
        Ok(())
    }

    /// The XML of a page of `ListObjectVersions`.
    pub(crate) async fn list_versions(&mut self, after_key: &str, entries: u64) -> Result<String> {
        let request = Request::for_object("GET", self.bucket, "")
            .query("versions", "")
            .query("key-marker", after_key)
            .query("max-keys", &entries.to_string());
        Ok(String::from_utf8(self.server.send(request).await?.successful()?.body)?)
    }
}

/// Starts a gateway for the measured cluster, and creates an S3 access key.
pub(crate) async fn start_gateway(bench: &Bench) -> Result<(Process, Endpoint)> {
    start_gateway_of(&bench.masters, bench.program.as_deref()).await
}

/// `program` is `None` for the program under test.
pub(crate) async fn start_gateway_of(
    masters: &[String],
    program: Option<&Path>,
) -> Result<(Process, Endpoint)> {
    let gfs = || {
        let mut command = Command::new(program.map(Path::to_owned).map_or_else(gfs_binary, Ok)?);
        command.env("GFS_MASTERS", masters.join(","));
        Ok(command)
    };
    start_gateway_with(gfs).await
}

/// `gfs` makes a command that reaches the cluster.
pub(crate) async fn start_gateway_with(gfs: impl Fn() -> Result<Command>) -> Result<(Process, Endpoint)> {
    let address = Loopback.address("gateway")?;
    let process = Process(
        gfs()?.args(["gateway", "--s3", &address]).env("RUST_LOG", "warn").stdout(Stdio::null()).spawn()?,
    );
    let key = run_command(gfs()?.args(["--json", "key", "create"]))?;
    let key = serde_json::from_slice(&key).context("`gfs key create` printed an incomplete key")?;
    let endpoint = Endpoint::new(&address, key);
    eventually("the gateway answers", START_TIMEOUT, async || endpoint.connect().await).await?;
    Ok((process, endpoint))
}
