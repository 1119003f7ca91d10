//! Answers to browsers, with the headers that keep other sites out. Also the files that are compiled in.

use std::net::IpAddr;

use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use maud::Html;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// For users' files: even if a browser shows one, it has no origin and runs nothing.
pub(crate) const SANDBOX: &str = "sandbox; default-src 'none'; frame-ancestors 'none'";
/// When a client should try again after a 503. By then a stalled download gives way.
const RETRY_SECONDS: u64 = 10;
const HEADERS: [(&str, &str); 8] = [
    // The script tells the answers of the web UI from those of a proxy by this.
    ("gfs-page", "1"),
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    // Hides the path of a session, also in the history that other pages of this origin can read. With `no-referrer`,
    // browsers may also leave out the `Origin` of our own forms.
    ("referrer-policy", "origin"),
    ("cache-control", "no-store"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
];

pub(crate) fn response<B>(status: StatusCode, content_type: &'static str, body: B) -> Response<B> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in HEADERS.into_iter().chain([("content-type", content_type)]) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(crate) fn html(status: StatusCode, markup: Html) -> Response<String> {
    response(status, "text/html; charset=utf-8", markup.into_string())
}

pub(crate) fn text(status: StatusCode, line: &str) -> Response<String> {
    response(status, "text/plain; charset=utf-8", format!("{line}\n"))
}

pub(crate) fn busy(line: &str) -> Response<String> {
    let mut response = text(StatusCode::SERVICE_UNAVAILABLE, line);
    response.headers_mut().insert(header::RETRY_AFTER, RETRY_SECONDS.into());
    response
}

pub(crate) fn redirect(location: &str) -> Response<String> {
    let mut response = text(StatusCode::SEE_OTHER, "");
    set_header(&mut response, header::LOCATION, location);
    response
}

/// A value with control characters is left out.
pub(crate) fn set_header<B>(response: &mut Response<B>, name: HeaderName, value: &str) {
    response.headers_mut().extend(HeaderValue::from_bytes(value.as_bytes()).ok().map(|value| (name, value)));
}

pub(crate) fn asset(name: &str) -> Option<Response<String>> {
    let (content_type, content) = match name {
        "page.css" => ("text/css; charset=utf-8", include_str!("../assets/page.css")),
        "page.js" => ("text/javascript; charset=utf-8", include_str!("../assets/page.js")),
        "icon.svg" => ("image/svg+xml", include_str!("../assets/icon.svg")),
        _ => return None,
    };
    Some(response(StatusCode::OK, content_type, content.to_owned()))
}

/// The value of a header; empty if it is missing or no text.
pub(crate) fn header_of<'a>(request: &'a Parts, name: &str) -> &'a str {
    request.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The `host:port` that the browser has asked for.
pub(crate) fn host_and_port_of(request: &Parts) -> &str {
    request
        .uri
        .authority()
        .map_or_else(|| header_of(request, header::HOST.as_str()), |authority| authority.as_str())
}

fn without_port(authority: &str) -> &str {
    let host =
        authority.rsplit_once(':').filter(|(_, port)| port.bytes().all(|digit| digit.is_ascii_digit()));
    host.map_or(authority, |(host, _)| host)
}

/// Whether the browser has asked for an IP address, `localhost`, or the host of `own`. A foreign website can point its
/// own name at this machine, and would then count as the same origin (DNS rebinding).
pub(crate) fn is_own_host(request: &Parts, own: &str) -> bool {
    let host = without_port(host_and_port_of(request));
    host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().is_ok()
        || ["localhost", without_port(own)]
            .iter()
            .any(|name| !name.is_empty() && host.eq_ignore_ascii_case(name))
}

pub(crate) fn foreign_host() -> Response<String> {
    text(StatusCode::MISDIRECTED_REQUEST, "This server does not accept that host name. Use its IP address.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_own_names_are_hosts() {
        let is_own = |host: &str| {
            let request = hyper::Request::get("/").header("host", host).body(()).unwrap();
            is_own_host(&request.into_parts().0, "m1.example:7000")
        };
        for host in ["127.0.0.1:7000", "10.0.0.1", "[::1]:80", "[::1]", "localhost:9", "M1.example:8000"] {
            assert!(is_own(host), "{host}");
        }
        for host in
            ["", "other.example", "127.0.0.1.other.example", "m1.example.other.example:7000", "a.localhost"]
        {
            assert!(!is_own(host), "{host}");
        }
    }
}
