//! Checks what users type into the login form, within limits. The root key may be weak, so failures lock an address out.
//! Tokens can't be guessed, so a right one always gets in.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::failed_logins::FailedLogins;
use super::{Account, Authenticator, Credentials};

/// Tokens that are checked at a time. Each check connects to the masters.
const TOKEN_CHECKS_MAX: usize = 16;
/// How long a login waits for the checks before it.
const TURN_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) problem: String,
}

fn refusal(status: StatusCode, problem: &str) -> Refusal {
    Refusal { status, problem: problem.to_owned() }
}

pub(super) struct LoginChecks {
    token_turns: Semaphore,
    /// One at a time, so that parallel guesses gain nothing.
    key_turn: Semaphore,
    wrong_keys: FailedLogins,
    /// The refusals that have a line in the log.
    logged: FailedLogins,
}

impl LoginChecks {
    pub(super) fn new() -> Self {
        Self {
            token_turns: Semaphore::new(TOKEN_CHECKS_MAX),
            key_turn: Semaphore::new(1),
            wrong_keys: FailedLogins::default(),
            logged: FailedLogins::default(),
        }
    }

    /// Whether one more refusal of this client may be logged. Strangers must not fill the log.
    pub(super) fn take_log_line(&self, peer: IpAddr) -> bool {
        self.logged.count(peer, Instant::now())
    }

    pub(super) async fn check(
        &self,
        cluster: &dyn Authenticator,
        credentials: &Credentials,
        peer: IpAddr,
    ) -> Result<Account, Refusal> {
        let is_key = matches!(credentials, Credentials::RootKey { .. });
        let turns = if is_key { &self.key_turn } else { &self.token_turns };
        let Ok(_turn) = timeout(TURN_TIMEOUT, turns.acquire()).await else {
            return Err(refusal(
                StatusCode::SERVICE_UNAVAILABLE,
                "Too many logins are waiting. Try again in a minute.",
            ));
        };
        if is_key && self.wrong_keys.are_too_many(peer, Instant::now()) {
            let problem =
                "Too many logins have failed. Try the root key again in a minute, or log in with a token.";
            return Err(refusal(StatusCode::TOO_MANY_REQUESTS, problem));
        }
        match cluster.log_in(credentials).await {
            Ok(Some(account)) => return Ok(account),
            Ok(None) => {}
            Err(failure) => return Err(refusal(StatusCode::SERVICE_UNAVAILABLE, &failure.text)),
        }
        if self.take_log_line(peer) {
            tracing::warn!(%peer, "login to the web UI refused");
        }
        let problem = if is_key {
            self.wrong_keys.count(peer, Instant::now());
            "The id or the secret is wrong. Only the root key can log in."
        } else {
            "This token is incomplete, revoked, expired, of a disabled user, or of another cluster."
        };
        Err(refusal(StatusCode::FORBIDDEN, problem))
    }
}
