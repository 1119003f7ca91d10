//! `gfs gateway`: serves S3 until a stop signal.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Result;
use gfs_proto::pb::DriveProblem;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::master_and_chunkserver::stop_on_signal;
use crate::listeners::bind_listener;
use crate::{args, config};

pub(crate) async fn run(top: &args::TopSettings, flags: args::Gateway) -> Result<()> {
    BoundGateway::bind(top, flags).await?.serve(stop_on_signal()?).await?;
    tracing::info!("stopped");
    Ok(())
}

/// A gateway that has its ports, but does not answer yet.
pub(super) struct BoundGateway {
    pub(super) config: gfs_gateway::Config,
    listener: TcpListener,
    metrics: Option<TcpListener>,
}

impl BoundGateway {
    pub(super) async fn bind(top: &args::TopSettings, flags: args::Gateway) -> Result<Self> {
        let (config, address, metrics) = config::gateway_settings(top, flags)?;
        let listener = bind_listener("--s3", &address).await?;
        let metrics = match metrics {
            Some(address) => Some(bind_listener("--metrics", &address).await?),
            None => None,
        };
        tracing::info!(address = %listener.local_addr()?, root = %config.root, version = args::version(), "listening");
        Ok(Self { config, listener, metrics })
    }

    /// For `gfs single`, each of whose drives has a copy of the token.
    pub(super) fn with_drives(
        mut self,
        token_copies: Vec<PathBuf>,
        problems: watch::Receiver<Vec<DriveProblem>>,
    ) -> Self {
        (self.config.token_copies, self.config.drive_problems) =
            (token_copies, Some(gfs_gateway::DriveProblems(problems)));
        self
    }

    pub(super) fn address(&self) -> Result<SocketAddr> {
        Ok(self.listener.local_addr()?)
    }

    pub(super) async fn serve(self, stop: CancellationToken) -> Result<()> {
        Ok(gfs_gateway::run(self.config, self.listener, self.metrics, stop).await?)
    }
}
