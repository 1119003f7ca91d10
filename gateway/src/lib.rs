//! Lets programs that speak S3 use gfs. Buckets are directories, and keys are the paths below them.
//!
//! A gateway stores no state, so any number of gateways can serve the same buckets.
//!
//! A request passes through `http`, `s3s_fixes` and `auth` to its handler in `operations`; a form also
//! through `forms`. Handlers use `storage`, which
//! stands on `mapping` and `transfer`.

pub mod access_keys;
mod auth;
pub mod bucket_configuration;
mod config;
mod error;
pub mod expiry;
mod forms;
#[cfg(test)]
mod fuzz;
mod http;
pub mod http_post;
pub mod lifecycle;
mod mapping;
mod metrics;
mod notification_rules;
pub mod object_metadata;
mod operations;
mod policy;
pub mod public_access;
pub mod readers;
pub mod root_key;
mod s3s_fixes;
pub mod settings;
mod storage;
mod transfer;
mod unsupported_headers;
pub mod webhooks;

use std::sync::Arc;
use std::time::Duration;

use gfs_client::fs::{Cause, Door, DoorKind, Result, UserKind};
use gfs_proto::tasks::{Task, TaskRunner};
use gfs_proto::time::SystemClock;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use crate::access_keys as keys;
pub use crate::auth::origin::client_address;
pub use crate::config::{CertificateSource, Config, CorsDefault, DriveProblems, TlsVersion};
pub use crate::http::https::{tls_from_files, tls_from_source};
pub use crate::mapping::object_paths::is_bucket_name;
pub use crate::policy::network::Network;
pub use crate::storage::private_buckets;
pub use crate::transfer::memory_pool::MEMORY_BYTES_MIN;

use crate::auth::access_check::{Authorizer, KeyCache, RequestCheck};
use crate::auth::bucket_domains::BucketDomains;
use crate::auth::request_context::Gateway;
use crate::auth::user_connections::{IDLE_MAX, UserConnections};
use crate::config::{LONG_TIMEOUT, TIMEOUT, connect};
use crate::expiry::schedule::Schedule;
use crate::http::health_paths::HealthChecks;
use crate::http::https::Https;
pub use crate::http::monitoring_port::Pages;
use crate::http::routing::Router;
use crate::http::sandbox::Sandbox;
use crate::http::server::Server;
use crate::mapping::object_paths::BucketRoot;
use crate::metrics::Metrics;
use crate::operations::dispatch::S3Api;
use crate::s3s_fixes::requests::{CorrectingRoute, XML_BYTES_MAX};
use crate::s3s_fixes::responses::CorrectingAccess;
use crate::settings::cache::SettingsCache;
use crate::storage::object_store::ObjectStore;
use crate::transfer::memory_pool::MemoryPool;

/// How often the next report to the masters gets the state of the background tasks.
const REPORT_PERIOD: Duration = Duration::from_secs(5);
/// Pause between two searches for abandoned uploads, and the pause before the first search.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);
const SWEEP_FIRST: Duration = Duration::from_secs(60);

#[gfs_proto::boxed]
pub async fn run(
    config: Config,
    listener: TcpListener,
    health: Option<TcpListener>,
    stop: CancellationToken,
) -> Result<()> {
    config.validate()?;
    let sandbox = Sandbox::new(&config.web_ui_urls, &config.domains)?;
    let fs = connect(&config, TIMEOUT).await?;
    let long_timeout_fs = connect(&config, LONG_TIMEOUT).await?;
    Door::share_latencies(&fs, &[&long_timeout_fs]);
    let identity = fs.identity().await?;
    if let Some(user) =
        identity.user.as_ref().filter(|user| !matches!(user.kind, UserKind::Gateway | UserKind::Admin))
    {
        let what = format!(
            "the token of {} can't read access keys: use a gateway token, which `gfs user add NAME --gateway` creates",
            user.name
        );
        return Err(Cause::Denied { what }.into());
    }
    let root = BucketRoot::new(config.root.clone());
    if !fs.attributes(root.path()).await?.is_directory() {
        return Err(Cause::NotADirectory { path: root.path().to_owned() }.into());
    }

    let (https, _refreshing) = match &config.certificate {
        Some(source) => {
            let (https, refresher) = Https::start(source, config.tls_min, &fs).await?;
            (Some(https), Some(AbortOnDropHandle::new(tokio::spawn(refresher.run()))))
        }
        None => (None, None),
    };
    let metrics = Arc::new(Metrics::new()?);

    let memory = MemoryPool::new(config.memory);
    let store = ObjectStore::new(root.clone(), fs.clone(), long_timeout_fs, memory);
    let settings = SettingsCache::new(&fs, &root);
    let gateway =
        Arc::new(Gateway { store, metrics: metrics.clone(), settings, missing_version_action: None });
    let users = Arc::new(UserConnections::new(config.clone(), gateway.clone()));
    let keys = KeyCache::new(&fs, &identity);
    let router = Arc::new(Router {
        service: build_service(&config, users.clone(), keys.clone()),
        keys,
        settings: gateway.settings.clone(),
        domains: BucketDomains::new(&config.domains),
        cors: config.cors,
        disks_encrypted: config.disks_encrypted,
        scheme: config.scheme(),
    });

    let interface = Door::open(&fs, DoorKind::Gateway(listener.local_addr()?.port()));
    let tasks = spawn_tasks(interface.clone(), &config, &gateway, &users);
    let forward = |problems| AbortOnDropHandle::new(tokio::spawn(interface.clone().report_drives(problems)));
    let _reporting = config.drive_problems.clone().map(|problems| forward(problems.0));
    let checks = HealthChecks::new(fs.clone());
    if let Some(listener) = health {
        let (shown, reader) = (metrics.clone(), fs.clone());
        let render = move || {
            shown.set_read_counts(reader.read_counts());
            shown.to_prometheus_text()
        };
        let pages = Arc::new(Pages::without_https(render, fs, identity).with_https(https.clone()));
        tokio::spawn(pages.serve(listener, stop.clone()));
    }
    let connections = Arc::new(Semaphore::new(config.connections));
    let server = Arc::new(Server {
        router,
        metrics,
        interface: interface.clone(),
        checks,
        connections,
        https,
        sandbox,
    });

    server.run(listener, stop).await;
    drop(tasks);
    tokio::join!(users.close_all(), interface.close());
    Ok(())
}

/// The background tasks. They end when the result is dropped, so they go on while the last requests are answered.
fn spawn_tasks(
    interface: Door,
    config: &Config,
    gateway: &Arc<Gateway>,
    users: &Arc<UserConnections>,
) -> JoinSet<()> {
    let (mut tasks, metrics, users) = (JoinSet::new(), gateway.metrics.clone(), users.clone());
    let runner = TaskRunner::new(Arc::new(SystemClock::new()));
    let task = |name, purpose| runner.task(name, purpose, &CancellationToken::new());
    let schedule =
        Schedule::new(gateway.clone(), users.clone(), config.expiry_rate, config.expiry_follows_backlog);
    tasks.spawn(schedule.run(task("lifecycles", "starts the lifecycle rules that are due")));
    tasks.spawn(sweep_abandoned_uploads(
        gateway.clone(),
        config.abandoned,
        task("uploads", "removes abandoned uploads"),
    ));
    let events = task("events", "finds events to send to webhooks");
    tasks.spawn(webhooks::duties::send_events(gateway.store.fs.clone(), metrics.clone(), events));
    tasks.spawn(metrics.run_upkeep(task("metrics", "trims the histograms")));
    let listed = runner.clone();
    tasks.spawn(task("report", "reports these tasks to the masters").every(REPORT_PERIOD, move || {
        interface.report_tasks(listed.list());
        std::future::ready(Ok(()))
    }));
    tasks.spawn(task("users", "closes the connections of idle users").every(IDLE_MAX / 4, move || {
        users.close_idle(IDLE_MAX);
        std::future::ready(Ok(()))
    }));
    tasks
}

/// Builds two chained s3s services: the first verifies a request's signature, the second executes the request.
fn build_service(config: &Config, users: Arc<UserConnections>, keys: KeyCache) -> S3Service {
    let mut executing = service_builder(config, keys.clone());
    let authorizer = Arc::new(Authorizer::new(users, config.proxies.clone()));
    executing.set_access(CorrectingAccess(RequestCheck));
    let mut verifying = service_builder(config, keys.clone());
    let scheme = config.scheme();
    let domains = BucketDomains::new(&config.domains);
    verifying.set_route(CorrectingRoute { keys, authorizer, domains, service: executing.build(), scheme });
    verifying.build()
}

fn service_builder(config: &Config, keys: KeyCache) -> S3ServiceBuilder {
    let mut limits = S3Config::default();
    limits.xml_max_body_size = XML_BYTES_MAX;
    // No form reaches s3s: `forms` turns each into a `PutObject`.
    limits.post_object_max_file_size = 0;
    // As in MinIO, the key `/a` means `a`. This happens before the request is decided.
    limits.normalize_forward_slash_path = true;
    // All requests take a custom route. The operations have limits of their own.
    limits.custom_route_max_body_size = None;
    limits.put_object_max_size = None;
    // The checks of a request rely on its ordinary parameters, so `x-id` must not choose another operation.
    limits.operation_id_routing = false;
    // Otherwise s3s takes a missing `Content-Length` for 0, and such a PUT would empty the object instead of failing.
    limits.normalize_content_length = false;
    // `date_header` adds this header after the client has signed. If the client sends it, `signed_headers` requires its signature.
    limits.unsigned_amz_header_allowlist = vec!["x-amz-date".into()];
    let mut builder = S3ServiceBuilder::new(S3Api { disks_encrypted: config.disks_encrypted });
    builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(limits))));
    builder.set_auth(keys);
    if !config.domains.is_empty() {
        builder.set_host(BucketDomains::new(&config.domains));
    }
    builder
}

async fn sweep_abandoned_uploads(gateway: Arc<Gateway>, after: Duration, task: Task) {
    let mut pause = SWEEP_FIRST;
    while task.pause(pause).await {
        let sweep = async {
            let uploads = gateway.store.remove_abandoned_uploads(after, &gateway.metrics).await;
            Ok(uploads.and(settings::files::remove_orphans(&gateway.store.fs).await)?)
        };
        task.step(sweep).await;
        pause = SWEEP_EVERY;
    }
}
