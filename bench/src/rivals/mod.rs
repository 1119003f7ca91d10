//! Starts the systems that gfs is compared with, if they are installed. conda-forge has `seaweedfs`, `minio-server`, `garage`
//! and `etcd`; Debian has `nats-server`.
//!
//! May use: `s3`.

mod etcd;
mod garage;
mod nats;

use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use gfs_tests::s3::Key;
use gfs_tests::{Hosts, Loopback, eventually};
use tempfile::TempDir;

use crate::s3::{BUCKET, Endpoint, Process, START_TIMEOUT};

pub(crate) const MINIO: &str = "MinIO";
/// Garage takes only keys and secrets of this form.
const KEY: &str = "GK0123456789abcdef01234567";
const SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// The running servers of another system. They end when this value is dropped.
pub(crate) struct Rival {
    pub(crate) name: &'static str,
    /// What the system has done when it answers a PUT.
    pub(crate) promise: &'static str,
    pub(crate) endpoint: Endpoint,
    pub(crate) processes: Vec<Process>,
    directory: TempDir,
}

pub(crate) async fn start_object_stores() -> Result<Vec<Rival>> {
    let mut rivals = Vec::new();
    if is_installed("weed", "version") {
        rivals.push(start_seaweedfs().await?);
    }
    if is_installed("minio", "--version") {
        rivals.push(start_minio().await?);
    }
    if is_installed("garage", "--version") {
        rivals.push(garage::start().await?);
    }
    Ok(rivals)
}

/// The three servers of another replicated log, and one connection to their leader.
pub(crate) struct LogRival {
    pub(crate) name: &'static str,
    /// What the system has done when it answers an append.
    pub(crate) promise: &'static str,
    pub(crate) append: Box<dyn Fn(Bytes) -> BoxFuture<'static, Result<()>> + Send + Sync>,
    _processes: Vec<Process>,
    _directory: TempDir,
}

pub(crate) async fn start_logs() -> Result<Vec<LogRival>> {
    let mut rivals = Vec::new();
    if is_installed("nats-server", "--version") {
        rivals.push(nats::start().await?);
    }
    if is_installed("etcd", "--version") {
        rivals.push(etcd::start().await?);
    }
    Ok(rivals)
}

fn three_free_addresses() -> Result<Vec<String>> {
    (0..3).map(|_| Loopback.address("rival")).collect()
}

pub(crate) fn is_installed(program: &str, argument: &str) -> bool {
    let is_installed = Command::new(program).arg(argument).output().is_ok();
    if !is_installed {
        gfs_tests::skip(&format!("the comparison with `{program}`, which is not installed"));
    }
    is_installed
}

/// A command that runs in `directory`. `line` has its words, none of which contains a space.
fn command(directory: &TempDir, line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).current_dir(directory).env("HOME", directory.path());
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn free_port() -> Result<String> {
    Ok(Loopback.address("rival")?.rsplit_once(':').context("an address has no port")?.1.to_owned())
}

/// One master, three volume servers, a filer and an S3 gateway.
async fn start_seaweedfs() -> Result<Rival> {
    let directory = tempfile::tempdir()?;
    let ports = || anyhow::Ok(format!("-ip 127.0.0.1 -port {} -port.grpc {}", free_port()?, free_port()?));
    let (port, grpc, s3, s3_grpc) = (free_port()?, free_port()?, free_port()?, free_port()?);
    let master = format!("-master 127.0.0.1:{port}.{grpc}");
    let mut lines = vec![format!(
        "weed master -ip 127.0.0.1 -port {port} -port.grpc {grpc} -mdir . -peers none -defaultReplication 002"
    )];
    for volume in ["v1", "v2", "v3"] {
        std::fs::create_dir(directory.path().join(volume))?;
        lines.push(format!("weed volume {} {master} -dir {volume} -max 16", ports()?));
    }
    let (filer, filer_grpc) = (free_port()?, free_port()?);
    lines.push(format!(
        "weed filer -ip 127.0.0.1 -port {filer} -port.grpc {filer_grpc} {master} -defaultStoreDir ."
    ));
    lines.push(format!(
        "weed s3 -ip.bind 127.0.0.1 -port {s3} -port.grpc {s3_grpc} -port.iceberg 0 -filer 127.0.0.1:{filer}.{filer_grpc}"
    ));
    let key = [("AWS_ACCESS_KEY_ID", KEY), ("AWS_SECRET_ACCESS_KEY", SECRET)];
    let processes = lines.iter().map(|line| Ok(Process(command(&directory, line).envs(key).spawn()?)));
    let processes = processes.collect::<Result<_>>()?;
    let endpoint = make_bucket(&format!("127.0.0.1:{s3}")).await?;
    let mut shell = command(&directory, &format!("weed shell {master}")).stdin(Stdio::piped()).spawn()?;
    let input = shell.stdin.take().context("`weed shell` has no input");
    input?.write_all(b"fs.configure -locationPrefix=/buckets/ -fsync -apply\n")?;
    ensure!(shell.wait()?.success(), "`weed shell` failed");
    // It answers 500 to some of the first PUTs that come at once.
    let put = async |number| endpoint.connect().await?.put(&format!("first-{number}"), b"first", 1).await;
    eventually("many objects are stored at once", START_TIMEOUT, async || {
        try_join_all((0..64).map(put)).await
    })
    .await?;
    let promise =
        "three copies, and the name in one filer. `fs.configure -fsync` is set, but 4.18 syncs no PUT";
    Ok(Rival { name: "SeaweedFS", promise, endpoint, processes, directory })
}

/// One server with four drives.
pub(crate) async fn start_minio() -> Result<Rival> {
    start_minio_on(4).await
}

pub(crate) async fn start_minio_on(drives: usize) -> Result<Rival> {
    let directory = tempfile::tempdir()?;
    let address = Loopback.address("minio")?;
    let data = if drives == 1 { "./d1".to_owned() } else { format!("./d{{1...{drives}}}") };
    let mut server = command(&directory, &format!("minio server --address {address} {data}"));
    server.envs([("MINIO_ROOT_USER", KEY), ("MINIO_ROOT_PASSWORD", SECRET)]);
    // The first setting allows drives on the system's disk.
    server.envs([("MINIO_CI_CD", "on"), ("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
    let processes = vec![Process(server.spawn()?)];
    let endpoint = make_bucket(&address).await?;
    let promise = "two data and two parity shards, synced; all in one process";
    Ok(Rival { name: MINIO, promise, endpoint, processes, directory })
}

/// Whether the drive has a data shard of the object, rather than parity.
pub(crate) fn has_data_on_first_minio_drive(minio: &Rival, object: &str) -> Result<bool> {
    // In `MessagePack`, the next byte is the shard's index. It counts from 1.
    const FIELD: &[u8] = b"EcIndex";
    let metadata = std::fs::read(minio.directory.path().join(format!("d1/{BUCKET}/{object}/xl.meta")))?;
    let index = metadata.windows(FIELD.len() + 1).find_map(|bytes| bytes.strip_prefix(FIELD));
    Ok(matches!(index.context("MinIO's metadata has no shard index")?, [1 | 2]))
}

/// Puts a file in the place of a drive, so that MinIO can't heal it.
pub(crate) fn remove_first_minio_drive(minio: &Rival) -> Result<()> {
    let drive = minio.directory.path().join("d1");
    std::fs::rename(&drive, drive.with_extension("lost"))?;
    Ok(std::fs::write(drive, "")?)
}

async fn make_bucket(address: &str) -> Result<Endpoint> {
    let endpoint = Endpoint::new(address, Key { id: KEY.into(), secret: SECRET.into() });
    eventually("a bucket is made", START_TIMEOUT, async || endpoint.connect().await?.create_bucket().await)
        .await?;
    let put = async || endpoint.connect().await?.put("first", b"first", 1).await;
    eventually("an object is stored", START_TIMEOUT, put).await?;
    Ok(endpoint)
}
