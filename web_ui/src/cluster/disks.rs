//! The table of all disks, and the panel of one disk with its drain and scrub.

use std::time::Duration;

use gfs_proto::disk::{Disk, DiskHealth, DiskState, ScrubStatus, ServerDisks};
use gfs_proto::overview::{ClusterOverview, Color};
use gfs_proto::text::{count_of, show_bytes, show_count, show_precise_duration, show_rough_duration};
use maud::{Html, html};

use super::health_checks;
use crate::address::{Fields, Link};
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX, fact};
use crate::look::values::{moment, ms_of, name, percent};
use crate::viewer::Viewer;

/// Stands for a value that is unknown.
const UNKNOWN: &str = "\u{2013}";

#[derive(Clone, Copy)]
struct Row<'a> {
    server: &'a ServerDisks,
    disk: &'a Disk,
    now_ms: u64,
}

/// `servers` is `None` if the answer took too long.
pub(super) fn show(
    servers: Option<gfs_proto::Result<Vec<ServerDisks>>>,
    overview: &ClusterOverview,
    viewer: &Viewer,
    query: &Fields,
) -> Html {
    let servers = match servers {
        _ if overview.leader.is_empty() => Err(health_checks::list(overview, viewer)),
        None => Err(parts::note(Color::Grey, "The leader did not send the list of disks in time.")),
        Some(answer) => answer.map_err(|error| parts::note(Color::Grey, &error.to_string())),
    };
    let servers = match servers {
        Ok(servers) => servers,
        Err(why) => return html! { (parts::heading("Disks", "", "")) (why) },
    };
    let now_ms = overview.measured_at_ms;
    let rows: Vec<Row<'_>> = servers
        .iter()
        .flat_map(|server| server.disks.iter().map(move |disk| Row { server, disk, now_ms }))
        .collect();
    let here = Link::to("disks").with("find", query.text("find")).with("only", query.text("only"));
    let size = format!(
        "{} in {}",
        count_of(rows.len() as u64, "disk"),
        count_of(servers.len() as u64, "chunkserver")
    );
    let scrub_all =
        html! { @if viewer.is_admin() { (parts::button(Icon::SEARCH, "Scrub all", &Link::ask("scrub"))) } };
    html! {
        (parts::heading("Disks", size, scrub_all))
        (gaps(&servers))
        div.split {
            (table(&rows, query, &here))
            @if let Some(row) = rows.iter().find(|row| row.is_chosen(query)) {
                (row.panel(viewer, &here.clone().with("skip", query.text("skip"))))
            }
        }
    }
}

/// Names the servers of which rows or columns are missing.
fn gaps(servers: &[ServerDisks]) -> Html {
    let note = |text: &str, is_meant: fn(&ServerDisks) -> bool| {
        let names: Vec<String> =
            servers.iter().filter(|it| is_meant(it)).map(|it| it.server.to_string()).collect();
        html! { @if !names.is_empty() { (parts::note(Color::Grey, &format!("{text}: {}.", names.join(", ")))) } }
    };
    html! {
        (note("These servers are down, so their disks are unknown", |server| !server.alive && server.disks.is_empty()))
        (note("To see errors, latency and scrubs, upgrade the masters and these servers", |server| server.alive && !server.reports_health()))
    }
}

fn table(rows: &[Row<'_>], query: &Fields, here: &Link) -> Html {
    let (text, is_narrowed) = (query.text("find").trim(), query.has("only"));
    let is_server = rows.iter().any(|row| row.server.server.to_string() == text);
    let matches = |row: &&Row<'_>| {
        let is_meant =
            if is_server { row.server.server.to_string() == text } else { row.disk.directory.contains(text) };
        is_meant && (!is_narrowed || row.needs_attention())
    };
    let mut found: Vec<&Row<'_>> = rows.iter().filter(matches).collect();
    found.sort_by_key(|row| std::cmp::Reverse((row.color(), row.needs_attention())));
    let skipped = parts::skipped_rows(query).min(found.len());
    let troubled = rows.iter().filter(|row| row.needs_attention()).count();
    let page = here.clone().with("skip", query.text("skip"));
    html! {
        div.card {
            div.toolbar {
                nav.tabs aria-label="Which disks" {
                    a href="disks" data-stay aria-current=[(!is_narrowed).then_some("true")] { "All " (rows.len()) }
                    a href="disks?only=attention" data-stay aria-current=[is_narrowed.then_some("true")] { "To look at " (troubled) }
                }
                (parts::search("disks", "Server or path", query, &["only"]))
            }
            @if found.is_empty() { p.padded.muted { "No disk matches." } } @else {
                table aria-label="Disks" {
                    thead { tr {
                        th.grow { "Disk" } th { "State" } th.wide { "Space" } th.number.extra { "Read / sync" }
                        th.number.wide { "I/O errors" } th.number.wide { "Checksum errors" } th.extra { "Last scrub" }
                    } }
                    tbody { @for row in found[skipped..].iter().take(ROWS_MAX) { (row.cells(query, &page)) } }
                }
            }
            (parts::counted_pager(here, skipped, found.len() - skipped))
        }
    }
}

fn show_latency(time: Option<Duration>) -> String {
    time.map_or_else(|| UNKNOWN.to_owned(), show_precise_duration)
}

impl Row<'_> {
    fn is_chosen(&self, query: &Fields) -> bool {
        query.parsed("server") == Some(self.server.server.raw())
            && query.text("directory") == self.disk.directory
    }

    fn link(&self, to: Link) -> Link {
        to.with("server", self.server.server.raw()).with("directory", &self.disk.directory)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other disks work")]
    fn color(&self) -> Color {
        match self.disk.state() {
            _ if !self.server.alive => Color::Grey,
            DiskState::Failed | DiskState::Hanging => Color::Red,
            DiskState::Failing => Color::Yellow,
            _ => Color::Green,
        }
    }

    fn needs_attention(&self) -> bool {
        let is_troubled = |health: &DiskHealth| health.damaged_replicas > 0 || health.scrub.overdue;
        !self.server.alive
            || self.disk.state() != DiskState::Ok
            || self.disk.health.as_ref().is_some_and(is_troubled)
    }

    fn state(&self) -> Html {
        let state = self.disk.state();
        if !self.server.alive {
            parts::state(Color::Grey, "silent")
        } else if matches!(state, DiskState::Draining | DiskState::Drained) {
            html! { span.state.accent { (Icon::DOWN) (state.name()) } }
        } else {
            parts::state(self.color(), state.name())
        }
    }

    fn of_health(&self, text: fn(&DiskHealth) -> String) -> String {
        self.disk.health.as_ref().map_or_else(|| UNKNOWN.to_owned(), text)
    }

    fn last_scrub(&self) -> Html {
        let Some(DiskHealth { scrub, .. }) = &self.disk.health else { return html! { (UNKNOWN) } };
        html! {
            @if let Some(ended) = scrub.last_ended { (moment(ms_of(ended), self.now_ms)) } @else { "none yet" }
            @if scrub.overdue { " " (parts::state(Color::Yellow, "overdue")) }
            @else if scrub.requested { " " span.tag.accent { (scrub.percent()) "%" } }
        }
    }

    fn cells(&self, query: &Fields, page: &Link) -> Html {
        let (used, total) =
            (self.disk.total_bytes.saturating_sub(self.disk.free_bytes), self.disk.total_bytes);
        html! {
            tr.chosen[self.is_chosen(query)] {
                td.grow.cut { a.row href=(self.link(page.clone())) data-stay { strong { (self.server.server.to_string()) } " " (name(&self.disk.directory)) } }
                td { (self.state()) }
                td.wide { div.meter { (parts::gauge(used, total)) (format!("{:.0}%", percent(used, total))) } }
                td.number.extra { (self.of_health(|health| format!("{} / {}", show_latency(health.read_latency), show_latency(health.sync_latency)))) }
                td.number.wide { (self.of_health(|health| show_count(health.io_errors))) }
                td.number.wide { (self.of_health(|health| show_count(health.checksum_errors))) }
                td.extra { (self.last_scrub()) }
            }
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other states need no words")]
    fn note(&self) -> Html {
        let left = count_of(self.disk.chunks, "chunk");
        let text = match self.disk.state() {
            _ if !self.server.alive => "Its server is down. These are the last known numbers.".to_owned(),
            DiskState::Failed | DiskState::Hanging => self.disk.failure.clone().unwrap_or_default(),
            DiskState::Failing => format!("It has had too many errors, and is being emptied: {left} left."),
            DiskState::Draining => format!("Draining: {left} left."),
            DiskState::Drained => "Drained: safe to remove.".to_owned(),
            _ => String::new(),
        };
        html! { @if !text.is_empty() { (parts::note(self.color(), &text)) } }
    }

    fn panel(&self, viewer: &Viewer, close: &Link) -> Html {
        let (disk, server) = (self.disk, self.server.server);
        let takes_orders = viewer.is_admin() && self.server.alive && self.color() != Color::Red;
        html! {
            aside #panel .card aria-label="Details" {
                (parts::panel_heading(Icon::DISK, html! { (server.to_string()) " " (name(&disk.directory)) }, close))
                (self.note())
                @if let Some(health) = disk.health.as_ref().filter(|health| health.scrub.requested) { (progress(&health.scrub)) }
                dl.facts {
                    (fact("Server", html! { a href=(Link::to("servers").with("server", server.raw())) { (server.to_string()) } }))
                    (fact("State", self.state()))
                    (fact("Free", format!("{} of {}", show_bytes(disk.free_bytes), show_bytes(disk.total_bytes))))
                    (fact("Chunks", show_count(disk.chunks)))
                    @if let Some(health) = &disk.health {
                        (fact("Read latency", show_latency(health.read_latency)))
                        (fact("Sync latency", show_latency(health.sync_latency)))
                        (fact("I/O errors", show_count(health.io_errors)))
                        (fact("Checksum errors", show_count(health.checksum_errors)))
                        (fact("Damaged replicas", show_count(health.damaged_replicas)))
                        @if let Some(at) = health.last_error_at { (fact("Last error", moment(ms_of(at), self.now_ms))) }
                        (fact("Last scrub", self.last_scrub()))
                        (fact("Scrub period", show_rough_duration(health.scrub.period)))
                    }
                }
                @if let Some(health) = &disk.health {
                    @if let Some(error) = &health.last_error { (parts::note(Color::Grey, &format!("Last error: {error}"))) }
                    @if takes_orders {
                        div.buttons {
                            @if !health.draining { (parts::button(Icon::DOWN, "Drain", &self.link(Link::ask("drain-disk")))) }
                            @if health.draining || health.failing { (parts::button(Icon::RESTORE, "Undrain", &self.link(Link::ask("undrain-disk")))) }
                            (parts::button(Icon::SEARCH, "Scrub", &self.link(Link::ask("scrub"))))
                        }
                    }
                }
            }
        }
    }
}

fn progress(scrub: &ScrubStatus) -> Html {
    html! {
        div.progress {
            p { "Scrubbing: " (show_bytes(scrub.verified_bytes)) " of about " (show_bytes(scrub.total_bytes)) "." }
            (parts::bar(&[("first", scrub.percent())], 100))
        }
    }
}
