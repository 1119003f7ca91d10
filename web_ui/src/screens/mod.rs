//! The screens that only `gfs ui` has, because they show names of files, keys or users.
//!
//! May use: `address`, `context`, `look`, `shell`, `viewer`.

mod access;
mod affected;
mod bucket_panel;
mod buckets;
mod entry_panel;
mod files;
mod locks;
mod share_links;
mod slow;
mod sorting;
mod trash;
mod versions;

use std::path::Path;

use maud::{Html, html};

use crate::address::{Fields, Link};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts;
use crate::shell::Failure;
use crate::viewer::Screen;

pub(crate) use entry_panel::{IMAGE_BYTES_MAX, image_type};

/// The place in the sidebar of the screen at this path.
pub(crate) fn screen_at(path: &str) -> Option<Screen> {
    let own = [
        Screen::Slow,
        Screen::Files,
        Screen::Buckets,
        Screen::Trash,
        Screen::Locks,
        Screen::Links,
        Screen::Keys,
        Screen::Users,
    ];
    let is_behind_health_check = ["affected", "quotas"].contains(&path);
    own.into_iter()
        .find(|screen| screen.path() == path)
        .or(is_behind_health_check.then_some(Screen::Overview))
}

pub(crate) async fn show(
    context: &Context<'_>,
    screen: Screen,
    path: &str,
    query: &Fields,
) -> Result<Html, Failure> {
    match screen {
        _ if !context.viewer.has(screen) || (screen == Screen::Overview && !context.viewer.is_admin()) => {
            Err(Failure::new("Your token does not allow this screen. `gfs whoami` shows who you are."))
        }
        Screen::Slow => slow::show(context, query).await,
        // A key sees nothing beside or above the buckets.
        Screen::Files
            if context.viewer.is_root_key() && Path::new(context.buckets).starts_with(query.text("path")) =>
        {
            buckets::show(context, query).await
        }
        Screen::Files => files::show(context, query).await,
        Screen::Buckets => buckets::show(context, query).await,
        Screen::Trash => trash::show(context, query).await,
        Screen::Locks => locks::show(context, query).await,
        Screen::Links => share_links::show(context, query).await,
        Screen::Keys => access::keys(context, query).await,
        Screen::Users => access::users(context, query).await,
        Screen::Overview | Screen::Servers | Screen::Disks if path == "quotas" => {
            affected::quotas(context).await
        }
        Screen::Overview | Screen::Servers | Screen::Disks => affected::files(context, query).await,
    }
}

pub(crate) fn failed(screen: Screen, failure: &Failure) -> Html {
    let back = html! { a.button href=(Link::to(screen.path())) { "Back to " (screen.title()) } };
    html! {
        (parts::heading(screen.title(), "", ""))
        div.card { (parts::empty(Icon::WARNING, "This can't be shown", &failure.text, back)) }
    }
}
