//! The web UI of `gfs single`, in the place of MinIO's console. It has the token and the certificate of the gateway.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use gfs_client::fs::Gfs;
use gfs_page::{Config, LoginServer};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::cmd::web_ui::address_in_links;
use crate::cmd::web_ui::logins::{Logins, OwnGateway};
use crate::config::single::WantedConsole;
use crate::listeners::bind_listener;

/// How long the web UI's calls wait for the cluster, like those of a command.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn start(
    wanted: WantedConsole,
    gateway: &gfs_gateway::Config,
    tasks: &TaskTracker,
    stop: CancellationToken,
) -> Result<()> {
    let listener = bind_listener("--console-address", &wanted.listen).await?;
    let token_file = gateway
        .readable_token_file()
        .cloned()
        .context("can't start the web UI, because the gateway has no token file")?;
    let fs = Gfs::connect(&gateway.masters).patience(TIMEOUT).token_file(&token_file).await?;
    let (address, root) = (address_in_links(&wanted.listen, &listener)?, gateway.root.as_str().to_owned());
    let mut config = Config { address, url: wanted.url, buckets: root.clone(), tls: None };
    let mut renewing = None;
    if let Some(source) = &gateway.certificate {
        let (acceptor, renewal) = gfs_gateway::tls_from_source(source, &fs).await?;
        (config.tls, renewing) = (Some(acceptor), Some(AbortOnDropHandle::new(tokio::spawn(renewal))));
    }
    let logins = Logins {
        masters: gateway.masters.clone(),
        timeout: TIMEOUT,
        proxies: gateway.proxies.clone(),
        gateway: Some(OwnGateway { fs, token_file, root }),
    };
    let server = LoginServer::new(config, Box::new(logins));
    tracing::info!(url = %server.link(), "serving the web UI");
    tasks.spawn(server.serve(listener, stop.cancelled_owned().boxed()).map(move |()| drop(renewing)));
    Ok(())
}
