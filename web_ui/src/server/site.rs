//! The addresses of the web UI, which tell its own requests from those of other websites.

use std::fmt;
use std::str::FromStr;

use hyper::header::{HeaderValue, SET_COOKIE};
use hyper::http::request::Parts;
use hyper::{Response, Uri};

use crate::responses::{self, header_of, host_and_port_of};

/// The address of the web UI as browsers see it, for example at a proxy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublicUrl {
    pub(super) is_encrypted: bool,
    /// As in the header `Origin`: in lower case, and without a default port.
    authority: String,
    /// Empty, or the prefix that a proxy removes. It does not end with a slash.
    pub(super) path: String,
}

impl PublicUrl {
    fn origin(&self) -> String {
        format!("{}://{}", if self.is_encrypted { "https" } else { "http" }, self.authority)
    }

    /// Sets the cookie that tells an S3 gateway on this host where the web UI is, so that it sandboxes objects of the same
    /// origin. With a path in the address, the value `1` asks for a sandbox at all ports.
    pub(super) fn announce(&self, mut response: Response<String>) -> Response<String> {
        let place = if self.path.is_empty() { self.authority.as_str() } else { "1" };
        let secure = if self.is_encrypted { "; Secure" } else { "" };
        let cookie = format!("gfs-web-ui={place}; Path=/; Max-Age=31536000; HttpOnly; SameSite=Lax{secure}");
        if let Ok(cookie) = HeaderValue::try_from(cookie) {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
        response
    }
}

impl FromStr for PublicUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const ADVICE: &str = "write the address that browsers use, such as https://gfs.example.com";
        let uri: Uri = text.parse().map_err(|_| ADVICE)?;
        let (is_encrypted, default_port) = match uri.scheme_str() {
            _ if text.contains(['@', '?', '#', ';']) => return Err(ADVICE),
            Some("https") => (true, ":443"),
            Some("http") => (false, ":80"),
            _ => return Err(ADVICE),
        };
        let authority =
            uri.authority().ok_or(ADVICE)?.as_str().trim_end_matches(default_port).to_ascii_lowercase();
        Ok(Self { is_encrypted, authority, path: uri.path().trim_end_matches('/').to_owned() })
    }
}

impl fmt::Display for PublicUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/", self.origin(), self.path)
    }
}

pub(super) struct Site {
    pub(super) address: String,
    pub(super) is_encrypted: bool,
    pub(super) url: Option<PublicUrl>,
}

impl Site {
    fn direct_url(&self, authority: &str) -> PublicUrl {
        PublicUrl { is_encrypted: self.is_encrypted, authority: authority.to_owned(), path: String::new() }
    }

    pub(super) fn home(&self) -> PublicUrl {
        self.url.clone().unwrap_or_else(|| self.direct_url(&self.address))
    }

    /// The address at which the sender of a form sees the web UI.
    pub(super) fn url_of(&self, request: &Parts) -> PublicUrl {
        let public = self.url.clone().filter(|url| url.origin() == header_of(request, "origin"));
        public.unwrap_or_else(|| self.direct_url(host_and_port_of(request)))
    }

    /// The address in share links. Their receivers can't use a forwarded port of their sender.
    pub(super) fn url_in_links(&self, request: &Parts) -> PublicUrl {
        self.url.clone().unwrap_or_else(|| self.url_of(request))
    }

    pub(super) fn is_own_host(&self, request: &Parts) -> bool {
        // With TLS the browser has checked the name against the certificate.
        self.is_encrypted
            || responses::is_own_host(request, &self.address)
            || self.url.as_ref().is_some_and(|url| responses::is_own_host(request, &url.authority))
    }

    pub(super) fn is_from_elsewhere(&self, request: &Parts) -> bool {
        let is_own_form = self.url_of(request).origin() == header_of(request, "origin");
        is_marked_as_foreign(request) || (!request.method.is_safe() && !is_own_form)
    }
}

/// Whether the browser says that another website has caused the request.
pub(super) fn is_marked_as_foreign(request: &Parts) -> bool {
    // Other ports and subdomains count as the same site, so their requests have the cookie.
    matches!(header_of(request, "sec-fetch-site"), "same-site" | "cross-site")
}

/// Whether the answer replaces what a tab shows, so that no script gets it. Browsers say so only over HTTPS and loopback.
pub(super) fn is_navigation(request: &Parts) -> bool {
    request.method.is_safe() && header_of(request, "sec-fetch-dest") == "document"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_come_only_from_the_own_address_or_the_proxy() {
        let url = "https://Gfs.example:443/ui/".parse().ok();
        let site = Site { address: "pod:7080".to_owned(), is_encrypted: false, url };
        assert_eq!(site.home().to_string(), "https://gfs.example/ui/");
        let is_accepted = |host: &str, origin: &str| {
            let request = hyper::Request::post("/").header("host", host).header("origin", origin);
            let request = request.body(()).unwrap().into_parts().0;
            site.is_own_host(&request) && !site.is_from_elsewhere(&request)
        };
        assert!(is_accepted("gfs.example", "https://gfs.example"));
        assert!(is_accepted("pod:7080", "https://gfs.example"));
        assert!(is_accepted("localhost:1", "http://localhost:1"));
        assert!(!is_accepted("other.example", "http://other.example"));
        for origin in ["", "null", "https://other.example", "https://gfs.example:8443"] {
            assert!(!is_accepted("gfs.example", origin), "{origin}");
        }
        for wrong in ["gfs.example", "ftp://a", "https://a/?b", "https://a@b"] {
            assert!(wrong.parse::<PublicUrl>().is_err(), "{wrong}");
        }
    }
}
