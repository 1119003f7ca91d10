//! The web UI at a fixed address (decision 0089). Each login gets a [`Page`], with its own connection, path and cookie.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_client::fs::{self, Gfs, LinkSecret, SharedFile};
use gfs_proto::text::escape_controls;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::RETRY_AFTER;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Response, StatusCode};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use super::connections::{self, Connection, Handler};
use super::guard::{CLUSTER_SCREENS, cookies_of, foreign_request, is_screen};
use super::login_checks::LoginChecks;
use super::sessions::Sessions;
use super::share_links::ShareLinks;
use super::site::{PublicUrl, Site, is_marked_as_foreign, is_navigation};
use super::transfer::{Body, whole_body};
use super::{Account, Config, Credentials, Page, failed_logins};
use crate::address::Fields;
use crate::look::login_form::LoginForm;
use crate::responses::{self, header_of};
use crate::shell::Failure;
use crate::viewer::Viewer;

/// A long working day. There is no idle timeout, because screens refresh by themselves.
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Each session has a connection to the masters.
const SESSIONS_MAX: usize = 1024;
/// Enough for a token, and the address of a screen with a long path.
const FORM_BYTES_MAX: usize = 64 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for the check of its token. The script gives up after ten seconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the random name that the script gives its browser, in hex digits.
const BROWSER_DIGITS: usize = 32;

/// Checks credentials and share links with the cluster.
pub trait Authenticator: Send + Sync {
    /// `None` if the credentials are wrong. An error means that the cluster has not answered.
    fn log_in<'a>(&'a self, credentials: &'a Credentials) -> BoxFuture<'a, Result<Option<Account>, Failure>>;
    /// Who the user of this connection is now; `None` if the credentials are revoked, expired or disabled.
    fn viewer<'a>(
        &'a self,
        credentials: &'a Credentials,
        fs: &'a Gfs,
    ) -> BoxFuture<'a, Result<Option<Viewer>, Failure>>;
    fn accepts_root_key(&self) -> bool;
    fn open_link<'a>(&'a self, secret: &'a LinkSecret) -> BoxFuture<'a, fs::Result<SharedFile>>;
    /// The address of a request's client: `peer`, unless that is a trusted proxy.
    fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr;
}

struct Session {
    page: Arc<Page>,
    credentials: Credentials,
    /// The address at which the user has logged in.
    url: PublicUrl,
    /// The same for all logins of one browser; `None` if its script has sent none.
    browser: Option<String>,
}

impl Session {
    /// Sets the cookie for the session's own path, and for the path at which its browser asks for the way there.
    fn with_cookies(&self, mut response: Response<String>, seconds: u64) -> Response<String> {
        let (guard, way) =
            (&self.page.guard, self.browser.as_ref().map(|browser| format!("resume/{browser}")));
        for directory in std::iter::once(&guard.directory).chain(&way) {
            guard.set_cookie(&mut response, &self.url, directory, seconds);
        }
        response
    }

    /// Leads the browser to a screen. `home` is the way from the present address to the login form.
    fn enter(&self, home: &str, next: &str) -> Response<String> {
        let onward = format!("{home}{}/{}", self.page.guard.directory, screen_or_home(next));
        self.with_cookies(responses::redirect(&onward), SESSION_LIFETIME.as_secs())
    }
}

/// The web UI of many users.
pub struct LoginServer {
    config: Config,
    site: Site,
    authenticator: Box<dyn Authenticator>,
    sessions: Sessions<Arc<Session>>,
    links: ShareLinks,
    checks: LoginChecks,
    actions: TaskTracker,
}

impl LoginServer {
    pub fn new(config: Config, authenticator: Box<dyn Authenticator>) -> Self {
        if let Some(url) = config.url.as_ref().filter(|url| !url.path.is_empty()) {
            tracing::warn!(
                %url,
                "the address of the web UI has a path: other pages on that host could act with the logins of its users; \
                 give the web UI a host name of its own"
            );
        }
        Self {
            site: config.site(),
            config,
            authenticator,
            sessions: Sessions::new(SESSIONS_MAX),
            links: ShareLinks::new(),
            checks: LoginChecks::new(),
            actions: TaskTracker::new(),
        }
    }

    /// The address of the login form.
    pub fn link(&self) -> String {
        self.site.home().to_string()
    }

    pub fn serve(self, listener: TcpListener, stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let (tls, actions) = (self.config.tls.clone(), self.actions.clone());
        let server = Arc::new(self);
        let handler: Handler = Arc::new(move |request, body, connection| {
            let server = server.clone();
            Box::pin(async move { server.route(&request, body, &connection).await })
        });
        Box::pin(connections::serve(handler, actions, listener, tls, stop))
    }

    /// Whether the credentials of a session are still valid. If not, it ends.
    async fn check(&self, session: &Session) -> Result<bool, Failure> {
        let Account { fs, viewer: at_login, .. } = &session.page.account;
        // A token has another id after its user was disabled, even if no request came meanwhile.
        let is_same_token = |now: &Viewer| !matches!((now, at_login), (Viewer::LoggedIn(now), Viewer::LoggedIn(then)) if now.token_id != then.token_id);
        let Some(viewer) = self.authenticator.viewer(&session.credentials, fs).await?.filter(is_same_token)
        else {
            self.sessions.remove(|other| Arc::ptr_eq(&other.page, &session.page));
            return Ok(false);
        };
        *session.page.viewer.lock() = viewer;
        Ok(true)
    }

    async fn route(&self, request: &Parts, body: Incoming, connection: &Connection) -> Response<Body> {
        self.sessions.remove_expired(Instant::now());
        let path = request.uri.path().trim_start_matches('/');
        let response = match (&request.method, path.split_once('/')) {
            _ if !self.site.is_own_host(request) => responses::text(
                StatusCode::MISDIRECTED_REQUEST,
                "This server does not accept that host name. Use its IP address, or name this address in `gfs ui --url` or \
                 `gfs single --console-url`.",
            ),
            (&Method::GET | &Method::HEAD, Some(("shared", link))) => {
                return self.links.answer(&*self.authenticator, link, request, connection).boxed().await;
            }
            (&Method::GET, Some(("resume", rest))) => self.resume(rest, request),
            (_, Some((directory, rest))) => {
                return self.continue_session(directory, rest, request, body, connection).boxed().await;
            }
            (&Method::POST, None) => {
                let peer = self.authenticator.client_address(connection.peer, &request.headers);
                self.log_in(request, body, peer).boxed().await
            }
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
            is_login_unknown: fields.text("login") == "unknown",
        };
        let mut response = responses::html(status, form.document());
        if [StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE].contains(&status) {
            response.headers_mut().insert(RETRY_AFTER, failed_logins::WINDOW.as_secs().into());
        }
        response
    }

    /// The answer to a login form that has another origin than the web UI expects.
    fn refuse_origin(&self, request: &Parts, peer: IpAddr) -> Response<String> {
        if is_marked_as_foreign(request) {
            return foreign_request();
        }
        if self.checks.take_log_line(peer) {
            let origin: String = escape_controls(header_of(request, "origin")).chars().take(256).collect();
            tracing::warn!(%peer, ?origin, "login from an unknown address refused: if it is your proxy's, name it in --url or --console-url");
        }
        responses::text(
            StatusCode::FORBIDDEN,
            "This request comes from another website. If you have opened the web UI through a proxy, an administrator must \
             name that address in `gfs ui --url` or `gfs single --console-url`.",
        )
    }

    async fn log_in(&self, request: &Parts, body: Incoming, peer: IpAddr) -> Response<String> {
        if self.site.is_from_elsewhere(request) {
            return self.refuse_origin(request, peer);
        }
        let fields = match timeout(FORM_TIMEOUT, Limited::new(body, FORM_BYTES_MAX).collect()).await {
            Ok(Ok(form)) => Fields::parse(&form.to_bytes()),
            Ok(Err(_)) | Err(_) => {
                return responses::text(StatusCode::BAD_REQUEST, "The form is incomplete, or too large.");
            }
        };
        let credentials = match fields.find("token") {
            Some(token) => Credentials::Token(token.trim().to_owned()),
            None => Credentials::RootKey {
                id: fields.text("id").trim().to_owned(),
                secret: fields.text("secret").to_owned(),
            },
        };
        let account = match self.checks.check(&*self.authenticator, &credentials, peer).await {
            Ok(account) => account,
            Err(refusal) => return self.form(refusal.status, &fields, Some(&refusal.problem)),
        };
        // No user has a space in the name.
        let user = account.viewer.name().unwrap_or("root key").to_owned();
        tracing::info!(%peer, %user, "logged in to the web UI");
        let page = Arc::new(Page {
            links_at: Some(self.site.url_in_links(request)),
            actions: self.actions.clone(),
            ..Page::new(self.config.clone(), account)
        });
        let is_name =
            |name: &&str| name.len() == BROWSER_DIGITS && name.bytes().all(|digit| digit.is_ascii_hexdigit());
        let browser = fields.find("browser").filter(is_name).map(str::to_owned);
        let session = Arc::new(Session { page, credentials, url: self.site.url_of(request), browser });
        let ends = Instant::now() + SESSION_LIFETIME;
        if !self.sessions.insert(&session.page.guard.directory, &user, ends, session.clone()) {
            let problem = "Too many users are logged in. Try again later, or run your own `gfs ui`.";
            return self.form(StatusCode::SERVICE_UNAVAILABLE, &fields, Some(problem));
        }
        session.url.announce(session.enter("", fields.text("next")))
    }

    /// Leads a browser from the login form to its session. A script learns only whether there is one, never its path.
    fn resume(&self, path: &str, request: &Parts) -> Response<String> {
        let (browser, step) = path.split_once('/').unwrap_or_default();
        let is_own = |session: &Arc<Session>| {
            session.browser.as_deref() == Some(browser) && session.page.guard.has_cookie(request)
        };
        let (session, query) = (self.sessions.matching(is_own).pop(), Fields::of_query(&request.uri));
        let may_be_tab = is_navigation(request) || header_of(request, "sec-fetch-dest").is_empty();
        match session {
            _ if step != "enter" || !may_be_tab => {
                responses::text(StatusCode::OK, if session.is_some() { "yes" } else { "no" })
            }
            Some(session) => session.enter("../../", query.text("next")),
            None => to_login_form("../../", query.text("next"), request),
        }
    }

    async fn continue_session(
        &self,
        directory: &str,
        path: &str,
        request: &Parts,
        body: Incoming,
        connection: &Connection,
    ) -> Response<Body> {
        let Some(session) =
            self.sessions.find(directory).filter(|session| session.page.guard.has_cookie(request))
        else {
            return without_session(path, request).map(whole_body);
        };
        connection.keep();
        if request.method == Method::POST && path == "logout" && !self.site.is_from_elsewhere(request) {
            self.sessions.remove(|other| {
                Arc::ptr_eq(other, &session) || (other.browser.is_some() && other.browser == session.browser)
            });
            return session.with_cookies(responses::redirect("../"), 0).map(whole_body);
        }
        match self.may_continue(&session, path).await {
            Ok(true) => session.page.clone().route(request, body, connection).boxed().await,
            Ok(false) => without_session(path, request).map(whole_body),
            Err(failure) => responses::busy(&failure.text).map(whole_body),
        }
    }

    async fn may_continue(&self, session: &Session, path: &str) -> Result<bool, Failure> {
        let shows_files = !CLUSTER_SCREENS.contains(&path) && responses::asset(path).is_none();
        // The masters check a token again at each call. Nothing else checks the root key.
        if shows_files && matches!(session.credentials, Credentials::RootKey { .. }) {
            return self.check(session).await;
        }
        Ok(!matches!(timeout(CHECK_TIMEOUT, self.check(session)).await, Ok(Ok(false))))
    }
}

/// The answer to a browser without a session. After the login it gets the screen that it has asked for.
fn without_session(path: &str, request: &Parts) -> Response<String> {
    if request.method != Method::GET {
        return responses::text(
            StatusCode::FORBIDDEN,
            "Your session has ended. Reload the page, and log in again.",
        );
    }
    let asked = request.uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    to_login_form("../", &asked, request)
}

/// `home` is the way from the present address to the login form.
fn to_login_form(home: &str, next: &str, request: &Parts) -> Response<String> {
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(Some(("next", screen_or_home(next))).filter(|(_, next)| !next.is_empty()));
    query.extend_pairs(cookies_of(request).next().map(|_| ("login", "unknown")));
    responses::redirect(format!("{home}?{}", query.finish()).trim_end_matches('?'))
}

/// Any website can choose where a login leads, so that must be a screen.
pub(super) fn screen_or_home(next: &str) -> &str {
    let path = next.split('?').next().unwrap_or_default();
    if is_screen(path) && next.bytes().all(|byte| byte.is_ascii_graphic()) { next } else { "" }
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
