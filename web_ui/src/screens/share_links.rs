//! The share links: all that the viewer may know, and those of one entry. The cluster does not keep their addresses.

use std::collections::BTreeMap;

use gfs_client::fs::ShareLink;
use gfs_proto::overview::Color;
use gfs_proto::text::{count_of, escape_controls};
use maud::{Html, html};

use crate::address::{Fields, Link, join_path};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX};
use crate::look::values::{moment, ms_of, name};
use crate::shell::Failure;

/// The links that a side panel lists. The screen has the others.
const PANEL_LINKS_MAX: usize = 5;

pub(super) async fn show(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    let (wanted, skipped) = (query.text("find").trim(), parts::skipped_rows(query));
    let mut links = links_in_reach(context).await?;
    let has_links = !links.is_empty();
    links.retain(|link| [link.path.as_str(), maker(link), &link.id].iter().any(|text| text.contains(wanted)));
    let rows = links.get(skipped..).unwrap_or_default();
    let is_on = match context.viewer.is_admin() {
        true => Some(context.fs.admin().access_status().await?.share_links),
        false => None,
    };
    let switch = is_on.map(|is_on| {
        let (icon, label) = if is_on { (Icon::PAUSE, "Turn off") } else { (Icon::CHECK, "Turn on") };
        parts::button(icon, label, &Link::ask("share-links").with("on", !is_on))
    });
    let text = "Anybody who has a link can download its file without a login.";
    Ok(html! {
        (parts::heading("Share links", text, switch.unwrap_or_default()))
        div.card {
            @if is_on == Some(false) {
                (parts::empty(Icon::LINK, "Share links are off", "Nobody can make one.", ""))
            } @else if !has_links {
                (parts::empty(Icon::LINK, "No share links", "After a login, the details of a file have the button Share.", ""))
            } @else {
                div.toolbar { (parts::search("links", "Path, user or id", query, &[])) }
                @if rows.is_empty() { p.padded.muted { "No link matches." } } @else {
                    table {
                        thead { tr {
                            th.grow { "File" } th.wide { "Made by" } th.extra { "Id" } th.number.extra { "Created" }
                            th.number { "Expires" } th.actions { span.unseen { "Actions" } }
                        } }
                        tbody { @for link in rows.iter().take(ROWS_MAX) { (row(link, context.now_ms)) } }
                    }
                }
                (parts::counted_pager(&Link::to("links").with("find", wanted), skipped, rows.len()))
            }
        }
    })
}

/// The links, the newest first. The masters take the root key for a gateway, which sees all of them.
async fn links_in_reach(context: &Context<'_>) -> Result<Vec<ShareLink>, Failure> {
    let top = if context.viewer.is_root_key() { context.buckets } else { context.viewer.home() };
    let mut links = context.fs.share_links(top).await?;
    if context.viewer.is_root_key() {
        let bucket_of = |link: &ShareLink| {
            let below = link.path.strip_prefix(top).unwrap_or_default().trim_start_matches('/');
            join_path(top, below.split('/').next().unwrap_or_default())
        };
        let mut reached: BTreeMap<String, bool> = links.iter().map(|link| (bucket_of(link), false)).collect();
        for (bucket, is_reached) in &mut reached {
            *is_reached = context.shell.check_reach(bucket).await.is_ok();
        }
        links.retain(|link| reached.get(&bucket_of(link)) == Some(&true));
    }
    links.sort_by_key(|link| std::cmp::Reverse(link.created));
    Ok(links)
}

fn maker(link: &ShareLink) -> &str {
    link.key.as_ref().unwrap_or(&link.user)
}

fn revoke_button(link: &ShareLink) -> Html {
    let dialog = Link::ask("revoke-link").with("link", &link.id).with("file", &link.path);
    parts::row_button(Icon::CROSS, "Revoke", &link.id, &dialog)
}

fn pause(link: &ShareLink) -> Html {
    html! { @if let Some(reason) = &link.paused { p.reason { (parts::state(Color::Yellow, "paused")) " " (name(reason)) } } }
}

fn row(link: &ShareLink, now_ms: u64) -> Html {
    html! {
        tr {
            td.grow.cut title=(escape_controls(&link.path)) {
                a.row href=(Link::to("files").with("path", &link.path)) { (Icon::FILE) (name(&link.path)) }
                div.narrow { p.reason { "by " (name(maker(link))) } }
                (pause(link))
            }
            td.wide { span.short { (name(maker(link))) } }
            td.extra.muted { code { (link.id) } }
            td.number.extra.muted { (moment(ms_of(link.created), now_ms)) }
            td.number { (moment(ms_of(link.expires), now_ms)) }
            td.actions { (revoke_button(link)) }
        }
    }
}

/// The part of a side panel with the links to a file, or to the files below a directory.
pub(super) async fn of_entry(context: &Context<'_>, path: &str) -> Html {
    let links = context.viewer.known_links(context.fs, path).await;
    html! {
        @if !links.is_empty() {
            section.part {
                h3 { "Share links" }
                ul { @for link in links.iter().take(PANEL_LINKS_MAX) {
                    li {
                        div {
                            @if let Some(below) = link.path.strip_prefix(path).and_then(|rest| rest.strip_prefix('/')) { strong { (name(below)) } br; }
                            "By " (name(maker(link))) ", expires " (moment(ms_of(link.expires), context.now_ms))
                            (pause(link))
                        }
                        (revoke_button(link))
                    }
                } }
                @if links.len() > PANEL_LINKS_MAX {
                    a href=(Link::to("links").with("find", path)) { "Show all " (count_of(links.len() as u64, "link")) }
                }
            }
        }
    }
}
