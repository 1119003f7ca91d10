//! Measures large objects as programs store them: with one PUT of 16 MiB, and in the parallel parts of boto3's defaults. A cluster
//! and `gfs single` are compared with MinIO, or with another release.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Result, ensure};
use gfs_tests::s3::Key;
use gfs_tests::{Cluster, Hosts, Loopback, eventually, free_ports, gfs_binary};
use tempfile::TempDir;
use tokio::task::block_in_place;

use crate::large_objects::PIECE_BYTES;
use crate::s3::{BUCKET, Endpoint, Process, START_TIMEOUT, start_gateway_with};
use crate::table::{Round, Table};
use crate::timing::in_turns;
use crate::{Arguments, baselines, rivals, run_command};

pub(crate) const OBJECT_PIECES: usize = 16;
pub(crate) const OBJECT_BYTES: u64 = (OBJECT_PIECES * PIECE_BYTES) as u64;
/// The objects of one turn.
const OBJECTS: u64 = 8;
/// A turn reads them this often. Reading them once takes too short a time to be compared.
const GET_PASSES: u64 = 8;
const BOTO3_UPLOADS: u32 = 2;
const TURNS_PER_ROUND: usize = 2;
/// Prints the GB/s of some uploads of 64 MiB.
const BOTO3: &str = "
import io, os, sys, time, boto3
s3, data, count = boto3.client('s3'), os.urandom(1 << 20) * 64, int(sys.argv[2])
s3.head_bucket(Bucket=sys.argv[1])
began = time.monotonic()
for number in range(count):
    s3.upload_fileobj(io.BytesIO(data), sys.argv[1], f'parts-{number}')
print(count * len(data) / (time.monotonic() - began) / 1e9)
";

pub(crate) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    if arguments.beside.is_none() && !rivals::is_installed("minio", "--version") {
        return Ok(());
    }
    let program = gfs_binary()?;
    for drives in [None, Some(1), Some(4)] {
        let ours = Server::start(arguments, &program, drives).await?;
        let (theirs, limit) = match (&arguments.beside, drives) {
            (Some(other), _) => (Server::start(arguments, other, drives).await?, "the other program"),
            (None, Some(1)) => (Server::minio(1).await?, "MinIO on one drive"),
            (None, _) => (Server::minio(4).await?, "MinIO on four drives"),
        };
        let name = match drives {
            None => "three replicas",
            Some(1) => "gfs single on one drive",
            Some(_) => "gfs single on four drives",
        };
        let endpoints = [ours.endpoint.clone(), theirs.endpoint.clone()];
        let works = [Work::Put(1), Work::Put(4), Work::Get(1), Work::Get(4), Work::Boto3];
        for work in works.into_iter().filter(|work| *work != Work::Boto3 || has_boto3()) {
            // The first turn opens connections, and lets logs grow.
            for turn in 0..=arguments.rounds.max(1) * TURNS_PER_ROUND {
                let speeds =
                    in_turns(&endpoints, turn, async |endpoint| work.measure(endpoint).await).await?;
                if turn > 0 {
                    let round = Round { ours: speeds[0], limit: speeds[1], times_ms: None, cost: 0.0 };
                    table.add(format!("S3, {name}: {}", work.name()), "GB/s", limit, round);
                }
            }
        }
    }
    Ok(())
}

/// With the number of clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Put(u64),
    Get(u64),
    Boto3,
}

impl Work {
    fn name(self) -> String {
        match self {
            Self::Put(clients) => format!("PUT of 16 MiB, {clients} at a time"),
            Self::Get(clients) => format!("GET of 16 MiB, {clients} at a time"),
            Self::Boto3 => "upload of 64 MiB by boto3".to_owned(),
        }
    }

    /// Returns GB/s.
    async fn measure(self, endpoint: &Endpoint) -> Result<f64> {
        let (Self::Put(clients) | Self::Get(clients)) = self else {
            return upload_with_boto3(endpoint, BOTO3_UPLOADS);
        };
        let piece = &baselines::noise(PIECE_BYTES);
        let requests = if matches!(self, Self::Get(_)) { GET_PASSES * OBJECTS } else { OBJECTS };
        let client = async |first| {
            let mut connection = endpoint.connect().await?;
            for request in (first..requests).step_by(usize::try_from(clients)?) {
                let name = (request % OBJECTS).to_string();
                match self {
                    Self::Put(_) => connection.put(&name, piece, OBJECT_PIECES).await?,
                    Self::Get(_) | Self::Boto3 => connection.get(&name, OBJECT_BYTES).await?,
                }
            }
            anyhow::Ok(())
        };
        let started = Instant::now();
        futures::future::try_join_all((0..clients).map(client)).await?;
        Ok(baselines::gigabytes(requests * OBJECT_BYTES, started.elapsed()))
    }
}

pub(crate) fn has_boto3() -> bool {
    let is_installed = run_command(Command::new("python3").args(["-c", "import boto3"])).is_ok();
    if !is_installed {
        gfs_tests::skip("uploads by boto3, which `python3` does not have");
    }
    is_installed
}

/// Returns GB/s.
pub(crate) fn upload_with_boto3(endpoint: &Endpoint, count: u32) -> Result<f64> {
    let mut python = endpoint.aws_program("python3");
    let printed = block_in_place(|| run_command(python.args(["-c", BOTO3, BUCKET, &count.to_string()])))?;
    Ok(String::from_utf8(printed)?.trim().parse()?)
}

/// An S3 server with a bucket. It ends when this value is dropped.
struct Server {
    endpoint: Endpoint,
    _kept: Box<dyn std::any::Any>,
}

impl Server {
    /// `gfs single` on this many drives, or else a cluster.
    async fn start(arguments: &Arguments, program: &Path, drives: Option<usize>) -> Result<Self> {
        if let Some(drives) = drives {
            let Single { endpoint, process, directory } = Single::start(program, drives).await?;
            return Ok(Self { endpoint, _kept: Box::new((process, directory)) });
        }
        let cluster = Cluster::start_with_program(arguments.shape(), program).await?;
        let (gateway, endpoint) = start_gateway_with(|| cluster.gfs(&[])).await?;
        endpoint.connect().await?.create_bucket().await?;
        Ok(Self { endpoint, _kept: Box::new((gateway, cluster)) })
    }

    async fn minio(drives: usize) -> Result<Self> {
        let minio = rivals::start_minio_on(drives).await?;
        Ok(Self { endpoint: minio.endpoint.clone(), _kept: Box::new(minio) })
    }
}

pub(crate) struct Single {
    pub(crate) endpoint: Endpoint,
    pub(crate) process: Process,
    directory: TempDir,
}

impl Single {
    pub(crate) async fn start(program: &Path, drives: usize) -> Result<Self> {
        let (directory, s3) = (tempfile::tempdir()?, Loopback.address("s3")?);
        let data: Vec<_> = (1..=drives).map(|drive| directory.path().join(format!("d{drive}"))).collect();
        data.iter().try_for_each(std::fs::create_dir)?;
        let mut command = Command::new(program.canonicalize()?);
        let pattern = if drives == 1 { "d1".to_owned() } else { format!("d{{1...{drives}}}") };
        command.args(["single", "--s3", &s3, "--data", &pattern]).current_dir(&directory);
        for flag in ["--master-port", "--chunkserver-port"] {
            command.args([flag, &free_ports(u16::try_from(drives)?)?.to_string()]);
        }
        let key = Key { id: "benchmark".into(), secret: "secret of the benchmark".into() };
        command.envs([("MINIO_ROOT_USER", &key.id), ("MINIO_ROOT_PASSWORD", &key.secret)]);
        let process = Process(command.env("RUST_LOG", "error").stdout(Stdio::null()).spawn()?);
        let endpoint = Endpoint::new(&s3, key);
        let make_bucket = async || endpoint.connect().await?.create_bucket().await;
        eventually("a bucket is made", START_TIMEOUT, make_bucket).await?;
        for drive in &data {
            ensure!(drive.read_dir()?.next().is_some(), "`gfs single` does not use {}", drive.display());
        }
        Ok(Self { endpoint, process, directory })
    }
}
