//! Tracing in gRPC: a request has its trace id in a header, and the answer to a call that was not short says where its time went.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use futures::FutureExt;
use gfs_types::error::Error;
use gfs_types::method::{Load, Method, Traced};
use gfs_types::pb::Served;
use prost::Message;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::transport::channel::ResponseFuture;
use tonic::{Code, Status};
use tower::Service;

use super::{Callee, Failure, OutgoingCall, SpanStore, Timing, TraceId, scope, with_timing};

/// The trace id, as 16 hexadecimal digits.
const TRACE_HEADER: HeaderName = HeaderName::from_static("gfs-trail");
/// The message `Served`.
const SERVED: HeaderName = HeaderName::from_static("gfs-served-bin");

/// A value that differs from call to call. It stays out of HPACK's table, from which it would push the headers that repeat.
fn unindexed(value: &[u8]) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_bytes(value).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// A channel whose calls carry the trace id of the current operation, and count for its timing.
#[derive(Clone, Debug)]
pub struct TracedChannel {
    channel: Channel,
    ends: Arc<Ends>,
}

#[derive(Debug)]
struct Ends {
    span_store: Option<Arc<SpanStore>>,
    callee: Callee,
}

impl TracedChannel {
    /// `span_store` is for operations that begin with a call on this channel.
    pub fn new(channel: Channel, callee: Callee, span_store: Option<Arc<SpanStore>>) -> Self {
        Self { channel, ends: Arc::new(Ends { span_store, callee }) }
    }
}

impl Service<Request<Body>> for TracedChannel {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = TracedAnswer;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> TracedAnswer {
        let method = with_timing(|_| Method::from_path(request.uri().path())).flatten();
        let Ends { span_store, callee } = &*self.ends;
        let call = method.and_then(|method| OutgoingCall::begin(span_store.as_ref(), method.name(), callee));
        if let Some(value) =
            call.as_ref().and_then(OutgoingCall::trail).and_then(|trace_id| unindexed(&trace_id.digits()))
        {
            request.headers_mut().insert(TRACE_HEADER, value);
        }
        let is_long = method.is_some_and(|method| method.classes().load == Load::Listing);
        TracedAnswer { answer: self.channel.call(request), call, is_long }
    }
}

#[derive(Debug)]
pub struct TracedAnswer {
    answer: ResponseFuture,
    call: Option<OutgoingCall>,
    /// Whether the body of the answer may need much longer than its head.
    is_long: bool,
}

impl Future for TracedAnswer {
    type Output = Result<Response<Body>, tonic::transport::Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut answer = ready!(self.answer.poll_unpin(cx));
        if let (Ok(response), Some(mut call)) = (&mut answer, self.call.take()) {
            let report = || Served::decode(&*BASE64.decode(response.headers().get(SERVED)?).ok()?).ok();
            if self.is_long {
                call.begin_answer(report());
                // tonic drops the extensions when it has read the body.
                response.extensions_mut().insert(Arc::new(call));
            } else {
                call.answered(report);
            }
        }
        Poll::Ready(answer)
    }
}

pub fn trace_of_request(headers: &HeaderMap) -> Option<TraceId> {
    TraceId::from_digits(headers.get(TRACE_HEADER)?.as_bytes())
}

/// Runs the handler of a call under the trace of its request, and leaves a span. Calls without a trace id, such as
/// heartbeats and those of Raft, get none.
pub fn answer_with_span<F: Future<Output = Response<Body>>, H: FnOnce(Request<Body>) -> F>(
    span_store: Option<&Arc<SpanStore>>,
    method: Method,
    request: Request<Body>,
    handler: H,
) -> impl Future<Output = Response<Body>> + use<F, H> {
    let trace_id = trace_of_request(request.headers());
    let is_traced = match method.classes().traced {
        Traced::Always => true,
        Traced::WithId => trace_id.is_some(),
        Traced::Never => false,
    };
    let timing = span_store
        .filter(|_| is_traced)
        .map(|span_store| Timing::of_call(span_store, trace_id, method.name()));
    let end = |mut response: Response<Body>| {
        let served = with_timing(|timing| {
            failure_of(response.headers()).into_iter().for_each(|failure| timing.fail(failure));
            timing.end()
        });
        if let Some(value) =
            served.flatten().and_then(|it| unindexed(BASE64.encode(it.encode_to_vec()).as_bytes()))
        {
            response.headers_mut().insert(SERVED, value);
        }
        response
    };
    scope(timing, handler(request).map(end))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other codes stand for several kinds")]
fn failure_of(headers: &HeaderMap) -> Option<Failure> {
    // Usual refusals are known by their codes, without decoding the error.
    match Code::from_bytes(headers.get(Status::GRPC_STATUS)?.as_bytes()) {
        Code::Ok => None,
        Code::NotFound => Some(Failure::refusal("not found")),
        Code::AlreadyExists => Some(Failure::refusal("exists")),
        Code::Unimplemented => Some(Failure::refusal("unknown call")),
        _ => Some(Failure::from(&Error::from(Status::from_header_map(headers)?))),
    }
}
