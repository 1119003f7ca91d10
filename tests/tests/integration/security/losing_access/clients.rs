//! A client for each interface. It tells a refusal from a failure, because a broken client would lack access too.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use gfs_client::fs::{self, ErrorKind, Gfs, Token};
use gfs_tests::s3::{self, Authentication, Request};
use gfs_tests::{Mounted, TIMEOUT, output_within};

use super::server::Server;
use crate::complaint;
use crate::web_ui::visitor::{Visitor, encode, get};

/// What all files contain.
pub(super) const CONTENT: &str = "the team's secret";

#[derive(Clone)]
pub(super) enum Secret {
    None,
    Token { text: String, file: PathBuf },
    Key(s3::Key),
}

impl Secret {
    fn token_file(&self) -> Option<&Path> {
        if let Self::Token { file, .. } = self { Some(file) } else { None }
    }
}

pub(super) enum Client {
    /// The connection, mount, login or link was refused.
    Refused,
    Shell(Secret),
    Sdk(Gfs),
    /// It shows the bucket.
    Mount(Mounted),
    S3(s3::Client, Box<s3::Connection>),
    WebUi(Visitor),
    ShareLink {
        id: String,
        target: String,
    },
}

/// `None` for a refusal.
fn unless_refused<T>(result: fs::Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotFound) => Ok(None),
        other => Ok(Some(other?)),
    }
}

/// The body of an HTTP response; `None` for a refusal. The web UI redirects to its login form.
fn body_unless_refused(status: u16, body: String) -> Result<Option<String>> {
    match status {
        200 => Ok(Some(body)),
        303 | 403 | 404 => Ok(None),
        _ => bail!("status {status}: {body}"),
    }
}

impl Client {
    pub(super) async fn connect(server: &Server, secret: &Secret) -> Result<Self> {
        let mut connect = server.connect();
        if let Secret::Token { text, .. } = secret {
            connect = connect.token(Token::parse(text)?);
        }
        Ok(unless_refused(connect.await)?.map_or(Self::Refused, Self::Sdk))
    }

    pub(super) fn mount(server: &Server, secret: &Secret, bucket: &str) -> Result<Self> {
        let point = tempfile::tempdir_in(server.directory())?.keep();
        let command = server.command(secret.token_file(), &["mount", bucket]);
        match Mounted::with_command(command, &point, server.directory()) {
            Err(error) if error.to_string().contains("exit status: 7") => Ok(Self::Refused),
            started => started.map(Self::Mount),
        }
    }

    pub(super) async fn connect_to_s3(
        server: &Server,
        secret: &Secret,
        sign: fn(s3::Key) -> Authentication,
    ) -> Result<Self> {
        let authentication =
            if let Secret::Key(key) = secret { sign(key.clone()) } else { Authentication::Anonymous };
        let client = s3::Client::new(&server.s3, authentication);
        let connection = Box::new(client.connect().await?);
        Ok(Self::S3(client, connection))
    }

    pub(super) fn log_in(server: &Server, secret: &Secret) -> Result<Self> {
        let form = match secret {
            Secret::Token { text, .. } => format!("token={}", encode(text)),
            Secret::Key(key) => format!("id={}&secret={}", key.id, key.secret),
            Secret::None => bail!("a login needs a secret"),
        };
        match Visitor::log_in(&server.web_ui, &form) {
            Ok(visitor) => Ok(Self::WebUi(visitor)),
            Err(403) => Ok(Self::Refused),
            Err(status) => bail!("the login has the status {status}"),
        }
    }

    /// Makes a share link in this session of the web UI.
    pub(super) async fn share(&self, server: &Server, path: &str) -> Result<Self> {
        let (Self::WebUi(visitor), Some(file)) = (self, unless_refused(server.fs.attributes(path).await)?)
        else {
            return Ok(Self::Refused);
        };
        let earlier = server.fs.share_links(path).await?;
        let answer = visitor.act(&format!("do=share&path={path}&id={}", file.id.raw()), "seconds=3600");
        let links = server.fs.share_links(path).await?;
        let new = links.into_iter().find(|link| earlier.iter().all(|other| other.id != link.id));
        let Ok(dialog) = answer else {
            ensure!(new.is_none(), "a refused link is listed");
            return Ok(Self::Refused);
        };
        let target = dialog[dialog.find("/shared/").context("the dialog has no link")?..]
            .split(['<', ' ', '"'])
            .next();
        Ok(Self::ShareLink {
            id: new.context("the link is not listed")?.id,
            target: target.unwrap().to_owned(),
        })
    }

    /// Whether the client gets the file.
    pub(super) async fn reads(&mut self, server: &Server, path: &str) -> Result<bool> {
        let content = match self {
            Self::Refused => None,
            Self::Shell(secret) => {
                let output =
                    output_within(&mut server.command(secret.token_file(), &["cat", path]), TIMEOUT)?;
                ensure!(matches!(output.status.code(), Some(0 | 3 | 7)), "{}", complaint(&output));
                output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
            }
            Self::Sdk(fs) => unless_refused(fs.read_to_string(path).await)?,
            Self::Mount(mounted) => {
                use std::io::ErrorKind::{NotFound, PermissionDenied};
                let (_bucket, below) = path[1..].split_once('/').unwrap();
                match std::fs::read_to_string(mounted.point().join(below)) {
                    Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => None,
                    read => Some(read?),
                }
            }
            Self::S3(client, connection) => {
                let response = if let Ok(response) = connection.send(Request::new("GET", path)).await {
                    response
                } else {
                    // The gateway closes idle connections.
                    **connection = client.connect().await?;
                    connection.send(Request::new("GET", path)).await?
                };
                body_unless_refused(response.status, String::from_utf8(response.body)?)?
            }
            Self::WebUi(visitor) => {
                let answer = visitor.get(&format!("download?path={path}"));
                body_unless_refused(answer.status, answer.body)?
            }
            Self::ShareLink { target, .. } => {
                let answer = get(&server.web_ui, target);
                body_unless_refused(answer.status, answer.body)?
            }
        };
        ensure!(content.as_deref().is_none_or(|content| content == CONTENT), "it has read {content:?}");
        Ok(content.is_some())
    }
}
