//! Trails in gRPC: a request has its trail in a header, and the answer to a call that was not short says where its time went.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use futures::FutureExt;
use gfs_types::error::Error;
use gfs_types::method::Method;
use gfs_types::pb::Served;
use prost::Message;
use tonic::body::Body;
use tonic::transport::Channel;
use tonic::transport::channel::ResponseFuture;
use tonic::{Code, Status};
use tower::Service;

use super::{Callee, Failure, Notebook, OutgoingCall, Timing, TrailId, scope, with_timing};

/// The trail, as 16 hexadecimal digits.
const TRAIL: HeaderName = HeaderName::from_static("gfs-trail");
/// The message `Served`.
const SERVED: HeaderName = HeaderName::from_static("gfs-served-bin");

/// A value that differs from call to call. It stays out of HPACK's table, from which it would push the headers that repeat.
fn unindexed(value: &[u8]) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_bytes(value).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// A channel whose calls carry the trail of the current operation, and count for its timing.
#[derive(Clone, Debug)]
pub struct TrailedChannel {
    channel: Channel,
    ends: Arc<Ends>,
}

#[derive(Debug)]
struct Ends {
    notebook: Option<Arc<Notebook>>,
    callee: Callee,
}

impl TrailedChannel {
    /// `notebook` is for operations that begin with a call on this channel.
    pub fn new(channel: Channel, callee: Callee, notebook: Option<Arc<Notebook>>) -> Self {
        Self { channel, ends: Arc::new(Ends { notebook, callee }) }
    }
}

impl Service<Request<Body>> for TrailedChannel {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = TrailedAnswer;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> TrailedAnswer {
        let method = with_timing(|_| Method::from_path(request.uri().path())).flatten();
        let Ends { notebook, callee } = &*self.ends;
        let call = method.and_then(|method| OutgoingCall::begin(notebook.as_ref(), method.name(), callee));
        if let Some(value) =
            call.as_ref().and_then(OutgoingCall::trail).and_then(|trail| unindexed(&trail.digits()))
        {
            request.headers_mut().insert(TRAIL, value);
        }
        let is_long = matches!(method, Some(Method::FilesBrowse | Method::FilesFind | Method::MasterList));
        TrailedAnswer { answer: self.channel.call(request), call, is_long }
    }
}

#[derive(Debug)]
pub struct TrailedAnswer {
    answer: ResponseFuture,
    call: Option<OutgoingCall>,
    /// Whether the body of the answer may need much longer than its head.
    is_long: bool,
}

impl Future for TrailedAnswer {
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

pub fn trail_of_request(headers: &HeaderMap) -> Option<TrailId> {
    TrailId::from_digits(headers.get(TRAIL)?.as_bytes())
}

/// Runs the handler of a call under the trail of its request, and leaves a note. Calls without a trail, such as heartbeats and
/// those of Raft, get none.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other calls are noted if they have a trail")]
pub fn answer_with_note<F: Future<Output = Response<Body>>, H: FnOnce(Request<Body>) -> F>(
    notebook: Option<&Arc<Notebook>>,
    method: Method,
    request: Request<Body>,
    handler: H,
) -> impl Future<Output = Response<Body>> + use<F, H> {
    let trail = trail_of_request(request.headers());
    let is_noted = match method {
        Method::FilesLookAll | Method::DraftsPublishAll => true,
        // These wait on purpose, or would only be notes about notes.
        Method::ClaimsWatch
        | Method::EventsRead
        | Method::EventsListQueues
        | Method::MastersNextLeader
        | Method::TrailsCalls
        | Method::TrailsTell => false,
        Method::ChunkserverCalls => false,
        _ => trail.is_some(),
    };
    let timing =
        notebook.filter(|_| is_noted).map(|notebook| Timing::of_call(notebook, trail, method.name()));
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
