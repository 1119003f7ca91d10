//! The tables of masters and chunkservers, and the panel of one chunkserver with its drain and maintenance.

use gfs_proto::overview::{ChunkserverOverview, ClusterOverview, Color, MasterOverview};
use gfs_proto::text::{count_of, show_bytes, show_count};
use maud::{Html, html};

use super::{health_checks, overview::describe, volumes};
use crate::address::{Fields, Link};
use crate::look::icons::Icon;
use crate::look::parts::{self, ROWS_MAX, fact};
use crate::look::values::{bytes_a_second, count_a_second, name, percent, rough, sentence};
use crate::viewer::Viewer;

pub(super) fn used_bytes(server: &ChunkserverOverview) -> u64 {
    server.total_bytes.saturating_sub(server.free_bytes)
}

pub(super) fn server_state(server: &ChunkserverOverview) -> String {
    match (server.silent_ms, server.chunks_left) {
        (_, Some(0)) if server.draining => "drained".to_owned(),
        _ if !server.alive && server.maintenance_ms.is_some() => "down for maintenance".to_owned(),
        (Some(ms), _) if !server.alive => format!("down for {}", rough(ms)),
        _ if !server.alive => "not heard from".to_owned(),
        _ if server.failed_disks > 0 => format!("{} failed", count_of(server.failed_disks.into(), "disk")),
        _ if server.draining => "draining".to_owned(),
        _ if server.maintenance_ms.is_some() => "in maintenance".to_owned(),
        _ if server.slow => "slow".to_owned(),
        _ => server.color().word().to_owned(),
    }
}

pub(super) fn master_state(master: &MasterOverview) -> String {
    match (master.lag, master.silent_ms) {
        _ if master.color() == Color::Green || master.role == "leader" => master.color().word().to_owned(),
        (None, Some(ms)) => format!("down for {}", rough(ms)),
        (None, None) => "not heard from".to_owned(),
        (Some(0), _) => master.color().word().to_owned(),
        (Some(lag), _) => format!("{} behind", show_count(lag)),
    }
}

/// What stands out about a server, if anything.
pub(super) fn icon_of(server: &ChunkserverOverview) -> Option<Icon> {
    match server.color() {
        Color::Green if server.draining => Some(Icon::DOWN),
        Color::Green => server.maintenance_ms.map(|_| Icon::PAUSE),
        color @ (Color::Grey | Color::Yellow | Color::Red) => Some(Icon::of(color)),
    }
}

fn state_mark(server: &ChunkserverOverview) -> Html {
    match icon_of(server).filter(|_| server.color() == Color::Green) {
        Some(icon) => html! { span.state.accent { (icon) (server_state(server)) } },
        None => parts::state(server.color(), &server_state(server)),
    }
}

fn needs_attention(server: &ChunkserverOverview) -> bool {
    server.color() != Color::Green || server.draining || server.maintenance_ms.is_some()
}

pub(super) fn show(overview: &ClusterOverview, viewer: &Viewer, query: &Fields) -> Html {
    let here = Link::to("servers").with("find", query.text("find")).with("only", query.text("only"));
    let page = here.clone().with("skip", query.text("skip"));
    let chosen = overview.chunkservers.iter().find(|server| Some(server.id) == query.parsed("server"));
    html! {
        (parts::heading("Servers", describe(overview), ""))
        @if overview.leader.is_empty() { (health_checks::list(overview, viewer)) } @else {
            div.split {
                div.stack {
                    (masters(overview))
                    (chunkservers(overview, query, &here))
                }
                @if let Some(server) = chosen { (panel(server, overview, viewer, &page)) }
            }
        }
    }
}

fn masters(overview: &ClusterOverview) -> Html {
    let volumes = volumes::listed(overview);
    let of_volumes =
        volumes.iter().flat_map(|volume| volume.masters.iter().map(move |master| (Some(volume), master)));
    let masters = overview.masters.iter().map(|master| (None, master)).chain(of_volumes);
    html! {
        div.card { table aria-label="Masters" {
            thead { tr { th { "Master" } @if !volumes.is_empty() { th.wide { "Volume" } } th { "State" } th.grow.wide { "Address" } th.extra { "Release" } th.number.wide { "Free" } } }
            tbody { @for (volume, master) in masters { tr {
                td {
                    strong { (name(&master.name)) } " " span.tag.accent[master.role == "leader"] { (name(&master.role)) }
                    @if let Some(volume) = volume { div.narrow { small.short { (name(&volume.path)) } } }
                }
                @if !volumes.is_empty() {
                    td.wide.muted { span.short { @if let Some(volume) = volume { (name(&volume.path)) } @else { "root group" } } }
                }
                td { (parts::state(master.color(), &master_state(master))) }
                td.grow.cut.wide.muted { (name(&master.address)) }
                td.extra.muted { span.short { (name(&master.release)) } }
                td.number.wide { (master.free_bytes.map(show_bytes).unwrap_or_default()) }
            } } }
        } }
    }
}

fn chunkservers(overview: &ClusterOverview, query: &Fields, here: &Link) -> Html {
    let (text, is_narrowed) = (query.text("find").trim(), query.has("only"));
    let matches = |server: &&ChunkserverOverview| {
        (format!("s{}", server.id) == text || server.address.contains(text) || server.rack.contains(text))
            && (!is_narrowed || needs_attention(server))
    };
    let mut found: Vec<&ChunkserverOverview> = overview.chunkservers.iter().filter(matches).collect();
    found.sort_by_key(|server| std::cmp::Reverse((server.color(), needs_attention(server))));
    let skipped = parts::skipped_rows(query).min(found.len());
    let troubled = overview.chunkservers.iter().filter(|server| needs_attention(server)).count();
    let page = here.clone().with("skip", query.text("skip"));
    html! {
        div.card {
            div.toolbar {
                nav.tabs aria-label="Which chunkservers" {
                    a href="servers" data-stay aria-current=[(!is_narrowed).then_some("true")] { "All " (overview.chunkservers.len()) }
                    a href="servers?only=attention" data-stay aria-current=[is_narrowed.then_some("true")] { "To look at " (troubled) }
                }
                (parts::search("servers", "Name, address or rack", query, &["only"]))
            }
            @if found.is_empty() { p.padded.muted { "No chunkserver matches." } } @else {
                table aria-label="Chunkservers" {
                    thead { tr { th { "Server" } th { "State" } th.grow.wide { "Address" } th.extra { "Rack" } th { "Disks" } th.number.wide { "Free" } th.number.extra { "Chunks" } } }
                    tbody { @for server in found[skipped..].iter().take(ROWS_MAX) { (row(server, query, &page)) } }
                }
            }
            (parts::counted_pager(here, skipped, found.len() - skipped))
        }
    }
}

fn row(server: &ChunkserverOverview, query: &Fields, page: &Link) -> Html {
    html! {
        tr.chosen[query.parsed("server") == Some(server.id)] {
            td { a.row href=(page.clone().with("server", server.id)) data-stay { strong { "s" (server.id) } } }
            td { (state_mark(server)) }
            td.grow.cut.wide.muted { (name(&server.address)) }
            td.extra.muted { span.short { (name(&server.rack)) } }
            td { div.meter { (parts::gauge(used_bytes(server), server.total_bytes)) (format!("{:.0}%", percent(used_bytes(server), server.total_bytes))) } }
            td.number.wide { (show_bytes(server.free_bytes)) }
            td.number.extra { (show_count(server.chunks)) }
        }
    }
}

fn panel(server: &ChunkserverOverview, overview: &ClusterOverview, viewer: &Viewer, close: &Link) -> Html {
    let own_name = format!("s{}", server.id);
    let ask = |action| Link::ask(action).with("server", server.id);
    html! {
        aside #panel .card aria-label="Details" {
            (parts::panel_heading(Icon::SERVER, &own_name, close))
            @for finding in overview.findings.iter().filter(|finding| finding.subject == own_name) { (parts::note(finding.color(), &finding.text)) }
            @if server.draining { (drain(server)) }
            dl.facts {
                (fact("State", state_mark(server)))
                @if let Some(ms) = server.maintenance_ms { (fact("Maintenance ends", format!("in {}", rough(ms)))) }
                (fact("Address", name(&server.address)))
                @if !server.rack.is_empty() { (fact("Rack", name(&server.rack))) }
                (fact("Release", name(&server.release)))
                (fact("Disks", html! { a href=(Link::to("disks").with("find", &own_name)) { (count_of(server.disks.into(), "disk")) } }))
                (fact("Free", format!("{} of {}", show_bytes(server.free_bytes), show_bytes(server.total_bytes))))
                (fact("Chunks", show_count(server.chunks)))
                @if let Some(now) = &server.traffic {
                    (fact("Read", bytes_a_second(now.read_bytes)))
                    (fact("Written", bytes_a_second(now.written_bytes)))
                    (fact("Calls", count_a_second(now.calls)))
                    (fact("Errors", count_a_second(now.errors)))
                }
            }
            @if viewer.is_admin() {
                div.buttons {
                    @if server.draining { (parts::button(Icon::RESTORE, "Cancel drain", &ask("cancel-drain"))) }
                    @else { (parts::button(Icon::DOWN, "Drain", &ask("drain"))) }
                    @if server.maintenance_ms.is_some() { (parts::button(Icon::CHECK, "End maintenance", &ask("end-maintenance"))) }
                    @else { (parts::button(Icon::PAUSE, "Maintenance", &ask("maintenance"))) }
                }
            }
        }
    }
}

fn drain(server: &ChunkserverOverview) -> Html {
    html! {
        div.progress {
            @match server.chunks_left {
                None => { p { "Draining: the leader counts its chunks." } (parts::bar(&[], 0)) }
                Some(0) => {
                    (parts::note(Color::Green, "Drained: safe to remove."))
                    p.muted { (sentence(&format!("Stop its process, then run `gfs server forget s{}`.", server.id))) }
                }
                Some(left) => {
                    p { "Draining: " (count_of(left, "chunk")) " left." }
                    (parts::bar(&[("first", server.chunks.saturating_sub(left))], server.chunks))
                }
            }
        }
    }
}
