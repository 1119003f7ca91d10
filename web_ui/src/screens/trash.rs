//! What was deleted and can still be restored.

use futures::future::ready;
use futures::{StreamExt, TryStreamExt};
use gfs_client::fs::Trashed;
use gfs_proto::text::escape_controls;
use maud::{Html, html};

use crate::address::{Fields, Link};
use crate::context::{Context, checked_path, is_reserved};
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX};
use crate::look::values::{moment, name};
use crate::shell::Failure;

pub(super) async fn show(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    let below = format!("/{}", query.text("find").trim_matches('/'));
    let skipped = parts::skipped_rows(query);
    let mut rows: Vec<Trashed> = Vec::new();
    if checked_path(&below).is_ok() {
        let shown =
            context.fs.trash(&below).stream().try_filter(|trashed| ready(!is_reserved(&trashed.path)));
        let mut numbers = 0..;
        let from_page = shown.try_skip_while(move |_| ready(Ok(numbers.next() < Some(skipped))));
        rows = from_page.take(ROWS_MAX + 1).try_collect().await?;
    }
    let pager =
        parts::counted_pager(&Link::to("trash").with("find", query.text("find")), skipped, rows.len());
    let label = if skipped == 0 && rows.len() <= ROWS_MAX && below == "/" {
        "Empty the trash"
    } else {
        "Empty these rows"
    };
    rows.truncate(ROWS_MAX);
    let all = rows.iter().fold(Link::ask("empty"), |link, trashed| link.with("id", trashed.entry.id.raw()));
    let all = all.with("deleted", rows.iter().map(|trashed| trashed.deleted.raw()).max().unwrap_or(0));
    let buttons = html! { @if !rows.is_empty() { (parts::button(Icon::TRASH, label, &all)) } };
    Ok(html! {
        (parts::heading("Trash", "Deleted and replaced files keep their space until they expire.", buttons))
        div.card {
            @if rows.is_empty() && !query.has("find") && skipped == 0 {
                (parts::empty(Icon::TRASH, "The trash is empty", "What you delete or replace waits here, so that you can restore it.", ""))
            } @else {
                div.toolbar { (parts::search("trash", "Deleted below this path", query, &[])) }
                @if rows.is_empty() { p.padded.muted { "Nothing of this path is in the trash." } } @else {
                    table {
                        thead { tr { th.grow { "Path" } th.extra { "Id" } th.number.wide { "Deleted" } th.number.wide { "Expires" } th.actions { span.unseen { "Actions" } } } }
                        tbody { @for trashed in &rows { (row(trashed, context.now_ms)) } }
                    }
                }
                (pager)
            }
        }
    })
}

fn row(trashed: &Trashed, now_ms: u64) -> Html {
    let ask = |action| Link::ask(action).with("path", &trashed.path).with("id", trashed.entry.id.raw());
    html! {
        tr {
            td.grow.cut title=(escape_controls(&trashed.path)) { span.row { (if trashed.entry.is_directory() { Icon::FOLDER } else { Icon::FILE }) (name(&trashed.path)) } }
            td.extra.muted { code { (trashed.entry.id.to_string()) } }
            td.number.wide.muted { (moment(trashed.deleted.raw(), now_ms)) }
            td.number.wide.muted { (moment(trashed.until.raw(), now_ms)) }
            td.actions {
                (parts::row_button(Icon::RESTORE, "Restore", &trashed.path, &ask("restore")))
                (parts::row_button(Icon::CROSS, "Delete for good", &trashed.path, &ask("empty").with("deleted", trashed.deleted.raw())))
            }
        }
    }
}
