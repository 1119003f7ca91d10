//! The trace of an S3 request: its id is the request's id, and its timing lasts until the answer has been sent.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use gfs_client::fs::Door;
use gfs_proto::trace::{Failure, Timing, Traceparent};
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::CONTENT_LENGTH;
use hyper::{HeaderMap, StatusCode};
use parking_lot::RwLock;

/// The names of the operations that were seen. s3s knows about a hundred, and lends their names only briefly.
static OPERATIONS: RwLock<BTreeSet<&str>> = RwLock::new(BTreeSet::new());

pub(super) fn begin_request(interface: &Door, headers: &HeaderMap) -> Timing {
    let timing = interface.begin_request("unknown");
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    if let Some(parent) = text("traceparent").filter(|parent| Traceparent::parse(parent).is_some()) {
        timing.set_traceparent(parent);
    }
    timing.add_bytes(text(CONTENT_LENGTH.as_str()).and_then(|length| length.parse().ok()).unwrap_or(0));
    timing
}

pub(super) fn record_answer(timing: &Timing, operation: &str, status: StatusCode) {
    let known = OPERATIONS.read().get(operation).copied();
    timing.set_call(known.unwrap_or_else(|| {
        let name = operation.to_owned().leak();
        OPERATIONS.write().insert(name);
        name
    }));
    let kind = status.canonical_reason().unwrap_or("refused");
    if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
        timing.fail(Failure::fault(kind));
    } else if status.as_u16() >= 400 {
        timing.fail(Failure::refusal(kind));
    }
}

/// The body of an answer, whose reads belong to the request's trace.
pub(super) struct TracedBody<B> {
    pub(super) body: B,
    pub(super) timing: Timing,
}

impl<B: Body<Data = Bytes> + Unpin> Body for TracedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Self { body, timing } = self.get_mut();
        let polled = timing.enter(|| Pin::new(body).poll_frame(cx));
        match &polled {
            Poll::Ready(Some(Ok(frame))) => timing.add_bytes(frame.data_ref().map_or(0, Bytes::len)),
            Poll::Ready(Some(Err(_))) => timing.fail(Failure::fault("the response was interrupted")),
            Poll::Ready(None) | Poll::Pending => {}
        }
        polled
    }
    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
