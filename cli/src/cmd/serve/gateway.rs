//! `gfs gateway`: serves S3 until a stop signal.

use std::io::ErrorKind;

use anyhow::Result;
use tokio::net::TcpListener;

use super::master_and_chunkserver::stop_on_signal;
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

pub(super) async fn bind_listener(flag: &str, address: &str) -> Result<TcpListener> {
    let listener = match address.strip_prefix(':') {
        None => TcpListener::bind(address).await,
        // `[::]` accepts IPv4, too. A machine without IPv6 can only listen on `0.0.0.0`.
        Some(port) => match TcpListener::bind(format!("[::]:{port}")).await {
            Err(error) if error.kind() != ErrorKind::AddrInUse => {
                TcpListener::bind(format!("0.0.0.0:{port}")).await
            }
            bound => bound,
        },
    };
    listener.map_err(|error| {
        let why = if error.kind() == ErrorKind::AddrInUse {
            ": another program uses the port"
        } else if error.kind() == ErrorKind::AddrNotAvailable {
            ": this machine does not have the address"
        } else {
            ""
        };
        let text = format!("can't listen on {flag} {address}{why}");
        anyhow::Error::from(error).context(text)
    })
}
