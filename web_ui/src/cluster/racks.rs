//! The picture of all servers: the masters, then a row for each rack with a square for each chunkserver.

use std::collections::BTreeMap;

use gfs_proto::overview::{ChunkserverOverview, ClusterOverview, Color};
use gfs_proto::text::count_of;
use maud::{Html, html};

use super::servers::{icon_of, master_state, server_state, used_bytes};
use crate::address::Link;
use crate::look::icons::Icon;
use crate::look::parts;
use crate::look::values::{name, percent};

/// Up to this many chunkservers get large squares with their names.
const LABELLED_MAX: usize = 24;

/// The chunkservers of each rack. `r2` comes before `r10`.
pub(super) fn by_rack(overview: &ClusterOverview) -> Vec<(&str, Vec<&ChunkserverOverview>)> {
    let mut racks: BTreeMap<&str, Vec<&ChunkserverOverview>> = BTreeMap::new();
    for server in &overview.chunkservers {
        racks.entry(&server.rack).or_default().push(server);
    }
    let mut racks: Vec<_> = racks.into_iter().collect();
    racks.sort_by_key(|&(rack, _)| {
        (rack.trim_end_matches(|letter: char| letter.is_ascii_digit()), rack.len())
    });
    racks
}

pub(super) fn show(overview: &ClusterOverview) -> Html {
    let is_labelled = overview.chunkservers.len() <= LABELLED_MAX;
    html! {
        section #racks {
            header.section { h2 { "Servers" } a href="servers" { "All details" } }
            div.card {
                div.masters {
                    @for master in &overview.masters {
                        div.master {
                            (parts::sign(master.color()))
                            div { strong { (name(&master.name)) } " " span.tag.accent[master.role == "leader"] { (name(&master.role)) }
                                small { @if master.color() == Color::Green { (name(&master.address)) } @else { (master_state(master)) } }
                            }
                        }
                    }
                }
                div.racks.labelled[is_labelled] {
                    @for (rack, servers) in by_rack(overview) { (rack_row(rack, &servers, is_labelled)) }
                    @if overview.chunkservers.is_empty() {
                        (parts::empty(Icon::SERVER, "No chunkserver yet", "Files need chunkservers. This shows how to start one:", parts::command("gfs chunkserver --help")))
                    }
                }
                p.legend {
                    span { span.swatch.first {} "filled like its disks" }
                    span { (parts::state(Color::Yellow, "warning")) }
                    span { (parts::state(Color::Red, "problem")) }
                    span { (Icon::DOWN) "draining" }
                    span { (Icon::PAUSE) "in maintenance" }
                }
            }
        }
    }
}

fn rack_row(rack: &str, servers: &[&ChunkserverOverview], is_labelled: bool) -> Html {
    let silent = servers.iter().filter(|server| !server.alive).count();
    html! {
        div.rack {
            p {
                strong { @if rack.is_empty() { "No rack" } @else { (name(rack)) } }
                small { @if silent > 0 { (silent) " of " (servers.len()) " down" } @else { (count_of(servers.len() as u64, "server")) } }
            }
            div.squares { @for server in servers { (square(server, is_labelled)) } }
        }
    }
}

fn square(server: &ChunkserverOverview, is_labelled: bool) -> Html {
    let full = percent(used_bytes(server), server.total_bytes);
    let state = server_state(server);
    let mark = icon_of(server);
    let label = format!("s{}: {state}, {full:.0}% full", server.id);
    html! {
        a.server.(server.color().name()).silent[!server.alive] href=(Link::to("servers").with("server", server.id)) title=(label) aria-label=[(!is_labelled).then_some(&label)] {
            span.square {
                svg.level aria-hidden="true" { @if server.alive { rect y=(format!("{:.0}%", 100.0 - full)) width="100%" height="100%" {} } }
                @if let Some(mark) = mark { (mark) }
            }
            @if is_labelled {
                span { strong { "s" (server.id) } small { @if mark.is_some() { (state) } @else { (format!("{full:.0}% full")) } } }
            }
        }
    }
}
