//! The check in front of all services and pages of a server.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use axum::http::{HeaderMap, Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use futures::future::{BoxFuture, FutureExt};
use gfs_transport::net::Origin;
use gfs_transport::trace::{SpanStore, answer_with_span};
use gfs_types::access::table::Method;
use gfs_types::access::{Caller, Credential, Mode, Token};
use gfs_types::id::{EntryId, TraceId};
use gfs_types::path::FilePath;
use gfs_types::{Error, Result};
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use super::Gate;
use crate::call_log::{self, CallLog};
use crate::monitor::MonitoredRoutes;

/// The call that a task is answering.
#[derive(Clone, Debug, Default)]
pub struct Call {
    pub caller: Caller,
    pub address: Option<SocketAddr>,
    pub is_encrypted: bool,
}

/// Describes what a call does, for the record of calls. It contains no secrets.
#[derive(Debug)]
pub struct Subject {
    /// Whether the call has started a change. The change may take effect even if the call then fails.
    pub is_change: bool,
    pub what: String,
    pub path: Option<String>,
    pub target: Option<String>,
}

/// What a call looks up. Most lookups get no record, so their [`Subject`] is made only when it is needed.
#[derive(Debug)]
pub struct Lookup {
    pub verb: &'static str,
    /// The entry at which `path` starts; 0 for the root.
    pub base: EntryId,
    pub path: FilePath,
    /// Whether a symbolic link at the end of the path is followed.
    pub follow: bool,
}

/// What a handler tells [`Authenticator::record_call`] about its call.
#[derive(Debug, Default)]
pub struct CallNotes {
    pub subject: OnceLock<Subject>,
    pub lookup: OnceLock<Lookup>,
    /// The log index at which the call's result was decided, or 0.
    pub index: AtomicU64,
    /// The trace of a part of a group. Other calls have the trace of their task.
    pub trail: Option<TraceId>,
}

tokio::task_local! {
    static CALL: Call;
    static NOTES: Arc<CallNotes>;
}

/// Adds to the notes of the call that this task is answering. Does nothing in other tasks, and in an unsecured cluster.
pub fn with_call_notes(note: impl FnOnce(&CallNotes)) {
    NOTES.try_with(|notes| note(notes)).ok();
}

/// Runs a part of the current call that has notes of its own. Returns `None` for them where calls have no notes.
pub async fn with_own_notes<F: Future>(
    trail: Option<TraceId>,
    part: F,
) -> (F::Output, Option<Arc<CallNotes>>) {
    if NOTES.try_with(|_| ()).is_err() {
        return (part.await, None);
    }
    let notes = Arc::new(CallNotes { trail, ..CallNotes::default() });
    (NOTES.scope(notes.clone(), part).await, Some(notes))
}

/// Passes a call to `record_call` on drop, so that a change is recorded even if its caller disconnects early.
struct AdmittedCall<'a> {
    server: &'a dyn Authenticator,
    call: Call,
    method: Method,
    notes: Arc<CallNotes>,
    outcome: Option<Result<()>>,
}

impl Drop for AdmittedCall<'_> {
    fn drop(&mut self) {
        let outcome = self.outcome.take().unwrap_or_else(|| {
            Err(Error::unavailable("the caller disconnected or cancelled the call before it was answered"))
        });
        self.server.record_call(&self.call, self.method, Some(&self.notes), outcome.err().as_ref());
    }
}

/// The call that this task is answering. In other tasks, and in an unsecured cluster, a call by `Caller::Stranger`.
pub fn current_call() -> Call {
    CALL.try_with(Call::clone).unwrap_or_default()
}

impl Call {
    /// Runs work as a part of this call, so that [`current_call`] returns it.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CALL.scope(self, work)
    }
}

/// A server's hooks for identifying callers and recording their calls, in addition to its [`Gate`].
pub trait Authenticator: Send + Sync + 'static {
    fn gate(&self) -> &Gate;

    /// Where calls with a trace id leave their spans.
    fn span_store(&self) -> Option<&Arc<SpanStore>> {
        None
    }

    /// Identifies the caller who has presented this credential. Fails if the credential is no longer valid.
    fn authenticate<'a>(&'a self, credential: &'a Credential) -> BoxFuture<'a, Result<Caller>> {
        Box::pin(std::future::ready(self.gate().identify(credential)))
    }

    /// Refuses a call that its caller may make, but not to this server, or not now. Called in open clusters, too.
    fn admit(&self, _method: Method, _metadata: &HeaderMap) -> Result<()> {
        Ok(())
    }

    /// `Some` if a call has to wait before any work is done for it.
    fn queue_call(&self, _method: Method) -> Option<BoxFuture<'static, Result<()>>> {
        None
    }

    /// Called with the result of each call, except in an unsecured cluster. A call refused by the access check has no notes.
    fn record_call(&self, _call: &Call, _method: Method, _notes: Option<&CallNotes>, _error: Option<&Error>) {
    }
}

/// Puts the access check in front of these services and HTTP pages.
pub fn with_access_check(routes: MonitoredRoutes, server: Arc<dyn Authenticator>) -> CheckedRoutes {
    CheckedRoutes(Arc::new(Front { routes, server }))
}

/// Checks the access of each request, then passes it to the router. This is no axum layer, because axum clones each
/// layer and the services below it several times per request.
#[derive(Clone)]
pub struct CheckedRoutes(Arc<Front>);

struct Front {
    routes: MonitoredRoutes,
    server: Arc<dyn Authenticator>,
}

impl std::fmt::Debug for CheckedRoutes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CheckedRoutes")
    }
}

impl Service<Request<Body>> for CheckedRoutes {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(method) = Method::from_path(request.uri().path()) else {
            let front = self.0.clone();
            return Box::pin(async move { Ok(front.check_and_answer_page(request).await) });
        };
        let Some(turn) = self.0.server.queue_call(method) else { return self.begin_call(method, request) };
        let routes = self.clone();
        Box::pin(async move {
            match turn.await {
                Ok(()) => routes.begin_call(method, request).await,
                Err(error) => Ok(Status::from(error).into_http()),
            }
        })
    }
}

type Answer = <CheckedRoutes as Service<Request<Body>>>::Future;

impl CheckedRoutes {
    /// The access check for heartbeat links. It audits no refusal, because the caller repeats a refused call through gRPC.
    pub(crate) async fn check_without_grpc(&self, origin: &Origin, method: Method) -> Result<Call> {
        let (mode, metadata) = (self.0.server.gate().mode(), HeaderMap::new());
        if mode == Mode::Open {
            return self.0.server.admit(method, &metadata).map(|()| Call::default());
        }
        let (call, admitted) = self.0.check_call(Some(origin), method, mode, &metadata).await;
        admitted.map(|()| call)
    }

    /// Adds a call that has not come through gRPC to the metrics.
    pub(crate) fn measure<F: Future>(&self, method: Method, call: F) -> impl Future<Output = F::Output> {
        self.0.routes.measure(method, call)
    }

    fn begin_call(&self, method: Method, request: Request<Body>) -> Answer {
        match call_log::running() {
            None => self.answer(method, request),
            Some(log) => self.answer_and_log(log, method, request),
        }
    }

    #[cold]
    fn answer_and_log(&self, log: &'static CallLog, method: Method, request: Request<Body>) -> Answer {
        let Origin { address, credential, .. } =
            request.extensions().get::<Origin>().cloned().unwrap_or_default();
        let (routes, server) = (self.clone(), self.0.server.clone());
        let user = async move {
            let Ok(Caller::User(user)) = server.authenticate(&credential).await else { return String::new() };
            user.name.clone()
        };
        let answer = move |request| routes.answer(method, request).map(|Ok(response)| response);
        Box::pin(call_log::answer_and_log(log, method, address, user, request, answer).map(Ok))
    }

    fn answer(&self, method: Method, request: Request<Body>) -> Answer {
        let (front, span_store) = (self.0.clone(), self.0.server.span_store());
        match front.server.gate().mode() {
            Mode::Open => {
                if let Err(error) = front.server.admit(method, request.headers()) {
                    return Box::pin(std::future::ready(Ok(Status::from(error).into_http())));
                }
                let answer = move |request| async move { front.routes.answer_call(method, request).await };
                Box::pin(answer_with_span(span_store, method, request, answer).map(Ok))
            }
            mode @ (Mode::Prepared | Mode::Closed) => {
                let answer = move |request| front.check_and_answer_call(method, mode, request);
                Box::pin(answer_with_span(span_store, method, request, answer).map(Ok))
            }
        }
    }
}

impl Front {
    /// Only `/metrics` needs a check: the other paths are health pages, or don't exist. A master
    /// offers its [front page](crate::front_page) only while the cluster is unsecured.
    async fn check_and_answer_page(&self, request: Request<Body>) -> Response<Body> {
        if request.uri().path() == "/metrics" && !may_read_metrics(self.server.gate(), &request) {
            let text = "this cluster is secured: send the token of a monitor over HTTPS (`gfs user add NAME --monitor`)\n";
            let refusal = (StatusCode::UNAUTHORIZED, [(header::WWW_AUTHENTICATE, "Bearer")], text);
            return refusal.into_response().map(Body::new);
        }
        self.routes.answer_page(request).await
    }

    /// The access check of a cluster that has keys. Returns a refused call, too, for the audit log.
    async fn check_call(
        &self,
        origin: Option<&Origin>,
        method: Method,
        mode: Mode,
        metadata: &HeaderMap,
    ) -> (Call, Result<()>) {
        let server = &*self.server;
        let address = origin.and_then(|origin| origin.address);
        let is_encrypted = origin.is_some_and(|origin| origin.is_encrypted);
        let mut call = Call { caller: Caller::Stranger, address, is_encrypted };
        let credential = origin.map_or(&Credential::None, |origin| &origin.credential);
        let admitted = server.authenticate(credential).await.and_then(|caller| {
            if caller == Caller::Stranger && !method.is_only_for_servers() {
                server.gate().note_stranger(address, method.name());
            }
            call.caller = caller;
            method.check(&call.caller, mode)?;
            server.admit(method, metadata)
        });
        (call, admitted)
    }

    async fn check_and_answer_call(
        self: Arc<Self>,
        method: Method,
        mode: Mode,
        request: Request<Body>,
    ) -> Response<Body> {
        let server = &*self.server;
        let origin = request.extensions().get::<Origin>();
        let metadata = request.headers();
        let (call, admitted) = self.check_call(origin, method, mode, metadata).await;
        if let Err(error) = admitted {
            server.record_call(&call, method, None, Some(&error));
            return Status::from(error).into_http();
        }
        let mut admitted =
            AdmittedCall { server, call: call.clone(), method, notes: Arc::default(), outcome: None };
        let response =
            call.scope(NOTES.scope(admitted.notes.clone(), self.routes.answer_call(method, request))).await;
        let failure =
            Status::from_header_map(response.headers()).filter(|status| status.code() != tonic::Code::Ok);
        admitted.outcome = Some(failure.map_or(Ok(()), |status| Err(status.into())));
        response
    }
}

fn may_read_metrics(gate: &Gate, request: &Request<Body>) -> bool {
    let policy = gate.policy();
    let origin = request.extensions().get::<Origin>().cloned().unwrap_or_default();
    let is_local = origin.address.is_some_and(|address| address.ip().to_canonical().is_loopback());
    let bearer = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    let token = bearer.and_then(|value| Token::parse(value.split_once(' ')?.1).ok());
    let is_monitor = origin.is_encrypted && token.is_some_and(|token| gate.is_monitor(token.hash()));
    if is_local || is_monitor || policy.open_metrics {
        return true;
    }
    gate.note_stranger(origin.address, "/metrics");
    policy.mode != Mode::Closed
}
