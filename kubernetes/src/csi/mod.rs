//! `gfs-kube csi`: the driver on a node. It answers the kubelet, has the mounter mount each volume once, and binds that
//! mount into the pods. It serves no files itself, so it can end at any moment (decision 0061).
//!
//! May use: `error`, `node`, `release`.

mod binds;
mod eviction;
mod identity;
mod program;
mod published;
mod requests;
mod service;
mod volumes;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tonic::transport::Server;

use crate::error::{Error, Result};
use crate::node::directories::Directories;
use crate::node::messages::csi::identity_server::IdentityServer;
use crate::node::messages::csi::node_server::NodeServer;
use crate::node::messages::registration::registration_server::RegistrationServer;
use crate::node::serving;
use crate::release;
use eviction::Evictions;
use identity::Identity;
use service::NodeService;
use volumes::Volumes;

/// How often the driver looks for pods whose mount has died. A look reads the mount table, which can have a megabyte.
const REPAIR_PERIOD: Duration = Duration::from_secs(2);

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    directories: Directories,
    /// The name of this node
    #[arg(long, env = "GFS_NODE")]
    node: String,
    /// Addresses of masters, host:port
    #[arg(long, env = "GFS_MASTERS", value_name = "ADDR,..")]
    masters: String,
    /// The program for new mounts; it is copied to the node
    #[arg(long, value_name = "FILE", default_value = "/usr/bin/gfs")]
    program: PathBuf,
    /// `gfs mount --memory`, for volumes without the mount option `memory`
    #[arg(long, value_name = "SIZE")]
    memory: String,
    /// Evict the pods that can't use a volume again after its mount has crashed
    #[arg(long)]
    evict_broken_pods: bool,
}

pub(crate) async fn run(args: Args) -> Result<()> {
    let termination = serving::termination()?;
    let directories = &args.directories;
    let _lock = serving::lock(&directories.run_directory.join("driver.lock"))?;
    let copied = program::copy_if_different(&args.program, &directories.program());
    copied.map_err(Error::at_path(&format!("copy {} to", args.program.display()), &directories.program()))?;

    let volumes = Arc::new(Volumes::new(directories.clone()));
    let evictions =
        if args.evict_broken_pods { Some(Evictions::new(release::connect().await?)) } else { None };
    let (identity, mut refusals) = Identity::new(directories.clone());
    let node =
        NodeService { node: args.node, masters: args.masters, memory: args.memory, volumes: volumes.clone() };
    let driver = Server::builder()
        .add_service(IdentityServer::new(identity.clone()))
        .add_service(NodeServer::new(node))
        .serve_with_incoming(serving::listen(&directories.driver_socket())?);
    // The kubelet calls as soon as this socket appears, so it comes last.
    let registration = Server::builder()
        .add_service(RegistrationServer::new(identity))
        .serve_with_incoming(serving::listen(&directories.registration_socket())?);

    let result = tokio::select! {
        () = termination => Ok(()),
        result = Box::pin(driver) => Err(serving::ended(result)),
        result = Box::pin(registration) => Err(serving::ended(result)),
        Some(refusal) = refusals.recv() => {
            Err(Error::unusable(format!("the kubelet has refused the driver ({refusal})"), "read the kubelet's log"))
        }
        () = Box::pin(keep_repairing(&volumes, evictions)) => Ok(()),
    };
    for socket in [directories.registration_socket(), directories.driver_socket()] {
        std::fs::remove_file(&socket).map_err(Error::at_path("remove", &socket))?;
    }
    result
}

async fn keep_repairing(volumes: &Volumes, mut evictions: Option<Evictions>) {
    loop {
        match (volumes.repair().await, &mut evictions) {
            (Ok(rebound), Some(evictions)) => evictions.tick(&rebound).await,
            (Ok(_), None) => {}
            (Err(error), _) => tracing::warn!(error = error.message(), "can't check for dead mounts"),
        }
        tokio::time::sleep(REPAIR_PERIOD).await;
    }
}
