//! Connects with the right token, and keeps the token up to date when the cluster's masters or authorities change.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gfs_proto::access::{Fingerprint, Token, TokenNet};
use gfs_proto::net::Net;
use gfs_proto::{Environment, Error, Result, pb};

use crate::connect::connect;
use crate::core::Core;
use crate::options::Options;
use crate::tokens::{self, Candidates, TokenSource};

/// How often a client asks for the cluster's certificate authorities. Replacing one takes days, so this is enough.
const IDENTIFY_PERIOD: Duration = Duration::from_secs(60);
/// Timeout of the TLS probe that tells if masters at an unknown address belong to a saved token's cluster.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn connect_and_log_in(
    environment: &Environment,
    masters: &[String],
    options: Options,
    source: &TokenSource,
    acting_for: Option<String>,
) -> Result<Arc<Core>> {
    // An empty name would mean "no user": the calls would run with the gateway's own rights.
    if acting_for.as_deref() == Some("") {
        return Err(Error::bad_argument("the name of the user to act for is empty"));
    }
    let candidates = source.candidates(masters)?;
    if candidates.tokens.is_empty() {
        if acting_for.is_some() {
            return Err(Error::NotLoggedIn {
                what: "acting for a user needs the token of a gateway".to_owned(),
            });
        }
        return connect(environment, masters, options)
            .await
            .map_err(|error| explain(error, &candidates.problems));
    }
    let net = candidates.net(environment.net.clone(), acting_for.as_deref())?;
    if !candidates.are_required && acting_for.is_none() && !is_known_cluster(&net, masters).await {
        match connect(environment, masters, options.clone()).await {
            // The cluster needs a token after all: `is_known_cluster` may have timed out. Retry with the tokens.
            Err(Error::NotLoggedIn { .. }) => {}
            connected => return connected,
        }
    }
    let logged_in = async {
        let core =
            connect(&Environment { net: net.clone(), ..environment.clone() }, masters, options).await?;
        let mut login = Login::new(&net, &candidates)?;
        login.refresh(&core).await?;
        tokio::spawn(login.keep_fresh(Arc::downgrade(&core)));
        Ok(core)
    };
    logged_in.await.map_err(|error| {
        let file = file_of(&net, &candidates).map(|file| format!("the token is from {}", file.display()));
        explain(error, &[Vec::from_iter(file), candidates.problems.clone()].concat())
    })
}

/// Whether a master's certificate is signed by the authority of one of the tokens. Only makes a TLS handshake:
/// after a plain request, the masters would list this machine as a client without a token.
async fn is_known_cluster(net: &TokenNet, masters: &[String]) -> bool {
    let probes: FuturesUnordered<_> = masters.iter().map(|address| net.connect(address)).collect();
    let any = probes.any(|connected| std::future::ready(connected.is_ok()));
    tokio::time::timeout(PROBE_TIMEOUT, any).await.unwrap_or(false)
}

/// Appends `notes`, such as problems with token files, to the error of a refused login.
#[expect(clippy::wildcard_enum_match_arm, reason = "other errors have nothing to do with tokens")]
fn explain(error: Error, notes: &[String]) -> Error {
    match error {
        Error::NotLoggedIn { what } if !notes.is_empty() => {
            Error::NotLoggedIn { what: format!("{what} ({})", notes.join("; ")) }
        }
        other => other,
    }
}

fn file_of(net: &TokenNet, candidates: &Candidates) -> Option<PathBuf> {
    let used = net.token()?;
    candidates.tokens.iter().find(|found| found.token == used)?.file.clone()
}

/// The token in use.
struct Login {
    net: Arc<TokenNet>,
    /// The token as it is saved in `file`.
    token: Token,
    file: Option<PathBuf>,
    has_warned: bool,
}

impl Login {
    fn new(net: &Arc<TokenNet>, candidates: &Candidates) -> Result<Self> {
        let token = net.token().ok_or_else(|| Error::internal("a connection has lost its token"))?;
        let file = file_of(net, candidates).and_then(|file| std::path::absolute(file).ok());
        Ok(Self { net: net.clone(), token, file, has_warned: false })
    }

    /// Runs until the client is dropped.
    async fn keep_fresh(mut self, core: Weak<Core>) {
        loop {
            tokio::time::sleep(IDENTIFY_PERIOD).await;
            let Some(core) = core.upgrade() else { return };
            if let Err(error) = self.refresh(&core).await {
                tracing::debug!(%error, "asking for the authorities failed");
            }
        }
    }

    async fn identify(&self, core: &Core) -> Result<pb::IdentifyReply> {
        let saved_authorities = self.token.authorities.iter().map(Fingerprint::to_bytes).collect();
        core.identify(pb::IdentifyRequest { saved_authorities }).await
    }

    async fn refresh(&mut self, core: &Core) -> Result<()> {
        let reply = self.identify(core).await?;
        let Some(contact) = reply.contact.filter(|contact| !contact.authorities.is_empty()) else {
            return Ok(());
        };
        let new = self.token.clone().with_contact(&contact);
        // Ignore an answer that lacks the token's newest authority: it comes from a master that lags behind.
        if new.authorities.len() < self.token.authorities.len()
            && self.token.authorities.starts_with(&new.authorities)
        {
            return Ok(());
        }
        self.net.trust(&new.authorities);
        if new == self.token || new.masters.is_empty() {
            return Ok(());
        }
        let lacks_authority = new.authorities.iter().any(|one| !self.token.authorities.contains(one));
        match self.save(&new).await {
            Ok(()) => {
                self.token = new;
                if lacks_authority {
                    // Tell the masters that the saved token has the new authority: until then they list this user
                    // as outdated.
                    self.identify(core).await?;
                }
            }
            Err(error) if lacks_authority && !self.has_warned => {
                self.has_warned = true;
                tracing::warn!(
                    %error,
                    "can't save the cluster's new authority with the token: replace the token before this program starts again"
                );
            }
            Err(error) => tracing::debug!(%error, "can't update the token"),
        }
        Ok(())
    }

    async fn save(&self, new: &Token) -> Result<(), String> {
        let (file, new) = (self.file.clone().ok_or("the token is from no file")?, new.clone());
        let update =
            move || tokens::update(&file, &new).map_err(|error| format!("{}: {error}", file.display()));
        tokio::task::spawn_blocking(update).await.map_err(|error| error.to_string())?
    }
}
