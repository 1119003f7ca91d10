//! The S3 gateway of a dev cluster, with a bucket and a key. The cluster also runs without it.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use gfs_client::fs::Gfs;
use gfs_gateway::keys::{self, Grant};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;

use super::child_processes::{ServerProcesses, log_path};
use super::credentials;
use super::plan::{Role, Server};
use crate::args;
use crate::output::print_line;

const NAME: &str = "gateway-1";
const BUCKET: &str = "bucket";
const KEY_FILE: &str = "s3.json";
/// Ports that are tried, unless one is given.
const PORTS: std::ops::Range<u16> = 9000..9100;
/// How long the gateway may take to start.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(20);

pub(crate) struct RunningGateway {
    address: String,
    key: SavedKey,
}

/// Contents of `DIR/s3.json`.
#[derive(Serialize, Deserialize)]
struct SavedKey {
    id: String,
    secret: String,
}

/// Starts the gateway, except with `--s3 0`. If the start fails, the cluster runs without a gateway.
pub(crate) async fn start_gateway(
    flags: &args::Dev,
    masters: &[String],
    children: &mut ServerProcesses,
) -> Option<RunningGateway> {
    if flags.s3 == Some(0) {
        return None;
    }
    let warn = |error: &anyhow::Error| {
        tracing::warn!("the cluster runs without an S3 gateway: {}", crate::exit::message_of(error))
    };
    try_start_gateway(flags, masters, children).await.inspect_err(warn).ok()
}

async fn try_start_gateway(
    flags: &args::Dev,
    masters: &[String],
    children: &mut ServerProcesses,
) -> Result<RunningGateway> {
    let port = match flags.s3 {
        Some(port) => Some(port).filter(is_port_free).with_context(|| format!("port {port} is in use"))?,
        None => PORTS.into_iter().find(is_port_free).context("no port from 9000 to 9099 is free")?,
    };
    let fs = credentials::connect(&flags.dir, masters, TIMEOUT).await?;
    let key = load_or_create_key_and_bucket(&flags.dir, &fs).await;
    fs.close().await;
    let key = key?;

    let address = format!("127.0.0.1:{port}");
    let arguments = ["gateway", "--s3", &address, "--masters", &masters.join(",")].map(Into::into).to_vec();
    let gateway = Server {
        role: Role::Gateway,
        name: NAME.to_owned(),
        address: address.clone(),
        volume: None,
        arguments,
    };
    children.add_and_start(&flags.dir, gateway)?;
    let listens = async {
        while TcpStream::connect(&address).await.is_err() {
            tokio::time::sleep(POLL).await;
        }
    };
    if tokio::time::timeout(TIMEOUT, listens).await.is_err() {
        bail!("the S3 gateway does not start: its log {} may say why", log_path(&flags.dir, NAME).display());
    }
    Ok(RunningGateway { address, key })
}

fn is_port_free(port: &u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()
}

/// Returns the access key that an earlier start has saved. If there is none, makes a bucket and a key.
async fn load_or_create_key_and_bucket(dir: &Path, fs: &Gfs) -> Result<SavedKey> {
    let path = dir.join(KEY_FILE);
    match std::fs::read(&path) {
        Ok(bytes) => {
            let saved: SavedKey =
                serde_json::from_slice(&bytes).with_context(|| path.display().to_string())?;
            if keys::find(fs, &saved.id).await?.is_some_and(|key| key.secret == saved.secret) {
                return Ok(saved);
            }
        }
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error).with_context(|| path.display().to_string()),
    }
    fs.create_dir(format!("/{BUCKET}")).parents().await?;
    let made = keys::create(fs, vec![Grant { path: "/".to_owned(), write: true }]).await?;
    let saved = SavedKey { id: made.id, secret: made.secret };
    // The file contains the secret key, so only its owner may read it.
    let file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&path);
    let written = file.and_then(|mut file| file.write_all(&serde_json::to_vec_pretty(&saved)?));
    written.with_context(|| format!("can't write {}", path.display()))?;
    Ok(saved)
}

impl RunningGateway {
    pub(crate) fn print_instructions(&self) -> Result<()> {
        let SavedKey { id, secret } = &self.key;
        print_line("To use the cluster from programs that speak S3, such as aws and Python:")?;
        print_line(&format!(
            "  export AWS_ENDPOINT_URL=http://{} AWS_DEFAULT_REGION=gfs AWS_ACCESS_KEY_ID={id} \
             AWS_SECRET_ACCESS_KEY={secret}",
            self.address
        ))?;
        print_line(&format!("  aws s3 cp README.md s3://{BUCKET}/"))?;
        print_line(&format!(
            "  python3 -c 'import boto3; print(boto3.client(\"s3\").list_objects_v2(Bucket=\"{BUCKET}\")[\"KeyCount\"])'"
        ))
    }
}
