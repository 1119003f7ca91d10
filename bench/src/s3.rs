//! A minimal S3 client, and the gateway of the measured cluster.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use gfs_tests::{Hosts, Loopback, eventually, gfs_binary};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::{Bench, run_command};

pub(crate) const BUCKET: &str = "bench-objects";
/// Validity of a signed URL.
const VALIDITY: Duration = Duration::from_secs(3600);
/// How long a server may take to start.
pub(crate) const START_PATIENCE: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 1 << 20;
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

/// A server that speaks S3, and a key for it.
#[derive(Clone)]
pub(crate) struct Endpoint(Arc<(String, Bucket, Credentials)>);

impl Endpoint {
    pub(crate) fn new(address: &str, credentials: Credentials) -> Result<Self> {
        Self::of_bucket(address, BUCKET, credentials)
    }

    pub(crate) fn with_bucket(&self, name: &'static str) -> Result<Self> {
        let (address, _, credentials) = &*self.0;
        Self::of_bucket(address, name, credentials.clone())
    }

    fn of_bucket(address: &str, name: &'static str, credentials: Credentials) -> Result<Self> {
        let bucket = Bucket::new(format!("http://{address}").parse()?, UrlStyle::Path, name, "us-east-1")?;
        Ok(Self(Arc::new((address.to_owned(), bucket, credentials))))
    }

    pub(crate) async fn connect(&self) -> Result<Connection> {
        let stream = TcpStream::connect(&self.0.0).await?;
        stream.set_nodelay(true)?;
        Ok(Connection { endpoint: self.clone(), stream: BufReader::with_capacity(BUFFER_BYTES, stream) })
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

/// One connection, for one request after the other.
pub(crate) struct Connection {
    endpoint: Endpoint,
    stream: BufReader<TcpStream>,
}

impl Connection {
    pub(crate) async fn create_bucket(&mut self) -> Result<()> {
        let (_, bucket, credentials) = &*self.endpoint.0;
        let head = self.head("PUT", bucket.create_bucket(credentials).sign(VALIDITY).as_str(), 0)?;
        self.stream.write_all(head.as_bytes()).await?;
        self.read_answer().await.map(drop)
    }

    /// Stores an object that consists of `piece`, this many times.
    pub(crate) async fn put(&mut self, name: &str, piece: &[u8], times: usize) -> Result<()> {
        let (_, bucket, credentials) = &*self.endpoint.0;
        let url = bucket.put_object(Some(credentials), name).sign(VALIDITY);
        let head = self.head("PUT", url.as_str(), piece.len() * times)?;
        self.stream.write_all(&[head.as_bytes(), piece].concat()).await?;
        for _ in 1..times {
            self.stream.write_all(piece).await?;
        }
        self.read_answer().await.map(drop)
    }

    /// Reads an object, which must have this length.
    pub(crate) async fn get(&mut self, name: &str, bytes: u64) -> Result<()> {
        let (_, bucket, credentials) = &*self.endpoint.0;
        let head = self.head("GET", bucket.get_object(Some(credentials), name).sign(VALIDITY).as_str(), 0)?;
        self.stream.write_all(head.as_bytes()).await?;
        let read = self.read_answer().await?;
        ensure!(read == bytes, "read {read} bytes of {bytes}");
        Ok(())
    }

    /// The XML of a page of `ListObjectVersions`.
    pub(crate) async fn list_versions(&mut self, after_key: &str, entries: u64) -> Result<String> {
        let (_, bucket, credentials) = &*self.endpoint.0;
        // The library lacks this operation, but signs any GET.
        let mut request = bucket.get_object(Some(credentials), "");
        request.query_mut().insert("versions", "");
        request.query_mut().insert("key-marker", after_key);
        request.query_mut().insert("max-keys", entries.to_string());
        let head = self.head("GET", request.sign(VALIDITY).as_str(), 0)?;
        self.stream.write_all(head.as_bytes()).await?;
        let mut body = Vec::new();
        self.read_answer_into(&mut body).await?;
        Ok(String::from_utf8(body)?)
    }

    fn head(&self, method: &str, url: &str, length: usize) -> Result<String> {
        let address = &self.endpoint.0.0;
        let target =
            url.strip_prefix(&format!("http://{address}")).context("the URL names another server")?;
        Ok(format!("{method} {target} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n"))
    }

    /// Reads an answer, which must report success. Returns the length of its body.
    async fn read_answer(&mut self) -> Result<u64> {
        self.read_answer_into(&mut tokio::io::sink()).await
    }

    async fn read_answer_into(&mut self, body: &mut (impl AsyncWrite + Unpin)) -> Result<u64> {
        if let Some(length) = self.read_head().await? {
            return Ok(tokio::io::copy_buf(&mut (&mut self.stream).take(length), body).await?);
        }
        let mut length = 0;
        loop {
            let mut line = String::new();
            self.stream.read_line(&mut line).await?;
            let bytes =
                u64::from_str_radix(line.trim(), 16).context("a chunk of the answer has no length")?;
            length += tokio::io::copy_buf(&mut (&mut self.stream).take(bytes), body).await?;
            self.stream.read_line(&mut line).await?;
            if bytes == 0 {
                return Ok(length);
            }
        }
    }

    /// Returns the length of the body that follows; `None` if it comes in chunks.
    async fn read_head(&mut self) -> Result<Option<u64>> {
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        ensure!(line.contains(" 200 "), "the S3 server answers {line:?}");
        let mut length = Some(0);
        while line != "\r\n" {
            line.clear();
            ensure!(self.stream.read_line(&mut line).await? > 0, "the S3 server's answer is incomplete");
            if let Some((_, value)) =
                line.split_once(':').filter(|(name, _)| name.eq_ignore_ascii_case("content-length"))
            {
                length = Some(value.trim().parse()?);
            }
            if line.trim().eq_ignore_ascii_case("transfer-encoding: chunked") {
                length = None;
            }
        }
        Ok(length)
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
    let key: serde_json::Value = serde_json::from_slice(&key)?;
    let text = |field: &str| {
        key[field].as_str().map(str::to_owned).context("`gfs key create` printed an incomplete key")
    };
    let endpoint = Endpoint::new(&address, Credentials::new(text("key")?, text("secret")?))?;
    eventually("the gateway answers", START_PATIENCE, async || endpoint.connect().await).await?;
    Ok((process, endpoint))
}
