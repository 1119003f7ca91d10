//! Operations through the S3 gateway. No request is repeated, so that each answer of the gateway is judged.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use gfs_tests::s3::{Authentication, Client, Request};

use super::{ROOT, content, tag_of};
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

/// A gateway, and a key for it.
pub(super) struct Gateway {
    client: Client,
}

impl Gateway {
    /// `key` is the output of `gfs --json key create`.
    pub(super) fn new(address: &str, key: &[u8]) -> Result<Self> {
        let authentication = Authentication::Presigned(serde_json::from_slice(key)?);
        Ok(Self { client: Client::new(address, authentication).in_region("gfs") })
    }

    /// Fails unless the gateway accepts the key.
    pub(super) async fn check(&self) -> Result<()> {
        self.list("").await.map(drop)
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
                    Way::Multipart => self.upload_in_one_part(path, &body).await?,
                    Way::Plain | Way::FixedTime | Way::Mapped => {
                        drop(self.send(request("PUT", path).body(&body)).await?)
                    }
                }
                Ok(Reply::Done)
            }
            Action::Copy { path, tag } => {
                let copy = format!("copies/{tag}");
                self.send(request("PUT", &copy).header("x-amz-copy-source", &format!("{ROOT}/{path}")))
                    .await?;
                Ok(Reply::Tag(tag_of(&self.send(request("GET", &copy)).await?)))
            }
            Action::Delete { path } => self.send(request("DELETE", path)).await.map(|_| Reply::Done),
            Action::Read { path } => Ok(Reply::Tag(tag_of(&self.send(request("GET", path)).await?))),
            Action::List { directory } => self.list(&format!("{directory}/")).await.map(Reply::Names),
            Action::Touch { .. } | Action::Take { .. } => bail!("S3 has no call for {action:?}"),
        }
    }

    async fn upload_in_one_part(&self, path: &str, body: &[u8]) -> Result<()> {
        let begun = String::from_utf8(self.send(request("POST", path).query("uploads", "")).await?)?;
        let upload = elements(&begun, "<UploadId>").next().context("the upload has no id")?;
        let of_upload = |method| request(method, path).query("uploadId", upload);
        self.send(of_upload("PUT").query("partNumber", "1").body(body)).await?;
        let parts =
            b"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber></Part></CompleteMultipartUpload>";
        let completed = String::from_utf8(self.send(of_upload("POST").body(parts)).await?)?;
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
