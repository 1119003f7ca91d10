//! The web UI of a dev cluster. It runs in the process of `gfs dev`, so that its link passes through no log file.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::tokens::TokenSource;
use gfs_page::{Config, Page};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use super::credentials;
use crate::args;
use crate::cmd::web_ui::own_account;

/// How long the web UI's calls wait for the cluster, like those of a command.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct RunningWebUi {
    /// Whoever opens it first is an administrator: it must not get into `cluster.json`, which others may read.
    pub(super) link: String,
    _server: AbortOnDropHandle<()>,
}

/// Starts the web UI, except with `--ui 0`. If the start fails, the cluster runs without it.
pub(super) async fn start_web_ui(flags: &args::Dev, masters: &[String]) -> Option<RunningWebUi> {
    if flags.page == Some(0) {
        return None;
    }
    let warn = |error: &anyhow::Error| {
        tracing::warn!("the cluster runs without the web UI: {}", crate::exit::message_of(error))
    };
    try_start_web_ui(flags, masters).await.inspect_err(warn).ok()
}

async fn try_start_web_ui(flags: &args::Dev, masters: &[String]) -> Result<RunningWebUi> {
    let port = flags.page.unwrap_or(0);
    let listener =
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.with_context(|| format!("port {port}"))?;
    let fs = credentials::connect(&flags.dir, masters, TIMEOUT).await?;
    let config =
        Config { address: listener.local_addr()?.to_string(), url: None, buckets: "/".to_owned(), tls: None };
    let tokens = TokenSource::Saved(vec![credentials::token_file(&flags.dir)]);
    let page = Page::new(config, own_account(&fs, tokens, masters).await?);
    let link = page.link();
    Ok(RunningWebUi {
        link,
        _server: AbortOnDropHandle::new(tokio::spawn(page.serve(listener, Box::pin(std::future::pending())))),
    })
}
