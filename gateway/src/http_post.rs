//! Posts JSON to a webhook or a collector, with the HTTP client of `hyper-util`. The path of such an address is often a
//! secret, so errors name only the host.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, Error as ClientError};
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{CertificateError, RootCertStore};

/// This much of an answer is read, and its beginning is shown.
const ANSWER_BYTES_MAX: usize = 64 << 10;
const SHOWN_CHARS_MAX: usize = 200;
/// How long the body of an answer may take after its status.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

type Failure = Box<dyn Error + Send + Sync>;
type Connector = HttpsConnector<HttpConnector>;

#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct PostError {
    what: String,
    /// What the user can do about it.
    pub step: &'static str,
}

#[derive(Clone)]
pub struct HttpTarget {
    address: Address,
    connector: Connector,
}

#[derive(Clone)]
struct Address {
    scheme: &'static str,
    /// As the URL has them.
    host_and_port: String,
    /// Without the login.
    uri: Uri,
    authorization: Option<HeaderValue>,
    extra_headers: Vec<(HeaderName, HeaderValue)>,
}

pub struct Answer {
    pub status: StatusCode,
    pub retry_after: Option<Duration>,
    /// Empty if it was too long or too slow.
    pub body: Bytes,
}

/// The client of the last post, if its connection can take another one. Use it for one target only.
#[derive(Default)]
pub(crate) struct KeptConnection(Option<Client<Connector, Full<Bytes>>>);

impl Address {
    fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.trim().parse().ok()?;
        let scheme = ["http", "https"].into_iter().find(|scheme| uri.scheme_str() == Some(scheme))?;
        let (whole, host) = (uri.authority()?.as_str(), uri.host().filter(|host| !host.is_empty())?);
        let (login, host_and_port) =
            whole.rsplit_once('@').map_or((None, whole), |(login, rest)| (Some(login), rest));
        let port = match uri.port_u16() {
            Some(port) => port,
            None if host_and_port != host => return None,
            None if scheme == "https" => 443,
            None => 80,
        };
        let basic = |login: &str| {
            let login = base64::engine::general_purpose::STANDARD
                .encode(urlencoding::decode_binary(login.as_bytes()));
            HeaderValue::try_from(format!("Basic {login}")).ok()
        };
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Some(Self {
            scheme,
            host_and_port: host_and_port.to_owned(),
            uri: format!("{scheme}://{host}:{port}{}{query}", uri.path()).parse().ok()?,
            authorization: login.and_then(basic),
            extra_headers: Vec::new(),
        })
    }

    fn request(&self, json: Bytes) -> hyper::http::Result<Request<Full<Bytes>>> {
        let mut request = Request::post(&self.uri)
            .header(HOST, &self.host_and_port)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("gfs/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let mut request = request.body(Full::new(json))?;
        for (name, value) in &self.extra_headers {
            request.headers_mut().entry(name).or_insert_with(|| value.clone());
        }
        Ok(request)
    }

    /// Some servers repeat the path or the token in their refusal.
    fn is_revealed_by(&self, text: &str) -> bool {
        let path = self.uri.path_and_query().and_then(|path| path.as_str().get(1..));
        let headers = self.authorization.iter().chain(self.extra_headers.iter().map(|(_, value)| value));
        let tokens = headers.filter_map(|header| header.to_str().ok()?.rsplit(' ').next());
        path.into_iter().chain(tokens).any(|secret| !secret.is_empty() && text.contains(secret))
    }
}

impl HttpTarget {
    /// HTTPS trusts the CAs of this system, or those in `SSL_CERT_FILE`.
    pub fn parse(url: &str) -> Result<Self, PostError> {
        Self::parse_trusting(url, None)
    }

    /// With `ca_pem`, HTTPS trusts only its certificates.
    pub(crate) fn parse_trusting(url: &str, ca_pem: Option<&str>) -> Result<Self, PostError> {
        let address = Address::parse(url).ok_or_else(|| PostError {
            what: "the address is not a valid URL".to_owned(),
            step: "use the form http://HOST[:PORT]/PATH or https://HOST[:PORT]/PATH",
        })?;
        if address.scheme == "http" && ca_pem.is_some() {
            let what = "CA certificates can't be used with http://".to_owned();
            return Err(PostError { what, step: "use an https:// URL, or give no CA certificates" });
        }
        let roots = if address.scheme == "https" { trusted_roots(ca_pem)? } else { RootCertStore::empty() };
        Ok(Self { address, connector: connector_trusting(roots)? })
    }

    /// Scheme, host and port.
    pub(crate) fn origin_of(url: &str) -> Option<String> {
        Address::parse(url).map(|address| format!("{}://{}", address.scheme, address.host_and_port))
    }

    /// Sends a bearer token. One with a space is the whole header, as in MinIO.
    pub(crate) fn with_token(self, token: Option<&str>) -> Result<Self, PostError> {
        let Some(token) = token else { return Ok(self) };
        let header = if token.contains(' ') { token.to_owned() } else { format!("Bearer {token}") };
        let header = HeaderValue::from_bytes(header.as_bytes()).map_err(|_| PostError {
            what: "the token has a character that is not allowed in an HTTP header".to_owned(),
            step: "write the token as one line of text",
        })?;
        Ok(Self { address: Address { authorization: Some(header), ..self.address }, ..self })
    }

    /// Also sends the headers of a list like `a=1,b=x%20y`. They don't replace those that a post has anyway.
    pub fn with_headers(mut self, list: &str) -> Result<Self, PostError> {
        for (index, entry) in list.split(',').enumerate().filter(|(_, entry)| !entry.trim().is_empty()) {
            self.address.extra_headers.push(parse_header(entry).ok_or_else(|| PostError {
                what: format!("entry {} of the list is not an HTTP header that can be set", index + 1),
                step: "write NAME=VALUE,NAME=VALUE, with %2C for a comma in a value",
            })?);
        }
        Ok(self)
    }

    /// Succeeds if the answer has a status of 2xx. Follows no redirection, and uses no proxy.
    pub async fn post_json(&self, json: impl Into<Bytes>, timeout: Duration) -> Result<(), PostError> {
        self.post_json_on(&mut KeptConnection::default(), json.into(), timeout).await
    }

    /// Like [`HttpTarget::post_json`], for many posts in a row.
    pub(crate) async fn post_json_on(
        &self,
        kept: &mut KeptConnection,
        json: Bytes,
        timeout: Duration,
    ) -> Result<(), PostError> {
        let answer = self.exchange_on(kept, json, timeout).await?;
        if answer.status.is_success() { Ok(()) } else { Err(self.refusal(&answer)) }
    }

    /// Like [`HttpTarget::post_json`], but returns the answer whatever its status is.
    pub async fn exchange(&self, json: Bytes, timeout: Duration) -> Result<Answer, PostError> {
        self.exchange_on(&mut KeptConnection::default(), json, timeout).await
    }

    /// The error for an answer whose status is not 2xx.
    pub fn refusal(&self, answer: &Answer) -> PostError {
        let text = self.excerpt(&String::from_utf8_lossy(&answer.body));
        self.error_of(&Failure::from(format!("it answers {} {text}", answer.status).trim_end()))
    }

    /// Shortens a receiver's answer for an error message. Empty if it contains a secret of the URL or the headers.
    pub fn excerpt(&self, text: &str) -> String {
        let shown = if self.address.is_revealed_by(text) { 0 } else { SHOWN_CHARS_MAX };
        text.trim().chars().take(shown).collect()
    }

    fn error_of(&self, failure: &Failure) -> PostError {
        let (why, step) = explain(failure);
        let what =
            gfs_proto::text::escape_controls(&format!("can't post to {}: {why}", self.address.host_and_port));
        PostError { what, step }
    }

    async fn exchange_on(
        &self,
        kept: &mut KeptConnection,
        json: Bytes,
        timeout: Duration,
    ) -> Result<Answer, PostError> {
        let failure = match tokio::time::timeout(timeout, self.post(kept, json)).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(failure)) => failure,
            Err(_) => format!("no answer within {} s", timeout.as_secs()).into(),
        };
        Err(self.error_of(&failure))
    }

    async fn post(&self, kept: &mut KeptConnection, json: Bytes) -> Result<Answer, Failure> {
        // The receiver may close a kept connection while the request is on its way. The client repeats no such request.
        let mut answered = None;
        if let Some(client) = kept.0.take() {
            answered =
                client.request(self.address.request(json.clone())?).await.ok().map(|answer| (answer, client));
        }
        let (answer, client) = match answered {
            Some(answered) => answered,
            None => {
                let client = Client::builder(TokioExecutor::new())
                    .pool_max_idle_per_host(1)
                    .build(self.connector.clone());
                (client.request(self.address.request(json)?).await?, client)
            }
        };
        let status = answer.status();
        let retry_after = answer
            .headers()
            .get(RETRY_AFTER)
            .and_then(|header| parse_retry_after(header.to_str().ok()?, SystemTime::now()));
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect();
        let body = tokio::time::timeout(ANSWER_TIMEOUT, body).await.ok().and_then(Result::ok);
        kept.0 = body.is_some().then_some(client);
        Ok(Answer { status, retry_after, body: body.map(|body| body.to_bytes()).unwrap_or_default() })
    }
}

fn parse_header(entry: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = entry.split_once('=')?;
    let name = HeaderName::from_bytes(name.trim().as_bytes()).ok()?;
    let value = HeaderValue::from_bytes(&urlencoding::decode_binary(value.trim().as_bytes())).ok()?;
    let frames_body = matches!(name.as_str(), "content-length" | "transfer-encoding");
    (!frames_body).then_some((name, value))
}

/// The header has seconds or a date.
fn parse_retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    match text.parse::<u64>() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(now).ok(),
    }
}

/// The TLS error behind an error. `source` skips the error that an `io::Error` wraps.
fn tls_error_in<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    match error.downcast_ref::<std::io::Error>() {
        Some(wrapper) => tls_error_in(wrapper.get_ref()?),
        None => error.downcast_ref().or_else(|| tls_error_in(error.source()?)),
    }
}

/// Why a post has failed, and the next step.
fn explain(error: &Failure) -> (String, &'static str) {
    // The client's own text names only its phase, such as "client error (Connect)".
    let error = error.downcast_ref::<ClientError>().and_then(Error::source).unwrap_or(&**error);
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    let text = causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
    match tls_error_in(error) {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => (
            "its certificate is from an unknown CA".to_owned(),
            "name the certificate of that CA in SSL_CERT_FILE, or for `gfs webhook add` in --ca",
        ),
        // rustls has no variant of its own for this error.
        Some(rustls::Error::InvalidCertificate(other))
            if format!("{other:?}").contains("CaUsedAsEndEntity") =>
        {
            (
                "its certificate is that of a CA, as self-signed ones often are".to_owned(),
                "give the receiver a certificate made with `openssl req -x509 -addext basicConstraints=critical,CA:FALSE ..`, \
             and name that in SSL_CERT_FILE, or for `gfs webhook add` in --ca",
            )
        }
        Some(rustls::Error::InvalidCertificate(_)) => {
            (text, "the receiver needs a certificate that is valid today, for the host in the address")
        }
        Some(_) | None => (text, "check the address, and the log of the receiver"),
    }
}

fn trusted_roots(ca_pem: Option<&str>) -> Result<RootCertStore, PostError> {
    let mut roots = RootCertStore::empty();
    let (what, step) = match ca_pem {
        Some(pem) => {
            roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten());
            ("the file has no certificate", "give one in PEM, which begins with -----BEGIN CERTIFICATE-----")
        }
        None => {
            if let Some(file) = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()) {
                std::fs::File::open(&file).map_err(|error| PostError {
                    what: format!("SSL_CERT_FILE {}: {error}", file.display()),
                    step: "set this variable to a readable file with certificates in PEM format",
                })?;
            }
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            ("this system has no certificate authorities", "install ca-certificates, or set SSL_CERT_FILE")
        }
    };
    if roots.is_empty() {
        return Err(PostError { what: what.to_owned(), step });
    }
    Ok(roots)
}

/// Verifies certificates in the ordinary way, unlike the connections inside a cluster.
fn connector_trusting(roots: RootCertStore) -> Result<Connector, PostError> {
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(gfs_proto::access::crypto_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| PostError {
            what: format!("can't set up TLS: {error}"),
            step: "report this as a bug",
        })?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    Ok(HttpsConnector::from((tcp, config)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Posts to a server that gives this answer. Returns the request that it got, and the outcome.
    async fn post_to(answer: &str) -> (String, Result<(), PostError>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = HttpTarget::parse(&format!(
            "http://ann:p%40ss@{}/hooks/secret?a=1",
            listener.local_addr().unwrap()
        ))
        .unwrap();
        let serve = async {
            let (mut socket, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            while !request.ends_with(b"{}") {
                request.push(socket.read_u8().await.unwrap());
            }
            socket.write_all(answer.as_bytes()).await.unwrap();
            String::from_utf8(request).unwrap()
        };
        tokio::join!(serve, target.post_json("{}", Duration::from_secs(30)))
    }

    #[tokio::test]
    async fn request_has_path_and_login_and_errors_have_neither() {
        let (request, posted) = post_to("HTTP/1.1 204 No Content\r\n\r\n").await;
        posted.unwrap();
        assert!(
            request.starts_with("POST /hooks/secret?a=1 ") && request.contains("Basic YW5uOnBAc3M="),
            "{request}"
        );
        for (answer, said) in [
            ("HTTP/1.1 404 Not Found\r\n\r\nno /hooks/secret?a=1 here", "it answers 404 Not Found"),
            ("HTTP/1.1 400 Bad Request\r\n\r\nno_text\x1b", r"400 Bad Request no_text\u{1b}"),
            ("HTTP/1.1 307 Temporary Redirect\r\nlocation: /other\r\n\r\n", "it answers 307"),
            ("garbage\r\n\r\n", "invalid HTTP"),
        ] {
            let error = post_to(answer).await.1.unwrap_err().to_string();
            assert!(error.contains(said) && !error.contains("secret") && !error.contains("ann"), "{error}");
        }
    }

    #[tokio::test]
    async fn connection_is_kept_and_replaced_when_it_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = HttpTarget::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let target = target.with_token(Some("secret")).unwrap();
        let serve = async {
            for answers in [&["200 OK", "200 OK"][..], &["401 Unauthorized"]] {
                let mut socket = listener.accept().await.unwrap().0;
                for status in answers {
                    let mut request = Vec::new();
                    while !request.ends_with(b"{}") {
                        request.push(socket.read_u8().await.unwrap());
                    }
                    assert!(String::from_utf8(request).unwrap().contains("authorization: Bearer secret"));
                    let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 6\r\n\r\nsecret");
                    socket.write_all(answer.as_bytes()).await.unwrap();
                }
            }
        };
        let post = async {
            let (mut kept, mut errors) = (KeptConnection::default(), Vec::new());
            for _ in 0..3 {
                errors
                    .extend(target.post_json_on(&mut kept, "{}".into(), Duration::from_secs(30)).await.err());
            }
            errors
        };
        let errors = tokio::join!(serve, post).1;
        assert!(errors.len() == 1 && errors[0].what.ends_with("401 Unauthorized"), "{errors:?}");
    }

    #[tokio::test]
    async fn certificate_of_an_unknown_ca_is_refused_with_advice() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let key = issued.signing_key.serialize_der().try_into().unwrap();
        let config =
            rustls::ServerConfig::builder_with_provider(Arc::new(gfs_proto::access::crypto_provider()))
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![issued.cert.der().clone()], key);
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
        let target = HttpTarget {
            address: Address::parse(&format!("https://{}", listener.local_addr().unwrap())).unwrap(),
            connector: connector_trusting(RootCertStore::empty()).unwrap(),
        };
        let serve = async { acceptor.accept(listener.accept().await.unwrap().0).await.is_ok() };
        let (is_accepted, posted) = tokio::join!(serve, target.post_json("{}", Duration::from_secs(30)));
        let error = posted.unwrap_err();
        assert!(!is_accepted && error.step.contains("SSL_CERT_FILE"), "{error:?}");
    }

    #[test]
    fn extra_headers_are_sent_and_never_shown() {
        let target = HttpTarget::parse("http://127.0.0.1").unwrap();
        for list in ["secret", "a b=secret", "a=secret%0Ab", "Content-Length=1"] {
            let error = target.clone().with_headers(list).err().unwrap().to_string();
            assert!(error.contains("entry 1") && !error.contains("secret"), "{error}");
        }
        let target = target.with_headers("Api-Key = Basic%20secret== ,content-type=text/plain,").unwrap();
        let request = target.address.request(Bytes::new()).unwrap();
        assert_eq!(request.headers()["api-key"], "Basic secret==");
        assert_eq!(request.headers()["content-type"], "application/json");
        assert_eq!(target.excerpt("secret== is unknown"), "");
    }

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        let seconds = ["60", "Thu, 01 Jan 1970 00:02:00 GMT", "-1"]
            .map(|text| parse_retry_after(text, SystemTime::UNIX_EPOCH).map(|pause| pause.as_secs()));
        assert_eq!(seconds, [Some(60), Some(120), None]);
    }

    #[test]
    fn only_certificates_get_advice_about_certificates() {
        let unknown =
            std::io::Error::other(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer));
        assert!(explain(&unknown.into()).1.contains("SSL_CERT_FILE"));
        assert!(!explain(&"it answers 404 Not Found".into()).1.contains("SSL_CERT_FILE"));
    }

    #[test]
    fn bad_addresses_are_refused_and_not_repeated() {
        for url in [
            "",
            "example.org/secret",
            "ftp://h/secret",
            "http:///secret",
            "http://h:99999/secret",
            "http://h/a secret",
        ] {
            let error = HttpTarget::parse(url).err().unwrap().to_string();
            assert!(error.contains("not a valid URL") && !error.contains("secret"), "{url}");
        }
        let target = HttpTarget::parse(" http://[::1]?x \r\n").unwrap();
        assert_eq!(target.address.uri.to_string(), "http://[::1]:80/?x");
    }
}
