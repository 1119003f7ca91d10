//! Who holds and who waits for locks.

use gfs_client::fs::ListedLock;
use gfs_proto::id::ClientId;
use gfs_proto::locks::SILENCE_SHOWN_MS;
use gfs_proto::overview::Color;
use gfs_proto::text::escape_controls;
use maud::{Html, html};

use crate::address::{Fields, Link};
use crate::context::{Context, is_reserved};
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX};
use crate::look::values::{locked_path, name, rough};
use crate::shell::Failure;

pub(super) async fn show(context: &Context<'_>, query: &Fields) -> Result<Html, Failure> {
    let list = context.fs.locks(None).await?;
    let (wanted, skipped) = (query.text("find"), parts::skipped_rows(query));
    let is_shown = |lock: &&ListedLock| {
        !is_reserved(&lock.path)
            && [&lock.path, &lock.name, &lock.user].iter().any(|text| text.contains(wanted))
    };
    let rows: Vec<&ListedLock> = list.locks.iter().filter(is_shown).skip(skipped).collect();
    let text =
        "Who holds a lock on a file, and who waits for it. A mount is one holder for all its programs.";
    Ok(html! {
        (parts::heading("Locks", text, ""))
        div.card {
            @if rows.is_empty() && wanted.is_empty() && skipped == 0 && !list.is_cut {
                (parts::empty(Icon::LOCK, "No file is locked", "Programs take locks on a mount, through an SDK, or with `gfs lock`.", ""))
            } @else {
                div.toolbar { (parts::search("locks", "Path, client or user", query, &[])) }
                @if rows.is_empty() { p.padded.muted { "No lock matches." } } @else {
                    table {
                        thead { tr {
                            th.grow { "Path" } th { "State" } th.number.wide { "For" } th.wide { "Lock" } th.wide { "Client" }
                            th.extra { "Session" } th.actions { span.unseen { "Actions" } }
                        } }
                        tbody { @for lock in rows.iter().take(ROWS_MAX) { (row(context, lock)) } }
                    }
                }
                @if list.is_cut { p.padded.muted { "There are too many locks to list. " code { "gfs locks FILE" } " shows those of one file." } }
                (parts::counted_pager(&Link::to("locks").with("find", wanted), skipped, rows.len()))
            }
        }
    })
}

fn row(context: &Context<'_>, lock: &ListedLock) -> Html {
    let (path, session) = (locked_path(lock), ClientId::from_raw(lock.session).to_string());
    let client =
        if lock.user.is_empty() { lock.name.clone() } else { format!("{} ({})", lock.name, lock.user) };
    html! {
        tr {
            td.grow.cut title=(escape_controls(&path)) { span.row { (Icon::FILE) (name(&path)) } }
            td { (state(lock)) }
            td.number.wide.muted { (rough(lock.age_ms)) }
            td.wide { span.tag { (if lock.is_exclusive { "exclusive" } else { "shared" }) (bytes(lock)) } }
            td.wide title=(escape_controls(&client)) { span.short { (name(&client)) } }
            td.extra.muted { code { (session) } }
            td.actions {
                @if context.viewer.is_admin() && !lock.is_waiting && !lock.is_ended {
                    (parts::row_button(Icon::CROSS, "Evict the holder", &session, &Link::ask("end-holder").with("session", lock.session)))
                }
            }
        }
    }
}

fn state(lock: &ListedLock) -> Html {
    if lock.is_waiting {
        html! { span.state.(Color::Grey.name()) { (Icon::PAUSE) "waiting" } }
    } else if lock.is_ended {
        parts::state(Color::Yellow, "ended")
    } else if lock.silent_ms >= SILENCE_SHOWN_MS {
        parts::state(Color::Yellow, &format!("not responding for {}", rough(lock.silent_ms)))
    } else {
        parts::state(Color::Green, "held")
    }
}

/// The range of a lock of `fcntl`.
fn bytes(lock: &ListedLock) -> String {
    match lock.end {
        _ if !lock.is_fcntl => String::new(),
        Some(end) => format!(", bytes {}\u{2013}{}", lock.start, end.saturating_sub(1)),
        None => format!(", bytes from {}", lock.start),
    }
}
