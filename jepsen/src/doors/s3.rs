//! A minimal S3 client. It repeats no request, so that each answer of the gateway is judged.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{ROOT, content, tag_of};
use crate::check::doors::Action;
use crate::check::tagged_files::Reply;
use crate::outcome::{Outcome, Refusal};

/// Validity of a signed URL.
const VALIDITY: Duration = Duration::from_secs(3600);
/// Timeout of an operation.
const PATIENCE: Duration = Duration::from_secs(20);
/// Number of keys in a page: a list takes several.
const PAGE_KEYS: &str = "50";
/// Maximum size of an answer.
const ANSWER_BYTES_MAX: u64 = 16 << 20;

/// The gateway's answer to a request for something that does not exist.
#[derive(Debug)]
struct NotFound(String);

impl std::fmt::Display for NotFound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "404 {}", self.0)
    }
}

/// A gateway, and a key for it.
pub(super) struct Gateway {
    address: String,
    bucket: Bucket,
    credentials: Credentials,
}

impl Gateway {
    /// `key` is the output of `gfs --json key create`.
    pub(super) fn new(address: String, key: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        struct Key {
            key: String,
            secret: String,
        }
        let Key { key, secret } = serde_json::from_slice(key)?;
        let name = ROOT.trim_start_matches('/');
        let bucket = Bucket::new(format!("http://{address}").parse()?, UrlStyle::Path, name, "gfs")?;
        Ok(Self { address, bucket, credentials: Credentials::new(key, secret) })
    }

    /// Fails unless the gateway accepts the key.
    pub(super) async fn check(&self) -> Result<()> {
        self.list("").await.map(drop)
    }

    pub(super) async fn perform(&self, action: &Action) -> Outcome<Reply> {
        match tokio::time::timeout(PATIENCE, self.try_perform(action)).await {
            Ok(Ok(value)) => Outcome::Ok { value },
            Ok(Err(error)) if error.is::<NotFound>() => {
                Outcome::Fail { reason: error.to_string(), refusal: Some(Refusal::NotFound) }
            }
            Ok(Err(error)) => Outcome::Info { reason: format!("{error:#}") },
            Err(_) => Outcome::Info { reason: "the gateway did not answer in time".into() },
        }
    }

    async fn try_perform(&self, action: &Action) -> Result<Reply> {
        let (bucket, key) = (&self.bucket, Some(&self.credentials));
        match action {
            Action::Put { path, tag, is_empty } => {
                let url = bucket.put_object(key, path).sign(VALIDITY);
                let body = if *is_empty { Vec::new() } else { content(*tag) };
                self.send("PUT", url.as_str(), &body).await.map(|_| Reply::Done)
            }
            Action::Delete { path } => {
                let url = bucket.delete_object(key, path).sign(VALIDITY);
                self.send("DELETE", url.as_str(), &[]).await.map(|_| Reply::Done)
            }
            Action::Read { path } => {
                let url = bucket.get_object(key, path).sign(VALIDITY);
                Ok(Reply::Tag(tag_of(&self.send("GET", url.as_str(), &[]).await?)))
            }
            Action::List { directory } => self.list(&format!("{directory}/")).await.map(Reply::Names),
            Action::Touch { .. } | Action::Take { .. } => bail!("S3 has no call for {action:?}"),
        }
    }

    /// The keys that begin with `prefix`, without it.
    async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let mut keys = Vec::new();
        let mut token: Option<String> = None;
        loop {
            let mut request = self.bucket.get_object(Some(&self.credentials), "");
            for (name, value) in [("list-type", "2"), ("prefix", prefix), ("max-keys", PAGE_KEYS)] {
                request.query_mut().insert(name, value);
            }
            if let Some(token) = token {
                request.query_mut().insert("continuation-token", token);
            }
            let url = request.sign(VALIDITY);
            let page = String::from_utf8(self.send("GET", url.as_str(), &[]).await?)?;
            keys.extend(
                elements(&page, "<Key>").map(|key| key.strip_prefix(prefix).unwrap_or(key).to_owned()),
            );
            token = elements(&page, "<NextContinuationToken>").next().map(str::to_owned);
            if token.is_none() {
                return Ok(keys);
            }
        }
    }

    /// Sends a request over a new connection, and returns the body of a successful answer. With HTTP/1.0 the body comes
    /// in one piece.
    async fn send(&self, method: &str, url: &str, body: &[u8]) -> Result<Vec<u8>> {
        let (address, length) = (&self.address, body.len());
        let target =
            url.strip_prefix(&format!("http://{address}")).context("the URL names another server")?;
        let head =
            format!("{method} {target} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n");
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(&[head.as_bytes(), body].concat()).await?;
        let mut answer = Vec::new();
        stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
        let end =
            answer.windows(4).position(|four| four == b"\r\n\r\n").context("the answer is incomplete")?;
        let body = answer.split_off(end + 4);
        let head = String::from_utf8(answer)?.to_lowercase();
        match head.split(' ').nth(1).unwrap_or_default() {
            "200" | "204" => {}
            "404" => bail!(NotFound(String::from_utf8_lossy(&body).into_owned())),
            status => bail!("{status} {}", String::from_utf8_lossy(&body)),
        }
        // The gateway reports a failure during a download by ending the connection.
        let announced = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let length = body.len().to_string();
        ensure!(announced.is_none_or(|all| all == length), "the answer has {length} of {announced:?} bytes");
        Ok(body)
    }
}

/// The texts of the XML elements that begin with this tag.
fn elements<'a>(xml: &'a str, tag: &'a str) -> impl Iterator<Item = &'a str> {
    xml.split(tag).skip(1).filter_map(|rest| rest.split('<').next())
}
