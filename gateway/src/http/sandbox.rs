//! Keeps stored objects from acting with the login of a web UI that has the same origin (decision 0111).
//!
//! A browser gives a sandboxed page an origin of its own, and runs none of its scripts and forms.

use gfs_client::fs::Cause;
use hyper::header::{CONTENT_SECURITY_POLICY, COOKIE, HOST, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Uri};

use crate::auth::bucket_domains::BucketDomains;

/// A web UI with a login sets this cookie for its whole host. The value is its `HOST[:PORT]`, or `1` if its URL has a path.
const WEB_UI_COOKIE: &[u8] = b"gfs-web-ui=";
const FORWARDED_HOST: &str = "x-forwarded-host";

struct WebUi {
    host: String,
    port: u16,
    /// Whether its URL has a path, so that a proxy serves something else on the same origin.
    has_path: bool,
}

impl WebUi {
    fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.trim().parse().ok()?;
        let default_port = match uri.scheme_str()? {
            "http" => 80,
            "https" => 443,
            _ => return None,
        };
        let (host, port) = (uri.host()?.to_owned(), uri.port_u16().unwrap_or(default_port));
        Some(Self { host, port, has_path: uri.path() != "/" })
    }

    /// Proxies often drop the port.
    fn may_be_at(&self, named: &Authority) -> bool {
        named.host().trim_end_matches('.').eq_ignore_ascii_case(self.host.trim_end_matches('.'))
            && named.port_u16().is_none_or(|port| port == self.port)
    }
}

pub(crate) struct Sandbox {
    web_uis: Vec<WebUi>,
    domains: BucketDomains,
}

impl Sandbox {
    pub(crate) fn new(web_ui_urls: &[String], domains: &[String]) -> Result<Self, Cause> {
        let parse = |url: &String| {
            WebUi::parse(url).ok_or_else(|| {
                Cause::bad_argument(format!(
                    "{url:?} is not a valid URL for the web UI: write it like https://gfs.example.com/"
                ))
            })
        };
        let web_uis = web_ui_urls.iter().map(parse).collect::<Result<_, _>>()?;
        Ok(Self { web_uis, domains: BucketDomains::new(domains) })
    }

    /// Whether a browser may have sent the request to the origin of a web UI.
    pub(crate) fn is_needed_for(&self, request: &HeaderMap) -> bool {
        let hosts = || values(request, HOST.as_str(), b',').chain(values(request, FORWARDED_HOST, b','));
        let mut cookies =
            values(request, COOKIE.as_str(), b';').filter_map(|one| one.strip_prefix(WEB_UI_COOKIE));
        if cookies
            .any(|web_ui| !request.contains_key(HOST) || !hosts().all(|host| is_other_port(host, web_ui)))
        {
            return true;
        }
        if self.web_uis.is_empty() {
            return false;
        }
        // Guard rewritten_host: a proxy's own name for the gateway can't be told from that of another origin.
        let is_shared = self.web_uis.iter().any(|web_ui| web_ui.has_path);
        let is_elsewhere = |host: &[u8]| {
            Authority::try_from(host).is_ok_and(|named| {
                !self.web_uis.iter().any(|web_ui| web_ui.may_be_at(&named))
                    && (!is_shared || self.domains.is_host_of_bucket(named.as_str()))
            })
        };
        !request.contains_key(HOST) || !hosts().all(is_elsewhere)
    }

    pub(crate) fn add_to(answer: &mut HeaderMap) {
        answer.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
        answer.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
}

/// Browsers send a cookie to all ports of its host, but to no other host. So another name means that a proxy has rewritten it.
fn is_other_port(host: &[u8], web_ui: &[u8]) -> bool {
    let (Ok(host), Ok(web_ui)) = (Authority::try_from(host), Authority::try_from(web_ui)) else {
        return false;
    };
    // A proxy may add the default port.
    let port = |named: &Authority| named.port_u16().filter(|port| ![80, 443].contains(port));
    host.host().eq_ignore_ascii_case(web_ui.host()) && port(&host) != port(&web_ui)
}

fn values<'a>(headers: &'a HeaderMap, name: &str, separator: u8) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(move |line| line.as_bytes().split(move |byte| *byte == separator)).map(<[u8]>::trim_ascii)
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderName;

    use super::*;

    type Headers<'a> = &'a [(&'a str, &'a str)];

    #[test]
    fn only_hosts_that_are_surely_elsewhere_run_scripts() {
        let (own, shared) = (Some("https://ui.test"), Some("https://ui.test/gfs/"));
        let cases: [(Option<&str>, Headers<'_>, bool); 17] = [
            (None, &[("host", "ui.test")], false),
            (None, &[("host", "ui.test"), ("cookie", "a=b; gfs-web-ui=1")], true),
            (None, &[("host", "ui.test"), ("cookie", "a=gfs-web-ui=1")], false),
            (None, &[("host", "ui.test:443"), ("cookie", "gfs-web-ui=ui.test")], true),
            (None, &[("host", "upstream:9000"), ("cookie", "gfs-web-ui=ui.test")], true),
            (None, &[("host", "ui.test:9000"), ("cookie", "gfs-web-ui=ui.test:9001")], false),
            (None, &[("host", "ui.test"), ("cookie", "gfs-web-ui=ui.test:9001")], false),
            (own, &[("host", "UI.test")], true),
            (own, &[("host", "ui.test:443")], true),
            (own, &[("host", "ui.test:9000")], false),
            (own, &[("host", "www.test")], false),
            (own, &[("host", "10.0.0.1:9000"), ("x-forwarded-host", "a.test, ui.test")], true),
            (own, &[("host", "")], true),
            (own, &[], true),
            (shared, &[("host", "127.0.0.1:9000")], true),
            (shared, &[("host", "s3.test")], true),
            (shared, &[("host", "site.s3.test")], false),
        ];
        for (url, headers, is_needed) in cases {
            let urls: Vec<String> = url.into_iter().map(str::to_owned).collect();
            let sandbox = Sandbox::new(&urls, &["s3.test".to_owned()]).unwrap();
            let header = |&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
            let request: HeaderMap = headers.iter().map(header).collect();
            assert_eq!(sandbox.is_needed_for(&request), is_needed, "{url:?} {headers:?}");
        }
        assert!(Sandbox::new(&["ui.test".to_owned()], &[]).is_err());
    }
}
