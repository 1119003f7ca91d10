//! Connects with the right token, and keeps the token up to date when the cluster's masters or CAs change.
//! A client whose token is refused looks for a new one in the same file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use gfs_transport::Environment;
use gfs_transport::leader::{Master, MasterChannel};
use gfs_transport::net::{Connection, Listener, Net};
use gfs_transport::tls::{TokenNet, token_net};
use gfs_types::access::expiry::WARNING_PERIOD;
use gfs_types::access::{Credential, Fingerprint, Role, Token};
use gfs_types::text::show_rough_duration;
use gfs_types::time::{Moment, UnixMs};
use gfs_types::{Error, Result, pb};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::connect::open_and_close::connect;
use crate::connect::tokens::{self, Candidates, TokenSource};
use crate::state::core::Core;
use crate::values::client_options::Options;

/// How often a client asks for the cluster's CAs. The end of a rotation waits for that.
const IDENTIFY_PERIOD: Duration = Duration::from_secs(5);
/// How long a refused call waits while a new token is read and tried.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(3);
/// For this time after the token was replaced, a refusal may still be an answer to the old token.
const OLD_REFUSALS_FOR: Duration = Duration::from_secs(2);
/// Timeout of the TLS probe that tells if masters at an unknown address belong to a saved token's cluster.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[gfs_transport::boxed]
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
                what: "acting on behalf of another user needs the token of a gateway".to_owned(),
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
        let login = Arc::new(Login::new(environment, acting_for, net.clone()));
        let core =
            connect(&Environment { net: login.clone(), ..environment.clone() }, masters, options).await?;
        let file = file_of(&net, &candidates).and_then(|file| std::path::absolute(file).ok());
        let user = login.refresh(&core, file.as_deref()).await?;
        login.established.get_or_init(|| Established { core: Arc::downgrade(&core), file, user });
        tokio::spawn(login.keep_fresh(Arc::downgrade(&core)));
        Ok(core)
    };
    logged_in.await.map_err(|error| {
        let file =
            file_of(&net, &candidates).map(|file| format!("the token was read from {}", file.display()));
        explain(error, &[Vec::from_iter(file), candidates.problems.clone()].concat())
    })
}

/// Whether a master's certificate is signed by the CA of one of the tokens. Only makes a TLS handshake:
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

/// The network of a client with a token.
struct Login {
    /// Its network has no token.
    environment: Environment,
    acting_for: Option<String>,
    current: Mutex<Current>,
    established: OnceLock<Established>,
    /// Held while the token file is searched. Contains the last token in it that was of no use.
    rejected: tokio::sync::Mutex<Option<Token>>,
}

/// The token in use.
#[derive(Clone)]
struct Current {
    net: Arc<TokenNet>,
    /// The token as it is saved, if that has changed since `net` was made.
    saved: Option<Token>,
    /// Ends the connections that have shown this token.
    connections: CancellationToken,
    replaced_at: Option<Moment>,
    has_warned: bool,
}

impl Current {
    fn new(net: Arc<TokenNet>, replaced_at: Option<Moment>) -> Self {
        Self { net, saved: None, connections: CancellationToken::new(), replaced_at, has_warned: false }
    }
    fn token(&self) -> Result<Token> {
        let token = self.saved.clone().or_else(|| self.net.token());
        token.ok_or_else(|| Error::internal("the client no longer has the token that it connected with"))
    }
}

/// What is known after the masters have first accepted the token.
struct Established {
    core: Weak<Core>,
    file: Option<PathBuf>,
    user: Option<pb::UserRecord>,
}

impl Login {
    fn new(environment: &Environment, acting_for: Option<String>, net: Arc<TokenNet>) -> Self {
        Self {
            environment: environment.clone(),
            acting_for,
            current: Mutex::new(Current::new(net, None)),
            established: OnceLock::new(),
            rejected: tokio::sync::Mutex::default(),
        }
    }

    /// Runs until the client is dropped.
    async fn keep_fresh(self: Arc<Self>, core: Weak<Core>) {
        let file = self.established.get().and_then(|established| established.file.as_deref());
        let mut was_refused = false;
        let mut warned_of = None;
        loop {
            tokio::time::sleep(IDENTIFY_PERIOD).await;
            let Some(core) = core.upgrade() else { return };
            match self.refresh(&core, file).await {
                Ok(user) => {
                    was_refused = false;
                    if let Some(user) = user.filter(|_| self.acting_for.is_none()) {
                        self.warn_before_expiry(&user, &mut warned_of);
                    }
                }
                // A gateway's connection for a removed user is refused too, and needs no advice.
                Err(error @ Error::NotLoggedIn { .. }) if !was_refused && self.acting_for.is_none() => {
                    was_refused = true;
                    let step = file.map_or_else(
                        || "restart this program with a new token".to_owned(),
                        |file| {
                            format!(
                                "save a new token of the same user: `gfs login --token-file {}`",
                                file.display()
                            )
                        },
                    );
                    tracing::warn!(%error, step, "the masters refuse the token");
                }
                Err(error) => tracing::debug!(%error, "asking for the CAs failed"),
            }
        }
    }

    /// Warns once for each date that the token gets.
    fn warn_before_expiry(&self, user: &pb::UserRecord, warned_of: &mut Option<UnixMs>) {
        let Some(date) = user.expires_ms.map(UnixMs::from_raw) else { return };
        let left = date.since(self.environment.clock.wall());
        if left <= WARNING_PERIOD && warned_of.replace(date) != Some(date) {
            let step = format!("ask an administrator to run `gfs user renew {} --expires 90d`", user.name);
            tracing::warn!(left = show_rough_duration(left), step, "the token expires soon");
        }
    }

    /// Asks for the masters and CAs, and saves them with the token. Returns the token's user.
    async fn refresh(&self, core: &Core, file: Option<&Path>) -> Result<Option<pb::UserRecord>> {
        let current = self.current.lock().clone();
        let token = current.token()?;
        let pb::IdentifyReply { contact, user, .. } = identify(core, &token).await?;
        let Some(contact) = contact.filter(|contact| !contact.authorities.is_empty()) else {
            return Ok(user);
        };
        let new = token.clone().with_contact(&contact);
        // Ignore an answer that lacks the token's newest CA: it comes from a master that lags behind.
        if new.authorities.len() < token.authorities.len() && token.authorities.starts_with(&new.authorities)
        {
            return Ok(user);
        }
        current.net.trust(&new.authorities);
        if new == token || new.masters.is_empty() || current.connections.is_cancelled() {
            return Ok(user);
        }
        let lacks_ca = new.authorities.iter().any(|one| !token.authorities.contains(one));
        match save(file, &new).await {
            Ok(()) => {
                self.change_unless_replaced(&current, |current| current.saved = Some(new.clone()));
                if lacks_ca {
                    // Confirm the new CA: until then the masters list this user as outdated.
                    identify(core, &new).await?;
                }
            }
            Err(error) if lacks_ca && !current.has_warned => {
                self.change_unless_replaced(&current, |current| current.has_warned = true);
                tracing::warn!(
                    %error,
                    "can't save the cluster's new CA with the token: replace the token before this program starts again"
                );
            }
            Err(error) => tracing::debug!(%error, "can't update the token"),
        }
        Ok(user)
    }

    fn change_unless_replaced(&self, earlier: &Current, change: impl FnOnce(&mut Current)) {
        let mut current = self.current.lock();
        if Arc::ptr_eq(&current.net, &earlier.net) {
            change(&mut current);
        }
    }

    /// Switches to a newer token from the same file. Returns whether a refused call is worth repeating.
    async fn replace_token(&self) -> Result<bool> {
        let Some(Established { core, file: Some(file), user: Some(user) }) = self.established.get() else {
            return Ok(false);
        };
        let Some(core) = core.upgrade() else { return Ok(false) };
        let mut rejected = self.rejected.lock().await;
        let current = self.current.lock().clone();
        if current.replaced_at.is_some_and(|at| core.now().since(at) < OLD_REFUSALS_FOR) {
            return Ok(true);
        }
        let (source, masters) = (TokenSource::File(file.clone()), core.masters.channel.addresses());
        let reading = tokio::task::spawn_blocking(move || source.candidates(&masters));
        let found = reading.await.map_err(Error::internal)??.tokens;
        // `gfs login` puts a new token first. After a missed CA rotation, only its addresses show its cluster.
        let old = current.token()?;
        let is_of_cluster = |token: &Token| {
            token.authorities.iter().any(|one| old.authorities.contains(one))
                || token.masters.iter().any(|one| old.masters.contains(one))
        };
        let Some(token) = found.into_iter().map(|found| found.token).find(is_of_cluster) else {
            return Ok(false);
        };
        if token == old || rejected.as_ref() == Some(&token) {
            return Ok(false);
        }
        let net = token_net(self.environment.net.clone(), vec![token.clone()], self.acting_for.as_deref())?;
        // Guard token_of_another_user: a mount must not become an administrator's, because one has logged in.
        if self.user_of(&core, &net).await?.is_none_or(|new| (&new.name, new.kind) != (&user.name, user.kind))
        {
            tracing::debug!(file = %file.display(), "ignoring a token that is refused, or of another user");
            *rejected = Some(token);
            return Ok(false);
        }
        *self.current.lock() = Current::new(net, Some(core.now()));
        current.connections.cancel();
        tracing::info!(file = %file.display(), "switched to a new token");
        Ok(true)
    }

    /// The user as whom the client's masters see this network; `None` if they refuse its token.
    async fn user_of(&self, core: &Core, net: &Arc<TokenNet>) -> Result<Option<pb::UserRecord>> {
        let environment = Environment { net: net.clone(), ..self.environment.clone() };
        let masters = MasterChannel::new(&environment, &core.masters.channel.addresses())?;
        masters.bind_to_cluster(core.masters.cluster)?;
        let ask = |master: Master| async move {
            Ok(master.access().identify(pb::IdentifyRequest::default()).await?.into_inner())
        };
        match masters.call(REPLACE_TIMEOUT, ask).await {
            Err(Error::NotLoggedIn { .. } | Error::Denied { .. }) => Ok(None),
            answer => Ok(answer?.user),
        }
    }
}

impl Net for Login {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let Current { net, connections, .. } = self.current.lock().clone();
            let connection = net.connect(address).await?;
            let is_master =
                matches!(connection.credential(), Credential::Server(server) if server.role == Role::Master);
            Ok(if is_master { connection.ending_with(&connections) } else { connection })
        })
    }
    fn connect_plain<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.environment.net.connect(address)
    }
    fn log_in_again(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let replaced = tokio::time::timeout(REPLACE_TIMEOUT, self.replace_token()).await;
            let replaced = replaced.map_err(Error::unavailable).and_then(|replaced| replaced);
            replaced.inspect_err(|error| tracing::debug!(%error, "found no new token")).unwrap_or(false)
        })
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.environment.net.listen(address)
    }
}

async fn identify(core: &Core, saved: &Token) -> Result<pb::IdentifyReply> {
    let saved_authorities = saved.authorities.iter().map(Fingerprint::to_bytes).collect();
    let request = pb::IdentifyRequest { saved_authorities, period_ms: IDENTIFY_PERIOD.as_secs() * 1000 };
    core.masters.identify(request).await
}

async fn save(file: Option<&Path>, new: &Token) -> Result<(), String> {
    let (file, new) = (
        file.ok_or("the token was not loaded from a file, so there is no file to save the updated token in")?
            .to_owned(),
        new.clone(),
    );
    let update = move || tokens::update(&file, &new).map_err(|error| format!("{}: {error}", file.display()));
    tokio::task::spawn_blocking(update).await.map_err(|error| error.to_string())?
}
