//! The web server of `gfs ui`. It has the tokens of its users, and other people and foreign websites can reach it: `guard`
//! checks each request first. A [`Page`] serves one browser, and a [`LoginServer`] makes one for each login.
//!
//! May use: `actions`, `address`, `cluster`, `context`, `look`, `responses`, `screens`, `shell`, `viewer`.

mod connections;
mod failed_logins;
#[cfg(test)]
pub(crate) mod fuzz;
mod guard;
mod login;
mod login_checks;
mod ranges;
mod routes;
mod sessions;
mod share_links;
mod site;
mod stalls;
mod transfer;
mod turns;

use std::sync::Arc;

use futures::future::BoxFuture;
use gfs_client::fs::Gfs;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;

use self::guard::Guard;
pub use self::login::{Authenticator, LoginServer};
pub use self::site::PublicUrl;
use self::site::Site;
use self::turns::{Limits, Turns};
use crate::shell::Shell;
use crate::viewer::Viewer;

/// Uploads and downloads at a time, for one browser. Each holds some MiB.
const TRANSFERS_MAX: usize = 4;

#[derive(Clone)]
pub struct Config {
    /// The `host:port` in the link.
    pub address: String,
    pub url: Option<PublicUrl>,
    /// The directory whose subdirectories are the buckets.
    pub buckets: String,
    pub tls: Option<TlsAcceptor>,
}

impl Config {
    fn site(&self) -> Site {
        Site { address: self.address.clone(), is_encrypted: self.tls.is_some(), url: self.url.clone() }
    }
}

/// What a user has typed to log in. It has no `Debug`, because it holds secrets.
#[derive(Clone)]
pub enum Credentials {
    Token(String),
    RootKey { id: String, secret: String },
}

/// A user's connection to the cluster.
pub struct Account {
    pub fs: Gfs,
    pub shell: Arc<dyn Shell>,
    /// Who the user is at the start.
    pub viewer: Viewer,
}

/// The web UI of one user in one browser.
pub struct Page {
    config: Config,
    account: Account,
    guard: Guard,
    /// With the last answer of the masters.
    viewer: Mutex<Viewer>,
    /// The address in share links; `None` if the web UI runs without logins.
    links_at: Option<PublicUrl>,
    transfers: Turns,
    actions: TaskTracker,
}

impl Page {
    pub fn new(config: Config, account: Account) -> Self {
        Self {
            guard: Guard::new(config.site()),
            viewer: Mutex::new(account.viewer.clone()),
            links_at: None,
            transfers: Turns::new(Limits { of_group: TRANSFERS_MAX, in_all: TRANSFERS_MAX }),
            actions: TaskTracker::new(),
            config,
            account,
        }
    }

    /// The link that lets one browser in. Whoever opens it first has the user's rights.
    pub fn link(&self) -> String {
        self.guard.link()
    }

    pub fn serve(self, listener: TcpListener, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let (tls, actions) = (self.config.tls.clone(), self.actions.clone());
        let page = Arc::new(self);
        let handler: connections::Handler = Arc::new(move |request, body, connection| {
            let page = page.clone();
            Box::pin(async move { page.route(&request, body, &connection).await })
        });
        Box::pin(connections::serve(handler, actions, listener, tls, stop))
    }
}
