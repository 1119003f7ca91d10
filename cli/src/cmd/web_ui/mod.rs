//! `gfs ui`: serves the web UI until a stop signal.
//!
//! May use: `access`, `attributes`, `cluster`, `locks`, `namespace`, `traces`, `transfer`.

pub(super) mod logins;
mod root_key_rights;
mod shell;

use std::sync::Arc;

use anyhow::Result;
use futures::FutureExt;
use gfs_client::fs::{Gfs, UserKind};
use gfs_client::tokens::TokenSource;
use gfs_page::{Account, Config, LoginServer, Page, Viewer};
use gfs_proto::path::FilePath;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

use self::logins::Logins;
use self::shell::Commands;
use crate::args;
use crate::config::CommandSettings;
use crate::connection::session::Session;
use crate::exit::{print_to_stderr, usage_error};
use crate::files::remote_path::normalize_path;
use crate::listeners::bind_listener;
use crate::output::print_value;
use crate::output::results::ClusterResult;
use crate::process::stop_signal::StopSignal;

const ANY_LOCAL_PORT: &str = "127.0.0.1:0";
const LOGIN_ADDRESS: &str = "127.0.0.1:7080";

/// A web UI that has its port, but does not answer yet.
struct Bound {
    listener: TcpListener,
    config: Config,
    /// Whether other machines can reach it without TLS.
    is_exposed: bool,
    _certificate_renewal: Option<AbortOnDropHandle<()>>,
}

async fn bind(args: &args::WebUi, listen: &str) -> Result<Bound> {
    let buckets = normalize_path(&args.buckets);
    FilePath::parse(&buckets).map_err(|reason| usage_error(format!("--buckets {buckets}: {reason}")))?;
    let listener = bind_listener("--listen", listen).await?;
    let mut config =
        Config { address: address_in_links(listen, &listener)?, url: args.url.clone(), buckets, tls: None };
    let mut _certificate_renewal = None;
    if let Some(chain) = &args.tls_cert {
        let (acceptor, renewal) =
            gfs_gateway::tls_from_files(chain, args.tls_key.as_ref().unwrap_or(chain)).await?;
        (config.tls, _certificate_renewal) =
            (Some(acceptor), Some(AbortOnDropHandle::new(tokio::spawn(renewal))));
    }
    let is_exposed = config.tls.is_none() && !listener.local_addr()?.ip().to_canonical().is_loopback();
    Ok(Bound { listener, config, is_exposed, _certificate_renewal })
}

pub(super) fn address_in_links(listen: &str, listener: &TcpListener) -> Result<String> {
    let bound = listener.local_addr()?;
    let host = match listen.rsplit_once(':') {
        Some((host, _)) if !bound.ip().is_unspecified() => host.to_owned(),
        _ => rustix::system::uname().nodename().to_string_lossy().into_owned(),
    };
    Ok(format!("{host}:{}", bound.port()))
}

pub(crate) async fn run(session: &Session, args: &args::WebUi) -> Result<()> {
    let listen = args.listen.as_deref().unwrap_or(ANY_LOCAL_PORT);
    let bound = bind(args, listen).await?;
    let account =
        own_account(&session.fs, session.settings.token_source(), &session.settings.masters).await?;
    if bound.is_exposed && account.viewer != Viewer::Wall {
        return Err(usage_error(format!(
            "--listen {listen}: without HTTPS, others on the network could take over your rights. Add --tls-cert, or forward a port of \
             127.0.0.1 with ssh -L, or use the token of a monitoring user (`gfs user add wall --monitor`)"
        )));
    }
    let (page, mut signal) = (Page::new(bound.config, account), StopSignal::listen()?);
    if !session.json {
        print_to_stderr("Open this link in a browser. It works once; Ctrl-C ends the web UI.");
    }
    session.print(&ClusterResult::WebUi { page: page.link() }, || page.link())?;
    page.serve(bound.listener, async move { signal.wait().await }.boxed()).await;
    Ok(())
}

/// Serves the web UI with a login. It connects with each user's token, so it also starts while the cluster is down.
pub(crate) async fn run_with_login(top: &args::TopSettings, args: &args::WebUi) -> Result<()> {
    let CommandSettings { masters, timeout, json, .. } = CommandSettings::merge(top, &args.settings)?;
    let listen = args.listen.as_deref().unwrap_or(LOGIN_ADDRESS);
    let bound = bind(args, listen).await?;
    if bound.is_exposed && args.url.is_none() {
        return Err(usage_error(format!(
            "--listen {listen}: without HTTPS, others on the network could read the tokens of your users. Add --tls-cert, or give the address of a \
             proxy with HTTPS in --url"
        )));
    }
    let logins = Logins { masters, timeout, gateway: None, proxies: args.proxies.clone() };
    let server = LoginServer::new(bound.config, Box::new(logins));
    let mut signal = StopSignal::listen()?;
    print_value(json, &ClusterResult::WebUi { page: server.link() }, || server.link())?;
    server.serve(bound.listener, async move { signal.wait().await }.boxed()).await;
    Ok(())
}

/// The account of the user who has started this program. `fs` was connected with these tokens and masters.
pub(super) async fn own_account(fs: &Gfs, tokens: TokenSource, masters: &[String]) -> Result<Account> {
    let identity = fs.identity().await?;
    let is_wall =
        identity.user.as_ref().is_some_and(|user| matches!(user.kind, UserKind::Monitor | UserKind::Backup));
    let viewer = if is_wall { Viewer::Wall } else { Viewer::Client(identity) };
    Ok(Account { fs: fs.clone(), shell: Arc::new(Commands::new(fs, tokens, masters)), viewer })
}
