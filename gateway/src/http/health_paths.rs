//! Answers MinIO's health checks on the S3 port, so that the probes written for MinIO work.

use std::time::Duration;

use gfs_client::fs::Gfs;
use gfs_proto::pb::ClusterOverview;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use tokio::sync::watch;
use tokio::time::Instant;

/// How long the masters may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long their answer is reused. Anybody can send a check, and must not be able to keep the masters busy.
const KNOWN_FOR: Duration = Duration::from_millis(500);
/// Marks the answer of a full cluster. Its status is 200 all the same: a restart would not help, and a gateway that a
/// load balancer leaves out could not delete objects.
const FULL_HEADER: &str = "x-gfs-full";

/// Marks the answers while some objects can't be read, for the same reasons.
const DEGRADED_HEADER: &str = "x-gfs-degraded";

/// What works. Each value includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Health {
    GatewayRuns,
    LeaderAnswers,
    ChunkserverRuns,
    /// No more chunkservers are gone than the objects survive.
    ObjectsReadable,
}

impl Health {
    /// What a request asks for, if it is a health check. A signed request is meant for a bucket named `minio`.
    pub(crate) fn asked_by<B>(request: &Request<B>) -> Option<Self> {
        let asked = match request.uri().path().strip_prefix("/minio/health/")? {
            "live" => Self::GatewayRuns,
            "ready" => Self::LeaderAnswers,
            "cluster" => Self::ChunkserverRuns,
            "cluster/read" => Self::ObjectsReadable,
            _ => return None,
        };
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let has_query = request.uri().query().is_some_and(|query| !query.is_empty());
        (is_read && !has_query && !request.headers().contains_key(AUTHORIZATION)).then_some(asked)
    }
}

#[derive(Clone, Copy)]
struct Measurement {
    health: Health,
    is_full: bool,
    at: Instant,
}

pub(crate) struct HealthChecks {
    fs: Gfs,
    /// The last measurement, or the one in progress, for which all checks wait together.
    last: parking_lot::Mutex<Option<watch::Receiver<Option<Measurement>>>>,
}

impl HealthChecks {
    pub(crate) fn new(fs: Gfs) -> Self {
        Self { fs, last: None.into() }
    }

    pub(crate) async fn answer<B>(&self, asked: Health, response: &mut Response<B>) {
        if asked == Health::GatewayRuns {
            return;
        }
        let found = self.recent_measurement().wait_for(Option::is_some).await.ok().and_then(|found| *found);
        if found.is_some_and(|found| found.health == Health::ChunkserverRuns) {
            response.headers_mut().insert(DEGRADED_HEADER, HeaderValue::from_static("true"));
        }
        match found.filter(|found| found.health >= asked) {
            None => *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE,
            Some(found) if found.is_full => {
                response.headers_mut().insert(FULL_HEADER, HeaderValue::from_static("true"));
            }
            Some(_) => {}
        }
    }

    fn recent_measurement(&self) -> watch::Receiver<Option<Measurement>> {
        let mut last = self.last.lock();
        let recent =
            last.as_ref().filter(|last| last.borrow().is_none_or(|done| done.at.elapsed() < KNOWN_FOR));
        if let Some(recent) = recent {
            return recent.clone();
        }
        let (sender, receiver) = watch::channel(None);
        let fs = self.fs.clone();
        tokio::spawn(async move {
            let (health, overview) = tokio::join!(measure(&fs), recent_overview(&fs));
            let is_readable =
                health == Health::ChunkserverRuns && !overview.as_ref().is_some_and(lacks_servers);
            let health = if is_readable { Health::ObjectsReadable } else { health };
            let is_full = overview.is_some_and(|overview| overview.is_full());
            sender.send_replace(Some(Measurement { health, is_full, at: Instant::now() }));
        });
        last.insert(receiver).clone()
    }
}

async fn measure(fs: &Gfs) -> Health {
    match tokio::time::timeout(TIMEOUT, fs.admin().disk_free()).await {
        Ok(Ok(servers)) if servers.iter().any(|server| server.alive) => Health::ChunkserverRuns,
        Ok(Ok(_)) => Health::LeaderAnswers,
        Ok(Err(_)) | Err(_) => Health::GatewayRuns,
    }
}

async fn recent_overview(fs: &Gfs) -> Option<ClusterOverview> {
    tokio::time::timeout(TIMEOUT / 4, fs.admin().overview()).await.ok()?.ok()
}

/// Whether chunks can't be read because chunkservers are gone. One lost block is no reason to take a gateway out of service.
fn lacks_servers(overview: &ClusterOverview) -> bool {
    overview.chunks_unreadable.is_some_and(|chunks| chunks > 0)
        && overview.chunkservers.iter().any(|server| !server.alive)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unsigned_reads_are_health_checks() {
        let asked = |request: hyper::http::request::Builder| Health::asked_by(&request.body(()).unwrap());
        assert_eq!(asked(Request::get("/minio/health/live")), Some(Health::GatewayRuns));
        assert_eq!(asked(Request::head("/minio/health/ready?")), Some(Health::LeaderAnswers));
        assert_eq!(asked(Request::get("/minio/health/cluster/read")), Some(Health::ObjectsReadable));
        for other in [
            Request::put("/minio/health/live"),
            Request::get("/minio/health/lively"),
            Request::get("/minio/health/live?X-Amz-Signature=1"),
            Request::get("/minio/health/cluster?maintenance=true"),
            Request::get("/minio/health/live").header(AUTHORIZATION, "AWS4-HMAC-SHA256 x"),
        ] {
            assert_eq!(asked(other), None);
        }
    }
}
