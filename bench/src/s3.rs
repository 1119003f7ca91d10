//! A minimal S3 client, and the gateway of the measured cluster.

use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use gfs_tests::{Hosts, Loopback, eventually, gfs_binary};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::{Bench, run_command};

pub(crate) const BUCKET: &str = "bench-objects";
/// Validity of a signed URL.
const VALIDITY: Duration = Duration::from_secs(3600);
/// How long a server may take to start.
pub(crate) const START_PATIENCE: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 1 << 20;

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
        let bucket = Bucket::new(format!("http://{address}").parse()?, UrlStyle::Path, BUCKET, "us-east-1")?;
        Ok(Self(Arc::new((address.to_owned(), bucket, credentials))))
    }

    pub(crate) async fn connect(&self) -> Result<Connection> {
        let stream = TcpStream::connect(&self.0.0).await?;
        stream.set_nodelay(true)?;
        Ok(Connection { endpoint: self.clone(), stream: BufReader::with_capacity(BUFFER_BYTES, stream) })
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

    fn head(&self, method: &str, url: &str, length: usize) -> Result<String> {
        let address = &self.endpoint.0.0;
        let target =
            url.strip_prefix(&format!("http://{address}")).context("the URL names another server")?;
        Ok(format!("{method} {target} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n"))
    }

    /// Reads an answer, which must report success. Returns the length of its body.
    async fn read_answer(&mut self) -> Result<u64> {
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        ensure!(line.contains(" 200 "), "the S3 server answers {line:?}");
        let mut length = 0;
        while line != "\r\n" {
            line.clear();
            ensure!(self.stream.read_line(&mut line).await? > 0, "the S3 server's answer is incomplete");
            if let Some((_, value)) =
                line.split_once(':').filter(|(name, _)| name.eq_ignore_ascii_case("content-length"))
            {
                length = value.trim().parse()?;
            }
        }
        Ok(tokio::io::copy_buf(&mut (&mut self.stream).take(length), &mut tokio::io::sink()).await?)
    }
}

/// Starts a gateway for the measured cluster, and creates an S3 access key.
pub(crate) async fn start_gateway(bench: &Bench) -> Result<(Process, Endpoint)> {
    let address = Loopback.address("gateway")?;
    let gfs = || {
        let mut command = Command::new(bench.program.clone().map_or_else(gfs_binary, Ok)?);
        command.env("GFS_MASTERS", bench.masters.join(",")).env("RUST_LOG", "warn");
        anyhow::Ok(command)
    };
    let process = Process(gfs()?.args(["gateway", "--s3", &address]).stdout(Stdio::null()).spawn()?);
    let key = run_command(gfs()?.args(["--json", "key", "create"]))?;
    let key: serde_json::Value = serde_json::from_slice(&key)?;
    let text = |field: &str| {
        key[field].as_str().map(str::to_owned).context("`gfs key create` printed an incomplete key")
    };
    let endpoint = Endpoint::new(&address, Credentials::new(text("key")?, text("secret")?))?;
    eventually("the gateway answers", START_PATIENCE, async || endpoint.connect().await).await?;
    Ok((process, endpoint))
}
