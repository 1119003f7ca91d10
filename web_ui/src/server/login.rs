//! The web UI at a fixed address (decision 0089). Each login gets a [`Page`], with its own connection, path and cookie.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::fs::Gfs;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::RETRY_AFTER;
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::connections::{self, Handler};
use super::expiring::Expiring;
use super::failed_logins::{self, FailedLogins};
use super::guard::foreign_request;
use super::share_links::{CloseOnDrop, ShareLink, Sharer};
use super::site::Site;
use super::transfer::{self, Body, Purpose, whole_body};
use super::{Account, Config, Credentials, Page};
use crate::address::Fields;
use crate::look::login_form::LoginForm;
use crate::shell::Failure;
use crate::{responses, screens};

/// A long working day. There is no idle timeout, because screens refresh by themselves.
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Each session has a connection to the masters.
const SESSIONS_MAX: usize = 1024;
/// Each link holds a path and a token.
const LINKS_MAX: usize = 16_000;
/// Enough for a token, and the address of a screen with a long path.
const FORM_BYTES_MAX: usize = 64 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for the check of its token. The script gives up after ten seconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The screens that are needed most when no leader can confirm a login.
const CLUSTER_SCREENS: [&str; 3] = ["", "servers", "disks"];

/// Checks credentials with the cluster. An error means that the cluster has not answered.
pub trait Authenticator: Send + Sync {
    /// `None` if the credentials are wrong.
    fn log_in<'a>(&'a self, credentials: &'a Credentials) -> BoxFuture<'a, Result<Option<Account>, Failure>>;
    /// False once the credentials of this connection are revoked or expired.
    fn is_valid<'a>(
        &'a self,
        credentials: &'a Credentials,
        fs: &'a Gfs,
    ) -> BoxFuture<'a, Result<bool, Failure>>;
    fn accepts_root_key(&self) -> bool;
}

#[derive(Clone)]
struct Session {
    page: Arc<Page>,
    credentials: Credentials,
}

/// The web UI of many users.
pub struct LoginServer {
    config: Config,
    site: Site,
    authenticator: Box<dyn Authenticator>,
    sessions: Expiring<Session>,
    links: Arc<Expiring<Arc<ShareLink>>>,
    failed: FailedLogins,
    actions: TaskTracker,
}

impl Handler for LoginServer {
    fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
        peer: IpAddr,
    ) -> BoxFuture<'static, Response<Body>> {
        let (request, body) = request.into_parts();
        async move { self.route(&request, body, peer).await }.boxed()
    }

    fn actions(&self) -> &TaskTracker {
        &self.actions
    }
}

impl LoginServer {
    pub fn new(config: Config, authenticator: Box<dyn Authenticator>) -> Self {
        Self {
            site: config.site(),
            config,
            authenticator,
            sessions: Expiring::new(SESSIONS_MAX),
            links: Arc::new(Expiring::new(LINKS_MAX)),
            failed: FailedLogins::default(),
            actions: TaskTracker::new(),
        }
    }

    /// The address of the login form.
    pub fn link(&self) -> String {
        self.site.home().to_string()
    }

    pub fn serve(self, listener: TcpListener, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let tls = self.config.tls.clone();
        Box::pin(connections::serve(Arc::new(self), listener, tls, stop))
    }

    async fn route(&self, request: &Parts, body: Incoming, peer: IpAddr) -> Response<Body> {
        self.sessions.remove_expired(Instant::now());
        self.links.remove_expired(Instant::now());
        let path = request.uri.path().trim_start_matches('/');
        let response = match (&request.method, path.split_once('/')) {
            _ if !self.site.is_own_host(request) => responses::text(
                StatusCode::MISDIRECTED_REQUEST,
                "This server does not answer to that name. Use its IP address, or name this address in `gfs ui --url` or \
                 `gfs single --console-url`.",
            ),
            (&Method::GET, Some(("shared", secret))) => return self.send_shared_file(secret).boxed().await,
            (_, Some((directory, rest))) => {
                return self.continue_session(directory, rest, request, body).boxed().await;
            }
            (&Method::POST, None) => self.log_in(request, body, peer).boxed().await,
            (_, None) if let Some(asset) = responses::asset(path) => asset,
            (_, None) => self.form(StatusCode::OK, &Fields::of_query(&request.uri), None),
        };
        response.map(whole_body)
    }

    fn form(&self, status: StatusCode, fields: &Fields, problem: Option<&str>) -> Response<String> {
        let form = LoginForm {
            key_id: self.authenticator.accepts_root_key().then(|| fields.text("id")),
            next: screen_or_home(fields.text("next")),
            problem,
        };
        responses::html(status, form.document())
    }

    async fn log_in(&self, request: &Parts, body: Incoming, peer: IpAddr) -> Response<String> {
        if self.site.is_from_elsewhere(request) {
            return foreign_request();
        }
        let fields = match timeout(FORM_TIMEOUT, Limited::new(body, FORM_BYTES_MAX).collect()).await {
            Ok(Ok(form)) => Fields::parse(&form.to_bytes()),
            Ok(Err(_)) | Err(_) => {
                return responses::text(StatusCode::BAD_REQUEST, "The form is cut, or too large.");
            }
        };
        let Some(attempt) = self.failed.begin(peer, Instant::now()) else {
            let problem = "Too many logins have failed. Try again in a minute.";
            let mut response = self.form(StatusCode::TOO_MANY_REQUESTS, &fields, Some(problem));
            response.headers_mut().insert(RETRY_AFTER, failed_logins::WINDOW.as_secs().into());
            return response;
        };
        let credentials = match fields.find("token") {
            Some(token) => Credentials::Token(token.trim().to_owned()),
            None => Credentials::RootKey {
                id: fields.text("id").trim().to_owned(),
                secret: fields.text("secret").to_owned(),
            },
        };
        let account = match self.authenticator.log_in(&credentials).await {
            Ok(Some(account)) => account,
            Ok(None) => {
                tracing::warn!(%peer, "login to the web UI refused");
                let problem = match &credentials {
                    Credentials::Token(_) => {
                        "This token is incomplete, revoked, expired, or of another cluster."
                    }
                    Credentials::RootKey { .. } => {
                        "The id or the secret is wrong. Other keys than the root key can't log in."
                    }
                };
                return self.form(StatusCode::FORBIDDEN, &fields, Some(problem));
            }
            Err(failure) => return self.form(StatusCode::SERVICE_UNAVAILABLE, &fields, Some(&failure.text)),
        };
        self.failed.note_success(attempt);
        // No user has a space in the name.
        let user = account.viewer.name().unwrap_or("root key").to_owned();
        tracing::info!(%peer, %user, "logged in to the web UI");
        let (links, url) = (self.links.clone(), self.site.url_of(request));
        let sharer = Some(Sharer { links, user: user.clone(), credentials: credentials.clone(), url });
        let page = Arc::new(Page {
            sharer,
            actions: self.actions.clone(),
            ..Page::new(self.config.clone(), account)
        });
        let (directory, ends) = (&page.guard.directory, Instant::now() + SESSION_LIFETIME);
        if !self.sessions.insert(directory, &user, ends, Session { page: page.clone(), credentials }) {
            let problem = "Too many users are logged in. Try again later, or run your own `gfs ui`.";
            return self.form(StatusCode::SERVICE_UNAVAILABLE, &fields, Some(problem));
        }
        let onward = responses::redirect(&format!("{directory}/{}", screen_or_home(fields.text("next"))));
        page.guard.with_cookie(onward, request, SESSION_LIFETIME.as_secs())
    }

    async fn continue_session(
        &self,
        directory: &str,
        path: &str,
        request: &Parts,
        body: Incoming,
    ) -> Response<Body> {
        let Some(session) =
            self.sessions.find(directory).filter(|session| session.page.guard.has_cookie(request))
        else {
            return to_login_form(path, request).map(whole_body);
        };
        if request.method == Method::POST && path == "logout" && !self.site.is_from_elsewhere(request) {
            self.sessions.remove(directory);
            return session.page.guard.with_cookie(responses::redirect("../"), request, 0).map(whole_body);
        }
        match self.may_continue(&session, path).await {
            Ok(true) => session.page.route(request, body).boxed().await,
            Ok(false) => {
                self.sessions.remove(directory);
                to_login_form(path, request).map(whole_body)
            }
            Err(failure) => responses::text(StatusCode::SERVICE_UNAVAILABLE, &failure.text).map(whole_body),
        }
    }

    async fn may_continue(&self, session: &Session, path: &str) -> Result<bool, Failure> {
        let check = self.authenticator.is_valid(&session.credentials, &session.page.account.fs);
        let shows_files = !CLUSTER_SCREENS.contains(&path) && responses::asset(path).is_none();
        // The masters check a token again at each call. Nothing else checks the root key.
        if shows_files && matches!(session.credentials, Credentials::RootKey { .. }) {
            return check.await;
        }
        Ok(!matches!(timeout(CHECK_TIMEOUT, check).await, Ok(Ok(false))))
    }

    /// Its refusals name no path and no server: the receiver of a link is a stranger.
    async fn send_shared_file(&self, secret: &str) -> Response<Body> {
        let gone = || {
            responses::text(
                StatusCode::NOT_FOUND,
                "This link has expired, or its file is gone. Ask for a new link.",
            )
        };
        let unavailable =
            || responses::text(StatusCode::SERVICE_UNAVAILABLE, "The file is unavailable. Try again later.");
        let Some(link) = self.links.find(secret) else { return gone().map(whole_body) };
        let account = match self.authenticator.log_in(&link.credentials).await {
            Ok(Some(account)) => account,
            Ok(None) => {
                self.links.remove(secret);
                return gone().map(whole_body);
            }
            Err(_) => return unavailable().map(whole_body),
        };
        // All users of the root key share one connection.
        let closing =
            matches!(link.credentials, Credentials::Token(_)).then(|| CloseOnDrop(account.fs.clone()));
        if account.shell.check_reach(&link.file.path).await.is_err() {
            return unavailable().map(whole_body);
        }
        let file = Fields::default().with("path", &link.file.path).with("id", link.file.id.raw());
        match transfer::send_file(&account.fs, &file, Purpose::Download, link.transfers.clone()).boxed().await
        {
            Ok(response) => response.map(|body| {
                Body::new(body.map_frame(move |frame| {
                    // The connection lasts as long as the body.
                    let _kept = &closing;
                    frame
                }))
            }),
            Err((status, _)) if status.is_server_error() => unavailable().map(whole_body),
            Err(_) => gone().map(whole_body),
        }
    }
}

/// The answer to a browser without a session. After the login it gets the screen that it has asked for.
fn to_login_form(path: &str, request: &Parts) -> Response<String> {
    if request.method != Method::GET {
        return responses::text(
            StatusCode::FORBIDDEN,
            "Your session has ended. Reload the page, and log in again.",
        );
    }
    let asked = request.uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    match screen_or_home(&asked) {
        "" => responses::redirect("../"),
        next => responses::redirect(&format!("../?next={}", urlencoding::encode(next))),
    }
}

/// Any website can choose where a login leads, so that must be a screen.
fn screen_or_home(next: &str) -> &str {
    let path = next.split('?').next().unwrap_or_default();
    let is_screen = CLUSTER_SCREENS.contains(&path) || screens::screen_at(path).is_some();
    if is_screen && next.bytes().all(|byte| byte.is_ascii_graphic()) { next } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_leads_only_to_screens() {
        assert_eq!(screen_or_home("files?path=%2Fa"), "files?path=%2Fa");
        for other in ["//other.example", "../x", "download?path=/a", "files?\r\n"] {
            assert_eq!(screen_or_home(other), "");
        }
    }
}
