//! The S3 client of the integration tests, the Jepsen-style tests and the benchmark.
//!
//! It sends each request once and exactly as given, so tests can send bad requests and judge every response.

mod signature;

use std::fmt::{self, Write};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

use signature::Signer;

/// Large enough that the benchmark's downloads need few system calls.
const BUFFER_BYTES: usize = 1 << 20;
/// Maximum size of a response that is kept in memory.
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// An S3 access key. It can be parsed from the output of `gfs --json key create`.
#[derive(Clone, serde::Deserialize)]
pub struct Key {
    #[serde(rename = "key")]
    pub id: String,
    pub secret: String,
}

/// How requests are signed. The signature never covers the body.
#[derive(Clone)]
pub enum Authentication {
    Anonymous,
    /// In the `Authorization` header.
    Header(Key),
    /// In the query, as in a presigned URL.
    Presigned(Key),
}

/// An S3 server, and the way to talk to it.
#[derive(Clone)]
pub struct Client {
    address: String,
    authentication: Authentication,
    region: &'static str,
    tls: Option<TlsConnector>,
}

impl Client {
    pub fn new(address: &str, authentication: Authentication) -> Self {
        Self { address: address.to_owned(), authentication, region: "us-east-1", tls: None }
    }

    pub fn in_region(self, region: &'static str) -> Self {
        Self { region, ..self }
    }

    /// Uses HTTPS, and trusts only this CA.
    pub fn with_tls(self, ca_pem: &str) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
            roots.add(certificate?)?;
        }
        #[allow(deprecated, reason = "gfs uses the same provider")]
        let config = ClientConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { tls: Some(Arc::new(config).into()), ..self })
    }

    pub async fn connect(&self) -> Result<Connection> {
        let socket = TcpStream::connect(&self.address).await?;
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &self.tls {
            Some(tls) => {
                let (host, _) = self.address.rsplit_once(':').context("the address has no port")?;
                Box::new(tls.connect(ServerName::try_from(host.to_owned())?, socket).await?)
            }
            None => Box::new(socket),
        };
        Ok(Connection { client: self.clone(), stream: BufReader::with_capacity(BUFFER_BYTES, stream) })
    }

    /// Sends a request over a new connection.
    pub async fn send(&self, request: Request<'_>) -> Result<Response> {
        self.connect().await?.send(request).await
    }

    /// Like [`Self::send`], for synchronous code. It may be called inside a runtime.
    pub fn send_blocking(&self, request: Request<'_>) -> Result<Response> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let send = move || runtime.block_on(self.send(request));
        std::thread::scope(|scope| scope.spawn(send).join()).ok().context("the S3 client panicked")?
    }

    /// The request line and the headers, signed.
    pub fn head_of(&self, mut request: Request<'_>) -> Result<String> {
        if !request.headers.iter().any(|(name, _)| name == "host") {
            request = request.header("host", &self.address);
        }
        let request = match &self.authentication {
            Authentication::Anonymous => request,
            Authentication::Header(key) => Signer::new(key, self.region).sign_in_header(request),
            Authentication::Presigned(key) => Signer::new(key, self.region).sign_in_query(request),
        };
        let mut head = format!("{} {} HTTP/1.1\r\n", request.method, request.target);
        for (name, value) in request.headers.iter().chain(&request.unsigned_headers) {
            write!(head, "{name}: {value}\r\n")?;
        }
        if request.has_length {
            write!(head, "content-length: {}\r\n", request.piece.len() * request.piece_count)?;
        }
        Ok(head + "\r\n")
    }
}

pub struct Request<'a> {
    method: &'a str,
    target: String,
    headers: Vec<(String, String)>,
    unsigned_headers: Vec<(String, String)>,
    has_length: bool,
    /// The body consists of `piece_count` copies of this.
    piece: &'a [u8],
    piece_count: usize,
}

impl<'a> Request<'a> {
    /// `target` is a percent-encoded path, perhaps with a query.
    pub fn new(method: &'a str, target: impl Into<String>) -> Self {
        Self {
            method,
            target: target.into(),
            headers: Vec::new(),
            unsigned_headers: Vec::new(),
            has_length: true,
            piece: &[],
            piece_count: 1,
        }
    }

    /// A request for an object, or for the bucket if `name` is empty.
    pub fn for_object(method: &'a str, bucket: &str, name: &str) -> Self {
        Self::new(method, format!("/{bucket}/{}", urlencoding::encode(name).replace("%2F", "/")))
    }

    /// Adds a parameter, and encodes its value.
    pub fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.target.contains('?') { "&" } else { "?" };
        self.target.extend([separator, name, "=", &urlencoding::encode(value)]);
        self
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        self
    }

    pub fn unsigned_header(mut self, name: &str, value: &str) -> Self {
        self.unsigned_headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Leaves out the header `Content-Length`.
    pub fn without_length(self) -> Self {
        Self { has_length: false, ..self }
    }

    pub fn body(self, body: &'a [u8]) -> Self {
        self.repeated_body(body, 1)
    }

    /// A large body that needs little memory.
    pub fn repeated_body(self, piece: &'a [u8], piece_count: usize) -> Self {
        assert!(piece_count > 0);
        Self { piece, piece_count, ..self }
    }
}

/// It displays as the status line, the headers, an empty line and the body.
pub struct Response {
    pub status: u16,
    /// Empty after [`Connection::send_and_discard`].
    pub body: Vec<u8>,
    pub body_bytes: u64,
    head: String,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// Fails unless the status is 200 or 204.
    pub fn successful(self) -> Result<Self> {
        ensure!(matches!(self.status, 200 | 204), "the S3 server answers {self}");
        Ok(self)
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.head, String::from_utf8_lossy(&self.body))
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// One connection, for one request after the other.
pub struct Connection {
    client: Client,
    stream: BufReader<Box<dyn Stream>>,
}

impl Connection {
    pub async fn send(&mut self, request: Request<'_>) -> Result<Response> {
        let mut body = Vec::new();
        let response = self.exchange(request, &mut body, RESPONSE_BYTES_MAX).await?;
        Ok(Response { body, ..response })
    }

    /// Only counts the bytes of the response's body.
    pub async fn send_and_discard(&mut self, request: Request<'_>) -> Result<Response> {
        self.exchange(request, &mut tokio::io::sink(), u64::MAX).await
    }

    async fn exchange(
        &mut self,
        request: Request<'_>,
        body: &mut (impl AsyncWrite + Unpin),
        bytes_max: u64,
    ) -> Result<Response> {
        let Request { method, piece, piece_count, .. } = request;
        let head = self.client.head_of(request)?;
        let written = self.write(&head, piece, piece_count).await;
        // A server may refuse a request and close the connection before it has read the body.
        let mut stream = (&mut self.stream).take(bytes_max);
        let mut response = read_head(&mut stream).await.map_err(|error| written.err().unwrap_or(error))?;
        if method != "HEAD" && !matches!(response.status, 204 | 304) {
            response.body_bytes = match response.header("content-length") {
                Some(length) => copy_exactly(&mut stream, length.parse()?, body).await?,
                None => copy_chunks(&mut stream, body).await?,
            };
        }
        Ok(response)
    }

    async fn write(&mut self, head: &str, piece: &[u8], piece_count: usize) -> Result<()> {
        self.stream.write_all(&[head.as_bytes(), piece].concat()).await?;
        for _ in 1..piece_count {
            self.stream.write_all(piece).await?;
        }
        Ok(self.stream.flush().await?)
    }
}

async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<Response> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        ensure!(stream.read_until(b'\n', &mut head).await? > 0, "the S3 server's response is incomplete");
    }
    let head = String::from_utf8(head)?;
    let status = head.split(' ').nth(1).context("the response has no status")?.parse()?;
    Ok(Response { status, body: Vec::new(), body_bytes: 0, head })
}

async fn copy_exactly(
    stream: &mut (impl AsyncBufRead + Unpin),
    bytes: u64,
    body: &mut (impl AsyncWrite + Unpin),
) -> Result<u64> {
    let copied = tokio::io::copy_buf(&mut stream.take(bytes), body).await?;
    // The gateway reports a failure during a download by closing the connection.
    ensure!(copied == bytes, "the response has {copied} of {bytes} bytes");
    Ok(copied)
}

async fn copy_chunks(
    stream: &mut (impl AsyncBufRead + Unpin),
    body: &mut (impl AsyncWrite + Unpin),
) -> Result<u64> {
    let mut copied = 0;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        let bytes = u64::from_str_radix(line.trim(), 16).context("a chunk of the response has no length")?;
        copied += copy_exactly(stream, bytes, body).await?;
        stream.read_line(&mut line).await?;
        if bytes == 0 {
            return Ok(copied);
        }
    }
}
