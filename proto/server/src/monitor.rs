//! Pages for monitoring systems, which every server answers over HTTP on its own port:
//!
//! - `/metrics`: counters, times and gauges in the text format of Prometheus
//! - `/healthz`: the process answers
//! - `/readyz`, and the gRPC health service: the server can do its work
//!
//! Code records values with the macros of the crate `metrics`. They cost next to nothing in a process that
//! has not called [`set_metrics_renderer`].

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::{Request, Response, StatusCode, header};
use axum::routing::get;
use futures::future::{BoxFuture, FutureExt};
use gfs_types::method::Method;
use gfs_types::time::Clock;
use metrics::Histogram;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tower::Service;

use crate::front_page::{self, FrontPage};

const LOG_TARGET: &str = "gfs_proto::monitor";

/// Returns all recorded values as text.
type RenderMetrics = Box<dyn Fn() -> String + Send + Sync>;
static RENDERER: OnceLock<RenderMetrics> = OnceLock::new();

/// Times of requests: gRPC calls by service and method, data frames by kind.
pub const REQUEST_SECONDS: &str = "gfs_request_seconds";
/// Requests that failed, with their gRPC code.
pub const REQUEST_ERRORS: &str = "gfs_request_errors_total";

/// Sets what `/metrics` shows. Only the first call of a process has an effect.
pub fn set_metrics_renderer(render: impl Fn() -> String + Send + Sync + 'static) {
    if RENDERER.set(Box::new(render)).is_err() {
        tracing::debug!(target: LOG_TARGET, "metrics are published already");
    }
}

pub(crate) fn render_metrics() -> String {
    RENDERER.get().map_or_else(String::new, |render| render())
}

#[expect(clippy::cast_precision_loss, reason = "monitoring systems store floating-point numbers")]
pub fn gauge_value(value: u64) -> f64 {
    value as f64
}

/// Counts a connection that was closed at once, because the server has too many.
pub fn count_refused_connection() {
    metrics::counter!("gfs_refused_connections_total").increment(1);
}

/// What a server has done for clients since its start. The masters make the cluster's curves of traffic from it.
#[derive(Debug, Default)]
pub struct TrafficCounters {
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
    calls: AtomicU64,
    errors: AtomicU64,
}

impl TrafficCounters {
    pub fn count_call(&self, is_fault: bool) {
        self.calls.fetch_add(1, Ordering::Relaxed);
        if is_fault {
            self.errors.fetch_add(1, Ordering::Relaxed);
        }
    }
    pub fn count_read(&self, bytes: u64) {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
    pub fn count_written(&self, bytes: u64) {
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn totals(&self) -> gfs_types::pb::TrafficTotals {
        gfs_types::pb::TrafficTotals {
            read_bytes: self.read_bytes.load(Ordering::Relaxed),
            written_bytes: self.written_bytes.load(Ordering::Relaxed),
            calls: self.calls.load(Ordering::Relaxed),
            errors: self.errors.load(Ordering::Relaxed),
        }
    }
}

pub trait Monitored: Send + Sync + 'static {
    /// Sets the gauges. Called before each answer of `/metrics`.
    fn update_gauges(&self) -> BoxFuture<'_, ()>;
    /// Checks that the server can do its work; the error says why not.
    fn check_ready(&self) -> BoxFuture<'_, Result<(), String>>;
    /// Called after each gRPC call. [`gfs_types::Error::is_fault`] says what a fault is.
    fn count_call(&self, _method: Method, _is_fault: bool) {}
    /// What the server shows a browser, if anything.
    fn front_page(&self) -> Option<FrontPage> {
        None
    }
}

/// Adds the pages to the gRPC services of a server, and records the time of each call.
pub fn with_monitoring_pages(
    services: Routes,
    clock: Arc<dyn Clock>,
    server: Arc<dyn Monitored>,
) -> MonitoredRoutes {
    let measured = server.clone();
    let metrics = move || {
        let server = measured.clone();
        async move {
            server.update_gauges().await;
            let values = render_metrics();
            ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], values)
        }
    };
    let asked = server.clone();
    let ready = move || {
        let server = asked.clone();
        async move {
            match server.check_ready().await {
                Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
                Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
            }
        }
    };
    let shown = server.clone();
    let front_page = get(move |request| front_page::answer(shown.front_page(), request));
    let router = front_page::PATHS
        .into_iter()
        .fold(services.into_axum_router(), |router, path| router.route(path, front_page.clone()))
        .route("/metrics", get(metrics))
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(ready));
    let routes = Routes::from(router).add_service(HealthServer::new(HealthService(server.clone()))).prepare();
    MonitoredRoutes { routes, clock, server, times: Method::ALL.iter().map(|_| OnceLock::new()).collect() }
}

/// The services and the pages of a server.
pub struct MonitoredRoutes {
    routes: Routes,
    clock: Arc<dyn Clock>,
    server: Arc<dyn Monitored>,
    /// The times of each of [`Method::ALL`], from its first call on.
    times: Box<[OnceLock<Histogram>]>,
}

impl std::fmt::Debug for MonitoredRoutes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MonitoredRoutes")
    }
}

impl MonitoredRoutes {
    /// Answers a request that is no call of our services: a page, or a health check.
    pub(crate) async fn answer_page(&self, request: Request<Body>) -> Response<Body> {
        let Ok(response) = self.routes.clone().call(request).await;
        response
    }

    /// Passes a call to its service, and records how long the answer took.
    pub(crate) fn answer_call(
        &self,
        method: Method,
        request: Request<Body>,
    ) -> impl Future<Output = Response<Body>> {
        let started = self.clock.moment();
        // Not an `async fn`, which would keep room for the request until the end of the call.
        self.routes.clone().call(request).map(move |Ok(response)| {
            self.record(method, self.clock.moment().since(started), &response);
            response
        })
    }

    pub(crate) fn measure<F: Future>(&self, method: Method, call: F) -> impl Future<Output = F::Output> {
        let started = self.clock.moment();
        call.inspect(move |_| self.record_time(method, self.clock.moment().since(started)))
    }

    fn record(&self, method: Method, time: Duration, response: &Response<Body>) {
        let status = Status::from_header_map(response.headers());
        let code = status.as_ref().map_or(Code::Ok, Status::code);
        if code == Code::Unimplemented {
            // The call is meant for another kind of server.
            return;
        }
        let status = status.filter(|_| matches!(code, Code::Unavailable | Code::Internal));
        self.server
            .count_call(method, status.is_some_and(|status| gfs_types::Error::from(status).is_fault()));
        if code != Code::Ok {
            metrics::counter!(REQUEST_ERRORS, "request" => method.name(), "code" => format!("{code:?}"))
                .increment(1);
        }
        self.record_time(method, time);
    }

    fn record_time(&self, method: Method, time: Duration) {
        let register = || metrics::histogram!(REQUEST_SECONDS, "request" => method.name());
        self.times[method as usize].get_or_init(register).record(time);
    }
}

struct HealthService(Arc<dyn Monitored>);

#[tonic::async_trait]
impl Health for HealthService {
    async fn check(
        &self,
        _: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<HealthCheckResponse>, Status> {
        let status = match self.0.check_ready().await {
            Ok(()) => ServingStatus::Serving,
            Err(_) => ServingStatus::NotServing,
        };
        Ok(tonic::Response::new(HealthCheckResponse { status: status.into() }))
    }

    type WatchStream = futures::stream::Empty<Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        _: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<Self::WatchStream>, Status> {
        Err(Status::unimplemented("this gRPC health method is not supported: call the method Check instead"))
    }
}
