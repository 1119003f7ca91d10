//! Serves share links. They are records in the cluster, so any web UI serves them, without a token (decision 0113).
//!
//! The receiver of a link is a stranger. Refusals name no path and no server, and everything that a request takes is limited.

use std::ops::Range;
use std::time::{Duration, Instant};

use futures::TryStreamExt;
use gfs_client::fs::{self, ErrorKind, LinkSecret, SharedFile};
use gfs_proto::text::escape_controls;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::CONNECTION;
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::Authenticator;
use super::connections::Connection;
use super::ranges::Offer;
use super::site::PublicUrl;
use super::transfer::{Body, DOWNLOAD_TYPE, whole_body};
use super::turns::{Limits, Turns};
use crate::context::Sharing;
use crate::responses;

/// Requests for links at a time. Each holds a piece. The other connections remain for logged-in users.
const REQUESTS_MAX: Limits = Limits { of_group: 16, in_all: 64 };
/// Links that are looked up at a time. Anybody can make the web UI ask the masters, by inventing a secret.
const LOOKUPS_MAX: usize = 4;
/// How long a request waits for its lookup. An election takes far less.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The masters confirm the link after each piece.
const PIECE_BYTES: usize = 4 << 20;

impl Sharing for PublicUrl {
    fn url(&self, secret: &LinkSecret, file_name: &str) -> String {
        // The name is only for programs such as wget, which name a file after its address.
        format!("{self}shared/{}/{}", secret.to_text(), urlencoding::encode(&escape_controls(file_name)))
    }
}

pub(super) struct ShareLinks {
    turns: Turns,
    lookups: Semaphore,
}

impl ShareLinks {
    pub(super) fn new() -> Self {
        Self { turns: Turns::new(REQUESTS_MAX), lookups: Semaphore::new(LOOKUPS_MAX) }
    }

    /// `link` is the secret, and perhaps a slash and a name.
    pub(super) async fn answer(
        &self,
        cluster: &dyn Authenticator,
        link: &str,
        request: &Parts,
        connection: &Connection,
    ) -> Response<Body> {
        let opened = self.open(cluster, link.split('/').next().unwrap_or_default(), connection).await;
        let mut response =
            opened.and_then(|file| send(file, request)).unwrap_or_else(|refusal| refusal.map(whole_body));
        // The turn lasts as long as the connection, which holds the last piece after the body has ended.
        responses::set_header(&mut response, CONNECTION, "close");
        response
    }

    async fn open(
        &self,
        cluster: &dyn Authenticator,
        secret: &str,
        connection: &Connection,
    ) -> Result<SharedFile, Box<Response<String>>> {
        let gone = || {
            responses::text(
                StatusCode::NOT_FOUND,
                "This link has expired, was revoked, or is paused. Ask its sender for a new link.",
            )
        };
        let secret = LinkSecret::parse(secret).map_err(|_| gone())?;
        let turn = self.turns.take(&secret.to_text(), &connection.receiver, Instant::now());
        connection.keep_with(
            turn.ok_or_else(|| responses::busy("Too many downloads are running. Try again shortly."))?,
        );
        let lookup = async {
            let _permit = self.lookups.acquire().await;
            cluster.open_link(&secret).await
        };
        match timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(file)) => return Ok(file),
            Ok(Err(error)) if error.kind() == ErrorKind::NotFound => return Err(Box::new(gone())),
            Ok(Err(error)) => tracing::debug!(%error, "can't look up a share link"),
            Err(_) => {}
        }
        Err(Box::new(responses::busy("The file is unavailable. Try again later.")))
    }
}

fn send(file: SharedFile, request: &Parts) -> Result<Response<Body>, Box<Response<String>>> {
    // A link has one content for all of its life.
    let offer = Offer {
        name: file.name(),
        content_type: DOWNLOAD_TYPE,
        length: file.length(),
        tag: file.id().to_owned(),
    };
    let head = offer.answer(request)?;
    Ok(head.map(|range| {
        StreamBody::new(futures::stream::try_unfold((file, range), next_piece).map_ok(Frame::data))
            .boxed_unsync()
    }))
}

type Unsent = (SharedFile, Range<u64>);

async fn next_piece((file, rest): Unsent) -> fs::Result<Option<(bytes::Bytes, Unsent)>> {
    if rest.is_empty() {
        return Ok(None);
    }
    let length = usize::try_from(rest.end - rest.start).map_or(PIECE_BYTES, |left| left.min(PIECE_BYTES));
    let piece = file.read_at(rest.start, length).await?;
    let rest = rest.start + piece.len() as u64..rest.end;
    Ok((!piece.is_empty()).then_some((piece, (file, rest))))
}
