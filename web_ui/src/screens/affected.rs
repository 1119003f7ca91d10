//! The names behind a health check, for administrators: files with bad chunks, and directories with full quotas.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use gfs_client::fs::EntryId;
use gfs_client::{ChunkHealth, SurveyCursor, SurveyedChunk};
use gfs_proto::overview::Color;
use gfs_proto::text::{count_of, escape_controls, show_bytes, show_count};
use maud::{Html, html};
use tokio::time::Instant;

use super::buckets::quota;
use crate::address::{Fields, Link};
use crate::context::Context;
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX};
use crate::look::values::name;
use crate::shell::Failure;

/// One click searches for about this long, or until it has found a page of files.
const SEARCH_TIME: Duration = Duration::from_secs(3);

fn fault_of(surveyed: &SurveyedChunk) -> (Color, &'static str) {
    match surveyed.chunk.as_ref().map(|chunk| chunk.health()).unwrap_or_default() {
        ChunkHealth::Lost => (Color::Red, "lost"),
        ChunkHealth::Waiting => (Color::Red, "needs a decision"),
        ChunkHealth::Away => (Color::Red, "unreadable"),
        ChunkHealth::BelowGoal => (Color::Yellow, "too few replicas"),
        ChunkHealth::Healthy if surveyed.misplaced => (Color::Yellow, "in too few racks"),
        ChunkHealth::Healthy => (Color::Yellow, "a damaged replica"),
        ChunkHealth::Unspecified => (Color::Grey, "unknown"),
    }
}

pub(super) async fn files(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    let mut next =
        query.parsed("file").zip(query.parsed("index")).map(|(file, index)| SurveyCursor { file, index });
    let (started, mut checked, mut is_counted) = (Instant::now(), 0, true);
    let mut files: BTreeMap<String, ((Color, &str), u64)> = BTreeMap::new();
    loop {
        let page = context.fs.admin().survey(EntryId::from_raw(0), next).await?;
        for surveyed in &page.chunks {
            let (worst, chunks) = files.entry(surveyed.path.clone()).or_insert((fault_of(surveyed), 0));
            (*worst, *chunks) = (fault_of(surveyed).max(*worst), *chunks + 1);
        }
        (next, checked, is_counted) = (page.next, checked + page.checked, is_counted && page.counted);
        if next.is_none() || files.len() >= ROWS_MAX || started.elapsed() > SEARCH_TIME {
            break;
        }
    }
    let mut files: Vec<_> = files.into_iter().collect();
    files.sort_by_key(|(_, ((color, _), _))| std::cmp::Reverse(*color));
    let more = files.len().saturating_sub(ROWS_MAX);
    let text =
        format!("Found among {} when you clicked. `gfs fsck` lists all of them.", count_of(checked, "chunk"));
    let next = next.map(|next| Link::to("affected").with("file", next.file).with("index", next.index));
    Ok(html! {
        // A search is dear, so the script does not repeat it.
        div data-still { (parts::heading("Affected files", crate::look::values::sentence(&text), "")) }
        @if !is_counted { (parts::note(Color::Grey, "Chunkservers are still reporting, so this list is incomplete.")) }
        div.card {
            @if files.is_empty() { (parts::empty(Icon::CHECK, "None found", "These chunks have all their replicas.", "")) } @else {
                table {
                    thead { tr { th.grow { "File" } th { "Worst chunk" } th.number.wide { "Bad chunks" } } }
                    tbody { @for (path, ((color, fault), chunks)) in files.iter().take(ROWS_MAX) { tr {
                        td.grow.cut { a.row href=(Link::to("files").with("path", path)) title=(escape_controls(path)) { (Icon::FILE) (name(path)) } }
                        td { (parts::state(*color, fault)) }
                        td.number.wide { (show_count(*chunks)) }
                    } } }
                }
                @if more > 0 { p.padded.muted { "And " (count_of(more as u64, "file")) " more among these chunks." } }
            }
            (parts::pager("", query.has("file").then(|| ("First", Link::to("affected"))), next))
        }
    })
}

pub(super) async fn quotas(context: &Context<'_>) -> Result<Html, Failure> {
    let paths = context.fs.admin().full_quotas().await?;
    let usages = join_all(paths.iter().take(ROWS_MAX).map(|path| context.fs.own_usage(path))).await;
    Ok(html! {
        (parts::heading("Full quotas", "These directories have refused a change lately, and still would.", ""))
        div.card {
            @if paths.is_empty() { (parts::empty(Icon::CHECK, "No quota is full", "All directories take changes again.", "")) } @else {
                table {
                    thead { tr { th.grow { "Directory" } th.number { "Size" } th.number.wide { "In the trash" } th.wide { "Quota" } th.actions { span.unseen { "Actions" } } } }
                    tbody { @for (path, usage) in paths.iter().zip(&usages) { @if let Ok(usage) = usage { tr {
                        td.grow.cut { a.row.directory href=(Link::to("files").with("path", path)) { (Icon::FOLDER) (name(path)) } }
                        td.number { (show_bytes(usage.bytes)) }
                        td.number.wide { a href=(Link::to("trash").with("find", path)) { (show_bytes(usage.trash_bytes)) } }
                        td.wide { (quota(usage)) }
                        td.actions { (parts::row_button(Icon::SETTINGS, "Settings", path, &Link::ask("set").with("path", path))) }
                    } } } }
                }
            }
        }
    })
}
