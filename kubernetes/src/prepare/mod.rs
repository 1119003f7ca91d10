//! `gfs-kube prepare`, the init container of servers and gateways.
//!
//! May use: `backups`, `disk`, `error`, `events`, `gfs`, `pods`, `release`, `secrets`, `sizing`, `wanted`.

mod first_master;
mod first_start;
mod rack;
mod restore;

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::sleep;

use crate::disk::{Content, Disk};
use crate::error::{Error, Result, within};
use crate::release::{Release, Role};

/// The kubelet shows this file in the pod's status.
const TERMINATION_MESSAGE: &str = "/dev/termination-log";
/// After this time the container fails, so that the pod shows a problem. The kubelet starts it again.
const TIMEOUT: Duration = Duration::from_secs(3600);
const TOKEN_POLL: Duration = Duration::from_millis(500);

#[derive(clap::Subcommand)]
pub(crate) enum Args {
    /// Report the disk; as master 0, make or restore the cluster if there is none
    Master {
        #[command(flatten)]
        server: Server,
        #[command(flatten)]
        new_cluster: first_master::NewCluster,
    },
    /// Report the disk, and find the rack
    Chunkserver {
        #[command(flatten)]
        server: Server,
        #[command(flatten)]
        rack: rack::Rack,
    },
    /// Wait until the controller has written a token
    Token {
        /// Where its Secret is mounted
        file: PathBuf,
    },
}

#[derive(clap::Args)]
pub(crate) struct Server {
    #[command(flatten)]
    release: Release,
    /// Name of this pod
    #[arg(long, env = "GFS_POD")]
    pod: String,
    /// Where the server's disk is mounted
    #[arg(long, default_value = "/data")]
    disk: PathBuf,
}

pub(crate) async fn run(args: Args) -> Result<()> {
    let work = async {
        match &args {
            Args::Master { server, new_cluster } => prepare_master(server, new_cluster).await,
            Args::Chunkserver { server, rack } => prepare_chunkserver(server, rack).await,
            Args::Token { file } => wait_for_token(file).await,
        }
    };
    within(TIMEOUT, "the pod's preparation (see its log)", Box::pin(work)).await?
}

async fn prepare_master(server: &Server, new_cluster: &first_master::NewCluster) -> Result<()> {
    let disk = Disk::new(server.disk.clone(), Role::Master);
    // A master that has its data starts without the API of Kubernetes.
    if disk.content()? == Content::Empty && server.release.ordinal(Role::Master, &server.pod) == Some(0) {
        first_master::start(&server.release, &server.pod, &disk, new_cluster).await?;
    }
    report(&disk).await
}

async fn prepare_chunkserver(server: &Server, rack: &rack::Rack) -> Result<()> {
    rack.write().await?;
    report(&Disk::new(server.disk.clone(), Role::Chunkserver)).await
}

async fn report(disk: &Disk) -> Result<()> {
    let word = disk.content()?.word();
    tracing::info!(disk = word, "starting the server");
    tokio::fs::write(TERMINATION_MESSAGE, word)
        .await
        .map_err(Error::at_path("write", TERMINATION_MESSAGE.as_ref()))
}

/// The Secret is optional in the pod: for a required one, the kubelet would pause up to two minutes between its tries.
async fn wait_for_token(file: &Path) -> Result<()> {
    tracing::info!(file = %file.display(), "waiting for a token, which the controller writes once a master leads");
    while !tokio::fs::try_exists(file).await.map_err(Error::at_path("read", file))? {
        sleep(TOKEN_POLL).await;
    }
    Ok(())
}
