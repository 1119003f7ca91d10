//! Decides who gets an answer: only the browser that has logged in or opened the link first, and only from the web UI's own forms.
//!
//! Browsers send a cookie to all ports of a host. So the web UI lives under a random path, and its cookie is limited to it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use gfs_proto::random::{Random, SystemRandom};
use hyper::header::{HeaderValue, SET_COOKIE};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode};
use maud::{DOCTYPE, html};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

use super::site::{PublicUrl, Site, is_navigation};
use crate::address::Fields;
use crate::responses::{self, header_of};
use crate::screens;

const COOKIE: &str = "gfs-page";
/// A wall screen outlives restarts of its browser. The cookie is worthless once the process has ended.
const COOKIE_SECONDS: u64 = 365 * 86_400;
/// Forms that may be open at a time. The oldest one expires.
const FORM_KEYS_MAX: usize = 1024;
/// The screens about the cluster's health. They stay available while there is no leader to check a login.
pub(super) const CLUSTER_SCREENS: [&str; 3] = ["", "servers", "disks"];

pub(super) struct Guard {
    site: Site,
    pub(super) directory: String,
    code: String,
    is_code_used: AtomicBool,
    cookie: String,
    form_keys: Mutex<VecDeque<String>>,
}

pub(super) fn new_secret() -> String {
    format!("{:032x}", u128::from_le_bytes(SystemRandom.bits128()))
}

/// Compares hashes, so that the time of the comparison tells nothing about the secret.
fn is_same(secret: &str, given: &str) -> bool {
    digest(&SHA256, secret.as_bytes()).as_ref() == digest(&SHA256, given.as_bytes()).as_ref()
}

pub(super) fn foreign_request() -> Response<String> {
    responses::text(StatusCode::FORBIDDEN, "This request comes from another website.")
}

/// Other websites may lead to a screen, because looking at one changes nothing.
pub(super) fn is_screen(path: &str) -> bool {
    CLUSTER_SCREENS.contains(&path) || screens::screen_at(path).is_some()
}

fn refuse(why: &str) -> Box<Response<String>> {
    Box::new(responses::text(StatusCode::FORBIDDEN, why))
}

impl Guard {
    pub(super) fn new(site: Site) -> Self {
        Self {
            site,
            directory: new_secret()[..16].to_owned(),
            code: new_secret(),
            is_code_used: AtomicBool::new(false),
            cookie: new_secret(),
            form_keys: Mutex::default(),
        }
    }

    pub(super) fn link(&self) -> String {
        format!("{}{}/?code={}", self.site.home(), self.directory, self.code)
    }

    pub(super) fn has_cookie(&self, request: &Parts) -> bool {
        cookies_of(request).any(|value| is_same(&self.cookie, value))
    }

    /// Adds the cookie to an answer, for a directory of the web UI at `url`. With 0 seconds, the browser deletes it.
    pub(super) fn set_cookie(
        &self,
        response: &mut Response<String>,
        url: &PublicUrl,
        directory: &str,
        seconds: u64,
    ) {
        let secure = if url.is_encrypted { "; Secure" } else { "" };
        let cookie = format!(
            "{COOKIE}={}; Path={}/{directory}/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}",
            self.cookie, url.path
        );
        if let Ok(cookie) = HeaderValue::try_from(cookie) {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
    }

    /// Returns the path below the web UI's directory, or else the answer to the request.
    pub(super) fn admit<'a>(&self, request: &'a Parts) -> Result<&'a str, Box<Response<String>>> {
        if !self.site.is_own_host(request) {
            return Err(Box::new(responses::foreign_host()));
        }
        let (directory, path) =
            request.uri.path().trim_start_matches('/').split_once('/').unwrap_or_default();
        if !is_same(&self.directory, directory) {
            return Err(refuse("Open the link that `gfs ui` or `gfs dev` has printed."));
        }
        let has_cookie = self.has_cookie(request);
        // Only the home page takes a login code. Elsewhere, the parameter `code` is an erasure code.
        let is_home = request.method == Method::GET && path.is_empty();
        if let Some(code) = Fields::of_query(&request.uri).find("code").filter(|_| is_home) {
            return Err(self.enter(request, code, has_cookie));
        }
        if !has_cookie {
            return Err(refuse("This browser is not authorized. Run `gfs ui` for a new link."));
        }
        if self.site.is_from_elsewhere(request) && !(is_navigation(request) && is_screen(path)) {
            return Err(Box::new(foreign_request()));
        }
        Ok(path)
    }

    /// Trades the code for the cookie.
    fn enter(&self, request: &Parts, code: &str, has_cookie: bool) -> Box<Response<String>> {
        // A browser may fetch a link while it is typed, and throw the answer away.
        if header_of(request, "sec-purpose").contains("prefetch") {
            return refuse("The browser may not prefetch this link. Open it directly.");
        }
        if !has_cookie && (!is_same(&self.code, code) || self.is_code_used.swap(true, Ordering::SeqCst)) {
            return refuse(
                "This link works once, and was used already. If you did not use it yourself, stop the program that printed the link. `gfs ui` prints a new link.",
            );
        }
        // No redirect: after a click on another website, the browser would follow it without the cookie.
        let onward = html! { (DOCTYPE) html lang="en" { head {
            meta http-equiv="refresh" content="0; url=./"; meta name="color-scheme" content="light dark"; link rel="icon" href="icon.svg"; title { "gfs" }
        } } };
        let mut response = responses::html(StatusCode::OK, onward);
        self.set_cookie(&mut response, &self.site.url_of(request), &self.directory, COOKIE_SECONDS);
        Box::new(response)
    }

    pub(super) fn new_form_key(&self) -> String {
        let (key, mut keys) = (new_secret(), self.form_keys.lock());
        if keys.len() == FORM_KEYS_MAX {
            keys.pop_front();
        }
        keys.push_back(key.clone());
        key
    }

    /// Whether this is the key of a form that was not sent yet. From now on it was.
    pub(super) fn take_form_key(&self, key: &str) -> bool {
        let mut keys = self.form_keys.lock();
        keys.iter().position(|open| open == key).and_then(|index| keys.remove(index)).is_some()
    }
}

/// The values of the web UI's cookies in a request. Those of other programs on this host may be no text.
pub(super) fn cookies_of(request: &Parts) -> impl Iterator<Item = &str> {
    let cookies = request
        .headers
        .get_all("cookie")
        .into_iter()
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(COOKIE)?.strip_prefix('='))
}
