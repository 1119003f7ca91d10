//! Operations through the S3 gateway. No request is repeated, so that each answer of the gateway is judged.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::try_join_all;
use gfs_tests::s3::{Authentication, Client, Request};

use super::{PART_BYTES, ROOT, content, tag_of};
use crate::check::interfaces::{Action, Way};
use crate::check::tagged_files::Reply;
use crate::history::outcome::{Outcome, Refusal};

/// Timeout of an operation.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Number of keys in a page: a list takes several.
const PAGE_KEYS: &str = "50";

/// The gateway's answer to a request for something that does not exist.
#[derive(Debug)]
struct NotFound(String);

impl std::fmt::Display for NotFound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "404 {}", self.0)
    }
}

/// A part of an upload: its bytes, or the object that it is copied from.
enum Part<'a> {
    Sent(&'a [u8]),
    Copied(&'a str),
}

/// A gateway, and a key for it.
pub(crate) struct Gateway {
    client: Client,
}

impl Gateway {
    /// `key` is the output of `gfs --json key create`.
    pub(crate) fn new(address: &str, key: &[u8]) -> Result<Self> {
        let authentication = Authentication::Presigned(serde_json::from_slice(key)?);
        Ok(Self { client: Client::new(address, authentication).in_region("gfs") })
    }

    /// Fails unless the gateway accepts the key.
    pub(crate) async fn check(&self) -> Result<()> {
        self.list("").await.map(drop)
    }

    pub(crate) async fn read(&self, path: &str) -> Result<Vec<u8>> {
        self.send(request("GET", path)).await
    }

    pub(crate) async fn put(&self, path: &str, body: &[u8]) -> Result<()> {
        self.send(request("PUT", path).body(body)).await.map(drop)
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<()> {
        self.send(request("DELETE", path)).await.map(drop)
    }

    pub(super) async fn perform(&self, action: &Action) -> Outcome<Reply> {
        match tokio::time::timeout(TIMEOUT, self.try_perform(action)).await {
            Ok(Ok(value)) => Outcome::Ok { value },
            Ok(Err(error)) if error.is::<NotFound>() => {
                Outcome::Fail { reason: error.to_string(), refusal: Some(Refusal::NotFound) }
            }
            Ok(Err(error)) => Outcome::Info { reason: format!("{error:#}") },
            Err(_) => Outcome::Info { reason: "the gateway did not answer in time".into() },
        }
    }

    async fn try_perform(&self, action: &Action) -> Result<Reply> {
        match action {
            Action::Put { path, tag, is_empty, way } => {
                let body = if *is_empty { Vec::new() } else { content(*tag) };
                match way {
                    Way::Multipart => self.upload(path, &body, None).await?,
                    Way::CopiedPart => self.upload(path, &body, Some(&format!("parts/{tag}"))).await?,
                    Way::Plain | Way::FixedTime | Way::Mapped => self.put(path, &body).await?,
                }
                Ok(Reply::Done)
            }
            Action::Copy { path, tag, way } => {
                let copy = format!("copies/{tag}");
                if *way == Way::CopiedPart {
                    self.upload_parts(&copy, &[Part::Copied(path)]).await?;
                } else {
                    self.send(request("PUT", &copy).header("x-amz-copy-source", &format!("{ROOT}/{path}")))
                        .await?;
                }
                Ok(Reply::Tag(tag_of(&self.read(&copy).await?)))
            }
            Action::Delete { path } => self.delete(path).await.map(|()| Reply::Done),
            Action::Read { path } => Ok(Reply::Tag(tag_of(&self.read(path).await?))),
            Action::List { directory } => self.list(&format!("{directory}/")).await.map(Reply::Names),
            Action::Touch { .. } | Action::Take { .. } => bail!("S3 has no call for {action:?}"),
        }
    }

    /// Uploads a body in as many parts as it has room for. With `source`, the last part is first stored there, and then copied.
    pub(crate) async fn upload(&self, path: &str, body: &[u8], source: Option<&str>) -> Result<()> {
        let mut parts: Vec<_> = body.chunks(PART_BYTES).map(Part::Sent).collect();
        if let (Some(source), Some(last), Some(bytes)) =
            (source, parts.last_mut(), body.chunks(PART_BYTES).next_back())
        {
            self.put(source, bytes).await?;
            *last = Part::Copied(source);
        }
        self.upload_parts(path, &parts).await
    }

    /// Sends all parts at once.
    async fn upload_parts(&self, path: &str, parts: &[Part<'_>]) -> Result<()> {
        let begun = String::from_utf8(self.send(request("POST", path).query("uploads", "")).await?)?;
        let upload = elements(&begun, "<UploadId>").next().context("the upload has no id")?;
        let of_upload = |method| request(method, path).query("uploadId", upload);
        let (mut listed, mut sent) = (String::new(), Vec::new());
        for (number, part) in (1_u32..).zip(parts) {
            let put = of_upload("PUT").query("partNumber", &number.to_string());
            sent.push(self.send(match part {
                Part::Sent(bytes) => put.body(bytes),
                Part::Copied(source) => put.header("x-amz-copy-source", &format!("{ROOT}/{source}")),
            }));
            write!(listed, "<Part><PartNumber>{number}</PartNumber></Part>")?;
        }
        try_join_all(sent).await?;
        let parts = format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>");
        let completed = String::from_utf8(self.send(of_upload("POST").body(parts.as_bytes())).await?)?;
        // The gateway may answer 200 before it completes the upload, so a failure shows only in the body.
        if completed.contains("<Error>") { bail!("{completed}") } else { Ok(()) }
    }

    /// The keys that begin with `prefix`, without it.
    async fn list(&self, prefix: &str) -> Result<Vec<String>> {
        let mut keys = Vec::new();
        let mut token: Option<String> = None;
        loop {
            let mut list = request("GET", "")
                .query("list-type", "2")
                .query("prefix", prefix)
                .query("max-keys", PAGE_KEYS);
            if let Some(token) = token {
                list = list.query("continuation-token", &token);
            }
            let page = String::from_utf8(self.send(list).await?)?;
            keys.extend(
                elements(&page, "<Key>").map(|key| key.strip_prefix(prefix).unwrap_or(key).to_owned()),
            );
            token = elements(&page, "<NextContinuationToken>").next().map(str::to_owned);
            if token.is_none() {
                return Ok(keys);
            }
        }
    }

    /// Sends a request over a new connection, and returns the body of a successful response.
    async fn send(&self, request: Request<'_>) -> Result<Vec<u8>> {
        let response = self.client.send(request).await?;
        match response.status {
            200 | 204 => Ok(response.body),
            404 => bail!(NotFound(String::from_utf8_lossy(&response.body).into_owned())),
            status => bail!("{status} {}", String::from_utf8_lossy(&response.body)),
        }
    }
}

fn request<'a>(method: &'a str, name: &str) -> Request<'a> {
    Request::for_object(method, ROOT.trim_start_matches('/'), name)
}

/// The texts of the XML elements that begin with this tag.
fn elements<'a>(xml: &'a str, tag: &'a str) -> impl Iterator<Item = &'a str> {
    xml.split(tag).skip(1).filter_map(|rest| rest.split('<').next())
}
