//! Checks the tokens and the root key with which users log in to the web UI, and the secrets of share links.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::fs::{self, ErrorKind, Gfs, LinkSecret, SharedFile, Token};
use gfs_client::tokens::TokenSource;
use gfs_gateway::{Network, root_key};
use gfs_page::{Account, Authenticator, Credentials, Failure, HeaderMap, Viewer};
use tokio::time::timeout;

use super::shell::Commands;
use crate::connection::quorum_advice::find_missing_masters;

/// How long a login waits for the cluster. An election takes far less.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The gateway of `gfs single`. Users of the root key work with its token, as they do through S3.
pub(crate) struct OwnGateway {
    pub(crate) fs: Gfs,
    pub(crate) token_file: PathBuf,
    /// The directory of the buckets.
    pub(crate) root: String,
}

pub(crate) struct Logins {
    /// Only these are asked, never the addresses in a token.
    pub(crate) masters: Vec<String>,
    pub(crate) timeout: Duration,
    pub(crate) gateway: Option<OwnGateway>,
    /// The proxies whose `X-Forwarded-For` is believed.
    pub(crate) proxies: Vec<Network>,
}

impl Logins {
    async fn connect(&self, token: &Token) -> fs::Result<Option<Account>> {
        let fs = Gfs::connect(&self.masters).patience(self.timeout).token(token.clone()).await?;
        let identity = fs.identity().await?;
        // A client without a user has all rights.
        if identity.user.is_none() {
            return Ok(None);
        }
        let shell = Arc::new(Commands::new(&fs, TokenSource::Given(token.clone()), &self.masters));
        Ok(Some(Account { fs, shell, viewer: Viewer::LoggedIn(identity) }))
    }

    async fn log_in_with_token(&self, text: &str) -> Result<Option<Account>, Failure> {
        let Ok(token) = Token::parse(text) else { return Ok(None) };
        match timeout(LOGIN_TIMEOUT, self.connect(&token).boxed()).await {
            Ok(Ok(account)) => return Ok(account),
            Ok(Err(error)) if error.kind() == ErrorKind::PermissionDenied => return Ok(None),
            Ok(Err(error)) => tracing::debug!(%error, "can't check a token"),
            Err(_) => {}
        }
        let advice = find_missing_masters(&TokenSource::Given(token), &self.masters).await;
        let advice = advice.as_deref().unwrap_or("`gfs cluster status` says why");
        Err(Failure::new(format!("The masters have not confirmed this token: {advice}.")))
    }

    async fn is_root_key(&self, id: &str, secret: &str) -> Result<bool, Failure> {
        let Some(gateway) = &self.gateway else { return Ok(false) };
        let verified = timeout(LOGIN_TIMEOUT, root_key::verify(&gateway.fs, id, secret).boxed()).await;
        let silent =
            || Failure::new("The masters have not confirmed this key: `gfs cluster status` says why.");
        verified.ok().and_then(Result::ok).ok_or_else(silent)
    }

    async fn log_in_with_key(&self, id: &str, secret: &str) -> Result<Option<Account>, Failure> {
        let is_root_key = self.is_root_key(id, secret).await?;
        let Some(OwnGateway { fs, token_file, root }) = self.gateway.as_ref().filter(|_| is_root_key) else {
            return Ok(None);
        };
        let commands = Commands::new(fs, TokenSource::File(token_file.clone()), &self.masters);
        let shell = Arc::new(commands.limited_to_root_key(root));
        Ok(Some(Account { fs: fs.clone(), shell, viewer: Viewer::RootKey(id.to_owned()) }))
    }
}

async fn viewer_with_token(fs: &Gfs) -> Result<Option<Viewer>, Failure> {
    match fs.identity().await {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        identity => Ok(Some(identity?).filter(|identity| identity.user.is_some()).map(Viewer::LoggedIn)),
    }
}

impl Authenticator for Logins {
    fn log_in<'a>(&'a self, credentials: &'a Credentials) -> BoxFuture<'a, Result<Option<Account>, Failure>> {
        match credentials {
            Credentials::Token(text) => self.log_in_with_token(text).boxed(),
            Credentials::RootKey { id, secret } => self.log_in_with_key(id, secret).boxed(),
        }
    }

    fn viewer<'a>(
        &'a self,
        credentials: &'a Credentials,
        fs: &'a Gfs,
    ) -> BoxFuture<'a, Result<Option<Viewer>, Failure>> {
        match credentials {
            Credentials::Token(_) => viewer_with_token(fs).boxed(),
            Credentials::RootKey { id, secret } => {
                async move { Ok(self.is_root_key(id, secret).await?.then(|| Viewer::RootKey(id.clone()))) }
                    .boxed()
            }
        }
    }

    fn accepts_root_key(&self) -> bool {
        self.gateway.is_some()
    }

    fn open_link<'a>(&'a self, secret: &'a LinkSecret) -> BoxFuture<'a, fs::Result<SharedFile>> {
        SharedFile::open(&self.masters, secret, self.timeout).boxed()
    }

    fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        gfs_gateway::client_address(peer, &self.proxies, headers)
    }
}
