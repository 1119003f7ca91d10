//! The entries of a directory, with a breadcrumb and a place to drop files.

use futures::future::{join_all, ready};
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::{Attributes, Usage, Versioning};
use gfs_proto::overview::Color;
use gfs_proto::text::{count_of, escape_controls, show_bytes, show_count};
use maud::{Html, html};

use super::entry_panel::{self, icon_of};
use super::sorting::{Column, Order, SORTED_MAX};
use super::versions;
use crate::address::{Fields, Link, directory_of, join_path, last_name};
use crate::context::{Context, RESERVED, checked_path, is_reserved, reserved_failure};
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX};
use crate::look::values::{moment, ms_of, name, show_mode};
use crate::shell::Failure;

/// A page of a directory.
pub(super) struct Listing {
    /// Each directory comes with its totals, if the viewer may know them.
    pub(super) rows: Vec<(Attributes, Option<Usage>)>,
    has_more: bool,
    /// Whether the directory has more entries than were sorted.
    is_cut: bool,
}

impl Listing {
    /// The page that the query asks for, of the entries that are `wanted`.
    pub(super) async fn fetch(
        context: &Context<'_>,
        path: &str,
        query: &Fields,
        wanted: impl Fn(&Attributes) -> bool,
    ) -> Result<Self, Failure> {
        let list = context.fs.list(path).prefix(query.text("find")).after(query.text("after"));
        let is_shown = |entry: &Attributes| {
            wanted(entry)
                && !is_reserved(&join_path(path, &entry.name))
                && !gfs_client::is_unfinished(&entry.name)
        };
        let order = Order::of(query);
        let (wanted_count, page_size) =
            if order == Order::BY_NAME { (ROWS_MAX, 128) } else { (SORTED_MAX, 1000) };
        let entries = list.page_size(page_size).stream().try_filter(|entry| ready(is_shown(entry)));
        let mut entries: Vec<Attributes> = entries.take(wanted_count + 1).try_collect().await?;
        let is_cut = entries.len() > SORTED_MAX;
        if order != Order::BY_NAME {
            entries.truncate(SORTED_MAX);
            order.sort(&mut entries);
            entries.drain(..parts::skipped_rows(query).min(entries.len()));
        }
        let has_more = entries.len() > ROWS_MAX;
        entries.truncate(ROWS_MAX);
        let with_totals = entries.into_iter().map(|entry| async move {
            let is_asked = entry.is_directory() && !entry.is_stub && context.viewer.may_list(&entry);
            let usage = if is_asked { context.totals(entry.id).await } else { None };
            (entry, usage)
        });
        Ok(Self { rows: join_all(with_totals).await, has_more, is_cut })
    }

    pub(super) fn pager(&self, first: &Link, query: &Fields) -> Html {
        if Order::of(query) != Order::BY_NAME {
            return parts::counted_pager(
                first,
                parts::skipped_rows(query),
                self.rows.len() + usize::from(self.has_more),
            );
        }
        let next = self
            .rows
            .last()
            .filter(|_| self.has_more)
            .map(|(last, _)| first.clone().with("after", &last.name));
        parts::pager("Sorted by name", query.has("after").then(|| ("First", first.clone())), next)
    }
}

pub(super) async fn show(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    let typed = checked_path(query.find("path").unwrap_or(context.viewer.home()))?;
    context.shell.check_reach(typed).await?;
    let top = context.fs.attributes(typed).await?;
    // The path of a file shows its directory, with the file's panel.
    let (path, chosen, directory) = match top.is_directory() {
        true => (typed, query.text("file"), top),
        false => (directory_of(typed), last_name(typed), context.fs.attributes(directory_of(typed)).await?),
    };
    // A symbolic link may lead there, too.
    let reserved = if context.viewer.may_read_keys() { context.find(RESERVED).await? } else { None };
    if reserved.is_some_and(|reserved| reserved.id == directory.id || Some(reserved.id) == directory.parent) {
        return Err(reserved_failure());
    }
    let unsorted = Link::to("files").with("path", path).with("find", query.text("find"));
    let (order, first) = (Order::of(query), unsorted.clone().with("sort", query.text("sort")));
    let page = first.clone().with("after", query.text("after")).with("skip", query.text("skip"));
    let (listing, usage, panel) = tokio::join!(
        Listing::fetch(context, path, query, |_| true),
        context.totals(path),
        entry_panel::show(context, path, chosen, &page)
    );
    let listing = listing?;
    let deleted = match usage.is_some_and(|usage| usage.versioning != Versioning::Off) && !query.has("after")
    {
        true => versions::deleted_files(context, path, query.text("find"), &page).await,
        false => html! {},
    };
    let buttons = html! {
        @if context.has_settings(path) { (parts::button(Icon::SETTINGS, "Settings", &Link::ask("set").with("path", path).with("id", directory.id.raw()))) }
        (parts::button(Icon::PLUS, "New directory", &Link::ask("mkdir").with("in", path)))
        button.primary type="button" data-pick { (Icon::UPLOAD) "Upload" }
    };
    let in_volume = context
        .volume_of(&directory)
        .map(|volume| format!("in the volume {}", escape_controls(&volume.path)));
    let summary: Vec<String> = usage.as_ref().map(totals).into_iter().chain(in_volume).collect();
    Ok(html! {
        (parts::heading(breadcrumb(path), summary.join(" \u{b7} "), buttons))
        div.split {
            div #listing .card data-drop=(path) {
                @if listing.rows.is_empty() && !query.has("find") && !query.has("after") && !query.has("skip") {
                    (parts::empty(Icon::UPLOAD, "This directory is empty", "Drop files or folders here, or choose Upload.", ""))
                } @else {
                    div.toolbar {
                        (parts::search("files", "Name begins with", query, &["path", "sort"]))
                        span.muted.wide { "Drop files or folders here to upload them" }
                        div #selection .buttons {
                            button type="button" data-download-selected { (Icon::DOWNLOAD) "Download selected" }
                            button type="button" data-ask-selected=(Link::ask("delete-selected").with("in", path)) { (Icon::TRASH) "Delete selected" }
                        }
                    }
                    @if listing.is_cut { (parts::note(Color::Yellow, &format!("Only the first {} names are sorted. Search to narrow the list.", show_count(SORTED_MAX as u64)))) }
                    @if listing.rows.is_empty() { p.padded.muted { "No name starts with this text." } } @else {
                        table {
                            thead { tr {
                                th.select { input #select-all type="checkbox" aria-label="Select all"; span.unseen { "Selected" } }
                                (order.heading(Column::Name, "grow", &unsorted))
                                (order.heading(Column::Size, "number", &unsorted))
                                (order.heading(Column::Modified, "number wide", &unsorted))
                                th.extra { "Mode" } th.actions { span.unseen { "Actions" } }
                            } }
                            tbody { @for (entry, usage) in &listing.rows { (row(context, path, entry, usage.as_ref(), chosen, &page)) } }
                        }
                    }
                    (listing.pager(&first, query))
                }
                (deleted)
            }
            (panel)
        }
    })
}

/// The tag beside the name of a volume's top directory.
pub(super) fn volume_mark(entry: &Attributes) -> Html {
    html! {
        @if entry.is_stub { span.tag.beside.yellow { "volume does not answer" } }
        @else if entry.is_volume_top() { span.tag.beside.accent title="It has masters of its own" { "volume" } }
    }
}

fn totals(usage: &Usage) -> String {
    let quota = usage.bytes_max.map(|max| format!(" of {}", show_bytes(max))).unwrap_or_default();
    let versions = if usage.versioning == Versioning::On { " \u{b7} keeps versions" } else { "" };
    format!("{} \u{b7} {}{quota}{versions}", count_of(usage.files, "file"), show_bytes(usage.bytes))
}

fn breadcrumb(path: &str) -> Html {
    let ends = path.match_indices('/').skip(1).map(|(end, _)| end);
    html! {
        span.breadcrumb {
            @if path == "/" { "Files" } @else {
                a href="files" { "Files" }
                @for above in ends.map(|end| &path[..end]) { i { "/" } a href=(Link::to("files").with("path", above)) { (name(last_name(above))) } }
                i { "/" } span { (name(last_name(path))) }
            }
        }
    }
}

fn row(
    context: &Context<'_>,
    directory: &str,
    entry: &Attributes,
    usage: Option<&Usage>,
    chosen: &str,
    page: &Link,
) -> Html {
    let path = join_path(directory, &entry.name);
    let about = |link: Link| link.with("path", &path).with("id", entry.id.raw());
    let details = page.clone().with("file", &entry.name);
    let more = html! {
        a.button.quiet href=(details) data-stay title="Details" aria-label={ "Details " (escape_controls(&entry.name)) } { (Icon::MORE) }
    };
    let size = if entry.is_file() { entry.length } else { usage.map(|usage| usage.bytes) };
    html! {
        tr.chosen[entry.name == chosen] {
            td.select { input type="checkbox" name="entry" value={ (entry.id.raw()) "/" (urlencoding::encode(&entry.name).into_owned()) } aria-label={ "Select " (escape_controls(&entry.name)) }; }
            td.grow.cut {
                @if entry.is_directory() { a.row.directory href=(Link::to("files").with("path", &path)) { (Icon::FOLDER) (name(&entry.name)) } }
                @else { a.row href=(details) data-stay { (icon_of(entry)) (name(&entry.name)) } }
                (volume_mark(entry))
            }
            td.number { (size.map_or_else(|| "\u{2013}".to_owned(), show_bytes)) }
            td.number.wide.muted { (moment(ms_of(entry.modified), context.now_ms)) }
            td.extra.muted { code { (show_mode(entry.mode)) } }
            td.actions {
                div.narrow { (more) }
                div.wide {
                    @if entry.is_directory() { (more) }
                    @if entry.is_file() {
                        a.button.quiet href=(about(Link::to("download"))) download title="Download" aria-label={ "Download " (escape_controls(&entry.name)) } { (Icon::DOWNLOAD) }
                    }
                    @if entry.is_directory() && context.has_settings(&path) { (parts::row_button(Icon::SETTINGS, "Settings", &entry.name, &about(Link::ask("set")))) }
                    (parts::row_button(Icon::RENAME, "Rename", &entry.name, &about(Link::ask("rename"))))
                    (parts::row_button(Icon::TRASH, "Delete", &entry.name, &about(Link::ask("delete"))))
                }
            }
        }
    }
}
