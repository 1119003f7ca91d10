//! Receives the bodies of requests. Fails if a client sends nothing for a while, or less than it has announced.

use std::collections::VecDeque;
use std::io::{Error, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, EXPECT};
use hyper::{HeaderMap, Request};

use crate::metrics::Metrics;
use crate::s3s_fixes::aws_chunked::ChunkSplitter;

/// How long a client may pause while it sends a body.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long the rest of a refused body is read and discarded.
const LINGER_MAX: Duration = Duration::from_secs(30);

struct IncomingBody {
    /// `None` once it has ended or failed.
    body: Option<Incoming>,
    /// Whether the client sends nothing until the body is read (`Expect: 100-continue`).
    is_waiting: bool,
    /// Number of bytes that are still missing, if the client has announced the length.
    left: Option<u64>,
    /// Splits chunks. Only used for bodies in the encoding `aws-chunked`.
    splitter: Option<ChunkSplitter>,
    converted: VecDeque<Bytes>,
    metrics: Arc<Metrics>,
}

/// Wraps a request's body for the library s3s. `is_read` is set when s3s starts to read the body, which is also
/// when hyper sends `100 Continue` to a client that waits for it.
pub(crate) fn with_checked_body(
    request: Request<Incoming>,
    metrics: Arc<Metrics>,
    is_read: Arc<AtomicBool>,
) -> Request<s3s::Body> {
    let headers = request.headers();
    let left = header_text(headers, CONTENT_LENGTH.as_str()).and_then(|length| length.parse().ok());
    let is_chunked =
        header_text(headers, "x-amz-content-sha256").is_some_and(|hash| hash.starts_with("STREAMING-"));
    let splitter = is_chunked.then(ChunkSplitter::default);
    let is_waiting = headers.contains_key(EXPECT);
    request.map(|body| {
        if hyper::body::Body::is_end_stream(&body) {
            return s3s::Body::empty();
        }
        let incoming = IncomingBody {
            body: Some(body),
            is_waiting,
            left,
            splitter,
            converted: VecDeque::new(),
            metrics,
        };
        let data = stream::try_unfold(incoming, move |mut incoming| {
            is_read.store(true, Ordering::Relaxed);
            async move {
                let next = incoming.next_piece().await?;
                Ok::<_, Error>(next.map(|data| (Frame::data(data), incoming)))
            }
        });
        s3s::Body::http_body_unsync(StreamBody::new(data))
    })
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

impl IncomingBody {
    async fn next_piece(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(data) = self.converted.pop_front() {
                return Ok(Some(data));
            }
            let Some(mut body) = self.body.take() else { return Ok(None) };
            self.is_waiting = false;
            let frame = tokio::time::timeout(SILENCE_MAX, body.frame()).await;
            let frame = frame.map_err(|_| {
                Error::new(ErrorKind::TimedOut, "the client has stopped sending the body of its request")
            })?;
            let Some(frame) = frame.transpose().map_err(Error::other)? else {
                // If the connection is lost, the body can end as if it were complete.
                return match self.left {
                    Some(1..) => {
                        Err(Error::new(ErrorKind::UnexpectedEof, "the body is shorter than its stated size"))
                    }
                    Some(0) | None => Ok(None),
                };
            };
            self.body = Some(body);
            let Ok(data) = frame.into_data() else { continue };
            self.metrics.received_bytes.increment(data.len() as u64);
            self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
            match &mut self.splitter {
                Some(splitter) => self.converted.extend(splitter.split_chunks(data).map_err(Error::other)?),
                None => return Ok(Some(data)),
            }
        }
    }
}

/// Browsers and many libraries send the whole body before they read the answer. If the connection were closed on
/// unread data, they would see a reset instead of the reason for a refusal.
impl Drop for IncomingBody {
    fn drop(&mut self) {
        if let Some(mut body) = self.body.take().filter(|_| !self.is_waiting && self.left != Some(0))
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
            runtime.spawn(async move { tokio::time::timeout(LINGER_MAX, discard).await });
        }
    }
}
