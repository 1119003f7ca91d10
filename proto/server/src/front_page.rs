//! What a server shows a browser. Masters show the overview of their cluster, but have no templates: the program gives
//! them a renderer.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{Response, StatusCode};
use axum::response::IntoResponse;
use futures::future::BoxFuture;
use gfs_types::Result;
use gfs_types::disk::ServerDisks;
use gfs_types::overview::{ClusterOverview, FindingChange, TrafficCurve};

/// The paths that a renderer answers.
pub const PATHS: [&str; 6] = ["/", "/servers", "/disks", "/page.css", "/page.js", "/icon.svg"];

const NO_WEB_UI: &str = "This is a server of gfs. To see its cluster in a browser, run `gfs ui`.\n";

/// A cluster, as everybody may see it who is let in. It has no names of files or users.
pub trait Viewed: Send + Sync {
    fn overview(&self) -> BoxFuture<'_, Result<ClusterOverview>>;
    /// The traffic of the last hour, or of the last day.
    fn traffic(&self, day: bool) -> BoxFuture<'_, Result<TrafficCurve>>;
    fn finding_changes(&self, age: Duration) -> BoxFuture<'_, Result<Vec<FindingChange>>>;
    fn disks(&self) -> BoxFuture<'_, Result<Vec<ServerDisks>>>;
}

/// What a master offers to a browser.
pub struct FrontPage {
    /// The `host:port` that the master advertises.
    pub address: String,
    /// `None` unless the cluster is unsecured: a browser has no token.
    pub cluster: Option<Arc<dyn Viewed>>,
}

pub type Renderer = fn(FrontPage, Parts) -> BoxFuture<'static, Response<String>>;
static RENDERER: OnceLock<Renderer> = OnceLock::new();

/// Sets what masters answer at [`PATHS`]. Only the first call of a process has an effect.
pub fn set_renderer(render: Renderer) {
    RENDERER.get_or_init(|| render);
}

pub(crate) async fn answer(page: Option<FrontPage>, request: Parts) -> axum::response::Response {
    match page.zip(RENDERER.get()) {
        Some((page, render)) => render(page, request).await.into_response(),
        None => (StatusCode::NOT_FOUND, NO_WEB_UI).into_response(),
    }
}
