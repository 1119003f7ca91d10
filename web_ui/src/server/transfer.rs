//! Streams files between the browser and the cluster. A transfer that is cut must never look complete.

use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use gfs_client::fs::{self, At, ErrorKind, File, Gfs, Reader, Version, VersionId};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use tokio::io::{AsyncRead, AsyncWriteExt, DuplexStream, ReadBuf};

use super::guard::new_secret;
use super::ranges::{self, Offer};
use super::turns::Turn;
use crate::address::{Fields, last_name};
use crate::context::checked_path;
use crate::screens::{IMAGE_BYTES_MAX, image_type};
use crate::shell::{Content, Failure};

/// A request is cut if its browser sends nothing for this long.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Data of an upload that has arrived, and that the SDK has not taken yet.
const PIPE_BYTES: usize = 1 << 20;
/// Browsers neither show nor run a file of this type.
pub(super) const DOWNLOAD_TYPE: &str = "application/octet-stream";

/// An error in a body makes hyper break the connection.
pub(super) type Body = UnsyncBoxBody<Bytes, fs::Error>;

pub(super) fn whole_body(text: String) -> Body {
    Full::from(text).map_err(|never| match never {}).boxed_unsync()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    Download,
    Image,
}

type Refusal = (StatusCode, Failure);

fn refusal_of(error: fs::Error) -> Refusal {
    let statuses =
        [(ErrorKind::NotFound, StatusCode::NOT_FOUND), (ErrorKind::PermissionDenied, StatusCode::FORBIDDEN)];
    let status = statuses.into_iter().find(|(kind, _)| *kind == error.kind());
    (status.map_or(StatusCode::BAD_GATEWAY, |(_, status)| status), error.into())
}

pub(super) async fn send_file(
    fs: &Gfs,
    request: &Parts,
    query: &Fields,
    purpose: Purpose,
    turn: Arc<Turn>,
) -> Result<Response<Body>, Refusal> {
    let path = checked_path(query.text("path")).map_err(|failure| (StatusCode::BAD_REQUEST, failure))?;
    let at = match query.find("version") {
        Some(version) => file_of_version(fs, path, version).await?,
        None => At::from(path),
    };
    let (file, entry) = fs.open_to_read(at).await.map_err(refusal_of)?;
    if query.parsed("id").is_some_and(|id: u64| id != entry.id.raw()) {
        return Err((
            StatusCode::CONFLICT,
            Failure::new("The file was replaced meanwhile. Reload the page."),
        ));
    }
    let length = entry.length.unwrap_or(0);
    let content_type = match purpose {
        Purpose::Download => DOWNLOAD_TYPE,
        Purpose::Image => image_type(&file.read_at(0, 16).await.map_err(refusal_of)?)
            .filter(|_| length <= IMAGE_BYTES_MAX)
            .ok_or_else(|| (StatusCode::UNSUPPORTED_MEDIA_TYPE, Failure::new("This file has no preview.")))?,
    };
    let seen = entry.version();
    // Attributes show a write late. A download must not be resumed with the rest of another content.
    let is_outdated =
        ranges::has_condition(request) && !fs.exact_version(file.id()).await.is_ok_and(|now| now == seen);
    let tag = if is_outdated { new_secret() } else { seen.to_string() };
    let head = match (Offer { name: last_name(path), content_type, length, tag }).answer(request) {
        Ok(head) => head,
        Err(refusal) => return Ok(refusal.map(whole_body)),
    };
    // Opening checks no right to read, and after the head a refusal could only cut the download.
    if !head.body().is_empty() {
        file.read_at(head.body().start, 1).await.map_err(refusal_of)?;
    }
    Ok(head.map(|range| {
        let (reader, sent) = (file.reader_within(range.clone()), DefaultHasher::new());
        let download = Download { fs: fs.clone(), file, seen, range, reader, sent };
        let frames = futures::stream::try_unfold(download, Download::next).map_ok(move |bytes| {
            // The turn lasts as long as the body.
            let _kept = &turn;
            Frame::data(bytes)
        });
        StreamBody::new(frames).boxed_unsync()
    }))
}

async fn file_of_version(fs: &Gfs, path: &str, version: &str) -> Result<At, Refusal> {
    let missing = || (StatusCode::NOT_FOUND, Failure::new("The file has no such version."));
    let id: VersionId = version.parse().map_err(|_| missing())?;
    Ok(fs.file_version(path, id).await.map_err(refusal_of)?.file.ok_or_else(missing)?.id.into())
}

/// Reads a file for a browser. It ends before the last bytes if the file was changed in place, so that a mixture of old and
/// new content is shorter than announced, and the browser reports a failure.
struct Download {
    fs: Gfs,
    file: File,
    seen: Version,
    range: Range<u64>,
    reader: Reader,
    /// The hash of the bytes so far.
    sent: DefaultHasher,
}

impl Download {
    async fn next(mut self) -> fs::Result<Option<(Bytes, Self)>> {
        let Some(bytes) = self.reader.next().await? else { return Ok(None) };
        self.sent.write(&bytes);
        let may_go_on = self.reader.position() < self.range.end || self.is_content_the_same().await?;
        Ok(may_go_on.then_some((bytes, self)))
    }

    /// A file that may have changed is read again: one that has only grown, or got another mode, is still good.
    async fn is_content_the_same(&mut self) -> fs::Result<bool> {
        if self.fs.exact_version(self.file.id()).await.is_ok_and(|now| now == self.seen) {
            return Ok(true);
        }
        let (mut reader, mut present) = (self.file.reader_within(self.range.clone()), DefaultHasher::new());
        while let Some(bytes) = reader.next().await? {
            present.write(&bytes);
        }
        Ok(present.finish() == self.sent.finish())
    }
}

/// The content of an upload, and the future that feeds it. That future reads the body to its end even if the upload has
/// failed: browsers show an answer only after they have sent everything.
pub(super) fn receive(mut body: Incoming, length: u64) -> (Content, impl Future<Output = ()>) {
    let (mut inlet, pipe) = tokio::io::duplex(PIPE_BYTES);
    let feed = async move {
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(SILENCE_MAX, body.frame()).await {
            if let Some(data) = frame.data_ref() {
                inlet.write_all(data).await.ok();
            }
        }
    };
    (Box::new(Announced { pipe, bytes_left: length }), feed)
}

/// A source that fails if it ends early. An upload takes the end of its source for success.
struct Announced {
    pipe: DuplexStream,
    bytes_left: u64,
}

impl AsyncRead for Announced {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        ready!(Pin::new(&mut self.pipe).poll_read(cx, buffer))?;
        let read = (room - buffer.remaining()) as u64;
        if read == 0 && room > 0 && self.bytes_left > 0 {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the upload was cut off")));
        }
        self.bytes_left = self.bytes_left.saturating_sub(read);
        Poll::Ready(Ok(()))
    }
}
