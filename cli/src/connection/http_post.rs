//! Posts JSON to a webhook or a collector, by HTTP or HTTPS. The path of such an address is often a secret, so errors name
//! only the host.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::exit::{UNAVAILABLE, error_with_advice, usage_error};

/// This much of a refusal is read, and its beginning is shown.
const ANSWER_BYTES_MAX: usize = 64 << 10;
const SHOWN_CHARS_MAX: usize = 200;

#[derive(Clone)]
pub(crate) struct HttpTarget {
    /// Without the brackets of an IPv6 address.
    host: String,
    port: u16,
    /// Host and port as the address has them.
    authority: String,
    path: String,
    /// `user:password`.
    login: Option<Vec<u8>>,
    tls: Option<TlsConnector>,
}

impl HttpTarget {
    /// HTTPS trusts the authorities of this system, or those in `SSL_CERT_FILE`.
    pub(crate) fn parse(url: &str) -> Result<Self> {
        let bad = || {
            usage_error("the address is no URL: write http://HOST[:PORT]/PATH or https://HOST[:PORT]/PATH")
        };
        let uri: Uri = url.trim().parse().map_err(|_| bad())?;
        let (Some(scheme @ ("http" | "https")), Some(whole)) = (uri.scheme_str(), uri.authority()) else {
            return Err(bad());
        };
        let (login, authority) = whole
            .as_str()
            .rsplit_once('@')
            .map_or((None, whole.as_str()), |(login, rest)| (Some(login), rest));
        let port = match whole.port_u16() {
            _ if whole.host().is_empty() => return Err(bad()),
            Some(port) => port,
            None if authority != whole.host() => return Err(bad()),
            None if scheme == "https" => 443,
            None => 80,
        };
        Ok(Self {
            host: whole.host().trim_matches(['[', ']']).to_owned(),
            port,
            authority: authority.to_owned(),
            path: uri
                .query()
                .map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path())),
            login: login.map(|login| urlencoding::decode_binary(login.as_bytes()).into_owned()),
            tls: (scheme == "https").then(system_tls).transpose()?,
        })
    }

    /// Succeeds if the answer has a status of 2xx. Follows no redirection, and uses no proxy.
    pub(crate) async fn post_json(&self, json: impl Into<Bytes>, patience: Duration) -> Result<()> {
        let error = match tokio::time::timeout(patience, self.connect_and_post(json.into())).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error,
            Err(_) => anyhow!("no answer within {} s", patience.as_secs()),
        };
        let (why, step) = explain(&error);
        let what = gfs_proto::text::escape_controls(&format!("can't post to {}: {why}", self.authority));
        Err(error_with_advice(UNAVAILABLE, what, step))
    }

    async fn connect_and_post(&self, json: Bytes) -> Result<()> {
        let socket = TcpStream::connect((&*self.host, self.port)).await?;
        match &self.tls {
            Some(tls) => {
                self.post(tls.connect(ServerName::try_from(self.host.clone())?, socket).await?, json).await
            }
            None => self.post(socket, json).await,
        }
    }

    async fn post(&self, socket: impl AsyncRead + AsyncWrite + Unpin, json: Bytes) -> Result<()> {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
        let mut request = Request::post(&self.path)
            .header(HOST, &self.authority)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("gfs/", env!("CARGO_PKG_VERSION")));
        if let Some(login) = &self.login {
            request = request.header(
                AUTHORIZATION,
                format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(login)),
            );
        }
        let request = request.body(Full::new(json))?;
        let exchange = async move {
            let answer = sender.send_request(request).await?;
            let status = answer.status();
            if status.is_success() {
                return Ok(());
            }
            let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX)
                .collect()
                .await
                .map(|body| body.to_bytes());
            let text: String = String::from_utf8_lossy(&body.unwrap_or_default())
                .trim()
                .chars()
                .take(SHOWN_CHARS_MAX)
                .collect();
            // Some servers repeat the path in their refusal.
            let text = if self.path.len() > 1 && text.contains(&self.path[1..]) { "" } else { &text };
            bail!("it answers {status} {text}")
        };
        let drive = async {
            // If the connection fails, so does the exchange.
            connection.await.ok();
            std::future::pending().await
        };
        tokio::select! {
            answered = exchange => answered,
            never = drive => never,
        }
    }
}

/// Why a post has failed, and the next step.
fn explain(error: &anyhow::Error) -> (String, &'static str) {
    let of_tls = error.downcast_ref::<std::io::Error>().and_then(|error| error.get_ref()?.downcast_ref());
    match of_tls {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => (
            "its certificate is from an unknown authority".to_owned(),
            "name the certificate of that authority in SSL_CERT_FILE",
        ),
        // rustls has no variant of its own for this error.
        Some(rustls::Error::InvalidCertificate(other))
            if format!("{other:?}").contains("CaUsedAsEndEntity") =>
        {
            (
                "its certificate is that of an authority, as self-signed ones often are".to_owned(),
                "give the receiver a certificate made with `openssl req -x509 -addext basicConstraints=critical,CA:FALSE ..`, \
             and name that in SSL_CERT_FILE",
            )
        }
        Some(rustls::Error::InvalidCertificate(_)) => (
            format!("{error:#}"),
            "the receiver needs a certificate that is valid today, for the host in the address",
        ),
        Some(_) | None => (format!("{error:#}"), "check the address, and the log of the receiver"),
    }
}

fn system_tls() -> Result<TlsConnector> {
    if let Some(file) = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()) {
        std::fs::File::open(&file).with_context(|| format!("SSL_CERT_FILE {}", file.display()))?;
    }
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    ensure!(
        !roots.is_empty(),
        "this system has no certificate authorities: install ca-certificates, or set SSL_CERT_FILE"
    );
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(gfs_proto::access::crypto_provider()))
        .with_safe_default_protocol_versions()
        .context("can't set up TLS")?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Posts to a server that gives this answer. Returns the request that it got, and the outcome.
    async fn post_to(answer: &str) -> (String, Result<()>) {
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
            ("garbage\r\n\r\n", "invalid HTTP"),
        ] {
            let error = post_to(answer).await.1.unwrap_err().to_string();
            assert!(error.contains(said) && !error.contains("secret") && !error.contains("ann"), "{error}");
        }
    }

    #[test]
    fn only_certificates_get_advice_about_certificates() {
        let unknown =
            std::io::Error::other(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer));
        assert!(explain(&unknown.into()).1.contains("SSL_CERT_FILE"));
        assert!(!explain(&anyhow!("it answers 404 Not Found")).1.contains("SSL_CERT_FILE"));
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
            assert!(error.contains("no URL") && !error.contains("secret"), "{url}");
        }
        let target = HttpTarget::parse(" http://[::1]?x \r\n").unwrap();
        assert_eq!((&*target.host, target.port, &*target.path), ("::1", 80, "/?x"));
    }
}
