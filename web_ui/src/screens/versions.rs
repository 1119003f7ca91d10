//! The versions of a file, and the deleted files of a directory that still have versions.

use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, FileVersion, VersionId};
use gfs_proto::overview::Color;
use gfs_proto::text::{escape_controls, show_bytes};
use maud::{Html, html};

use crate::address::{Link, directory_of, last_name};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX, fact};
use crate::look::values::{moment, ms_of, name};
use crate::shell::{Failure, quote};

/// The panel of a file shows so many of its versions.
const SHOWN_MAX: usize = 20;
/// More than are shown, so that one call tells whether there are more.
const FETCHED: u32 = 32;

/// The older versions of a path and its delete markers, the newest first. One more than is shown tells that there are more.
pub(super) async fn older_ones(context: &Context<'_>, path: &str) -> Result<Vec<FileVersion>, Failure> {
    let list = context.fs.old_versions(directory_of(path)).key(last_name(path)).page_size(FETCHED);
    Ok(list.stream().take(SHOWN_MAX + 1).try_collect().await?)
}

/// What keeps a file from being removed.
pub(super) fn lock_facts(context: &Context<'_>, file: &Attributes) -> Html {
    html! {
        @if let Some(retention) = file.retention {
            (fact("Retention", html! { (retention.mode.to_string()) @if ms_of(retention.until) > context.now_ms { ", ends " } @else { ", ended " } (moment(ms_of(retention.until), context.now_ms)) }))
        }
        @if file.legal_hold == Some(true) { (fact("Legal hold", "on")) }
    }
}

pub(super) fn list(context: &Context<'_>, path: &str, versions: &Result<Vec<FileVersion>, Failure>) -> Html {
    html! {
        @match versions {
            Err(failure) => (parts::note(Color::Grey, &format!("No older versions can be shown: {failure}"))),
            Ok(versions) if versions.is_empty() => {}
            Ok(versions) => section.part {
                h3 { "Older versions" }
                ul { @for version in versions.iter().take(SHOWN_MAX) { (item(context, path, version)) } }
                @if versions.len() > SHOWN_MAX { (parts::note(Color::Grey, &format!("`gfs ls --versions {}` lists all.", quote(path)))) }
            }
        }
    }
}

fn item(context: &Context<'_>, path: &str, version: &FileVersion) -> Html {
    // Not `null`: that may soon be another file.
    let id = version.file.as_ref().map_or(version.id, |file| VersionId::File(file.id)).to_string();
    let about = |link: Link| link.with("path", path).with("version", &id);
    let is_locked = |file: &Attributes| {
        file.legal_hold == Some(true) || file.retention.is_some_and(|kept| ms_of(kept.until) > context.now_ms)
    };
    html! {
        li {
            div {
                (moment(ms_of(version.modified), context.now_ms))
                @if version.file.as_ref().is_some_and(is_locked) { span.tag.beside.accent { "locked" } }
                p.muted {
                    @match &version.file { Some(file) => (file.length.map(show_bytes).unwrap_or_default()), None => "deleted" }
                    " \u{b7} " code { (id) }
                }
            }
            @if !version.is_marker() {
                a.button.quiet href=(about(Link::to("download"))) download title="Download" aria-label={ "Download version " (id) } { (Icon::DOWNLOAD) }
                (parts::row_button(Icon::RESTORE, "Restore version", &id, &about(Link::ask("restore-version"))))
            }
        }
    }
}

/// The files directly in a directory whose latest version is a delete marker. `screen` is the address of the directory.
pub(super) async fn deleted_files(context: &Context<'_>, path: &str, prefix: &str, screen: &Link) -> Html {
    let Ok(page) = context.fs.old_versions(path).prefix(prefix).delimiter("/").page().await else {
        return html! {};
    };
    let deleted: Vec<&FileVersion> = page.versions.iter().filter(|version| version.is_latest()).collect();
    let is_cut = page.more || deleted.len() > ROWS_MAX;
    html! {
        @if !deleted.is_empty() {
            table aria-label="Deleted files" {
                thead { tr { th.grow { "Deleted, with older versions" } th.number { "Deleted" } } }
                tbody {
                    @for marker in deleted.iter().take(ROWS_MAX) {
                        tr {
                            td.grow.cut { a.row href=(screen.clone().with("file", &marker.key)) data-stay aria-label={ "Versions of " (escape_controls(&marker.key)) } { (Icon::RESTORE) (name(&marker.key)) } }
                            td.number.muted { (moment(ms_of(marker.modified), context.now_ms)) }
                        }
                    }
                }
            }
            @if is_cut { p.padded.muted { "There may be more: search for the beginning of a name." } }
        }
    }
}
