//! `gfs-kube mounter`: the parent of a node's `gfs mount` processes. They end with it, so it does little else, and is
//! replaced only while it has no volume (decision 0061).
//!
//! May use: `error`, `node`, `pods`, `topic`.

mod metrics;
mod plan;
mod process;
mod replacement;
mod service;
mod unsaved;
mod volume;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::TcpListener;
use tonic::transport::Server;

use crate::error::{Error, Result};
use crate::node::directories::Directories;
use crate::node::messages::mounter::mounter_server::MounterServer;
use crate::node::serving;
pub(crate) use replacement::Mounters;
use service::Mounter;

/// How often the mounter looks at its processes. A pod's start waits for up to two ticks.
const TICK: Duration = Duration::from_millis(250);

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    directories: Directories,
    /// Serve /metrics on this port
    #[arg(long, value_name = "PORT")]
    metrics_port: u16,
    /// If this file is not empty, end as soon as no volume is mounted
    #[arg(long, value_name = "FILE")]
    retire_file: PathBuf,
}

pub(crate) async fn run(args: Args) -> Result<()> {
    let termination = serving::termination()?;
    let directories = &args.directories;
    let _lock = serving::lock(&directories.run_directory.join("mounter.lock"))?;
    let mounter = Mounter::resume(directories.clone())?;
    if retires(&mounter, &args.retire_file) {
        return Ok(());
    }
    // Nodes without IPv6 refuse the first address.
    let addresses =
        [SocketAddr::from(([0u16; 8], args.metrics_port)), SocketAddr::from(([0u8; 4], args.metrics_port))];
    let port = TcpListener::bind(&addresses[..]).await.map_err(Error::io("listen on the metrics port"))?;
    let socket = serving::listen(&directories.mounter_socket())?;
    tokio::spawn(metrics::serve(port, mounter.clone()));
    tokio::spawn(
        Server::builder().add_service(MounterServer::new(mounter.clone())).serve_with_incoming(socket),
    );
    tokio::spawn({
        let mounter = mounter.clone();
        async move {
            termination.await;
            tracing::info!("ending: each mount saves its files and ends");
            mounter.end();
        }
    });
    while mounter.tick() && !retires(&mounter, &args.retire_file) {
        tokio::time::sleep(TICK).await;
    }
    Ok(())
}

fn retires(mounter: &Mounter, file: &Path) -> bool {
    let retires = file.metadata().is_ok_and(|file| file.len() > 0) && mounter.end_if_idle();
    if retires {
        tracing::info!("ending: this pod is outdated, and the node has no volume");
    }
    retires
}
