//! `gfs gateway`: serves S3 until a stop signal.

use anyhow::Result;

use super::master_and_chunkserver::stop_on_signal;
use crate::listeners::bind_listener;
use crate::{args, config};

pub(crate) async fn run(top: &args::TopSettings, flags: args::Gateway) -> Result<()> {
    let (config, address, metrics) = config::gateway_settings(top, flags)?;
    let listener = bind_listener("--s3", &address).await?;
    let metrics = match metrics {
        Some(address) => Some(bind_listener("--metrics", &address).await?),
        None => None,
    };
    tracing::info!(address = %listener.local_addr()?, root = %config.root, version = args::version(), "listening");
    gfs_gateway::run(config, listener, metrics, stop_on_signal()?).await?;
    tracing::info!("stopped");
    Ok(())
}
