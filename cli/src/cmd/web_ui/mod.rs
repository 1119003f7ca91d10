//! `gfs ui`: serves the web UI until a stop signal.
//!
//! May use: `access`, `attributes`, `cluster`, `locks`, `namespace`, `transfer`.

mod shell;

use std::sync::Arc;

use anyhow::Result;
use futures::FutureExt;
use gfs_client::fs::{Gfs, UserKind};
use gfs_page::{Config, Page};
use gfs_proto::path::FilePath;
use serde_json::json;
use tokio_util::task::AbortOnDropHandle;

use self::shell::Commands;
use crate::args;
use crate::connection::session::Session;
use crate::exit::{print_to_stderr, usage_error};
use crate::files::remote_path::normalize_path;
use crate::listeners::bind_listener;
use crate::process::stop_signal::StopSignal;

const ANY_LOCAL_PORT: &str = "127.0.0.1:0";

pub(crate) async fn run(session: &Session, args: &args::WebUi) -> Result<()> {
    let buckets = normalize_path(&args.buckets);
    FilePath::parse(&buckets).map_err(|reason| usage_error(format!("--buckets {buckets}: {reason}")))?;
    let listen = args.listen.as_deref().unwrap_or(ANY_LOCAL_PORT);
    let listener = bind_listener("--listen", listen).await?;
    let bound = listener.local_addr()?;
    let host = match listen.rsplit_once(':') {
        Some((host, _)) if !bound.ip().is_unspecified() => host.to_owned(),
        _ => rustix::system::uname().nodename().to_string_lossy().into_owned(),
    };
    let mut config =
        Config { buckets, ..local_config(&session.fs, format!("{host}:{}", bound.port())).await? };
    let mut _renewal = None;
    if let Some(chain) = &args.tls_cert {
        let (acceptor, renewal) =
            gfs_gateway::tls_from_files(chain, args.tls_key.as_ref().unwrap_or(chain)).await?;
        (config.tls, _renewal) = (Some(acceptor), Some(AbortOnDropHandle::new(tokio::spawn(renewal))));
    } else if !bound.ip().to_canonical().is_loopback() && !config.is_wall {
        return Err(usage_error(format!(
            "--listen {listen}: others on the network could take over your rights. Add --tls-cert, forward a port of \
             127.0.0.1 with ssh -L, or use the token of a monitor (`gfs user add wall --monitor`)"
        )));
    }
    let (page, mut signal) = (Page::new(config), StopSignal::listen()?);
    if !session.json {
        print_to_stderr("Open this link in a browser. It works once; Ctrl-C ends the web UI.");
    }
    session.print(&json!({"page": page.link()}), || page.link())?;
    page.serve(listener, async move { signal.wait().await }.boxed()).await;
    Ok(())
}

/// The settings of a web UI without TLS that acts through this connection.
pub(super) async fn local_config(fs: &Gfs, address: String) -> Result<Config> {
    let identity = fs.identity().await?;
    let is_wall =
        identity.user.as_ref().is_some_and(|user| matches!(user.kind, UserKind::Monitor | UserKind::Backup));
    let shell = Arc::new(Commands::new(fs));
    Ok(Config { fs: fs.clone(), shell, identity, address, buckets: "/".to_owned(), is_wall, tls: None })
}
