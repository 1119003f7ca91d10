//! What masters show a browser: the overview, servers and disks of an unsecured cluster, without names of files or buttons.

use futures::FutureExt;
use futures::future::BoxFuture;
use gfs_proto::front_page::{FrontPage, Viewed};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode, Uri};
use maud::html;

use crate::address::Fields;
use crate::look::icons::Icon;
use crate::look::{layout, parts};
use crate::responses;
use crate::viewer::{Screen, Viewer};

/// The renderer for [`gfs_proto::front_page::set_renderer`].
pub fn answer_for_master(page: FrontPage, request: Parts) -> BoxFuture<'static, Response<String>> {
    async move {
        if !responses::is_own_host(&request, &page.address) {
            return responses::foreign_host();
        }
        match page.cluster {
            Some(cluster) => show_cluster(&*cluster, &Viewer::Visitor, &request.uri).await,
            None => responses::asset(&request.uri.path()[1..]).unwrap_or_else(closed),
        }
    }
    .boxed()
}

/// Answers one of [`gfs_proto::front_page::PATHS`].
pub async fn show_cluster(cluster: &dyn Viewed, viewer: &Viewer, uri: &Uri) -> Response<String> {
    let name = uri.path().trim_start_matches('/');
    if let Some(asset) = responses::asset(name) {
        return asset;
    }
    let screen = [Screen::Servers, Screen::Disks].into_iter().find(|screen| screen.path() == name);
    let screen = screen.unwrap_or(Screen::Overview);
    responses::html(
        StatusCode::OK,
        crate::cluster::show(cluster, viewer, screen, &Fields::of_query(uri)).await,
    )
}

fn closed() -> Response<String> {
    let step = html! { (parts::command("gfs ui")) };
    let text = "To see it in a browser, run this where you are logged in:";
    let page = layout::bare(parts::empty(Icon::LOCK, "This cluster needs a token", text, step));
    responses::html(StatusCode::FORBIDDEN, page)
}
